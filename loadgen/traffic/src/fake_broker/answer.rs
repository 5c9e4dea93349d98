//! Decodes requests and encodes responses for the fake broker, at the API versions that `run` uses.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::{Shared, locked, share};
use crate::batch::BATCH_HEAD;
use crate::wire::decode::Decoder;
use crate::wire::{self, WireError, error};

/// The fields that the fake broker needs from a Produce request.
#[derive(Debug)]
pub struct ProduceRequest<'a> {
    correlation: i32,
    pub acks: i16,
    pub batches: Vec<Produce<'a>>,
}

/// One batch of a Produce request.
#[derive(Debug)]
pub struct Produce<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub count: i32,
    pub producer_id: i64,
    pub base_sequence: i32,
    /// Where the batch is in the frame.
    pub bytes: Range<usize>,
}

/// `frame` may end after the header of the last batch.
pub fn produce(frame: &[u8]) -> Result<ProduceRequest<'_>, WireError> {
    let mut d = Decoder::new(frame);
    d.i32("api key and version")?;
    let correlation = d.i32("correlation id")?;
    d.nullable_string("client id")?;
    d.nullable_string("transactional id")?;
    let acks = d.i16("acks")?;
    d.i32("timeout")?;
    let (mut batches, mut unread) = (Vec::new(), 0);
    for _ in 0..d.i32("topics")? {
        d.take(std::mem::take(&mut unread), "records")?;
        let topic = d.string("topic")?;
        for _ in 0..d.i32("partitions")? {
            d.take(unread, "records")?;
            let partition = d.i32("partition")?;
            let length = d.u32("batch bytes")? as usize;
            let at = frame.len() - d.remaining();
            d.take(43, "batch head")?;
            let producer_id = d.i64("producer id")?;
            d.i16("producer epoch")?;
            let (base_sequence, count) = (d.i32("base sequence")?, d.i32("record count")?);
            batches.push(Produce {
                topic,
                partition,
                count,
                producer_id,
                base_sequence,
                bytes: at..at + length,
            });
            unread = length.saturating_sub(BATCH_HEAD);
        }
    }
    Ok(ProduceRequest { correlation, acks, batches })
}

/// A response frame under construction.
pub(super) struct Reply(pub Vec<u8>);

impl Reply {
    fn new(correlation: i32) -> Self {
        let mut r = Self(vec![0; 4]);
        r.i32(correlation);
        r
    }

    fn i16(&mut self, v: i16) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    fn i32(&mut self, v: i32) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    fn i64(&mut self, v: i64) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    fn string(&mut self, s: &str) {
        self.i16(s.len() as i16);
        self.0.extend_from_slice(s.as_bytes());
    }

    fn finish(mut self) -> Vec<u8> {
        let length = (self.0.len() - 4) as u32;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0
    }
}

/// Lists the batches in reverse, each under a topic entry of its own, because a client must not rely on the order.
pub fn produced(request: &ProduceRequest<'_>, outcomes: &[Result<i64, i16>], throttle_ms: i32) -> Vec<u8> {
    let mut r = Reply::new(request.correlation);
    r.i32(outcomes.len() as i32);
    for (p, outcome) in request.batches.iter().zip(outcomes).rev() {
        r.string(p.topic);
        r.i32(1);
        r.i32(p.partition);
        r.i16(outcome.err().unwrap_or(error::NONE));
        r.i64(outcome.unwrap_or(-1));
        r.i64(-1);
        r.i64(0);
    }
    r.i32(throttle_ms);
    r.finish()
}

