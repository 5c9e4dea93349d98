//! Encoders and decoders for Kafka's on-disk formats.
//!
//! Everything here is pure: no file is opened, no clock read. Callers do the I/O and add the file's path to
//! an error. The byte layouts are those that Apache Kafka 3.2.0 writes, and are tested against files from a
//! real broker (`tests/fixtures/kafka-3.2.0`).
//!
//! Invariants: a decoder takes any bytes without panicking, and never reserves memory for a count that the
//! bytes present could not hold. An encoder writes exactly what Kafka would have written for the same values.
//!
//! Record batches are in the protocol crate, and the journal has its own format.

#[macro_use]
mod sparse_index;

mod checkpoint;
pub mod clean_shutdown;
pub mod epoch_checkpoint;
pub mod index;
pub mod meta_properties;
pub mod metadata_record;
pub mod names;
pub mod offset_checkpoint;
pub mod partition_metadata;
pub mod segment_index;
pub mod snapshot;
pub mod time_index;
pub mod topic_id;
pub mod transaction_index;

use std::fmt;

/// Java's properties syntax.
pub use thalweg_properties as java_properties;

/// A decoding error: the format, the location, and what was expected and found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {format} at {place}: expected {expected}, found {found}")]
pub struct Malformed {
    /// The format's name, for example `offset index`.
    pub format: &'static str,
    pub place: Place,
    pub expected: String,
    pub found: String,
}

/// The location of a decoding error in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Byte position, from 0.
    Byte(usize),
    /// Line number of a text file, from 1.
    Line(usize),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Byte(at) => write!(f, "byte {at}"),
            Place::Line(at) => write!(f, "line {at}"),
        }
    }
}

impl Malformed {
    pub fn byte(
        format: &'static str,
        at: usize,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Self {
        Self { format, place: Place::Byte(at), expected: expected.into(), found: found.into() }
    }

    pub fn line(
        format: &'static str,
        at: usize,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Self {
        Self { format, place: Place::Line(at), expected: expected.into(), found: found.into() }
    }
}

impl From<java_properties::Malformed> for Malformed {
    fn from(error: java_properties::Malformed) -> Self {
        Self::line(java_properties::FORMAT, error.line, error.expected, error.found)
    }
}

/// Why an entry cannot be appended to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The index holds as many entries as `segment.index.bytes` allows: the segment must roll first.
    #[error("index is full with {entries} entries")]
    Full { entries: usize },
    /// Relative offsets are 31 bits: the segment must roll before this offset.
    #[error("offset {offset} is not within 2^31 - 1 of base offset {base_offset}")]
    OffsetOutOfRange { base_offset: i64, offset: i64 },
    /// The entry is not greater than the previous one.
    #[error("entry {got} is not greater than the previous entry {last}")]
    NotAscending { last: i64, got: i64 },
    /// The position does not fit 31 bits.
    #[error("position {position} exceeds 2^31 - 1")]
    PositionOutOfRange { position: u32 },
}

/// The offset as an index stores it, relative to the segment's base offset.
fn relative_offset(base_offset: i64, offset: i64) -> Result<i32, AppendError> {
    offset
        .checked_sub(base_offset)
        .and_then(|relative| i32::try_from(relative).ok())
        .filter(|relative| *relative >= 0)
        .ok_or(AppendError::OffsetOutOfRange { base_offset, offset })
}

fn check_whole_entries(format: &'static str, index: &[u8], entry_bytes: usize) -> Result<(), Malformed> {
    if index.len().is_multiple_of(entry_bytes) {
        return Ok(());
    }
    let expected = format!("a multiple of {entry_bytes} bytes");
    Err(Malformed::byte(format, index.len(), expected, format!("{} bytes", index.len())))
}

/// Checks that an index has only zeros from byte `end` on.
fn check_zero_tail(format: &'static str, index: &[u8], end: usize) -> Result<(), Malformed> {
    match index.iter().skip(end).position(|byte| *byte != 0) {
        None => Ok(()),
        Some(at) => Err(Malformed::byte(format, end + at, "zeros after the last entry", "a non-zero byte")),
    }
}

fn be_i32(bytes: &[u8], at: usize) -> Option<i32> {
    bytes.get(at..)?.first_chunk().map(|chunk| i32::from_be_bytes(*chunk))
}

fn be_i64(bytes: &[u8], at: usize) -> Option<i64> {
    bytes.get(at..)?.first_chunk().map(|chunk| i64::from_be_bytes(*chunk))
}

/// Binary search for the first index in `0..len` at which `before` is false. The result is meaningful only if
/// `before` holds for a prefix, but is always within `0..=len`.
fn partition_point(len: usize, mut before: impl FnMut(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let mid = low + (high - low) / 2;
        if before(mid) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    low
}
