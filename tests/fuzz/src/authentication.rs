//! Messages with which clients prove who they are, and the files and texts that passwords and keys are in.

use thalweg_server::security::parse;

pub fn run(bytes: &[u8]) {
    parse(bytes);
}
