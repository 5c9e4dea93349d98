//! A connection's fetch session: a cursor in the [`Tail`], so that a fetch looks only at new batches.
//!
//! Nothing is read from the disk. A consumer whose records have left the memory is disconnected.

use std::io;
use std::time::Instant;

use thalweg_benches::wire::fetch::{self, Fetch, FetchPartition, FetchedPartition};
use thalweg_benches::wire::invalid;

use crate::log::Log;
use crate::tail::{Entry, Tail};

/// A fetch without a response so far.
#[derive(Clone, Copy)]
struct PendingFetch {
    correlation: i32,
    deadline: Instant,
}

#[derive(Default)]
pub struct Session {
    topic: usize,
    /// The next offset to send, by partition; `None` for those outside the session.
    offsets: Vec<Option<i64>>,
    /// The number of the next batch to look at; `None` after a seek.
    cursor: Option<usize>,
    /// The lowest of the client's limits, applied to a whole response, which then meets them all.
    response_bytes_max: usize,
    pending: Option<PendingFetch>,
    /// The batches of a response. It is kept for its memory.
    selected: Vec<Entry>,
}

impl Session {
    pub fn is_waiting(&self) -> bool {
        self.pending.is_some()
    }

    /// Takes a request, to which [`poll`](Self::poll) responds.
    ///
    /// # Errors
    /// If the request does not fit the session, or names an unknown partition.
    pub fn begin(&mut self, fetch: &Fetch<'_>, tail: &mut Tail) -> io::Result<()> {
        let topic = fetch.topic.map(|name| tail.resolve(name));
        if let (Some(topic), false) = (topic, fetch.is_incremental) {
            let offsets = vec![None; tail.topics[topic].partitions.len()];
            *self = Session { topic, offsets, response_bytes_max: fetch.max_bytes, ..Session::default() };
        }
        if self.offsets.is_empty() || topic.is_some_and(|topic| topic != self.topic) {
            return Err(invalid("a fetch session must have exactly one topic"));
        }
        for listed in fetch.partitions() {
            let FetchPartition { partition, offset, max_bytes } = listed?;
            let partition = tail.topics[self.topic].partition_index(partition)?;
            if self.offsets[partition].replace(offset) != Some(offset) {
                self.cursor = None;
            }
            self.response_bytes_max = self.response_bytes_max.min(max_bytes);
        }
        let deadline = Instant::now() + fetch.max_wait;
        self.pending = Some(PendingFetch { correlation: fetch.correlation, deadline });
        Ok(())
    }

    /// Appends the response to `out`, if a fetch waits and there are records or its time is up.
    ///
    /// # Errors
    /// If an offset is out of range.
    pub fn poll(&mut self, log: &Log, out: &mut Vec<u8>) -> io::Result<()> {
        let Some(PendingFetch { correlation, deadline }) = self.pending else { return Ok(()) };
        self.select(&log.tail)?;
        if !self.selected.is_empty() || Instant::now() >= deadline {
            self.pending = None;
            self.respond(correlation, log, out);
        }
        Ok(())
    }

    fn select(&mut self, tail: &Tail) -> io::Result<()> {
        let mut cursor = match self.cursor {
            Some(cursor) if cursor >= tail.first() => cursor,
            _ => self.validate_offsets(tail).map(|()| tail.first())?,
        };
        let mut bytes = 0;
        self.selected.clear();
        for entry in tail.committed_from(cursor) {
            if entry.topic == self.topic
                && let Some(offset) = &mut self.offsets[entry.partition]
                && *offset < entry.next_offset
            {
                bytes += entry.bytes;
                // The first batch may exceed the limit (KIP-74).
                if bytes > self.response_bytes_max && !self.selected.is_empty() {
                    break;
                }
                *offset = entry.next_offset;
                self.selected.push(*entry);
            }
            cursor += 1;
        }
        self.cursor = Some(cursor);
        Ok(())
    }

    fn validate_offsets(&self, tail: &Tail) -> io::Result<()> {
        let topic = &tail.topics[self.topic];
        for (partition, (offset, offsets)) in self.offsets.iter().zip(&topic.partitions).enumerate() {
            let (name, range) = (&topic.name, offsets.log_start..=offsets.high_watermark);
            if let Some(offset) = offset.filter(|offset| !range.contains(offset)) {
                return Err(invalid(format!(
                    "offset {offset} of {name}-{partition} is out of range: only {range:?} is in memory"
                )));
            }
        }
        Ok(())
    }

    fn respond(&mut self, correlation: i32, log: &Log, out: &mut Vec<u8>) {
        self.selected.sort_unstable_by_key(|entry| (entry.partition, entry.base_offset));
        let by_partition = || self.selected.chunk_by(|a, b| a.partition == b.partition);
        let topic = &log.tail.topics[self.topic];
        fetch::respond(out, correlation, &topic.name, by_partition().count(), |out| {
            for entries in by_partition() {
                let partition = entries[0].partition;
                let header = FetchedPartition {
                    partition: partition as i32,
                    high_watermark: topic.partitions[partition].high_watermark,
                    log_start_offset: topic.partitions[partition].log_start,
                    batch_bytes: entries.iter().map(|entry| entry.bytes).sum(),
                };
                header.put(out);
                entries.iter().for_each(|entry| log.read(entry, out));
            }
        });
    }
}