/// Builds the response to any request except Produce.
pub fn answer(shared: &Shared, broker: usize, frame: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut d = Decoder::new(frame);
    let key = d.i16("api key")?;
    let version = d.i16("api version")?;
    let mut r = Reply::new(d.i32("correlation id")?);
    d.nullable_string("client id")?;
    match key {
        1 => fetch(shared, broker, &mut d, &mut r)?,
        2 => list_offsets(shared, broker, &mut d, &mut r)?,
        3 if version == wire::METADATA.version => metadata(shared, &mut d, &mut r)?,
        3 | 76 | 78 | 79 | 90 => share::answer(shared, key, &mut d, &mut r)?,
        10 => find_coordinator(shared, &mut r),
        18 => api_versions(shared, &mut r),
        19 => create_topics(shared, &mut d, &mut r)?,
        20 => delete_topics(shared, &mut d, &mut r)?,
        22 => {
            r.i32(0);
            r.i16(0);
            r.i64(shared.producer_ids.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
            r.i16(0);
        }
        // Transactions are accepted and not tracked: no partition has an error, and no marker is written.
        24 => {
            r.i32(0);
            r.i32(0);
        }
        26 => {
            r.i32(0);
            r.i16(error::NONE);
        }
        32 => describe_configs(shared, &mut r),
        _ => return Err(WireError::Invalid { field: "api key", value: key.into() }),
    }
    Ok(r.finish())
}

fn api_versions(shared: &Shared, r: &mut Reply) {
    let mut apis = vec![
        wire::PRODUCE,
        wire::FETCH,
        wire::LIST_OFFSETS,
        wire::METADATA,
        wire::API_VERSIONS,
        wire::CREATE_TOPICS,
        wire::DELETE_TOPICS,
        wire::INIT_PRODUCER_ID,
        wire::FIND_COORDINATOR,
        wire::ADD_PARTITIONS_TO_TXN,
        wire::END_TXN,
    ];
    apis.extend(shared.script.topic_settings.as_ref().map(|_| wire::DESCRIBE_CONFIGS));
    let has_share_groups = shared.script.share.is_some();
    apis.extend(share::APIS.into_iter().filter(|_| has_share_groups));
    r.i16(0);
    r.i32(apis.len() as i32);
    for api in apis {
        r.i16(api.key);
        r.i16(api.version);
        r.i16(if has_share_groups && api == wire::METADATA { wire::METADATA_WITH_IDS } else { api }.version);
    }
}

fn metadata(shared: &Shared, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    let mut topology = locked(&shared.topology);
    let listed = topology.listed();
    let node = |broker: Option<usize>| broker.map_or(-1, |broker| broker as i32 + 1);
    r.i32(0);
    r.i32(listed.len() as i32);
    for (broker, address) in &listed {
        r.i32(node(Some(*broker)));
        r.string(&address.ip().to_string());
        r.i32(address.port().into());
        r.i16(-1);
    }
    r.i16(-1);
    r.i32(node(listed.first().map(|(broker, _)| *broker)));
    let topics = d.count("topics")?;
    r.i32(topics as i32);
    let is_created = shared.created.get().map_or(Duration::ZERO, Instant::elapsed) >= shared.script.creation;
    let is_there = is_created && shared.started.elapsed() >= shared.script.start;
    for _ in 0..topics {
        r.i16(if is_there { error::NONE } else { error::UNKNOWN_TOPIC_OR_PARTITION });
        r.string(d.string("topic")?);
        r.0.push(0);
        r.i32(shared.script.partitions as i32);
        for index in 0..shared.script.partitions as i32 {
            r.i16(0);
            r.i32(index);
            r.i32(node(topology.leader(index)));
            r.i32(0);
            let replicas = shared.script.replicas;
            // The replicas, those in sync, and those that are offline.
            for count in [replicas, replicas - shared.script.lagging_replicas, 0] {
                r.i32(count);
                (1..=count).for_each(|replica| r.i32(replica));
            }
        }
    }
    topology.advance_elections();
    Ok(())
}

/// The last live broker is the coordinator for every key.
fn find_coordinator(shared: &Shared, r: &mut Reply) {
    let (broker, address) = locked(&shared.topology).listed().pop().unwrap_or((0, shared.addresses[0]));
    r.i32(0);
    r.i16(error::NONE);
    r.i16(-1);
    r.i32(broker as i32 + 1);
    r.string(&address.ip().to_string());
    r.i32(address.port().into());
}

fn create_topics(shared: &Shared, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    r.i32(0);
    let topics = d.count("topics")?;
    r.i32(topics as i32);
    for _ in 0..topics {
        r.string(d.string("topic")?);
        d.i32("partitions")?;
        d.i16("replication")?;
        d.i32("assignments")?;
        for _ in 0..d.count("configs")? {
            d.string("key")?;
            d.nullable_string("value")?;
        }
        shared.created.get_or_init(std::time::Instant::now);
        r.i16(shared.script.creation_error);
        r.i16(-1);
    }
    Ok(())
}

fn delete_topics(shared: &Shared, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    r.i32(0);
    let topics = d.count("topics")?;
    r.i32(topics as i32);
    for _ in 0..topics {
        let name = d.string("topic")?;
        shared.deleted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        locked(&shared.logs).retain(|(topic, _), _| topic != name);
        r.string(name);
        r.i16(shared.script.deletion_error);
    }
    Ok(())
}

fn describe_configs(shared: &Shared, r: &mut Reply) {
    let settings = shared.script.topic_settings.as_deref().unwrap_or_default();
    r.i32(0);
    r.i32(1);
    r.i16(error::NONE);
    r.i16(-1);
    r.0.push(wire::request::Resource::Topic as u8);
    r.string("");
    r.i32(settings.len() as i32);
    for (key, value) in settings {
        r.string(key);
        r.string(value);
        // Three flags, no synonyms, the type STRING, and no documentation.
        r.0.extend([0, 0, 0, 0, 0, 0, 0, 2]);
        r.i16(-1);
    }
}

fn list_offsets(shared: &Shared, broker: usize, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    d.i32("replica")?;
    d.i8("isolation")?;
    r.i32(0);
    let topics = d.count("topics")?;
    r.i32(topics as i32);
    for _ in 0..topics {
        let topic = d.string("topic")?;
        r.string(topic);
        let partitions = d.count("partitions")?;
        r.i32(partitions as i32);
        for _ in 0..partitions {
            let index = d.i32("partition")?;
            d.i32("leader epoch")?;
            let is_latest = d.i64("timestamp")? == -1;
            let end = locked(&shared.log(topic, index)).end;
            r.i32(index);
            r.i16(locked(&shared.topology).read_error(broker, index));
            r.i64(-1);
            r.i64(if is_latest { end } else { 0 });
            r.i32(0);
        }
    }
    Ok(())
}

/// Serves a Fetch without a fetch session. Polls for data every millisecond, up to the request's maximum wait.
fn fetch(shared: &Shared, broker: usize, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    d.i32("replica")?;
    let deadline = Instant::now() + Duration::from_millis(d.i32("max wait")?.max(0) as u64);
    d.take(4 + 4 + 1 + 4 + 4, "limits and session")?;
    let start = r.0.len();
    let wanted = d.clone();
    let (code, count) = shared.script.fetch_refusals;
    let refusal = (shared.fetched.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < count).then_some(code);
    loop {
        r.0.truncate(start);
        r.i32(0);
        r.i16(0);
        r.i32(0);
        if fetch_once(shared, broker, refusal, &mut wanted.clone(), r)? || Instant::now() >= deadline {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn fetch_once(
    shared: &Shared,
    broker: usize,
    refusal: Option<i16>,
    d: &mut Decoder<'_>,
    r: &mut Reply,
) -> Result<bool, WireError> {
    let mut found = false;
    let topics = d.count("topics")?;
    r.i32(topics as i32);
    for _ in 0..topics {
        let topic = d.string("topic")?;
        r.string(topic);
        let partitions = d.count("partitions")?;
        r.i32(partitions as i32);
        for _ in 0..partitions {
            let index = d.i32("partition")?;
            d.i32("leader epoch")?;
            let offset = d.i64("offset")?;
            d.i64("log start")?;
            let max = d.i32("max bytes")?.max(0) as usize;
            let code = refusal.unwrap_or_else(|| locked(&shared.topology).read_error(broker, index));
            let log = shared.log(topic, index);
            let log = locked(&log);
            r.i32(index);
            r.i16(code);
            r.i64(log.end);
            r.i64(log.end);
            r.i64(0);
            r.i32(-1);
            r.i32(-1);
            let length_at = r.0.len();
            r.i32(0);
            if code == error::NONE && offset < log.end {
                log.read(offset, max, &mut r.0);
            }
            let length = r.0.len() - length_at - 4;
            r.0[length_at..length_at + 4].copy_from_slice(&(length as u32).to_be_bytes());
            found |= length > 0 || code != error::NONE;
        }
    }
    Ok(found)
}
