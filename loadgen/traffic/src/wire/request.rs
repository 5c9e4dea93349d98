//! Requests, encoded at the versions that [`super`] names.

use super::encode::Encoder;
use super::{
    ADD_PARTITIONS_TO_TXN, API_VERSIONS, CREATE_TOPICS, DELETE_TOPICS, DESCRIBE_CONFIGS, END_TXN, FETCH,
    FIND_COORDINATOR, INIT_PRODUCER_ID, LIST_OFFSETS, METADATA, PRODUCE,
};

pub fn api_versions(correlation: i32) -> Vec<u8> {
    Encoder::request(API_VERSIONS, correlation).finish()
}

/// Requests metadata for the named topics only, with auto-creation disabled.
pub fn metadata(correlation: i32, topics: &[String]) -> Vec<u8> {
    let mut e = Encoder::request(METADATA, correlation);
    e.count(topics.len());
    topics.iter().for_each(|t| e.string(t));
    e.i8(0);
    e.finish()
}

/// A topic to create; replication factor 0 stands for the broker's default (KIP-464).
#[derive(Debug, Clone)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub partitions: i32,
    pub replication: i16,
    pub configs: &'a [(String, String)],
}

pub fn create_topics(correlation: i32, topics: &[NewTopic<'_>], timeout_ms: i32) -> Vec<u8> {
    let mut e = Encoder::request(CREATE_TOPICS, correlation);
    e.count(topics.len());
    for t in topics {
        e.string(t.name);
        e.i32(t.partitions);
        e.i16(if t.replication == 0 { -1 } else { t.replication });
        e.count(0);
        e.count(t.configs.len());
        for (key, value) in t.configs {
            e.string(key);
            e.string(value);
        }
    }
    e.i32(timeout_ms);
    e.i8(0);
    e.finish()
}

pub fn delete_topics(correlation: i32, topics: &[String], timeout_ms: i32) -> Vec<u8> {
    let mut e = Encoder::request(DELETE_TOPICS, correlation);
    e.count(topics.len());
    topics.iter().for_each(|t| e.string(t));
    e.i32(timeout_ms);
    e.finish()
}

/// The resource types of DescribeConfigs.
#[derive(Debug, Clone, Copy)]
pub enum Resource {
    Topic = 2,
    Broker = 4,
    Group = 32,
}

/// All settings of one resource, with their documentation and without synonyms.
pub fn describe_configs(correlation: i32, resource: Resource, name: &str) -> Vec<u8> {
    let mut e = Encoder::request(DESCRIBE_CONFIGS, correlation);
    e.count(1);
    e.i8(resource as i8);
    e.string(name);
    e.i32(-1);
    e.i8(0);
    e.i8(1);
    e.finish()
}

/// Requests a producer id, or the next epoch of a transactional id.
pub fn init_producer_id(correlation: i32, transactional_id: Option<&str>) -> Vec<u8> {
    let mut e = Encoder::request(INIT_PRODUCER_ID, correlation);
    nullable(&mut e, transactional_id);
    e.i32(TRANSACTION_TIMEOUT_MS);
    e.finish()
}

/// After this timeout, the broker aborts an open transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 20_000;

fn nullable(e: &mut Encoder, text: Option<&str>) {
    match text {
        Some(text) => e.string(text),
        None => e.null_string(),
    }
}

/// Requests the coordinator of a transactional id.
pub fn find_coordinator(correlation: i32, transactional_id: &str) -> Vec<u8> {
    let mut e = Encoder::request(FIND_COORDINATOR, correlation);
    e.string(transactional_id);
    e.i8(1);
    e.finish()
}

/// The identity of a transactional producer.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    pub transactional_id: &'a str,
    pub producer_id: i64,
    pub producer_epoch: i16,
}

fn member(e: &mut Encoder, member: &Member<'_>) {
    e.string(member.transactional_id);
    e.i64(member.producer_id);
    e.i16(member.producer_epoch);
}

pub fn add_partitions_to_txn(correlation: i32, who: &Member<'_>, topics: &[(&str, Vec<i32>)]) -> Vec<u8> {
    let mut e = Encoder::request(ADD_PARTITIONS_TO_TXN, correlation);
    member(&mut e, who);
    e.count(topics.len());
    for (name, partitions) in topics {
        e.string(name);
        e.count(partitions.len());
        partitions.iter().for_each(|partition| e.i32(*partition));
    }
    e.finish()
}

