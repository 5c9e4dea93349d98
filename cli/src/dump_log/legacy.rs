//! Messages of formats 0 and 1, which brokers before Kafka 0.11 wrote.
//!
//! | bytes | field |
//! |---|---|
//! | 8 | offset; for a compressed message, that of its last inner message |
//! | 4 | size of what follows |
//! | 4 | CRC-32 of what follows |
//! | 1 | magic |
//! | 1 | attributes: codec in bits 0 to 2, log append time in bit 3 |
//! | 8 | timestamp, format 1 only |
//! | 4 + n | key, -1 for none |
//! | 4 + n | value, -1 for none; for a compressed message, the inner messages |

use flate2::Crc;
use thalweg_protocol::batch::{BatchBuilder, Codec, stamp_log_append_time};
use thalweg_protocol::wire::Reader;
use twox_hash::XxHash32;

use super::batch::codec_name;
use super::unpack::unpack;
use super::{DumpError, corrupt};

const CRC_AT: usize = 12;
const MAGIC_AT: usize = 16;

/// One message, with the bytes that it was read from.
#[derive(Debug, Clone)]
pub struct Message<'a> {
    pub offset: i64,
    pub magic: i8,
    attributes: i8,
    /// Milliseconds since the epoch; -1 in format 0.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    bytes: &'a [u8],
}

impl<'a> Message<'a> {
    /// # Errors
    /// When the fields do not fit into the bytes.
    pub fn parse(bytes: &'a [u8]) -> Result<Message<'a>, DumpError> {
        let malformed =
            |error| corrupt(format!("org.apache.kafka.common.errors.CorruptRecordException: {error}"));
        let read = || {
            let mut reader = Reader::new(bytes, false);
            let (offset, _size, _crc) = (reader.i64()?, reader.i32()?, reader.u32()?);
            let (magic, attributes) = (reader.i8()?, reader.i8()?);
            let timestamp = if magic >= 1 { reader.i64()? } else { -1 };
            let (key, value) = (nullable(&mut reader)?, nullable(&mut reader)?);
            Ok(Message { offset, magic, attributes, timestamp, key, value, bytes })
        };
        read().map_err(|error: thalweg_protocol::wire::WireError| malformed(error))
    }

    pub fn crc(&self) -> u32 {
        let field = self.bytes.get(CRC_AT..MAGIC_AT).and_then(|field| field.try_into().ok());
        field.map_or(0, u32::from_be_bytes)
    }

    pub fn is_valid(&self) -> bool {
        let mut crc = Crc::new();
        crc.update(self.bytes.get(MAGIC_AT..).unwrap_or_default());
        crc.sum() == self.crc()
    }

    pub fn codec(&self) -> Option<Codec> {
        Codec::from_attributes(self.attributes.into())
    }

    pub fn timestamp_type(&self) -> &'static str {
        match (self.magic, self.attributes & 0x08) {
            (0, _) => "NoTimestampType",
            (_, 0) => "CreateTime",
            _ => "LogAppendTime",
        }
    }

    /// The line that Kafka's tool prints for this message at `position`.
    pub fn describe(&self, position: u64) -> String {
        format!(
            "offset: {} position: {position} {}: {} size: {} magic: {} compresscodec: {} crc: {} isvalid: {}",
            self.offset,
            self.timestamp_type(),
            self.timestamp,
            self.bytes.len(),
            self.magic,
            codec_name(self.codec()),
            self.crc(),
            self.is_valid()
        )
    }

    /// The decompressed inner messages, if this message is compressed.
    ///
    /// # Errors
    /// If decompression fails.
    pub fn unpacked(&self) -> Result<Option<Vec<u8>>, DumpError> {
        match self.codec() {
            Some(Codec::None) => Ok(None),
            Some(Codec::Lz4) if self.magic == 0 => {
                let mut frame = self.value.unwrap_or_default().to_vec();
                fix_lz4_header(&mut frame);
                unpack(Codec::Lz4, &frame).map(Some)
            }
            Some(codec) => unpack(codec, self.value.unwrap_or_default()).map(Some),
            None => Err(corrupt(
                "org.apache.kafka.common.errors.CorruptRecordException: Unknown compression type id",
            )),
        }
    }

