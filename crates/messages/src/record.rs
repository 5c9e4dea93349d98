//! Keys and values of the records in `__consumer_offsets` and `__share_group_state`.
//!
//! A key begins with its 16-bit record type, and a value with its 16-bit version. The topics number their types
//! independently.

use bytes::Bytes;
use thalweg_protocol::wire::Reader;

use crate::{CodecError, Schema, message};

#[path = "generated/record/mod.rs"]
mod generated;

pub use generated::*;

/// The key or the value of a coordinator record.
pub trait Record: Schema {
    /// The record type, which a key and its value share.
    const TYPE: i16;
    const IS_KEY: bool;

    /// Appends the type and the key, or the newest version and the value.
    ///
    /// # Errors
    /// A string is longer than 32,767 bytes. Nothing is appended then.
    fn try_write(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.try_write_in(Self::LAST_VERSION, out)
    }

    /// As [`try_write`](Self::try_write), in the given version. Fields that it lacks are left out.
    ///
    /// # Errors
    /// The version is unknown, or a string is too long.
    fn try_write_in(&self, version: i16, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let encoded = message::encode(self, version)?;
        let prefix = if Self::IS_KEY { Self::TYPE } else { version };
        out.extend_from_slice(&prefix.to_be_bytes());
        encoded.for_each_slice(&mut |slice| out.extend_from_slice(slice));
        Ok(())
    }

    /// As [`try_write`](Self::try_write), for strings that were decoded from a request or a record and so fit.
    ///
    /// # Panics
    /// A string is longer than 32,767 bytes.
    fn write(&self, out: &mut Vec<u8>) {
        if let Err(error) = self.try_write(out) {
            panic!("cannot encode {}: {error}", Self::NAME);
        }
    }

    /// Returns the bytes that [`write`](Self::write) would append.
    fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }

    /// Decodes a whole key or value. The result does not keep `bytes` alive.
    ///
    /// # Errors
    /// The bytes are malformed, a key has another type, or a value has an unknown version.
    fn read(bytes: &[u8]) -> Result<Self, CodecError> {
        let found = prefix(bytes)?;
        if Self::IS_KEY && found != Self::TYPE {
            return Err(CodecError::RecordType { expected: Self::TYPE, found });
        }
        let version = if Self::IS_KEY { 0 } else { found };
        Ok(message::decode(&Bytes::copy_from_slice(&bytes[2..]), version)?.0)
    }
}

/// The record type of a key, or the version of a value.
///
/// # Errors
/// There are fewer than two bytes.
pub fn prefix(bytes: &[u8]) -> Result<i16, CodecError> {
    Ok(Reader::new(bytes, false).i16()?)
}

/// One record type, for callers that learn the type from the key.
pub struct RecordCodec {
    pub record_type: i16,
    /// Decodes a whole key and prints its fields as Kafka's tools do.
    pub key_json: fn(&[u8]) -> Result<String, CodecError>,
    /// Decodes a whole value and prints its fields as Kafka's tools do.
    pub value_json: fn(&[u8]) -> Result<String, CodecError>,
}

impl RecordCodec {
    const fn of<K: Record, V: Record>() -> RecordCodec {
        RecordCodec { record_type: K::TYPE, key_json: to_json::<K>, value_json: to_json::<V> }
    }

    /// Looks a type up in a table such as [`CONSUMER_OFFSETS`].
    pub fn find(table: &[RecordCodec], record_type: i16) -> Option<&RecordCodec> {
        table.iter().find(|codec| codec.record_type == record_type)
    }
}

fn to_json<R: Record>(bytes: &[u8]) -> Result<String, CodecError> {
    let version = if R::IS_KEY { 0 } else { prefix(bytes)? };
    Ok(R::read(bytes)?.to_json(version))
}