pub fn end_txn(correlation: i32, who: &Member<'_>, commits: bool) -> Vec<u8> {
    let mut e = Encoder::request(END_TXN, correlation);
    member(&mut e, who);
    e.i8(i8::from(commits));
    e.finish()
}

/// Which end of a log ListOffsets asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    Earliest,
    Latest,
    /// The first offset of the oldest open transaction, or the end offset if there is none.
    LastStable,
}

/// `topics` has one (topic, partitions) entry per topic.
pub fn list_offsets(correlation: i32, topics: &[(&str, Vec<i32>)], spec: OffsetSpec) -> Vec<u8> {
    let timestamp = if spec == OffsetSpec::Earliest { -2 } else { -1 };
    let mut e = Encoder::request(LIST_OFFSETS, correlation);
    e.i32(-1);
    e.i8(i8::from(spec == OffsetSpec::LastStable));
    e.count(topics.len());
    for (name, partitions) in topics {
        e.string(name);
        e.count(partitions.len());
        for &p in partitions {
            e.i32(p);
            e.i32(-1);
            e.i64(timestamp);
        }
    }
    e.finish()
}

/// The part of a Produce request before the record batch, for one batch to one partition.
#[derive(Debug, Clone, Copy)]
pub struct ProduceHead<'a> {
    pub acks: i16,
    pub timeout_ms: i32,
    pub topic: &'a str,
    pub partition: i32,
    pub batch_bytes: usize,
    pub transactional_id: Option<&'a str>,
}

pub fn produce_head(correlation: i32, head: &ProduceHead<'_>) -> Vec<u8> {
    let mut e = Encoder::request(PRODUCE, correlation);
    nullable(&mut e, head.transactional_id);
    e.i16(head.acks);
    e.i32(head.timeout_ms);
    e.count(1);
    e.string(head.topic);
    e.count(1);
    e.i32(head.partition);
    e.count(head.batch_bytes);
    e.finish_with_tail(head.batch_bytes)
}

/// One of the batches of a Produce request.
#[derive(Debug, Clone, Copy)]
pub struct PartitionBatch<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub bytes: &'a [u8],
}

/// A whole Produce request, outside a transaction. The batches of each topic must be adjacent.
pub fn produce(correlation: i32, acks: i16, timeout_ms: i32, batches: &[PartitionBatch<'_>]) -> Vec<u8> {
    let mut e = Encoder::request(PRODUCE, correlation);
    e.null_string();
    e.i16(acks);
    e.i32(timeout_ms);
    let topics = || batches.chunk_by(|a, b| a.topic == b.topic);
    e.count(topics().count());
    for topic in topics() {
        e.string(topic[0].topic);
        e.count(topic.len());
        e.reserve(topic.iter().map(|batch| 8 + batch.bytes.len()).sum());
        for batch in topic {
            e.i32(batch.partition);
            e.bytes(batch.bytes);
        }
    }
    e.finish()
}

/// The top-level fields of a Fetch request. For the session (KIP-227), id 0 with epoch 0 requests a new one,
/// and epoch -1 means none.
#[derive(Debug, Clone, Copy)]
pub struct FetchHead {
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    pub session_id: i32,
    pub session_epoch: i32,
    /// Whether the isolation level is `read_committed`.
    pub committed: bool,
}

/// `topics` holds `(name, [(partition, fetch offset)])`.
pub fn fetch(correlation: i32, head: &FetchHead, topics: &[(&str, Vec<(i32, i64)>)]) -> Vec<u8> {
    let mut e = Encoder::request(FETCH, correlation);
    e.i32(-1);
    e.i32(head.max_wait_ms);
    e.i32(head.min_bytes);
    e.i32(head.max_bytes);
    e.i8(i8::from(head.committed));
    e.i32(head.session_id);
    e.i32(head.session_epoch);
    e.count(topics.len());
    for (name, partitions) in topics {
        e.string(name);
        e.count(partitions.len());
        for &(partition, offset) in partitions {
            e.i32(partition);
            e.i32(-1);
            e.i64(offset);
            e.i64(-1);
            e.i32(head.partition_max_bytes);
        }
    }
    e.count(0);
    e.string("");
    e.finish()
}
