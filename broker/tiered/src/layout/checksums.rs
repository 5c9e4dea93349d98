//! Checksums that tie a segment's records to its manifest. A batch's own CRC does not: two partitions often have valid
//! batches with the same offsets and leader epochs.
//!
//! The plugin writes none. An encrypted segment has none either: its key does the same, and they would reveal something of it.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use thalweg_protocol::checksum::crc32c_append;

use super::bounds::{BLOCK_BYTES, WRITTEN_CHUNK_BYTES_MAX};

/// The CRC-32C of each block of the original file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Checksums {
    pub(super) block_size: u32,
    crc32c: Vec<u32>,
    /// While they are computed: what the last block lacks of its full size.
    #[serde(skip)]
    missing: usize,
}

impl Checksums {
    pub(super) fn new(block_size: u32) -> Checksums {
        Checksums { block_size, crc32c: Vec::new(), missing: 0 }
    }

    /// Adds the next bytes of the file.
    pub(super) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let crc = if self.missing > 0 { self.crc32c.pop() } else { None };
            let missing = if self.missing > 0 { self.missing } else { self.block_size as usize };
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.crc32c.push(crc32c_append(crc.unwrap_or(0), part));
            (self.missing, bytes) = (missing - part.len(), rest);
        }
    }

    /// Whether these can be the checksums of a file of `size_bytes`.
    pub(super) fn fit(&self, size_bytes: u32) -> bool {
        (BLOCK_BYTES / 2..=WRITTEN_CHUNK_BYTES_MAX).contains(&self.block_size)
            && self.crc32c.len() == size_bytes.div_ceil(self.block_size) as usize
    }

    /// `range` widened to whole blocks. The end may lie beyond the file.
    pub(super) fn covering(&self, range: &Range<u32>) -> Range<u32> {
        range.start - range.start % self.block_size..range.end.next_multiple_of(self.block_size)
    }

    /// Verifies whole blocks, of which the first begins at `start`.
    pub(super) fn verify(&self, start: u32, bytes: &[u8]) -> Result<(), String> {
        for (number, block) in (start / self.block_size..).zip(bytes.chunks(self.block_size as usize)) {
            let (found, expected) = (crc32c_append(0, block), self.crc32c[number as usize]);
            if found != expected {
                let position = number * self.block_size;
                return Err(format!(
                    "the block at position {position} has checksum {found}, but the manifest has {expected}"
                ));
            }
        }
        Ok(())
    }
}
