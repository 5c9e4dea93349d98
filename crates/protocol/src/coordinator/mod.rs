//! The records that coordinators store, in Kafka's formats. The broker and the command-line tools share these codecs.
//!
//! - [`group`] covers the records of `__consumer_offsets`.
//! - [`transaction`] covers the records of `__transaction_state`.
//! - [`consumer`] covers the subscriptions and assignments that consumers exchange through their group.
//!
//! Decoded values borrow from their input. No input panics, and no count sizes an allocation before its elements are read.

pub mod consumer;
pub mod group;
pub mod transaction;

use bytes::BufMut;

use crate::wire::WireError;

/// The maximum length of a string in these records: the length field is an int16.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Why a key or value cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("unknown key version {0}")]
    KeyVersion(i16),
    #[error("unknown value version {0}")]
    ValueVersion(i16),
    #[error("unknown transaction status {0}")]
    Status(i8),
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    debug_assert!(text.len() <= STRING_BYTES_MAX, "callers validate the length");
    let bytes = &text.as_bytes()[..text.len().min(STRING_BYTES_MAX)];
    out.put_i16(i16::try_from(bytes.len()).unwrap_or(i16::MAX));
    out.put_slice(bytes);
}

/// Writes a length or count. A batch is far smaller than 2 GiB.
fn put_length(out: &mut Vec<u8>, length: usize) {
    out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
}
