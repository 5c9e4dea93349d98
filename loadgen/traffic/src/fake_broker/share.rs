//! One share group on partition 0 of one topic. Every member gets that partition, and each fetch acquires one batch.

use std::time::Duration;

use super::answer::Reply;
use super::{Shared, locked};
use crate::payload::be_u32;
use crate::wire::decode::Decoder;
use crate::wire::share::TopicId;
use crate::wire::{self, Api, WireError, error};

pub(super) const APIS: [Api; 4] = [
    wire::SHARE_GROUP_HEARTBEAT,
    wire::SHARE_FETCH,
    wire::SHARE_ACKNOWLEDGE,
    wire::DESCRIBE_SHARE_GROUP_OFFSETS,
];
const TOPIC_ID: TopicId = [1; 16];
/// The index of the batch that the fault affects.
const VICTIM: usize = 3;

/// The fault that the share group injects into one of the first batches. Its start offset passes the batch in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareScript {
    Sound,
    /// The batch is never delivered.
    Skip,
    /// The batch is delivered again after its acceptance was confirmed.
    Repeat,
    /// The batch's acknowledgement is refused, and the batch is not delivered again.
    Refuse,
    /// The connection breaks before its acceptance is confirmed.
    Disconnect,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    topic: String,
    /// The index of the batch that is delivered next, and the offset after the previous one.
    next: usize,
    start_offset: i64,
    /// The base offset of the faulty batch, until it has been acknowledged.
    victim: Option<i64>,
    is_repeat_due: bool,
}

impl Reply {
    fn put(&mut self, parts: &[&[u8]]) {
        parts.iter().for_each(|part| self.0.extend_from_slice(part));
    }

    /// Writes a compact byte string of up to 16 KiB.
    fn compact_bytes(&mut self, bytes: &[u8]) {
        let n = bytes.len() + 1;
        let (short, long) = ([n as u8], [n as u8 | 0x80, (n >> 7) as u8]);
        self.put(&[if n < 0x80 { &short } else { &long }, bytes]);
    }
}

/// Builds the response to any request that uses the flexible encoding.
pub(super) fn answer(shared: &Shared, key: i16, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    d.tags()?;
    r.put(&[&[0; 5]]);
    match key {
        3 => {
            let topics =
                d.structs("topics", |d| d.uuid("topic id").and_then(|_| d.compact_string("topic")))?;
            let topic = topics.concat();
            r.put(&[&[1, 0, 0, 0, 0, 1, 2, 0, 0]]);
            r.compact_bytes(topic.as_bytes());
            r.put(&[&TOPIC_ID, &[0, 1], &[0; 6]]);
            locked(&shared.queue).topic = topic;
        }
        76 => {
            r.put(&[&[0; 4], &1i32.to_be_bytes(), &500i32.to_be_bytes(), &[1, 2], &TOPIC_ID, &[2], &[0; 7]])
        }
        90 => {
            let start_offset = locked(&shared.queue).start_offset.to_be_bytes();
            r.put(&[&[2, 1, 2, 1], &TOPIC_ID, &[2], &[0; 4], &start_offset, &[0xff; 12], &[0; 10]]);
        }
        _ => return session(shared, key == wire::SHARE_FETCH.key, d, r),
    }
    Ok(())
}

fn session(shared: &Shared, is_fetch: bool, d: &mut Decoder<'_>, r: &mut Reply) -> Result<(), WireError> {
    d.compact_string("group")?;
    d.compact_string("member")?;
    d.take(if is_fetch { 26 } else { 5 }, "epoch, limits and modes")?;
    let code = acknowledge(shared, &first_offsets(d)?)?;
    r.put(&[&[0; 7], &[2], &TOPIC_ID, &[2], &[0; 4]]);
    r.put(&[if is_fetch { &[0; 3] } else { &[] }, &code.to_be_bytes(), &[0; 10]]);
    if is_fetch {
        match acquire(shared) {
            Some((first, last, batch)) => {
                r.compact_bytes(&batch);
                r.put(&[&[2], &first.to_be_bytes(), &last.to_be_bytes(), &[0, 1, 0]]);
            }
            None => {
                std::thread::sleep(Duration::from_millis(2));
                r.put(&[&[1, 1]]);
            }
        }
    }
    r.put(&[&[0, 0, 1, 0]]);
    Ok(())
}

/// Reads the first offset of each acknowledgement batch.
fn first_offsets(d: &mut Decoder<'_>) -> Result<Vec<i64>, WireError> {
    let batch = |d: &mut Decoder<'_>| {
        let (first, _last) = (d.i64("first offset")?, d.i64("last offset")?);
        d.compact_bytes("acknowledge types").map(|_| first)
    };
    let topics = d.structs("topics", |d| {
        d.uuid("topic id")?;
        d.structs("partitions", |d| d.i32("partition").and_then(|_| d.structs("batches", batch)))
    })?;
    Ok(topics.concat().concat())
}

fn acknowledge(shared: &Shared, first_offsets: &[i64]) -> Result<i16, WireError> {
    let mut queue = locked(&shared.queue);
    let is_struck = queue.victim.take_if(|offset| first_offsets.contains(offset)).is_some();
    match shared.script.share.filter(|_| is_struck) {
        Some(ShareScript::Refuse) => return Ok(error::INVALID_RECORD_STATE),
        Some(ShareScript::Disconnect) => return Err(WireError::Truncated("the scripted connection")),
        Some(ShareScript::Repeat) => queue.is_repeat_due = true,
        _ => {}
    }
    Ok(error::NONE)
}

/// The first offset, the last offset and the bytes of a batch.
fn acquire(shared: &Shared) -> Option<(i64, i64, Vec<u8>)> {
    let mut queue = locked(&shared.queue);
    if queue.next == VICTIM && shared.script.share == Some(ShareScript::Skip) {
        queue.next += 1;
    }
    let is_repeat = std::mem::take(&mut queue.is_repeat_due);
    let index = if is_repeat { VICTIM } else { queue.next };
    let (first, batch) = locked(&shared.log(&queue.topic, 0)).batches.get(index)?.clone();
    let last = first + i64::from(be_u32(&batch[23..27]));
    if !is_repeat {
        (queue.next, queue.start_offset) = (index + 1, last + 1);
        queue.victim = queue.victim.or((index == VICTIM).then_some(first));
    }
    Some((first, last, batch))
}
