//! What a checkpoint stores to recognize a log's directory at the next start.

use crate::batch::BatchHeader;

/// A batch in the segment of a checkpoint's synced position, usually the last one before that position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Anchor {
    /// The byte of the segment at which the batch starts.
    pub position: u64,
    pub base_offset: i64,
    /// The batch's own checksum.
    pub crc: u32,
}

impl Anchor {
    pub fn of(header: &BatchHeader, position: u64) -> Anchor {
        Anchor { position, base_offset: header.base_offset.get(), crc: header.crc }
    }
}

/// The part of a partition's checkpoint that recovery compares with its directory. Since checkpoint version 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    /// None if the segment is empty, or no batch of it has been seen since a truncation or an upgrade.
    pub anchor: Option<Anchor>,
    /// A lower bound on the base offsets of the segment files, even after a crash. A file below it was
    /// restored from elsewhere.
    pub first_file: i64,
    /// The segments may still have batches that a truncation has removed from the log.
    pub is_truncating: bool,
    /// A checksum of the aborted transactions with markers between the log start and the synced position. It
    /// detects lost transaction indexes.
    pub aborted_checksum: Option<u64>,
}

impl Default for LogIdentity {
    /// An identity that matches any directory.
    fn default() -> LogIdentity {
        LogIdentity { anchor: None, first_file: i64::MIN, is_truncating: false, aborted_checksum: None }
    }
}
