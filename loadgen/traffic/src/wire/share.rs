//! Requests and responses of share groups (KIP-932). All but the first two use the flexible encoding.

use std::ops::Range;

use super::decode::Decoder;
use super::encode::Encoder;
use super::{
    DESCRIBE_SHARE_GROUP_OFFSETS, FIND_COORDINATOR, INCREMENTAL_ALTER_CONFIGS, METADATA_WITH_IDS,
    SHARE_ACKNOWLEDGE, SHARE_FETCH, SHARE_GROUP_HEARTBEAT, WireError,
};

pub type TopicId = [u8; 16];
pub type TopicPartition = (TopicId, i32);

/// The member epoch that leaves a group, and the session epoch that closes a session.
pub const FINAL_EPOCH: i32 = -1;
const GROUP_RESOURCE: i8 = 32;
const ACCEPT: i8 = 1;

pub fn find_group_coordinator(correlation: i32, group: &str) -> Vec<u8> {
    let mut e = Encoder::request(FIND_COORDINATOR, correlation);
    e.string(group);
    e.i8(0);
    e.finish()
}

pub fn set_group_config(correlation: i32, group: &str, key: &str, value: &str) -> Vec<u8> {
    let mut e = Encoder::request(INCREMENTAL_ALTER_CONFIGS, correlation);
    e.count(1);
    e.i8(GROUP_RESOURCE);
    e.string(group);
    e.count(1);
    e.string(key);
    e.i8(0);
    e.string(value);
    e.i8(0);
    e.finish()
}

/// An error code, and the broker's message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub code: i16,
    pub message: String,
}

pub fn altered_config(d: &mut Decoder<'_>) -> Result<Status, WireError> {
    d.i32("throttle")?;
    d.count("responses")?;
    Ok(Status { code: d.i16("error")?, message: d.nullable_string("error message")?.unwrap_or("").into() })
}

fn status(d: &mut Decoder<'_>) -> Result<Status, WireError> {
    Ok(Status { code: d.i16("error")?, message: d.compact_string("error message")?.into() })
}

/// Skips the tagged fields of the response header, and returns the throttle time in milliseconds.
fn head(d: &mut Decoder<'_>) -> Result<i32, WireError> {
    d.tags()?;
    d.i32("throttle")
}

pub fn metadata(correlation: i32, topics: &[String]) -> Vec<u8> {
    let mut e = Encoder::flexible_request(METADATA_WITH_IDS, correlation);
    e.structs(topics, |e, topic| {
        e.uuid(&TopicId::default());
        e.compact_string(topic);
    });
    e.i8(0);
    e.i8(0);
    e.finish_flexible()
}

/// The name and id of each topic of a Metadata response.
pub fn topic_ids(d: &mut Decoder<'_>) -> Result<Vec<(String, TopicId)>, WireError> {
    head(d)?;
    d.structs("brokers", |d| {
        d.i32("node")?;
        d.compact_string("host")?;
        d.i32("port")?;
        d.compact_string("rack").map(drop)
    })?;
    d.compact_string("cluster id")?;
    d.i32("controller")?;
    d.structs("topics", |d| {
        d.i16("topic error")?;
        let topic = (d.compact_string("topic name")?.to_string(), d.uuid("topic id")?);
        d.bool("is internal")?;
        d.structs("partitions", |d| {
            d.take(14, "partition error, index, leader and epoch")?;
            ["replicas", "isr", "offline replicas"].into_iter().try_for_each(|list| d.i32s(list).map(drop))
        })?;
        d.i32("authorized operations")?;
        Ok(topic)
    })
}

/// A member of a group, with its member epoch or the epoch of one of its sessions.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub epoch: i32,
}

impl Sender<'_> {
    fn request(&self, api: super::Api, correlation: i32) -> Encoder {
        let mut e = Encoder::flexible_request(api, correlation);
        e.compact_string(self.group);
        e.compact_string(self.member);
        e.i32(self.epoch);
        e
    }
}

