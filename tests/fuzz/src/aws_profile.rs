//! Fuzzes the shared files of AWS's tools, as they are and below a section's header.

use thalweg_config::tiered::check_profile_file;

pub fn run(data: &[u8]) {
    check_profile_file(data);
    check_profile_file(&[b"[default]\n", data].concat());
}
