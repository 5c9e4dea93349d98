//! Records of `__consumer_offsets`: committed offsets and the metadata of classic groups.
//!
//! ```text
//! key    version 0, 1: group string | topic string | partition int32        value: OffsetCommitValue, or a tombstone
//!        version 2:    group string                                         value: GroupMetadataValue, or a tombstone
//!        higher:       Kafka's newer group types; not decoded
//! OffsetCommitValue   0: offset int64 | metadata string | commit time int64
//!                     1: as 0 | expiry int64
//!                     2: as 0
//!                     3: offset int64 | leader epoch int32 | metadata string | commit time int64
//!                     4: as 3 in flexible encoding
//! GroupMetadataValue  0: protocol type string | generation int32 | protocol nullable | leader nullable | members
//!                     2: state timestamp int64, after the leader
//!                     4: as 3 in flexible encoding
//!   member            0: id string | client id string | client host string | session timeout int32
//!                        | subscription bytes | assignment bytes
//!                     1: rebalance timeout int32 before the session timeout;  3: instance id nullable after the id
//! ```
//! The encoders write the versions that Kafka 3.2.0 writes: keys 1 and 2, and values 3 (1 for an offset with its own expiry).
//! Source: `OffsetCommitKey.json` and its neighbours in Kafka's `core/src/main/resources/common/message`.

use bytes::BufMut;

use super::{RecordError, put_length, put_string};
use crate::wire::{Reader, WireError};

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
const OFFSET_VALUE: i16 = 3;
const OFFSET_VALUE_WITH_EXPIRY: i16 = 1;
const GROUP_VALUE: i16 = 3;
/// The highest known version of both values, and the first in flexible encoding.
const VALUE_MAX: i16 = 4;

/// The key of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key<'a> {
    Offset { group: &'a str, topic: &'a str, partition: i32 },
    Group { group: &'a str },
}

/// A committed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetValue<'a> {
    pub offset: i64,
    /// The leader epoch of the committed offset; -1 if unknown.
    pub leader_epoch: i32,
    pub metadata: &'a str,
    /// The commit time, in milliseconds since the epoch.
    pub commit_ms: i64,
    /// The expiry time, which only version 1 has. Kafka stores -1 for no expiry.
    pub expire_ms: Option<i64>,
}

/// A classic group after a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupValue<'a> {
    pub protocol_type: &'a str,
    pub generation: i32,
    pub protocol: Option<&'a str>,
    pub leader: Option<&'a str>,
    /// When the group entered its state, in milliseconds since the epoch; -1 if unknown.
    pub state_ms: i64,
    pub members: Vec<MemberValue<'a>>,
}

/// A member in a [`GroupValue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberValue<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub client_id: &'a str,
    pub client_host: &'a str,
    /// The rebalance timeout. Version 0 has no such field, and uses the session timeout.
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: &'a [u8],
    pub assignment: &'a [u8],
}

impl<'a> Key<'a> {
    /// # Errors
    /// [`RecordError::KeyVersion`] for the records of newer group types, or a malformed key.
    pub fn decode(bytes: &'a [u8]) -> Result<Key<'a>, RecordError> {
        let mut fields = Reader::new(bytes, false);
        match fields.i16()? {
            0 | OFFSET_KEY => {
                Ok(Key::Offset { group: fields.string()?, topic: fields.string()?, partition: fields.i32()? })
            }
            GROUP_KEY => Ok(Key::Group { group: fields.string()? }),
            version => Err(RecordError::KeyVersion(version)),
        }
    }

    /// Appends the key to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Key::Offset { group, topic, partition } => {
                out.put_i16(OFFSET_KEY);
                put_string(out, group);
                put_string(out, topic);
                out.put_i32(partition);
            }
            Key::Group { group } => {
                out.put_i16(GROUP_KEY);
                put_string(out, group);
            }
        }
    }
}

impl<'a> OffsetValue<'a> {
    /// # Errors
    /// An unknown version, or a malformed value.
    pub fn decode(bytes: &'a [u8]) -> Result<OffsetValue<'a>, RecordError> {
        let (version, mut fields) = versioned(bytes)?;
        Ok(OffsetValue {
            offset: fields.i64()?,
            leader_epoch: if version >= 3 { fields.i32()? } else { -1 },
            metadata: fields.string()?,
            commit_ms: fields.i64()?,
            expire_ms: if version == OFFSET_VALUE_WITH_EXPIRY { Some(fields.i64()?) } else { None },
        })
    }

    /// Appends the value to `out`. The version with an expiry has no leader epoch.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_i16(if self.expire_ms.is_some() { OFFSET_VALUE_WITH_EXPIRY } else { OFFSET_VALUE });
        out.put_i64(self.offset);
        if self.expire_ms.is_none() {
            out.put_i32(self.leader_epoch);
        }
        put_string(out, self.metadata);
        out.put_i64(self.commit_ms);
        if let Some(expire_ms) = self.expire_ms {
            out.put_i64(expire_ms);
        }
    }
}

