//! The records of a consumer group in `__consumer_offsets`, and their conversion to and from Kafka's keys and values.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_messages::CodecError;
use thalweg_messages::record::consumer_group_current_member_assignment_value::TopicPartitions;
use thalweg_messages::record::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use thalweg_messages::record::consumer_group_target_assignment_member_value::TopicPartition;
use thalweg_messages::record::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, ConsumerGroupMemberMetadataKey as ProfileKey,
    ConsumerGroupMemberMetadataValue as ProfileValue, ConsumerGroupMetadataKey as EpochKey,
    ConsumerGroupMetadataValue as EpochValue, ConsumerGroupPartitionMetadataKey as TopicsKey,
    ConsumerGroupPartitionMetadataValue as TopicsValue, ConsumerGroupRegularExpressionKey as RegexKey,
    ConsumerGroupRegularExpressionValue as RegexValue, ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue, Record as Codec, prefix,
};

use super::member::{Classic, Current, MemberState, Profile, by_topic};
use super::owned::Owned;
use super::subscription::sorted;
use crate::bounds::RECORD_OVERHEAD_BYTES;
use crate::group::assignor::Assignment;
use crate::group::machine::own;
use crate::runtime::RecordSet;

/// One change of a group. None is a tombstone. The string is a member id or a regular expression.
#[derive(Debug)]
pub(super) enum Record {
    /// The group epoch (record type 3).
    Epoch(Option<EpochValue>),
    /// The subscribed topics' metadata (record type 4), which Kafka 4.0 wrote in place of the hash. Only its
    /// tombstone is written.
    Topics(Option<TopicsValue>),
    /// A member's metadata (record type 5).
    Profile(StrBytes, Option<Profile>),
    /// The epoch of the target assignment (record type 6).
    TargetEpoch(Option<TargetEpochValue>),
    /// A member's target assignment (record type 7).
    Target(StrBytes, Option<Assignment>),
    /// A member's current assignment (record type 8).
    Current(StrBytes, Option<Current>),
    /// A resolved regular expression (record type 16).
    Regex(StrBytes, Option<RegexValue>),
}

impl Record {
    pub(super) fn epoch(epoch: i32, metadata_hash: i64) -> Record {
        Record::Epoch(Some(EpochValue { epoch, metadata_hash }))
    }

    /// With a timestamp of 0, the next target assignment need not wait for the assignment interval.
    pub(super) fn target_epoch(assignment_epoch: i32, assignment_timestamp: i64) -> Record {
        Record::TargetEpoch(Some(TargetEpochValue { assignment_epoch, assignment_timestamp }))
    }

    /// The record of a resolved regular expression. Its version, an offset in Kafka's metadata log, is 0, so
    /// Kafka resolves the expression again after it loads the record.
    pub(super) fn resolved(regex: StrBytes, topics: Vec<StrBytes>, timestamp: i64) -> Record {
        Record::Regex(regex, Some(RegexValue { topics, version: 0, timestamp }))
    }

    pub(super) fn encode(&self, group: &str, out: &mut RecordSet) {
        let group_id = own(group);
        match self {
            Record::Epoch(value) => push(out, &EpochKey { group_id }, value.as_ref()),
            Record::Topics(value) => push(out, &TopicsKey { group_id }, value.as_ref()),
            Record::TargetEpoch(value) => push(out, &TargetEpochKey { group_id }, value.as_ref()),
            Record::Regex(regex, value) => {
                push(out, &RegexKey { group_id, regular_expression: regex.clone() }, value.as_ref());
            }
            Record::Profile(id, profile) => {
                let value = profile.as_ref().map(encode_profile);
                push(out, &ProfileKey { group_id, member_id: id.clone() }, value.as_ref());
            }
            Record::Target(id, target) => {
                let value = target.as_ref().map(encode_target);
                push(out, &TargetKey { group_id, member_id: id.clone() }, value.as_ref());
            }
            Record::Current(id, current) => {
                let value = current.as_ref().map(encode_current);
                push(out, &CurrentKey { group_id, member_id: id.clone() }, value.as_ref());
            }
        }
    }

    /// Decodes a record. None if the key does not belong to a consumer group record.
    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, CodecError> {
        Ok(Some(match prefix(key)? {
            EpochKey::TYPE => Record::Epoch(read(value)?),
            TopicsKey::TYPE => Record::Topics(read(value)?),
            TargetEpochKey::TYPE => Record::TargetEpoch(read(value)?),
            RegexKey::TYPE => Record::Regex(RegexKey::read(key)?.regular_expression, read(value)?),
            ProfileKey::TYPE => {
                Record::Profile(own(&ProfileKey::read(key)?.member_id), read(value)?.map(decode_profile))
            }
            TargetKey::TYPE => {
                Record::Target(own(&TargetKey::read(key)?.member_id), read(value)?.map(decode_target))
            }
            CurrentKey::TYPE => {
                Record::Current(own(&CurrentKey::read(key)?.member_id), read(value)?.map(decode_current))
            }
            _ => return Ok(None),
        }))
    }
}

