//! Responses, decoded at the versions that [`super`] names. Input is the frame after its length prefix.

use super::WireError;
use super::decode::Decoder;

/// Splits off the correlation id that every response starts with (header v0).
pub fn correlation(frame: &[u8]) -> Result<(i32, Decoder<'_>), WireError> {
    let mut d = Decoder::new(frame);
    Ok((d.i32("correlation id")?, d))
}

/// `(api key, lowest, highest version)`.
pub type VersionRange = (i16, i16, i16);

/// The error code, and the versions of everything the broker serves.
pub fn api_versions(d: &mut Decoder<'_>) -> Result<(i16, Vec<VersionRange>), WireError> {
    let error = d.i16("error")?;
    let mut out = Vec::new();
    for _ in 0..d.count("api keys")? {
        out.push((d.i16("api key")?, d.i16("min version")?, d.i16("max version")?));
    }
    Ok((error, out))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    pub node: i32,
    pub host: String,
    pub port: i32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMeta {
    pub error: i16,
    pub index: i32,
    pub leader: i32,
    /// The number of replicas, and of those that are in sync.
    pub replicas: usize,
    pub in_sync: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMeta {
    pub error: i16,
    pub name: String,
    pub partitions: Vec<PartitionMeta>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    pub brokers: Vec<Broker>,
    pub cluster_id: Option<String>,
    pub controller: i32,
    pub topics: Vec<TopicMeta>,
}

pub fn metadata(d: &mut Decoder<'_>) -> Result<Metadata, WireError> {
    d.i32("throttle")?;
    let mut out = Metadata::default();
    for _ in 0..d.count("brokers")? {
        let (node, host, port) = (d.i32("node")?, d.string("host")?.to_string(), d.i32("port")?);
        d.nullable_string("rack")?;
        out.brokers.push(Broker { node, host, port });
    }
    out.cluster_id = d.nullable_string("cluster id")?.filter(|id| !id.is_empty()).map(str::to_string);
    out.controller = d.i32("controller")?;
    for _ in 0..d.count("topics")? {
        out.topics.push(topic(d)?);
    }
    Ok(out)
}

fn topic(d: &mut Decoder<'_>) -> Result<TopicMeta, WireError> {
    let (error, name) = (d.i16("topic error")?, d.string("topic name")?.to_string());
    d.bool("is internal")?;
    let mut partitions = Vec::new();
    for _ in 0..d.count("partitions")? {
        let (error, index) = (d.i16("partition error")?, d.i32("partition index")?);
        let leader = d.i32("leader")?;
        d.i32("leader epoch")?;
        let replicas = skip_nodes(d, "replicas")?;
        let in_sync = skip_nodes(d, "isr")?;
        skip_nodes(d, "offline replicas")?;
        partitions.push(PartitionMeta { error, index, leader, replicas, in_sync });
    }
    Ok(TopicMeta { error, name, partitions })
}

/// Skips an array of broker ids, and returns its length.
fn skip_nodes(d: &mut Decoder<'_>, list: &'static str) -> Result<usize, WireError> {
    let count = d.count(list)?;
    d.take(count * 4, list).map(|_| count)
}

/// Returns `(topic, error code, error message)` for each requested topic.
pub fn create_topics(d: &mut Decoder<'_>) -> Result<Vec<(String, i16, String)>, WireError> {
    d.i32("throttle")?;
    let mut out = Vec::new();
    for _ in 0..d.count("topics")? {
        let (name, error) = (d.string("topic name")?.to_string(), d.i16("topic error")?);
        out.push((name, error, d.nullable_string("error message")?.unwrap_or("").to_string()));
    }
    Ok(out)
}

/// Returns `(topic, error code)` for each requested topic.
pub fn delete_topics(d: &mut Decoder<'_>) -> Result<Vec<(String, i16)>, WireError> {
    d.i32("throttle")?;
    let mut out = Vec::new();
    for _ in 0..d.count("topics")? {
        out.push((d.string("topic name")?.to_string(), d.i16("topic error")?));
    }
    Ok(out)
}

const DYNAMIC_GROUP_CONFIG: i8 = 8;

/// A broker's description of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub name: String,
    /// The effective value; `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// False for the type UNKNOWN (KIP-569), which a broker reports for a key that it does not define.
    pub has_type: bool,
    /// Whether the value is a group's own, and not a default.
    pub is_set_for_group: bool,
    pub documentation: String,
}

/// The error code and the settings of the one resource that was asked for.
pub fn describe_configs(d: &mut Decoder<'_>) -> Result<(i16, Vec<Described>), WireError> {
    d.i32("throttle")?;
    let results = d.count("results")?;
    if results != 1 {
        return Err(WireError::Invalid { field: "results", value: results as i64 });
    }
    let error = d.i16("error")?;
    d.nullable_string("error message")?;
    d.i8("resource type")?;
    d.string("resource name")?;
    let mut out = Vec::new();
    for _ in 0..d.count("configs")? {
        out.push(described(d)?);
    }
    Ok((error, out))
}

fn described(d: &mut Decoder<'_>) -> Result<Described, WireError> {
    let name = d.string("config name")?.to_string();
    let value = d.nullable_string("config value")?.map(str::to_string);
    d.i8("read only")?;
    let is_set_for_group = d.i8("config source")? == DYNAMIC_GROUP_CONFIG;
    d.i8("sensitive")?;
    for _ in 0..d.count("synonyms")? {
        d.string("synonym name")?;
        d.nullable_string("synonym value")?;
        d.i8("synonym source")?;
    }
    let has_type = d.i8("config type")? != 0;
    Ok(Described {
        name,
        value,
        has_type,
        is_set_for_group,
        documentation: d.nullable_string("documentation")?.unwrap_or("").to_string(),
    })
}

/// `(error, producer id, epoch)`.
pub fn init_producer_id(d: &mut Decoder<'_>) -> Result<(i16, i64, i16), WireError> {
    d.i32("throttle")?;
    Ok((d.i16("error")?, d.i64("producer id")?, d.i16("producer epoch")?))
}

/// Returns the error code, and the coordinator's host and port.
pub fn find_coordinator(d: &mut Decoder<'_>) -> Result<(i16, String, i32), WireError> {
    d.i32("throttle")?;
    let error = d.i16("error")?;
    d.nullable_string("error message")?;
    d.i32("node")?;
    Ok((error, d.string("host")?.to_string(), d.i32("port")?))
}

/// The first error of any partition, in a response to AddPartitionsToTxn or OffsetCommit.
pub fn partition_error(d: &mut Decoder<'_>) -> Result<i16, WireError> {
    d.i32("throttle")?;
    let mut first = 0;
    for _ in 0..d.count("topics")? {
        d.string("topic name")?;
        for _ in 0..d.count("partitions")? {
            d.i32("partition index")?;
            let error = d.i16("partition error")?;
            first = if first == 0 { error } else { first };
        }
    }
    Ok(first)
}

/// The error of a response that has nothing else: EndTxn, Heartbeat or LeaveGroup.
pub fn error_code(d: &mut Decoder<'_>) -> Result<i16, WireError> {
    d.i32("throttle")?;
    d.i16("error")
}

/// Calls `each(topic, partition, error, offset)`.
pub fn list_offsets(d: &mut Decoder<'_>, mut each: impl FnMut(&str, i32, i16, i64)) -> Result<(), WireError> {
    d.i32("throttle")?;
    for _ in 0..d.count("topics")? {
        let name = d.string("topic name")?;
        for _ in 0..d.count("partitions")? {
            let (index, error) = (d.i32("partition index")?, d.i16("partition error")?);
            d.i64("timestamp")?;
            let offset = d.i64("offset")?;
            d.i32("leader epoch")?;
            each(name, index, error, offset);
        }
    }
    Ok(())
}

/// The result of one batch of a Produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceAck {
    pub partition: i32,
    pub error: i16,
    pub base_offset: i64,
}