/// Only a joining member sends its subscription.
pub fn heartbeat(correlation: i32, sender: Sender<'_>, topics: &[String]) -> Vec<u8> {
    let mut e = sender.request(SHARE_GROUP_HEARTBEAT, correlation);
    e.compact_null();
    if sender.epoch == 0 {
        e.compact_count(topics.len());
        topics.iter().for_each(|topic| e.compact_string(topic));
    } else {
        e.compact_null();
    }
    e.finish_flexible()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    pub status: Status,
    pub epoch: i32,
    pub interval_ms: i32,
    /// The member's new assignment; `None` if it has not changed.
    pub assignment: Option<Vec<TopicPartition>>,
}

pub fn heartbeat_response(d: &mut Decoder<'_>) -> Result<Heartbeat, WireError> {
    head(d)?;
    let status = status(d)?;
    d.compact_string("member id")?;
    let (epoch, interval_ms) = (d.i32("member epoch")?, d.i32("heartbeat interval")?);
    let mut assignment = None;
    if d.i8("assignment")? >= 0 {
        let topics = d.structs("topics", |d| Ok((d.uuid("topic id")?, d.i32s("partitions")?)))?;
        let partitions = topics.into_iter().flat_map(|(id, all)| all.into_iter().map(move |p| (id, p)));
        assignment = Some(partitions.collect());
    }
    Ok(Heartbeat { status, epoch, interval_ms, assignment })
}

/// A partition of a request, and the offsets that the member accepts in it, in ascending order.
pub type Acceptance<'a> = (TopicPartition, &'a [Range<i64>]);

/// The partitions of a topic must be adjacent.
fn write_acceptances(e: &mut Encoder, partitions: &[Acceptance<'_>]) {
    let topics: Vec<_> = partitions.chunk_by(|a, b| a.0.0 == b.0.0).collect();
    e.structs(&topics, |e, partitions| {
        e.uuid(&partitions[0].0.0);
        e.structs(partitions, |e, ((_, partition), ranges)| {
            e.i32(*partition);
            e.structs(ranges, |e, range| {
                e.i64(range.start);
                e.i64(range.end - 1);
                e.compact_count(1);
                e.i8(ACCEPT);
            });
        });
    });
}

#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    pub max_wait_ms: i32,
    pub max_bytes: i32,
    pub max_records: i32,
}

/// Acquires whole batches, which is the default of Java's consumer.
pub fn fetch(
    correlation: i32,
    sender: Sender<'_>,
    limits: FetchLimits,
    partitions: &[Acceptance<'_>],
) -> Vec<u8> {
    let mut e = sender.request(SHARE_FETCH, correlation);
    let (min_bytes, batch_size) = (1, limits.max_records);
    for value in [limits.max_wait_ms, min_bytes, limits.max_bytes, limits.max_records, batch_size] {
        e.i32(value);
    }
    let (acquire_mode, is_renewal) = (0, 0);
    e.i8(acquire_mode);
    e.i8(is_renewal);
    write_acceptances(&mut e, partitions);
    e.compact_count(0);
    e.finish_flexible()
}

pub fn acknowledge(correlation: i32, sender: Sender<'_>, partitions: &[Acceptance<'_>]) -> Vec<u8> {
    let mut e = sender.request(SHARE_ACKNOWLEDGE, correlation);
    e.i8(0);
    write_acceptances(&mut e, partitions);
    e.finish_flexible()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

/// One partition of a ShareFetch or ShareAcknowledge response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionResponse<'a> {
    pub partition: TopicPartition,
    pub fetch_error: i16,
    pub acknowledge_error: i16,
    pub records: &'a [u8],
    pub acquired: Vec<Acquired>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionResponse<'a> {
    pub throttle_ms: i32,
    pub status: Status,
    pub partitions: Vec<PartitionResponse<'a>>,
}

pub fn fetch_response<'a>(d: &mut Decoder<'a>) -> Result<SessionResponse<'a>, WireError> {
    session_response(d, |d, partition| {
        let (fetch_error, acknowledge_error) = (status(d)?.code, status(d)?.code);
        skip_leader(d)?;
        let (records, acquired) = (d.compact_bytes("records")?, d.structs("acquired records", acquired)?);
        Ok(PartitionResponse { partition, fetch_error, acknowledge_error, records, acquired })
    })
}

