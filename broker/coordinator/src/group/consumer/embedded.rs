//! The subscriptions and assignments that classic members embed in JoinGroup and SyncGroup. They use topic
//! names, whereas the group uses topic ids.
//!
//! ```text
//! subscription  version int16 | topics | user data | 1: owned partitions | 2: generation int32 | 3: rack
//! assignment    version int16 | partitions | user data
//! ```

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::coordinator::consumer;
use thalweg_protocol::wire::Reader;

use super::member::by_topic;
use super::owned::Partition;
use crate::bounds::SUBSCRIBED_TOPICS_MAX;
use crate::group::assignor::Assignment;
use crate::group::machine::own;
use crate::group::topics::Topics;

/// The protocol type of Kafka's consumers.
pub(super) const CONSUMER: &str = "consumer";

/// An empty subscription: version 0, without topics and user data.
pub(super) const NO_SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\0\xff\xff\xff\xff";

/// The highest known version. A later version only appends fields, and is read as this one.
const VERSION_MAX: i16 = 3;

/// A classic member's subscription, decoded from its protocol metadata.
pub(super) struct Subscription {
    pub topics: Vec<StrBytes>,
    /// The partitions that the member owns, except those that do not exist. A member with the eager protocol
    /// owns none when it joins.
    pub owned: BTreeSet<Partition>,
    pub rack_id: Option<StrBytes>,
}

/// Why a classic assignment cannot be converted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unusable {
    Malformed,
    /// The assignment has user data from a custom assignor, which a consumer group cannot keep.
    UserData,
}

fn version(bytes: &[u8]) -> Option<i16> {
    Reader::new(bytes, false)
        .i16()
        .ok()
        .filter(|version| *version >= 0)
        .map(|version| version.min(VERSION_MAX))
}

fn existing(topics: &dyn Topics, name: &str, index: i32) -> Option<Partition> {
    topics.get(name).filter(|topic| (0..topic.partitions).contains(&index)).map(|topic| (topic.id, index))
}

/// Decodes a subscription. None if it is malformed or has too many topics, because a name of two bytes takes
/// many times that in memory.
pub(super) fn decode_subscription(bytes: &[u8], topics: &dyn Topics) -> Option<Subscription> {
    let version = version(bytes)?;
    let mut reader = Reader::at(bytes, 2, false);
    let count = reader.count().ok().filter(|count| *count <= SUBSCRIBED_TOPICS_MAX)?;
    let names = (0..count).map(|_| reader.string().ok().map(own)).collect::<Option<_>>()?;
    reader.nullable_bytes().ok()?;
    let mut owned = BTreeSet::new();
    for _ in 0..if version >= 1 { reader.count().ok()? } else { 0 } {
        let name = reader.string().ok()?;
        for _ in 0..reader.count().ok()? {
            owned.extend(existing(topics, name, reader.i32().ok()?));
        }
    }
    if version >= 2 {
        reader.i32().ok()?;
    }
    let rack = if version >= 3 { reader.nullable_string().ok()? } else { None };
    Some(Subscription { topics: names, owned, rack_id: rack.filter(|rack| !rack.is_empty()).map(own) })
}

/// Decodes an assignment, leaving out partitions that do not exist.
pub(super) fn decode_assignment(bytes: &[u8], topics: &dyn Topics) -> Result<BTreeSet<Partition>, Unusable> {
    let assignment =
        version(bytes).and(consumer::Assignment::decode(bytes).ok()).ok_or(Unusable::Malformed)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(Unusable::UserData);
    }
    Ok(assignment.partitions.into_iter().filter_map(|(name, index)| existing(topics, name, index)).collect())
}

/// Encodes an assignment in the version of the member's `subscription`, without topics that no longer exist.
pub(super) fn encode_assignment(assignment: &Assignment, subscription: &[u8], topics: &dyn Topics) -> Bytes {
    let named: Vec<_> =
        assignment.iter().filter_map(|(id, indexes)| Some((topics.by_id(*id)?.0, indexes))).collect();
    let mut out = Vec::new();
    out.put_i16(version(subscription).unwrap_or(0));
    // Topic names and partition counts are far below the range of their length fields.
    out.put_u32(named.len() as u32);
    for (name, indexes) in named {
        out.put_u16(name.len() as u16);
        out.put_slice(name.as_bytes());
        out.put_u32(indexes.len() as u32);
        indexes.iter().for_each(|index| out.put_i32(*index));
    }
    let no_user_data = -1;
    out.put_i32(no_user_data);
    Bytes::from(out)
}

/// For the fuzz target: decodes `bytes` as a subscription and as an assignment, and asserts that the
/// assignment round-trips.
pub(crate) fn check_embedded(bytes: &[u8], topics: &dyn Topics) {
    if let Some(subscription) = decode_subscription(bytes, topics) {
        assert!(2 * subscription.topics.len() + 4 * subscription.owned.len() <= bytes.len());
    }
    if let Ok(partitions) = decode_assignment(bytes, topics) {
        let written = encode_assignment(&by_topic(partitions.iter().copied()), bytes, topics);
        assert_eq!(decode_assignment(&written, topics), Ok(partitions));
    }
}