/// Decodes the response to a request with one batch. Returns its result, and the throttle time in milliseconds.
pub fn produce(d: &mut Decoder<'_>) -> Result<(ProduceAck, i32), WireError> {
    let topics = d.count("topics")?;
    if topics != 1 {
        return Err(WireError::Invalid { field: "produce topics", value: topics as i64 });
    }
    d.string("topic name")?;
    let partitions = d.count("partitions")?;
    if partitions != 1 {
        return Err(WireError::Invalid { field: "produce partitions", value: partitions as i64 });
    }
    Ok((produce_ack(d)?, d.i32("throttle")?))
}

fn produce_ack(d: &mut Decoder<'_>) -> Result<ProduceAck, WireError> {
    let (partition, error) = (d.i32("partition index")?, d.i16("partition error")?);
    let base_offset = d.i64("base offset")?;
    d.take(8 + 8, "log append time and log start offset")?;
    Ok(ProduceAck { partition, error, base_offset })
}

/// Calls `each(topic, result)` for every partition of a Produce response. Returns the throttle time in milliseconds.
pub fn produce_each(d: &mut Decoder<'_>, mut each: impl FnMut(&str, ProduceAck)) -> Result<i32, WireError> {
    for _ in 0..d.count("topics")? {
        let topic = d.string("topic name")?;
        for _ in 0..d.count("partitions")? {
            each(topic, produce_ack(d)?);
        }
    }
    d.i32("throttle")
}

