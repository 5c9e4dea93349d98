//! The records of `__cluster_metadata`, as KRaft controllers write them (KIP-631).
//!
//! A record's value is a frame: three unsigned varints (the frame version, the record's type and its version), and the body
//! in the flexible encoding.

use bytes::Bytes;
use thalweg_protocol::wire::{Reader, WireError};

use crate::CodecError;
use crate::output::Output;
use crate::value::Input;

#[path = "generated/metadata/mod.rs"]
mod generated;

pub use generated::*;

const FRAME_VERSION: u32 = 1;

/// The `leader` of a [`PartitionChangeRecord`] that keeps the leader and its epoch.
pub const NO_LEADER_CHANGE: i32 = -2;

/// Why a value cannot be decoded as a metadata record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("unknown metadata frame version {0}")]
    FrameVersion(u32),
    #[error("unknown metadata record type {key} (version {version})")]
    UnknownType { key: u32, version: u32 },
    #[error("unknown version {version} of {name}")]
    UnknownVersion { name: &'static str, version: u32 },
    #[error("malformed metadata record: {0}")]
    Malformed(#[from] CodecError),
    #[error("malformed metadata record: {bytes} bytes follow the end of {name}")]
    TrailingBytes { name: &'static str, bytes: usize },
}

impl From<WireError> for ReadError {
    fn from(error: WireError) -> ReadError {
        ReadError::Malformed(error.into())
    }
}

/// The description of a record type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordType {
    pub key: u32,
    /// The name as Kafka's tools print it, such as `TOPIC_RECORD`.
    pub name: &'static str,
    /// The newest version. The oldest is always 0.
    pub last_version: i16,
}

impl Record {
    pub fn record_type(&self) -> RecordType {
        self.parts().0
    }

    /// Decodes a whole value. The result does not keep `value` alive.
    ///
    /// # Errors
    /// The value is malformed, or its type or version is newer than Kafka 4.4.0's.
    pub fn read(value: &[u8]) -> Result<Record, ReadError> {
        Ok(Record::read_versioned(value)?.0)
    }

    /// As [`read`](Self::read), and also returns the version that the record was written in.
    pub fn read_versioned(value: &[u8]) -> Result<(Record, i16), ReadError> {
        let source = Bytes::copy_from_slice(value);
        let mut reader = Reader::new(&source, true);
        let (mut record, version) = read_frame(&mut reader)?;
        let mut input = Input { source: &source, reader, version, tagged: false };
        record.body_mut().decode_value(&mut input)?;
        match input.reader.left() {
            0 => Ok((record, version)),
            bytes => Err(ReadError::TrailingBytes { name: record.record_type().name, bytes }),
        }
    }

    /// Appends the whole value in the newest version.
    ///
    /// # Errors
    /// A string is longer than 32,767 bytes. Nothing is appended then.
    pub fn write(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.write_in(self.record_type().last_version, out)
    }

    /// Appends the whole value in the given version. Fields that it lacks are left out.
    ///
    /// # Errors
    /// The version is unknown, or a string is too long. Nothing is appended then.
    pub fn write_in(&self, version: i16, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let (RecordType { key, name, last_version }, body) = self.parts();
        if !(0..=last_version).contains(&version) {
            return Err(CodecError::Version { name, version });
        }
        let mut output = Output::new(version, true);
        for number in [FRAME_VERSION, key, version.cast_unsigned().into()] {
            output.writer().unsigned_varint(number);
        }
        body.encode_value(&mut output)?;
        output.for_each_slice(&mut |slice| out.extend_from_slice(slice));
        Ok(())
    }

    /// The fields that `version` has, as Kafka's JSON converters print them. That includes secrets.
    pub fn to_json(&self, version: i16) -> String {
        let mut out = String::new();
        self.parts().1.json(version, &mut out);
        out
    }
}

/// Returns a record of the frame's type with its defaults, and the version of the body that follows.
fn read_frame(reader: &mut Reader<'_>) -> Result<(Record, i16), ReadError> {
    let frame_version = reader.unsigned_varint()?;
    if frame_version != FRAME_VERSION {
        return Err(ReadError::FrameVersion(frame_version));
    }
    let (key, version) = (reader.unsigned_varint()?, reader.unsigned_varint()?);
    let record = Record::of_key(key).ok_or(ReadError::UnknownType { key, version })?;
    let RecordType { name, last_version, .. } = record.record_type();
    let known = i16::try_from(version).ok().filter(|version| *version <= last_version);
    Ok((record, known.ok_or(ReadError::UnknownVersion { name, version })?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Float64;

    #[test]
    fn a_frame_names_type_and_version() {
        let record = Record::from(UnregisterControllerRecord { controller_id: 7 });
        let mut value = Vec::new();
        record.write(&mut value).unwrap();
        assert_eq!(value, [1, 29, 0, 0, 0, 0, 7, 0]);
        assert_eq!(Record::read_versioned(&value), Ok((record, 0)));
    }

    #[test]
    fn an_unknown_type_or_version_is_rejected_and_an_unknown_tag_is_skipped() {
        let name = "NO_OP_RECORD";
        assert_eq!(Record::read(&[2, 20, 0, 0]), Err(ReadError::FrameVersion(2)));
        assert_eq!(Record::read(&[1, 30, 0, 0]), Err(ReadError::UnknownType { key: 30, version: 0 }));
        assert_eq!(Record::read(&[1, 20, 1, 0]), Err(ReadError::UnknownVersion { name, version: 1 }));
        assert_eq!(Record::read(&[1, 20, 0, 0, 9]), Err(ReadError::TrailingBytes { name, bytes: 1 }));
        assert_eq!(Record::read(&[1, 20, 0, 1, 5, 1, 0xaa]), Ok(NoOpRecord {}.into()));
    }

    #[test]
    fn tags_are_written_in_ascending_order_whatever_the_order_of_the_schema() {
        let (directories, last_known_elr) = (Some(vec![]), Some(vec![]));
        let record = PartitionChangeRecord { directories, last_known_elr, ..Default::default() };
        let mut value = Vec::new();
        Record::from(record).write(&mut value).unwrap();
        assert!(value.ends_with(&[2, 7, 1, 1, 8, 1, 1]), "{value:?}");
    }

    #[test]
    fn a_quota_is_printed_as_java_prints_it() {
        let cases =
            [(1024.0, "1024.0"), (0.5, "0.5"), (1e7, "1.0E7"), (1.5e-4, "1.5E-4"), (f64::NAN, "\"NaN\"")];
        for (value, text) in cases {
            let record = Record::from(ClientQuotaRecord { value: Float64(value), ..Default::default() });
            assert_eq!(
                record.to_json(0),
                format!(r#"{{"entity":[],"key":"","value":{text},"remove":false}}"#)
            );
        }
    }
}
