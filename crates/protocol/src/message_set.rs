//! Messages of the record formats 0 and 1. Clients before Kafka 0.11 send and read them, and they occur in
//! segments that Kafka wrote for such clients.
//!
//! | bytes | field | |
//! |---|---|---|
//! | 8 | offset | set by the broker |
//! | 4 | size | bytes after this field |
//! | 4 | CRC-32 (IEEE 802.3) | over what follows |
//! | 1 | magic | 0 or 1 |
//! | 1 | attributes | bits 0 to 2: codec; bit 3, format 1: log append time |
//! | 8 | timestamp, ms | format 1 only |
//! | 4, n | key | length -1: null |
//! | 4, n | value | length -1: null |
//!
//! A set is a sequence of messages, without a count. A compressed set is a single wrapper message, whose
//! value is the compressed inner set. A stored wrapper has the offset of its last inner message; in format 1,
//! inner offsets are relative and start at 0. Source: Kafka documentation, "Old Message Format".
//!
//! Invariants: one pass, no allocation, nothing outside the slice is touched; after the first error the iterator
//! ends. Thalweg appends neither format: the server converts at its edge.

use crate::batch::{ATTRIBUTE_CODEC_MASK, ATTRIBUTE_LOG_APPEND_TIME, Codec, NO_TIMESTAMP, TimestampType};
use crate::wire::{Reader, WireError};

/// Start of the CRC-32, `u32`. The checksummed part begins at the magic byte after it.
pub const CRC_AT: usize = 12;
/// Start of the attributes, `i8`.
pub const ATTRIBUTES_AT: usize = 17;
/// Start of the timestamp in format 1, `i64`, ms.
pub const TIMESTAMP_AT: usize = 18;
/// The smallest value of a message's size field in each format: that of a message without key and value.
pub const SIZE_MIN: [i32; 2] = [14, 22];

/// Why bytes are not a valid message set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("byte {position}: magic {magic} is neither 0 nor 1")]
    Magic { position: usize, magic: i8 },
    #[error("byte {position}: CRC-32 mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Crc { position: usize, stored: u32, computed: u32 },
    #[error("byte {position}: {unused} trailing bytes in the message")]
    Unused { position: usize, unused: usize },
}

/// One message; key and value are slices of the set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    pub offset: i64,
    /// The record format (magic): 0 or 1.
    pub format: i8,
    /// The compression codec; `None` for an unassigned id.
    pub codec: Option<Codec>,
    pub timestamp_type: TimestampType,
    /// The timestamp in ms since the epoch; [`NO_TIMESTAMP`] in format 0.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

/// Iterator over the messages of a set.
#[derive(Debug, Clone)]
pub struct Messages<'a> {
    set: &'a [u8],
    position: usize,
    ended: bool,
    is_lenient: bool,
}

impl<'a> Messages<'a> {
    pub fn new(set: &'a [u8]) -> Messages<'a> {
        Messages { set, position: 0, ended: false, is_lenient: false }
    }

    /// Like [`new`](Self::new), but accepts a wrong CRC and unused bytes at the end of a message, to inspect damaged data.
    pub fn lenient(set: &'a [u8]) -> Messages<'a> {
        Messages { is_lenient: true, ..Messages::new(set) }
    }

    /// The byte position in the set after the last message that was returned.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes whose CRC-32 [`next_with_crc`](Self::next_with_crc) takes. Empty if there is no checksum to verify.
    pub fn checksummed(&self) -> &'a [u8] {
        let fields = self.frame().ok().filter(|_| !self.ended && !self.is_lenient);
        fields.and_then(|(_, fields)| fields.get(size_of::<u32>()..)).unwrap_or_default()
    }

    /// Like [`next`](Iterator::next), for a caller that computes the CRC-32 of a large message in steps.
    pub fn next_with_crc(&mut self, computed: u32) -> Option<Result<Message<'a>, MessageError>> {
        if self.ended || self.position == self.set.len() {
            return None;
        }
        let message = self.read(computed);
        self.ended = message.is_err();
        Some(message)
    }

    /// The next message's offset, and the bytes after its size field.
    fn frame(&self) -> Result<(i64, &'a [u8]), WireError> {
        let mut reader = Reader::at(self.set, self.position, false);
        let offset = reader.i64()?;
        let size = reader.i32()?;
        let length = usize::try_from(size)
            .map_err(|_negative| WireError::Length { position: self.position, length: i64::from(size) })?;
        Ok((offset, reader.take(length)?))
    }

    fn read(&mut self, computed: u32) -> Result<Message<'a>, MessageError> {
        let (offset, fields) = self.frame()?;
        let message =
            read_fields(Reader::new(fields, false), self.position, offset, computed, self.is_lenient)?;
        self.position += CRC_AT + fields.len();
        Ok(message)
    }
}

/// Reads the fields after the size field. `position` is the message's position in its set, for errors.
fn read_fields(
    mut fields: Reader<'_>,
    position: usize,
    offset: i64,
    computed: u32,
    is_lenient: bool,
) -> Result<Message<'_>, MessageError> {
    let stored = fields.u32()?;
    if stored != computed && !is_lenient {
        return Err(MessageError::Crc { position, stored, computed });
    }
    let format = fields.i8()?;
    if !(0..=1).contains(&format) {
        return Err(MessageError::Magic { position, magic: format });
    }
    let attributes = i16::from(fields.i8()?);
    let timestamp = if format == 1 { fields.i64()? } else { NO_TIMESTAMP };
    let has_append_time = format == 1 && attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
    let message = Message {
        offset,
        format,
        codec: Codec::from_attributes(attributes),
        timestamp_type: if has_append_time {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        },
        timestamp,
        key: fields.nullable_bytes()?,
        value: fields.nullable_bytes()?,
    };
    match fields.left() {
        unused @ 1.. if !is_lenient => Err(MessageError::Unused { position, unused }),
        _ => Ok(message),
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Message<'a>, MessageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_with_crc(crc32fast::hash(self.checksummed()))
    }
}