pub fn acknowledge_response<'a>(d: &mut Decoder<'a>) -> Result<SessionResponse<'a>, WireError> {
    session_response(d, |d, partition| {
        let acknowledge_error = status(d)?.code;
        skip_leader(d)?;
        Ok(PartitionResponse { partition, acknowledge_error, ..PartitionResponse::default() })
    })
}

fn session_response<'a>(
    d: &mut Decoder<'a>,
    partition: fn(&mut Decoder<'a>, TopicPartition) -> Result<PartitionResponse<'a>, WireError>,
) -> Result<SessionResponse<'a>, WireError> {
    let throttle_ms = head(d)?;
    let status = status(d)?;
    d.i32("lock timeout")?;
    let topics = d.structs("topics", |d| {
        let id = d.uuid("topic id")?;
        d.structs("partitions", |d| d.i32("partition index").and_then(|index| partition(d, (id, index))))
    })?;
    Ok(SessionResponse { throttle_ms, status, partitions: topics.into_iter().flatten().collect() })
}

fn skip_leader(d: &mut Decoder<'_>) -> Result<(), WireError> {
    d.take(8, "current leader")?;
    d.tags()
}

fn acquired(d: &mut Decoder<'_>) -> Result<Acquired, WireError> {
    let (first, last) = (d.i64("first offset")?, d.i64("last offset")?);
    if first < 0 || last < first || last == i64::MAX {
        return Err(WireError::Invalid { field: "acquired offsets", value: last });
    }
    Ok(Acquired { offsets: first..last + 1, delivery_count: d.i16("delivery count")? })
}

pub fn describe(correlation: i32, group: &str) -> Vec<u8> {
    let mut e = Encoder::flexible_request(super::SHARE_GROUP_DESCRIBE, correlation);
    e.compact_count(1);
    e.compact_string(group);
    e.i8(0);
    e.finish_flexible()
}

/// The status of the one group that was asked for, and the client ids of its members.
pub fn described(d: &mut Decoder<'_>) -> Result<(Status, Vec<String>), WireError> {
    head(d)?;
    let groups = d.structs("groups", |d| {
        let status = status(d)?;
        d.compact_string("group id")?;
        d.compact_string("state")?;
        d.take(4 + 4, "group and assignment epoch")?;
        d.compact_string("assignor")?;
        let clients = d.structs("members", client_id)?;
        d.i32("authorized operations").map(|_| (status, clients))
    })?;
    groups.into_iter().next().ok_or(WireError::Truncated("groups"))
}

fn client_id(d: &mut Decoder<'_>) -> Result<String, WireError> {
    d.compact_string("member id")?;
    d.compact_string("rack")?;
    d.i32("member epoch")?;
    let client = d.compact_string("client id")?.to_string();
    d.compact_string("client host")?;
    d.strings("subscribed topics")?;
    d.structs("assignment", |d| {
        d.uuid("topic id")?;
        d.compact_string("topic name")?;
        d.i32s("partitions")
    })?;
    d.tags().map(|()| client)
}

/// Requests the offsets of all of the group's partitions.
pub fn describe_offsets(correlation: i32, group: &str) -> Vec<u8> {
    let mut e = Encoder::flexible_request(DESCRIBE_SHARE_GROUP_OFFSETS, correlation);
    e.structs(&[group], |e, group| {
        e.compact_string(group);
        e.compact_null();
    });
    e.finish_flexible()
}

/// A share group's start offset and lag in a partition; -1 if unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupOffset {
    pub partition: TopicPartition,
    pub start_offset: i64,
    pub lag: i64,
}

/// Leaves out partitions with an error.
pub fn described_offsets(d: &mut Decoder<'_>) -> Result<Vec<GroupOffset>, WireError> {
    head(d)?;
    let groups = d.structs("groups", |d| {
        d.compact_string("group id")?;
        let topics = d.structs("topics", |d| {
            d.compact_string("topic name")?;
            let id = d.uuid("topic id")?;
            d.structs("partitions", |d| group_offset(d, id))
        })?;
        status(d).map(|_| topics)
    })?;
    Ok(groups.into_iter().flatten().flatten().flatten().collect())
}

