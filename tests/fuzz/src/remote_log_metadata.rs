//! Fuzzes the records of `__remote_log_metadata`.

use thalweg_tiered::list::record::{decode, encode};

pub fn run(data: &[u8]) {
    check(data);
    // Behind the frame version, the type and the version of each kind of record.
    (0..3).for_each(|kind| check(&[&[1, kind, 0], data].concat()));
}

/// What is accepted can be written, and then reads as the same record.
fn check(value: &[u8]) {
    if let Ok(record) = decode(value) {
        assert_eq!(decode(&encode(&record)), Ok(record));
    }
}
