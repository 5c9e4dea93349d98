//! KRaft metadata records: the values of the records in `__cluster_metadata-0`.
//!
//! A value is three unsigned varints (frame version 1, the record's api key, its version) and a body in
//! flexible encoding. The bodies are those of Kafka 3.2 to 4.1; each record's documentation names what later
//! versions added. This module supports the records that a standalone broker's controller needs. Others give
//! [`DecodeError::Unknown`] instead of a malformed error, so that a reader of another controller's log can
//! decide which to skip.
//!
//! It only encodes and decodes. The meaning of records in a replay is defined elsewhere.

#[macro_use]
mod codec;

mod access;
mod cluster;
mod generated;
mod quota;
mod token;
mod topic;

pub use access::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};
pub use cluster::{
    BrokerEndpoint, BrokerFeature, ConfigRecord, FeatureLevelRecord, ProducerIdsRecord, RegisterBrokerRecord,
    UnregisterBrokerRecord,
};
pub use quota::{ClientQuotaRecord, QuotaEntity};
pub use token::{DelegationTokenRecord, RemoveDelegationTokenRecord};
pub use topic::{PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};

use super::Malformed;
use bytes::BytesMut;
use codec::{Field, expected, malformed, put_varint};
use std::ops::RangeInclusive;
use thalweg_protocol::wire::Reader;

const FORMAT: &str = "metadata record";
const FRAME_VERSION: u32 = 1;

/// Why a value cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The frame is valid, but the record type or its version is not supported.
    #[error("unknown metadata record: api key {api_key}, version {version}")]
    Unknown { api_key: u32, version: u32 },
}

/// Why a record cannot be encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    #[error("{record} has no version {version}")]
    NoSuchVersion { record: &'static str, version: u32 },
    /// A field is set that the version cannot encode.
    #[error("{record} has fields that version {version} cannot encode; it needs version {needed}")]
    VersionTooLow { record: &'static str, version: u32, needed: u32 },
    /// Kafka limits strings to 32,767 bytes.
    #[error("a string or array of length {length} is too long for a metadata record")]
    TooLong { length: usize },
}

/// The body of one record type.
trait Body: Field {
    const NAME: &'static str;
    const API_KEY: u32;
    const VERSIONS: RangeInclusive<u32>;
}

macro_rules! records {
    ($($variant:ident($body:ty),)*) => {
        /// A metadata record of a known kind.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum MetadataRecord {
            $($variant($body),)*
        }

        impl MetadataRecord {
            /// Decodes a record value, which must have no trailing bytes.
            pub fn decode(value: &[u8]) -> Result<Self, DecodeError> {
                let mut from = Reader::new(value, true);
                let (api_key, version) = read_frame(&mut from)?;
                let record = match api_key {
                    $(<$body>::API_KEY if <$body>::VERSIONS.contains(&version) => {
                        Self::$variant(<$body>::read(&mut from, version)?)
                    })*
                    _ => return Err(DecodeError::Unknown { api_key, version }),
                };
                match from.left() {
                    0 => Ok(record),
                    more => Err(expected(&from, "the end of the record", format!("{more} trailing bytes")).into()),
                }
            }

            /// The lowest version that can encode all fields that are set, which the oldest Kafka releases can read.
            pub fn version_needed(&self) -> u32 {
                match self {
                    $(Self::$variant(body) => body.version_needed(),)*
                }
            }

            /// Appends the record's value in [`version_needed`](Self::version_needed) to `out`.
            pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                self.encode_as(self.version_needed(), out)
            }

            /// Appends the record's value in `version` to `out`. After an error, `out` is unchanged.
            pub fn encode_as(&self, version: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                match self {
                    $(Self::$variant(body) => write_framed(body, version, out),)*
                }
            }
        }

        $(impl From<$body> for MetadataRecord {
            fn from(body: $body) -> Self {
                Self::$variant(body)
            }
        })*
    };
}

records! {
    RegisterBroker(RegisterBrokerRecord),
    UnregisterBroker(UnregisterBrokerRecord),
    Topic(TopicRecord),
    Partition(PartitionRecord),
    Config(ConfigRecord),
    PartitionChange(PartitionChangeRecord),
    RemoveTopic(RemoveTopicRecord),
    FeatureLevel(FeatureLevelRecord),
    ProducerIds(ProducerIdsRecord),
    ClientQuota(ClientQuotaRecord),
    AccessControlEntry(AccessControlEntryRecord),
    RemoveAccessControlEntry(RemoveAccessControlEntryRecord),
    DelegationToken(DelegationTokenRecord),
    RemoveDelegationToken(RemoveDelegationTokenRecord),
}

/// Reads the frame, and returns the api key and the version.
fn read_frame(from: &mut Reader<'_>) -> Result<(u32, u32), Malformed> {
    let start = from.position();
    let frame_version = from.unsigned_varint().map_err(malformed)?;
    if frame_version != FRAME_VERSION {
        let found = frame_version.to_string();
        return Err(Malformed::byte(FORMAT, start, format!("frame version {FRAME_VERSION}"), found));
    }
    Ok((from.unsigned_varint().map_err(malformed)?, from.unsigned_varint().map_err(malformed)?))
}

fn write_framed<B: Body>(body: &B, version: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let (record, needed) = (B::NAME, body.version_needed());
    if !B::VERSIONS.contains(&version) {
        return Err(EncodeError::NoSuchVersion { record, version });
    }
    if version < needed {
        return Err(EncodeError::VersionTooLow { record, version, needed });
    }
    let mut value = BytesMut::new();
    for number in [FRAME_VERSION, B::API_KEY, version] {
        put_varint(number, &mut value);
    }
    body.write(version, &mut value)?;
    out.extend_from_slice(&value);
    Ok(())
}

#[cfg(test)]
mod tests;