impl<'a> GroupValue<'a> {
    /// # Errors
    /// An unknown version, or a malformed value.
    pub fn decode(bytes: &'a [u8]) -> Result<GroupValue<'a>, RecordError> {
        GroupValue::decode_with(bytes, Reader::count)
    }

    /// Like [`decode`](Self::decode), but reads a null array of members as an empty one.
    ///
    /// # Errors
    /// An unknown version, or a malformed value.
    pub fn decode_lenient(bytes: &'a [u8]) -> Result<GroupValue<'a>, RecordError> {
        GroupValue::decode_with(bytes, |fields| Ok(fields.nullable_count()?.unwrap_or(0)))
    }

    fn decode_with(
        bytes: &'a [u8],
        member_count: fn(&mut Reader<'a>) -> Result<usize, WireError>,
    ) -> Result<GroupValue<'a>, RecordError> {
        let (version, mut fields) = versioned(bytes)?;
        let (protocol_type, generation) = (fields.string()?, fields.i32()?);
        let (protocol, leader) = (fields.nullable_string()?, fields.nullable_string()?);
        let state_ms = if version >= 2 { fields.i64()? } else { -1 };
        let mut members = Vec::new();
        for _ in 0..member_count(&mut fields)? {
            members.push(MemberValue::decode(&mut fields, version)?);
        }
        Ok(GroupValue { protocol_type, generation, protocol, leader, state_ms, members })
    }

    /// Appends the value to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_i16(GROUP_VALUE);
        put_string(out, self.protocol_type);
        out.put_i32(self.generation);
        put_nullable(out, self.protocol);
        put_nullable(out, self.leader);
        out.put_i64(self.state_ms);
        put_length(out, self.members.len());
        self.members.iter().for_each(|member| member.encode(out));
    }
}

impl<'a> MemberValue<'a> {
    fn decode(fields: &mut Reader<'a>, version: i16) -> Result<MemberValue<'a>, WireError> {
        let member_id = fields.string()?;
        let instance_id = if version >= 3 { fields.nullable_string()? } else { None };
        let (client_id, client_host) = (fields.string()?, fields.string()?);
        let rebalance_timeout_ms = if version >= 1 { Some(fields.i32()?) } else { None };
        let session_timeout_ms = fields.i32()?;
        let (subscription, assignment) = (fields.bytes()?, fields.bytes()?);
        fields.skip_tags()?;
        Ok(MemberValue {
            member_id,
            instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
            session_timeout_ms,
            subscription,
            assignment,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_string(out, self.member_id);
        put_nullable(out, self.instance_id);
        put_string(out, self.client_id);
        put_string(out, self.client_host);
        out.put_i32(self.rebalance_timeout_ms);
        out.put_i32(self.session_timeout_ms);
        for bytes in [self.subscription, self.assignment] {
            put_length(out, bytes.len());
            out.put_slice(bytes);
        }
    }
}

fn put_nullable(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_string(out, text),
        None => out.put_i16(-1),
    }
}

/// The version of a value, and a reader at its first field.
fn versioned(bytes: &[u8]) -> Result<(i16, Reader<'_>), RecordError> {
    let mut fields = Reader::new(bytes, false);
    let version = fields.i16()?;
    if !(0..=VALUE_MAX).contains(&version) {
        return Err(RecordError::ValueVersion(version));
    }
    fields.set_flexible(version >= VALUE_MAX);
    Ok((version, fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lenient_decoder_accepts_a_null_array_of_members() {
        let value = b"\0\0\0\x01p\0\0\0\x07\xff\xff\xff\xff\xff\xff\xff\xff";
        assert_eq!(GroupValue::decode(value), Err(WireError::Length { position: 13, length: -1 }.into()));
        let group = GroupValue::decode_lenient(value).unwrap();
        assert_eq!((group.generation, group.state_ms, group.members.len()), (7, -1, 0));
    }
}