    /// The inner messages in `unpacked`, with absolute offsets. Format 1 stores them relative to 0.
    ///
    /// # Errors
    /// If an inner message is malformed.
    pub fn inside<'b>(&self, unpacked: &'b [u8]) -> Result<Vec<Message<'b>>, DumpError> {
        let mut messages = Vec::new();
        let mut rest = unpacked;
        while let Some((message, behind)) = split_message(rest) {
            messages.push(Message::parse(message)?);
            rest = behind;
        }
        let last = messages.last().map_or(0, |message| message.offset);
        if self.magic >= 1 {
            for message in &mut messages {
                message.offset = self.offset.wrapping_sub(last).wrapping_add(message.offset);
            }
        }
        Ok(messages)
    }

    /// Converts the message to a batch of format 2.
    ///
    /// # Errors
    /// When the messages inside are malformed.
    fn to_batch(&self) -> Result<Vec<u8>, DumpError> {
        let unpacked = self.unpacked()?;
        let inside = match &unpacked {
            Some(unpacked) => self.inside(unpacked)?,
            None => vec![self.clone()],
        };
        let base_offset = inside.first().ok_or_else(|| corrupt("a compressed message is empty"))?.offset;
        let (mut batch, mut previous) = (BatchBuilder::new().base_offset(base_offset), -1);
        for message in inside {
            let delta = i32::try_from(message.offset.wrapping_sub(base_offset)).ok();
            let delta = delta.filter(|delta| *delta > previous && (0..i64::MAX).contains(&message.offset));
            previous = delta.ok_or_else(|| corrupt(format!("invalid message offset {}", message.offset)))?;
            batch.push_at(previous, message.timestamp, message.key, message.value, &[]);
        }
        let mut batch = batch.build();
        if self.timestamp_type() == "LogAppendTime" {
            stamp_log_append_time(&mut batch, self.timestamp);
        }
        Ok(batch)
    }
}

/// Splits the first message off `bytes`. None if it is incomplete.
pub fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let size = usize::try_from(i32::from_be_bytes(*bytes.get(8..)?.first_chunk()?)).ok()?;
    bytes.split_at_checked(size.saturating_add(12))
}

/// Converts a stored message to a batch of format 2.
///
/// # Errors
/// If the message is malformed, or `checks_crc` is set and its CRC is wrong.
pub fn convert(stored: &[u8], checks_crc: bool) -> Result<Vec<u8>, String> {
    let message = Message::parse(stored).map_err(|error| error.to_string())?;
    if checks_crc && !message.is_valid() {
        return Err(format!("the message at offset {} has a wrong CRC", message.offset));
    }
    message.to_batch().map_err(|error| error.to_string())
}

/// Clients of format 0 compute the checksum of an LZ4 frame's header over its magic number too (KAFKA-3160).
fn fix_lz4_header(frame: &mut [u8]) {
    const MAGIC_BYTES: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let Some(flags) = frame.get(MAGIC_BYTES) else { return };
    let checksum_at = MAGIC_BYTES + if flags & HAS_CONTENT_SIZE == 0 { 2 } else { 10 };
    if let Some((header, [checksum, ..])) = frame.split_at_mut_checked(checksum_at) {
        *checksum = (XxHash32::oneshot(0, &header[MAGIC_BYTES..]) >> 8) as u8;
    }
}

/// Reads nullable bytes with a 32-bit length, unlike the 16-bit length of protocol strings.
fn nullable<'a>(reader: &mut Reader<'a>) -> Result<Option<&'a [u8]>, thalweg_protocol::wire::WireError> {
    reader.nullable_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(offset: i64, codec: u8, value: &[u8]) -> Vec<u8> {
        let mut body = vec![1, codec];
        body.extend(77i64.to_be_bytes());
        body.extend((-1i32).to_be_bytes());
        body.extend(i32::try_from(value.len()).unwrap().to_be_bytes());
        body.extend(value);
        let mut crc = Crc::new();
        crc.update(&body);
        let mut bytes = offset.to_be_bytes().to_vec();
        bytes.extend(i32::try_from(body.len() + 4).unwrap().to_be_bytes());
        bytes.extend(crc.sum().to_be_bytes());
        bytes.extend(body);
        bytes
    }

    #[test]
    fn lz4_frames_of_format_0_are_read_despite_their_wrong_header_checksum() {
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        std::io::Write::write_all(&mut lz4, &message(5, 0, b"a")).unwrap();
        let mut frame = lz4.finish().unwrap();
        frame[6] = (XxHash32::oneshot(0, &frame[..6]) >> 8) as u8;
        let bytes =
            [&[0, 3][..], &[0xff; 4], &u32::try_from(frame.len()).unwrap().to_be_bytes(), &frame].concat();
        let bytes = [&9i64.to_be_bytes()[..], &[0; 8], &bytes].concat();
        let outer = Message::parse(&bytes).unwrap();
        let unpacked = outer.unpacked().unwrap().unwrap();
        assert_eq!(outer.inside(&unpacked).unwrap()[0].value, Some(&b"a"[..]));
    }

    #[test]
    fn inner_offsets_are_computed_back_from_the_wrapper_offset() {
        let inner = [message(0, 0, b"a"), message(1, 0, b"b")].concat();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        std::io::Write::write_all(&mut gzip, &inner).unwrap();
        let bytes = message(9, 1, &gzip.finish().unwrap());
        let outer = Message::parse(&bytes).unwrap();
        assert!(outer.is_valid());
        let unpacked = outer.unpacked().unwrap().unwrap();
        let offsets: Vec<i64> =
            outer.inside(&unpacked).unwrap().iter().map(|message| message.offset).collect();
        assert_eq!(offsets, [8, 9]);
        assert!(outer.describe(0).starts_with("offset: 9 position: 0 CreateTime: 77 size: "));
    }
}
