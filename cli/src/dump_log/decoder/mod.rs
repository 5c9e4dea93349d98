//! Decodes keys and values to text with the selected decoder.

mod metadata;

use thalweg_messages::record::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

use super::{DumpError, corrupt};
use crate::coordinator_record::{self, is_newer_type, json};
use crate::failure::Failure;
use crate::options::Parsed;

/// The decoder for keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decoder {
    Plain { key: Scalar, value: Scalar },
    Offsets,
    Transactions,
    Metadata,
    ShareState,
}

/// The decoders of `kafka.serializer`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Text,
    Long,
    Integer,
}

/// Key and value as text.
pub type Decoded = (Option<String>, Option<String>);

impl Decoder {
    /// # Errors
    /// When a decoder class is not built in.
    pub fn of(options: &Parsed) -> Result<Decoder, Failure> {
        if options.has("offsets-decoder") {
            return Ok(Decoder::Offsets);
        }
        if options.has("transaction-log-decoder") {
            return Ok(Decoder::Transactions);
        }
        if options.has("cluster-metadata-decoder") {
            return Ok(Decoder::Metadata);
        }
        if options.has("share-group-state-decoder") {
            return Ok(Decoder::ShareState);
        }
        let scalar = |option| Scalar::of(options.value(option)?.unwrap_or_default());
        Ok(Decoder::Plain { value: scalar("value-decoder-class")?, key: scalar("key-decoder-class")? })
    }

    /// One decoder of each kind, for fuzzing.
    pub fn all() -> [Decoder; 5] {
        let plain = Decoder::Plain { key: Scalar::Text, value: Scalar::Long };
        [plain, Decoder::Offsets, Decoder::Transactions, Decoder::Metadata, Decoder::ShareState]
    }

    /// # Errors
    /// If the bytes are invalid for this decoder. The cluster metadata decoder reports errors in its output instead.
    pub fn decode(self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Decoded, DumpError> {
        let both = |(key, value)| (Some(key), Some(value));
        let as_json = |topic| {
            let key = key.ok_or_else(|| {
                corrupt(format!(
                    "java.lang.RuntimeException: Failed to decode message at offset {offset} using the specified \
                     decoder (message had a missing key)"
                ))
            })?;
            let (key, value) = json::dump(topic, offset, key, value);
            Ok((Some(key), value))
        };
        match self {
            Decoder::ShareState => as_json(SHARE_GROUP_STATE),
            Decoder::Offsets if key.is_some_and(is_newer_type) => as_json(CONSUMER_OFFSETS),
            Decoder::Plain { key: of_key, value: of_value } => Ok((
                key.map(|key| of_key.text(key)).transpose()?,
                value.map(|value| of_value.text(value)).transpose()?,
            )),
            Decoder::Offsets => {
                coordinator_record::dump(key, value).map(both).map_err(|error| corrupt(error.to_string()))
            }
            Decoder::Transactions => coordinator_record::dump_transaction(key, value)
                .map(both)
                .map_err(|error| corrupt(error.to_string())),
            Decoder::Metadata => Ok((None, Some(metadata::text(offset, value.unwrap_or_default())))),
        }
    }
}

impl Scalar {
    fn of(class: &str) -> Result<Scalar, Failure> {
        let packages = ["kafka.serializer.", "org.apache.kafka.tools.api."];
        match packages.into_iter().find_map(|package| class.strip_prefix(package)) {
            // In Java, `DefaultDecoder` prints an object address. Printing the bytes as text is more useful.
            Some("StringDecoder" | "DefaultDecoder") => Ok(Scalar::Text),
            Some("LongDecoder") => Ok(Scalar::Long),
            Some("IntegerDecoder") => Ok(Scalar::Integer),
            _ => Err(Failure::message(format!("java.lang.ClassNotFoundException: {class}"))),
        }
    }

    fn text(self, bytes: &[u8]) -> Result<String, DumpError> {
        let underflow =
            || corrupt("java.nio.BufferUnderflowException: a key or value is too short for its decoder");
        match self {
            Scalar::Text => Ok(String::from_utf8_lossy(bytes).into_owned()),
            Scalar::Long => {
                bytes.first_chunk().map(|bytes| i64::from_be_bytes(*bytes).to_string()).ok_or_else(underflow)
            }
            Scalar::Integer => {
                bytes.first_chunk().map(|bytes| i32::from_be_bytes(*bytes).to_string()).ok_or_else(underflow)
            }
        }
    }
}
