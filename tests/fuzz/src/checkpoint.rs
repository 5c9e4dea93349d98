//! Fuzzes checkpoint files: decoding never panics, and whatever decodes survives a round trip.

use thalweg_engine_core::checkpoint::{decode, encode};

pub fn run(bytes: &[u8]) {
    let _ = decode(bytes);
    if bytes.len() < 12 {
        return;
    }
    let mut repaired = bytes.to_vec();
    repaired[0..8].copy_from_slice(b"THWCHKPT");
    let crc = crc32c::crc32c(&repaired[12..]);
    repaired[8..12].copy_from_slice(&crc.to_le_bytes());
    if let Ok(checkpoint) = decode(&repaired) {
        let again = decode(&encode(&checkpoint)).expect("what was encoded decodes");
        assert_eq!(again.partitions.len(), checkpoint.partitions.len());
        assert_eq!((again.generation, again.needed), (checkpoint.generation, checkpoint.needed));
    }
}
