//! The offsets of every partition, and an index of the batches that are still in memory.
//!
//! The index is one queue for all partitions, in the order of the log, so an append and a fetch cost the same
//! with any number of partitions. The batches themselves are in the segments' chunks.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use thalweg_benches::wire::{self, Batch};

/// `log_start <= high_watermark <= end`. A log starts with its oldest batch in memory.
#[derive(Debug, Clone, Copy, Default)]
pub struct Offsets {
    pub log_start: i64,
    pub high_watermark: i64,
    end: i64,
}

pub struct Topic {
    pub name: String,
    pub partitions: Vec<Offsets>,
}

impl Topic {
    /// # Errors
    /// If the topic has no such partition.
    pub fn partition_index(&self, partition: i32) -> io::Result<usize> {
        let index = usize::try_from(partition).ok().filter(|index| *index < self.partitions.len());
        index.ok_or_else(|| wire::invalid(format!("partition {}-{partition} does not exist", self.name)))
    }
}

/// One batch in the index.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub topic: usize,
    pub partition: usize,
    pub base_offset: i64,
    pub next_offset: i64,
    /// Its position in the stream of all appended bytes.
    pub position: u64,
    pub bytes: usize,
}

/// Batches are numbered from 0, in the order of their appends.
#[derive(Default)]
pub struct Tail {
    pub topics: Vec<Topic>,
    entries: VecDeque<Entry>,
    /// The numbers of the committed batches, which are at the front of `entries`.
    committed: Range<usize>,
    appended_bytes: u64,
}

impl Tail {
    /// Returns a topic's index. Its first use creates it.
    pub fn resolve(&mut self, name: &str) -> usize {
        self.topics.iter().rposition(|topic| topic.name == name).unwrap_or_else(|| {
            let partitions = vec![Offsets::default(); wire::partition_count(name).into()];
            self.topics.push(Topic { name: name.to_owned(), partitions });
            self.topics.len() - 1
        })
    }

    /// From the log start offset to the high watermark.
    pub fn readable_offsets(&self, name: &str, partition: i32) -> Range<i64> {
        let topic = self.topics.iter().rfind(|topic| topic.name == name);
        let offsets = topic.and_then(|topic| topic.partitions.get(usize::try_from(partition).ok()?));
        offsets.map_or(0..0, |offsets| offsets.log_start..offsets.high_watermark)
    }

    /// Returns the batch's base offset.
    ///
    /// # Errors
    /// The same as for [`Topic::partition_index`].
    pub fn append(&mut self, topic: usize, batch: Batch<'_>) -> io::Result<i64> {
        let partition = self.topics[topic].partition_index(batch.partition)?;
        let offsets = &mut self.topics[topic].partitions[partition];
        let (base_offset, next_offset) = (offsets.end, offsets.end + i64::from(batch.records));
        let (position, bytes) = (self.appended_bytes, batch.bytes.len());
        self.entries.push_back(Entry { topic, partition, base_offset, next_offset, position, bytes });
        offsets.end = next_offset;
        self.appended_bytes += bytes as u64;
        Ok(base_offset)
    }

    /// Makes the next `batches` visible to consumers.
    pub fn commit(&mut self, batches: usize) {
        for entry in self.entries.range(self.committed.len()..).take(batches) {
            self.topics[entry.topic].partitions[entry.partition].high_watermark = entry.next_offset;
        }
        self.committed.end += batches;
    }

    /// Drops the committed batches that begin below `position`.
    pub fn evict_below(&mut self, position: u64) {
        while !self.committed.is_empty()
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.position < position)
        {
            self.topics[entry.topic].partitions[entry.partition].log_start = entry.next_offset;
            self.committed.start += 1;
        }
    }

    /// The number of the oldest batch.
    pub fn first(&self) -> usize {
        self.committed.start
    }

    /// The committed batches from `number` on, which is at least [`first`](Self::first).
    pub fn committed_from(&self, number: usize) -> impl Iterator<Item = &Entry> {
        self.entries.range(number - self.first()..self.committed.len())
    }
}