/// Appends `message` to a set.
///
/// # Panics
/// If its key and value are 2 GiB together, which no batch can hold.
pub fn push_message(set: &mut Vec<u8>, message: &Message<'_>) {
    let crc_at = set.len() + CRC_AT;
    push_message_header(set, message);
    for field in [message.key, message.value] {
        set.extend_from_slice(&field.map_or(-1, |field| length(field.len())).to_be_bytes());
        set.extend_from_slice(field.unwrap_or_default());
    }
    let crc = crc32fast::hash(&set[crc_at + 4..]);
    set[crc_at..crc_at + 4].copy_from_slice(&crc.to_be_bytes());
}

/// Appends the fields of `message` before the key's length, with a CRC-32 of 0, for a caller that writes the rest in steps.
///
/// # Panics
/// As [`push_message`].
pub fn push_message_header(set: &mut Vec<u8>, message: &Message<'_>) {
    let codec = message.codec.map_or(ATTRIBUTE_CODEC_MASK, |codec| codec as i16);
    let time = match message.timestamp_type {
        TimestampType::LogAppendTime if message.format == 1 => ATTRIBUTE_LOG_APPEND_TIME,
        TimestampType::LogAppendTime | TimestampType::CreateTime => 0,
    };
    set.extend_from_slice(&message.offset.to_be_bytes());
    let fixed_bytes = SIZE_MIN[usize::from(message.format == 1)].unsigned_abs() as usize;
    let size = fixed_bytes + message.key.map_or(0, <[u8]>::len) + message.value.map_or(0, <[u8]>::len);
    set.extend_from_slice(&length(size).to_be_bytes());
    set.extend_from_slice(&[0; 4]);
    set.extend_from_slice(&message.format.to_be_bytes());
    set.extend_from_slice(&[(codec | time) as u8]);
    if message.format == 1 {
        set.extend_from_slice(&message.timestamp.to_be_bytes());
    }
}

fn length(bytes: usize) -> i32 {
    assert!(bytes <= i32::MAX as usize, "a message is below 2 GiB");
    bytes as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Messages assembled byte by byte, with checksums computed by zlib.
    const OF_FORMAT_0: &[u8] = b"\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x0f\x90\x82\x04\xf6\x00\x00\x00\x00\x00\x01\x6b\xff\xff\xff\xff";
    const OF_FORMAT_1: &[u8] = b"\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x1b\x1c\xc7\xd3\x08\x01\x08\x00\x00\x01\x8b\xcf\xe5\x68\x00\xff\xff\xff\xff\x00\x00\x00\x05\x76\x61\x6c\x75\x65";

    #[test]
    fn both_formats_are_read_and_written() {
        let old = Message {
            offset: 7,
            format: 0,
            codec: Some(Codec::None),
            timestamp_type: TimestampType::CreateTime,
            timestamp: NO_TIMESTAMP,
            key: Some(b"k"),
            value: None,
        };
        let newer = Message {
            offset: 8,
            format: 1,
            timestamp_type: TimestampType::LogAppendTime,
            timestamp: 1_700_000_000_000,
            key: None,
            value: Some(b"value"),
            ..old
        };
        let set = [OF_FORMAT_0, OF_FORMAT_1].concat();
        assert_eq!(Messages::new(&set).collect::<Vec<_>>(), [Ok(old), Ok(newer)]);
        let mut written = Vec::new();
        push_message(&mut written, &old);
        push_message(&mut written, &newer);
        assert_eq!(written, set);
    }

    #[test]
    fn corruption_ends_the_iteration_and_reports_its_position() {
        let mut set = Vec::new();
        let message = Message {
            offset: 0,
            format: 1,
            codec: Some(Codec::None),
            timestamp_type: TimestampType::CreateTime,
            timestamp: 5,
            key: None,
            value: Some(b"value"),
        };
        push_message(&mut set, &message);
        let one = set.len();
        push_message(&mut set, &message);
        fn read(set: &[u8]) -> Vec<Result<Message<'_>, MessageError>> {
            Messages::new(set).collect()
        }
        assert_eq!(read(&set), [Ok(message), Ok(message)]);
        let cut = read(&set[..set.len() - 1]);
        assert!(matches!(cut[..], [Ok(_), Err(MessageError::Wire(WireError::Truncated { .. }))]), "{cut:?}");
        *set.last_mut().unwrap() ^= 1;
        let damaged = read(&set);
        assert!(
            matches!(damaged[..], [Ok(_), Err(MessageError::Crc { position, .. })] if position == one),
            "{damaged:?}"
        );
        let values: Vec<_> = Messages::lenient(&set).map(|message| message.unwrap().value.unwrap()).collect();
        assert_eq!(values, [b"value", b"valud"]);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_to_their_end_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(Messages::new(&bytes).count() <= bytes.len() / 26 + 1);
        }
    }
}
