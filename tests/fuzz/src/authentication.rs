//! Fuzzes authentication messages, and the files and settings that hold credentials and keys.

use thalweg_server::security::parse;

pub fn run(bytes: &[u8]) {
    parse(bytes);
}