fn group_offset(d: &mut Decoder<'_>, id: TopicId) -> Result<Option<GroupOffset>, WireError> {
    let (partition, start_offset) = ((id, d.i32("partition index")?), d.i64("start offset")?);
    d.i32("leader epoch")?;
    let lag = d.i64("lag")?;
    Ok((status(d)?.code == 0).then_some(GroupOffset { partition, start_offset, lag }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    const ID: TopicId = [7; 16];
    /// A header with one unknown tagged field, and the throttle time.
    const HEAD: &[u8] = b"\x01\x09\x02ab\0\0\0\0";

    /// Checks that `parts` parse to what `is_expected` accepts, that no prefix of them parses, and that no
    /// corruption causes a panic.
    fn check(parts: &[&[u8]], is_expected: fn(&mut Decoder<'_>) -> Result<bool, WireError>) {
        let whole = [HEAD, &parts.concat()].concat();
        assert_eq!(is_expected(&mut Decoder::new(&whole)), Ok(true));
        assert!((0..whole.len()).all(|end| is_expected(&mut Decoder::new(&whole[..end])).is_err()));
        let (mut random, mut refused) = (SplitMix(44), 0);
        for _ in 0..2000 {
            let mut damaged = whole.clone();
            for _ in 0..=random.below(3) {
                damaged[random.below(whole.len() as u64) as usize] = random.next_u64() as u8;
            }
            refused += usize::from(is_expected(&mut Decoder::new(&damaged)).is_err());
        }
        assert!(refused > 0);
    }

    #[test]
    fn share_session_responses_are_read_and_damaged_ones_never_panic() {
        let (head, leader): (&[u8], &[u8]) = (b"\0\0\0\0\0\0\x09\x02", &[0; 9]);
        let (first, last) = (5i64.to_be_bytes(), 6i64.to_be_bytes());
        let errors = b"\x02\0\0\0\x03\0\0\0\0\x79\x02m";
        check(&[head, &ID, errors, leader, b"\x03xy\x02", &first, &last, b"\0\x02\0\0\0"], |d| {
            let acquired = vec![Acquired { offsets: 5..7, delivery_count: 2 }];
            let (partition, records) = ((ID, 3), b"xy");
            let expected =
                PartitionResponse { partition, fetch_error: 0, acknowledge_error: 121, records, acquired };
            Ok(fetch_response(d)?.partitions == [expected])
        });
        check(&[head, &ID, b"\x02\0\0\0\x03\0\x06\0", leader, b"\0\0"], |d| {
            Ok(acknowledge_response(d)?.partitions.first().is_some_and(|p| p.acknowledge_error == 6))
        });
    }

    #[test]
    fn share_group_responses_are_read_and_damaged_ones_never_panic() {
        check(&[b"\0\0\0\x02m\0\0\0\x04\0\0\0\x64\x01\x02", &ID, b"\x02\0\0\0\x03\0"], |d| {
            let (status, assignment) = (Status::default(), Some(vec![(ID, 3)]));
            Ok(heartbeat_response(d)? == Heartbeat { status, epoch: 4, interval_ms: 100, assignment })
        });
        let partitions = [b"\0\x02".as_slice(), &[0; 14], b"\x02\0\0\0\x01\x01\x01\0\0\0\0\0\0"].concat();
        check(&[b"\x02\0\0\0\x01\x02h\0\0\0\x09\0\0\0\0\0\0\x01\x02\0\0\x02t", &ID, &partitions], |d| {
            Ok(topic_ids(d)? == [("t".to_string(), ID)])
        });
        let (start, lag) = (5i64.to_be_bytes(), 6i64.to_be_bytes());
        check(&[b"\x02\x02g\x02\x02t", &ID, b"\x02\0\0\0\x03", &start, &[0; 4], &lag, &[0; 9]], |d| {
            Ok(described_offsets(d)? == [GroupOffset { partition: (ID, 3), start_offset: 5, lag: 6 }])
        });
    }
}