/// An upper bound of a record's size in a batch. `name` is its member id or regular expression, and `content_bytes` bounds the part
/// of its value that has no fixed size.
pub(super) fn record_bytes(group: &str, name: &str, content_bytes: usize) -> usize {
    RECORD_OVERHEAD_BYTES + 64 + group.len() + name.len() + content_bytes
}

/// An upper bound of the encoded size of names.
pub(super) fn names_bytes(names: &[StrBytes]) -> usize {
    names.iter().map(|name| name.len() + 3).sum()
}

/// An upper bound of the encoded size of a current assignment with these partitions, even while some are being revoked.
pub(super) fn assignment_bytes(assignment: &Assignment) -> usize {
    assignment.values().map(|indexes| 64 + 8 * indexes.len()).sum()
}

fn push<V: Codec>(out: &mut RecordSet, key: &impl Codec, value: Option<&V>) {
    match value {
        Some(value) => out.put(key, value),
        None => out.delete(key),
    }
}

fn read<V: Codec>(value: Option<&[u8]>) -> Result<Option<V>, CodecError> {
    value.map(V::read).transpose()
}

fn encode_profile(profile: &Profile) -> ProfileValue {
    let protocol = |(name, metadata)| ClassicProtocol { name, metadata };
    ProfileValue {
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        subscribed_topic_names: profile.topics.to_vec(),
        subscribed_topic_regex: Some(profile.regex.clone()),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: profile.assignor.clone(),
        classic_member_metadata: profile.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().cloned().map(protocol).collect(),
        }),
    }
}

/// Strings are copied, so that a short one does not keep a long list of topics alive.
fn decode_profile(value: ProfileValue) -> Profile {
    let protocol = |stored: &ClassicProtocol| (own(&stored.name), Bytes::copy_from_slice(&stored.metadata));
    // An absent tag decodes to metadata without protocols.
    let classic = value.classic_member_metadata.filter(|classic| !classic.supported_protocols.is_empty());
    Profile {
        instance_id: value.instance_id.as_deref().map(own),
        rack_id: value.rack_id.as_deref().map(own),
        client_id: own(&value.client_id),
        client_host: own(&value.client_host),
        topics: Rc::new(sorted(value.subscribed_topic_names)),
        regex: own(value.subscribed_topic_regex.as_deref().unwrap_or_default()),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_deref().map(own),
        classic: classic.map(|classic| Classic {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.supported_protocols.iter().map(protocol).collect(),
        }),
    }
}

fn encode_target(target: &Assignment) -> TargetValue {
    let topics =
        target.iter().map(|(id, indexes)| TopicPartition { topic_id: *id, partitions: indexes.clone() });
    TargetValue { topic_partitions: topics.collect() }
}

/// Kafka stores partitions in no particular order.
fn decode_target(value: TargetValue) -> Assignment {
    let topics = value.topic_partitions.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    by_topic(partitions.collect::<BTreeSet<_>>().into_iter())
}

fn encode_current(current: &Current) -> CurrentValue {
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned_partitions: encode_owned(&current.assigned),
        partitions_pending_revocation: encode_owned(&current.revoking),
    }
}

fn encode_owned(owned: &Owned) -> Vec<TopicPartitions> {
    let topics = owned.topics().map(|(topic_id, held)| {
        let (partitions, epochs) = held.iter().copied().unzip();
        TopicPartitions { topic_id, partitions, assignment_epochs: Some(epochs) }
    });
    topics.collect()
}

fn decode_current(value: CurrentValue) -> Current {
    let known = [MemberState::Stable, MemberState::Unrevoked, MemberState::Unreleased];
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: known.into_iter().find(|state| *state as i8 == value.state).unwrap_or(MemberState::Unknown),
        assigned: decode_owned(&value.assigned_partitions, value.member_epoch),
        revoking: decode_owned(&value.partitions_pending_revocation, value.member_epoch),
    }
}

/// A record from before KIP-1251 has no assignment epochs. Its partitions count as assigned in the member's epoch.
fn decode_owned(topics: &[TopicPartitions], member_epoch: i32) -> Owned {
    let partitions = topics.iter().flat_map(|topic| {
        let epochs = topic.assignment_epochs.as_ref().filter(|epochs| epochs.len() == topic.partitions.len());
        let epoch = move |at: usize| epochs.map_or(member_epoch.max(0), |epochs| epochs[at]);
        topic.partitions.iter().enumerate().map(move |(at, index)| ((topic.topic_id, *index), epoch(at)))
    });
    partitions.collect()
}