/// One partition of a Fetch response; `records` is still encoded.
#[derive(Debug, Clone)]
pub struct Fetched<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub error: i16,
    pub high_watermark: i64,
    /// `(producer id, first offset)` of each aborted transaction that overlaps the records.
    pub aborted: Vec<(i64, i64)>,
    pub records: &'a [u8],
}

/// Top-level outcome of a Fetch: `(error, session id, throttle time in milliseconds)`.
pub fn fetch<'a>(
    d: &mut Decoder<'a>,
    mut each: impl FnMut(Fetched<'a>) -> Result<(), WireError>,
) -> Result<(i16, i32, i32), WireError> {
    let throttle_ms = d.i32("throttle")?;
    let (error, session) = (d.i16("error")?, d.i32("session id")?);
    for _ in 0..d.count("topics")? {
        let topic = d.string("topic name")?;
        for _ in 0..d.count("partitions")? {
            let (partition, error) = (d.i32("partition index")?, d.i16("partition error")?);
            let high_watermark = d.i64("high watermark")?;
            d.i64("last stable offset")?;
            d.i64("log start offset")?;
            let mut aborted = Vec::new();
            for _ in 0..d.count("aborted transactions")? {
                aborted.push((d.i64("producer id")?, d.i64("first offset")?));
            }
            d.i32("preferred read replica")?;
            let records = d.bytes("records")?;
            each(Fetched { topic, partition, error, high_watermark, aborted, records })?;
        }
    }
    Ok((error, session, throttle_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    #[test]
    fn describe_configs_responses_are_decoded_and_corrupt_ones_never_panic() {
        let head: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\xff\xff\x04\0\x011\0\0\0\x01";
        let whole = [head, b"\0\x01k\xff\xff\0\x04\0\0\0\0\x01\0\x01s\0\x01v\x04\x03\0\x03doc"].concat();
        let expected = Described {
            name: "k".into(),
            value: None,
            has_type: true,
            is_set_for_group: false,
            documentation: "doc".into(),
        };
        assert_eq!(describe_configs(&mut Decoder::new(&whole)), Ok((0, vec![expected])));
        assert!((0..whole.len()).all(|end| describe_configs(&mut Decoder::new(&whole[..end])).is_err()));
        let mut random = SplitMix(7);
        for _ in 0..2000 {
            let mut damaged = whole.clone();
            damaged[random.below(whole.len() as u64) as usize] = random.next_u64() as u8;
            let settings = describe_configs(&mut Decoder::new(&damaged)).map_or(0, |(_, all)| all.len());
            assert!(settings <= 1);
        }
    }
}
