//! The operations of top-level structures: requests, responses, record keys and record values.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use thalweg_protocol::wire::{EncodeError, Reader, WireError};

use crate::output::Output;
use crate::value::{Input, Value};

/// Why a message or record could not be encoded or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    Malformed(#[from] WireError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The schema has no such version. For a record, this means that a newer broker wrote it.
    #[error("unsupported version {version} of {name}")]
    Version { name: &'static str, version: i16 },
    #[error("expected a record key of type {expected}, but found type {found}")]
    RecordType { expected: i16, found: i16 },
    #[error("the field {field} cannot be null in version {version}")]
    Null { field: &'static str, version: i16 },
    #[error("a string of {bytes} bytes exceeds the limit of 32767")]
    StringTooLong { bytes: usize },
}

/// A generated request, response, record key or record value.
pub trait Schema: Value + Default {
    const NAME: &'static str;
    const FIRST_VERSION: i16;
    const LAST_VERSION: i16;
    /// The first version with compact lengths and tagged fields (KIP-482).
    const FIRST_FLEXIBLE: Option<i16>;

    fn is_flexible(version: i16) -> bool {
        Self::FIRST_FLEXIBLE.is_some_and(|first| version >= first)
    }

    /// Encodes without copying large byte fields. The message is the concatenation of the returned pieces.
    ///
    /// # Errors
    /// The version is unknown, or a value cannot be expressed in it.
    fn encode_pieces(&self, version: i16) -> Result<Vec<Bytes>, CodecError> {
        Ok(encode(self, version)?.into_pieces())
    }

    /// The fields that `version` has, as Kafka's JSON converters print them.
    fn to_json(&self, version: i16) -> String {
        let mut out = String::new();
        self.json(version, &mut out);
        out
    }
}

/// Decodes a message of the given version and encodes it again.
type Recode = fn(&Bytes, i16) -> Result<Vec<u8>, CodecError>;

/// One generated API, for tests and fuzz targets that go through all of them.
pub struct ApiCodec {
    pub key: i16,
    pub versions: RangeInclusive<i16>,
    pub recode_request: Recode,
    pub recode_response: Recode,
}

impl ApiCodec {
    pub(crate) const fn of<Q: Schema + Request, R: Schema>() -> ApiCodec {
        ApiCodec {
            key: Q::KEY,
            versions: Q::FIRST_VERSION..=Q::LAST_VERSION,
            recode_request: recode::<Q>,
            recode_response: recode::<R>,
        }
    }
}

fn recode<S: Schema>(source: &Bytes, version: i16) -> Result<Vec<u8>, CodecError> {
    Ok(decode::<S>(source, version)?.0.encode_pieces(version)?.concat())
}

pub(crate) fn encode<S: Schema>(message: &S, version: i16) -> Result<Output, CodecError> {
    check_version::<S>(version)?;
    let mut output = Output::new(version, S::is_flexible(version));
    message.encode_value(&mut output)?;
    Ok(output)
}

/// Returns the message and its encoded size. Trailing bytes are ignored, as in Kafka.
pub(crate) fn decode<S: Schema>(source: &Bytes, version: i16) -> Result<(S, usize), CodecError> {
    check_version::<S>(version)?;
    let reader = Reader::new(source, S::is_flexible(version));
    let mut input = Input { source, reader, version, tagged: false };
    let mut message = S::default();
    message.decode_value(&mut input)?;
    Ok((message, input.reader.position()))
}

fn check_version<S: Schema>(version: i16) -> Result<(), CodecError> {
    if version < S::FIRST_VERSION || version > S::LAST_VERSION {
        return Err(CodecError::Version { name: S::NAME, version });
    }
    Ok(())
}
