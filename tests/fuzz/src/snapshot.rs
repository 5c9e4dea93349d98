//! Parses the input as a producer snapshot, also with the CRC fixed, and as a transaction index. Whatever
//! decodes must encode to the same bytes.

use thalweg_engine_core::format::snapshot::{decode, encode};
use thalweg_engine_core::format::transaction_index;

pub fn run(bytes: &[u8]) {
    round_trip(bytes);
    if let Ok(transactions) = transaction_index::decode(bytes) {
        assert_eq!(transaction_index::encode(&transactions), bytes);
    }
    // Random input never has a valid version and CRC, so fix them to reach the later checks.
    let mut fixed = bytes.to_vec();
    if let Some((header, body)) = fixed.split_at_mut_checked(6) {
        header[..2].copy_from_slice(&1i16.to_be_bytes());
        header[2..].copy_from_slice(&crc32c::crc32c(body).to_be_bytes());
    }
    round_trip(&fixed);
}

fn round_trip(bytes: &[u8]) {
    if let Ok(entries) = decode(bytes) {
        assert_eq!(encode(&entries), bytes);
    }
}
