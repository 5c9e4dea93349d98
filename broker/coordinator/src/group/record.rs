//! Converts groups and offsets to and from their records in `__consumer_offsets`. The codec is
//! [`thalweg_protocol::coordinator::group`]; the types here own their strings.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::coordinator::RecordError;
use thalweg_protocol::coordinator::group::{GroupValue, MemberValue, OffsetValue};

use crate::offset::CommittedOffset;

/// A classic group as it is stored after each rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupMetadata {
    pub protocol_type: StrBytes,
    pub generation: i32,
    pub protocol: Option<StrBytes>,
    pub leader: Option<StrBytes>,
    /// When the group entered its state, in milliseconds since the epoch.
    pub phase_since_ms: Option<i64>,
    pub members: Vec<MemberMetadata>,
}

/// A member of a stored group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberMetadata {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

/// Appends the value of an offset's record to `out`.
pub fn encode_offset(out: &mut Vec<u8>, committed: &CommittedOffset) {
    let CommittedOffset { offset, leader_epoch, ref metadata, commit_ms, expire_ms, .. } = *committed;
    OffsetValue { offset, leader_epoch, metadata, commit_ms, expire_ms }.encode(out);
}

/// Decodes the value of an offset's record.
///
/// # Errors
/// An unknown version, or a malformed value.
pub fn decode_offset(bytes: &[u8]) -> Result<CommittedOffset, RecordError> {
    let OffsetValue { offset, leader_epoch, metadata, commit_ms, expire_ms } = OffsetValue::decode(bytes)?;
    let expire_ms = expire_ms.filter(|at| *at >= 0);
    Ok(CommittedOffset {
        offset,
        leader_epoch,
        metadata: text(metadata),
        commit_ms,
        expire_ms,
        topic_id: uuid::Uuid::nil(),
    })
}

/// Appends the value of a group's record to `out`.
pub fn encode_group(out: &mut Vec<u8>, group: &GroupMetadata) {
    let members = group.members.iter().map(|member| MemberValue {
        member_id: &member.member_id,
        instance_id: member.instance_id.as_deref(),
        client_id: &member.client_id,
        client_host: &member.client_host,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout_ms,
        subscription: &member.subscription,
        assignment: &member.assignment,
    });
    let value = GroupValue {
        protocol_type: &group.protocol_type,
        generation: group.generation,
        protocol: group.protocol.as_deref(),
        leader: group.leader.as_deref(),
        state_ms: group.phase_since_ms.unwrap_or(-1),
        members: members.collect(),
    };
    value.encode(out);
}

/// Decodes the value of a group's record.
///
/// # Errors
/// An unknown version, or a malformed value.
pub fn decode_group(bytes: &[u8]) -> Result<GroupMetadata, RecordError> {
    let value = GroupValue::decode_lenient(bytes)?;
    let members = value.members.iter().map(|member| MemberMetadata {
        member_id: text(member.member_id),
        instance_id: member.instance_id.map(text),
        client_id: text(member.client_id),
        client_host: text(member.client_host),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout_ms,
        subscription: Bytes::copy_from_slice(member.subscription),
        assignment: Bytes::copy_from_slice(member.assignment),
    });
    Ok(GroupMetadata {
        protocol_type: text(value.protocol_type),
        generation: value.generation,
        protocol: value.protocol.map(text),
        leader: value.leader.map(text),
        phase_since_ms: Some(value.state_ms).filter(|at| *at >= 0),
        members: members.collect(),
    })
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::coordinator::group::Key;

    use super::*;

    fn group() -> GroupMetadata {
        let member = MemberMetadata {
            member_id: StrBytes::from_static_str("m-1"),
            instance_id: Some(StrBytes::from_static_str("i")),
            client_id: StrBytes::from_static_str("c"),
            client_host: StrBytes::from_static_str("/127.0.0.1"),
            rebalance_timeout_ms: 300_000,
            session_timeout_ms: 45_000,
            subscription: Bytes::from_static(b"sub"),
            assignment: Bytes::from_static(b"assigned"),
        };
        GroupMetadata {
            protocol_type: StrBytes::from_static_str("consumer"),
            generation: 7,
            protocol: Some(StrBytes::from_static_str("range")),
            leader: Some(StrBytes::from_static_str("m-1")),
            phase_since_ms: Some(1_650_000_000_000),
            members: vec![member],
        }
    }

    fn offset(expire_ms: Option<i64>) -> CommittedOffset {
        let metadata = StrBytes::from_static_str("note");
        let leader_epoch = if expire_ms.is_some() { -1 } else { 4 };
        CommittedOffset {
            offset: 42,
            leader_epoch,
            metadata,
            commit_ms: 1_650_000_000_000,
            expire_ms,
            topic_id: uuid::Uuid::nil(),
        }
    }

    #[test]
    fn records_round_trip() {
        let mut bytes = Vec::new();
        encode_group(&mut bytes, &group());
        assert_eq!(decode_group(&bytes), Ok(group()));
        for committed in [offset(None), offset(Some(1_660_000_000_000))] {
            bytes.clear();
            encode_offset(&mut bytes, &committed);
            assert_eq!(decode_offset(&bytes), Ok(committed));
        }
        bytes.clear();
        let key = Key::Offset { group: "g", topic: "t", partition: 3 };
        key.encode(&mut bytes);
        assert_eq!(Key::decode(&bytes), Ok(key));
    }

    /// The expected bytes follow Kafka's schema; `tests/run both-ways` checks them against Kafka itself.
    #[test]
    fn the_encoding_matches_kafkas() {
        let mut key = Vec::new();
        Key::Offset { group: "grp", topic: "top", partition: 1 }.encode(&mut key);
        assert_eq!(key, b"\0\x01\0\x03grp\0\x03top\0\0\0\x01");
        let mut value = Vec::new();
        encode_offset(&mut value, &CommittedOffset { commit_ms: 2, ..offset(None) });
        assert_eq!(value, b"\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\x04\0\x04note\0\0\0\0\0\0\0\x02");
    }

    #[test]
    fn older_and_newer_values_are_read() {
        let v0 = b"\0\0\0\0\0\0\0\0\0\x2a\0\x04note\0\0\0\0\0\0\0\x02";
        let read = decode_offset(v0).unwrap();
        assert_eq!((read.offset, read.leader_epoch, read.commit_ms, read.expire_ms), (42, -1, 2, None));
        let v4 = b"\0\x04\0\0\0\0\0\0\0\x2a\0\0\0\x04\x05note\0\0\0\0\0\0\0\x02\0";
        let read = decode_offset(v4).unwrap();
        assert_eq!((read.offset, read.leader_epoch, &*read.metadata), (42, 4, "note"));
        assert!(matches!(decode_offset(b"\0\x05"), Err(RecordError::ValueVersion(5))));
        assert_eq!(Key::decode(b"\0\x09abc"), Err(RecordError::KeyVersion(9)));
    }

    #[test]
    fn every_truncated_value_is_refused_without_a_panic() {
        let mut bytes = Vec::new();
        encode_group(&mut bytes, &group());
        for end in 0..bytes.len() {
            assert!(decode_group(&bytes[..end]).is_err(), "{end} bytes passed");
        }
    }
}
