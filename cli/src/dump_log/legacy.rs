//! Messages of formats 0 and 1 as Kafka's tool shows them, which includes those with a wrong CRC.

use thalweg_engine_core::log::blocking;
use thalweg_protocol::batch::{Codec, MAGIC_AT, TimestampType};
use thalweg_protocol::message_set::{self, CRC_AT, Messages};

use super::batch::codec_name;
use super::record::not_decompressed;
use super::{DumpError, corrupt};
use crate::bounds::DECOMPRESSED_BYTES_MAX;

/// One message, with the bytes that it was read from.
#[derive(Debug, Clone)]
pub struct Message<'a> {
    pub fields: message_set::Message<'a>,
    bytes: &'a [u8],
}

impl<'a> Message<'a> {
    /// # Errors
    /// When the fields do not fit into the bytes.
    pub fn parse(bytes: &'a [u8]) -> Result<Message<'a>, DumpError> {
        let fields = Messages::lenient(bytes).next().ok_or_else(|| corrupt_record("the message is empty"))?;
        Ok(Message { fields: fields.map_err(corrupt_record)?, bytes })
    }

    pub fn crc(&self) -> u32 {
        let field = self.bytes.get(CRC_AT..MAGIC_AT).and_then(|field| field.try_into().ok());
        field.map_or(0, u32::from_be_bytes)
    }

    pub fn is_valid(&self) -> bool {
        crc32fast::hash(self.bytes.get(MAGIC_AT..).unwrap_or_default()) == self.crc()
    }

    pub fn timestamp_type(&self) -> &'static str {
        match (self.fields.format, self.fields.timestamp_type) {
            (0, _) => "NoTimestampType",
            (_, TimestampType::CreateTime) => "CreateTime",
            (_, TimestampType::LogAppendTime) => "LogAppendTime",
        }
    }

    /// The line that Kafka's tool prints for this message at `position`.
    pub fn describe(&self, position: u64) -> String {
        format!(
            "offset: {} position: {position} {}: {} size: {} magic: {} compresscodec: {} crc: {} isvalid: {}",
            self.fields.offset,
            self.timestamp_type(),
            self.fields.timestamp,
            self.bytes.len(),
            self.fields.format,
            codec_name(self.fields.codec),
            self.crc(),
            self.is_valid()
        )
    }

    /// The bytes of the messages inside, if it is compressed.
    ///
    /// # Errors
    /// When they cannot be decompressed.
    pub fn unpacked(&self) -> Result<Option<Vec<u8>>, DumpError> {
        match self.fields.codec.ok_or_else(|| corrupt_record("Unknown compression type id"))? {
            Codec::None => Ok(None),
            codec => blocking::decompress_message_set(codec, &self.fields, DECOMPRESSED_BYTES_MAX)
                .map(Some)
                .map_err(not_decompressed),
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
        let last = messages.last().map_or(0, |message| message.fields.offset);
        if self.fields.format >= 1 {
            for message in &mut messages {
                message.fields.offset =
                    self.fields.offset.wrapping_sub(last).wrapping_add(message.fields.offset);
            }
        }
        Ok(messages)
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
        return Err(format!("the message at offset {} has a wrong CRC", message.fields.offset));
    }
    blocking::up_convert(&message.fields, checks_crc, DECOMPRESSED_BYTES_MAX)
}

fn corrupt_record(reason: impl std::fmt::Display) -> DumpError {
    corrupt(format!("org.apache.kafka.common.errors.CorruptRecordException: {reason}"))
}

#[cfg(test)]
mod tests {
    use flate2::Crc;
    use twox_hash::XxHash32;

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
        // A header that is written before the end has no content size.
        std::io::Write::flush(&mut lz4).unwrap();
        let mut frame = lz4.finish().unwrap();
        frame[6] = (XxHash32::oneshot(0, &frame[..6]) >> 8) as u8;
        let bytes =
            [&[0, 3][..], &[0xff; 4], &u32::try_from(frame.len()).unwrap().to_be_bytes(), &frame].concat();
        let size = u32::try_from(bytes.len() + 4).unwrap().to_be_bytes();
        let bytes = [&9i64.to_be_bytes()[..], &size, &[0; 4], &bytes].concat();
        let outer = Message::parse(&bytes).unwrap();
        let unpacked = outer.unpacked().unwrap().unwrap();
        assert_eq!(outer.inside(&unpacked).unwrap()[0].fields.value, Some(&b"a"[..]));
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
            outer.inside(&unpacked).unwrap().iter().map(|message| message.fields.offset).collect();
        assert_eq!(offsets, [8, 9]);
        assert!(outer.describe(0).starts_with("offset: 9 position: 0 CreateTime: 77 size: "));
    }
}
