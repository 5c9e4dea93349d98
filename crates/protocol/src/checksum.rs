//! CRC-32C (Castagnoli), the checksum of record batches and of the engine's own files.
//!
//! Message formats 0 and 1 use CRC-32 (IEEE 802.3). Each produced byte is checksummed once, and once more when it is read from a segment.

use crc_fast::CrcAlgorithm::Crc32Iscsi;
use crc_fast::Digest;

pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends the checksum `crc` over `bytes`. The checksum of empty input is 0.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// The checksum of two concatenated parts, computed from their checksums and the length of the second.
pub fn crc32c_combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    crc_fast::checksum_combine(Crc32Iscsi, first.into(), second.into(), second_bytes as u64) as u32
}

/// Extends the CRC-32 `crc` of a message in format 0 or 1 over `bytes`. The checksum of empty input is 0.
pub fn crc32_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(crc);
    hasher.update(bytes);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which instructions are used depends on length and alignment.
    #[test]
    fn checksums_match_a_reference_implementation_for_any_length_and_split() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        let all: Vec<u8> = (0..70_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for length in (0..2_100).chain([4_096, 16_383, 65_537]) {
            let bytes = &all[length % 67..][..length];
            let (first, second) = bytes.split_at(length * (length % 5) / 4);
            let expected = crc32c::crc32c(bytes);
            assert_eq!(crc32c(bytes), expected, "{length} bytes");
            assert_eq!(crc32c_append(crc32c(first), second), expected, "{length} bytes");
            assert_eq!(crc32c_combine(crc32c(first), crc32c(second), second.len()), expected);
        }
    }
}
