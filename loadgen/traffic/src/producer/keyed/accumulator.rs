//! The batches of one keyed producer that wait to be sent, under the rules of the Java producer's
//! `RecordAccumulator`. It does no I/O and reads no clock.
//!
//! A *node* is the leader of some partitions. It is ready when the first batch of any of them is full or has
//! lingered, or when the buffer memory is exhausted. A drain then takes the first batch of each of its
//! partitions, ready or not. Until then, a batch holds only the numbers of its records.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use super::records::{record_bytes, record_bytes_max};
use crate::batch::BATCH_HEAD;

/// The constants of Java's `MemoryRecordsBuilder` and `CompressionRatioEstimator`.
const ESTIMATE_MARGIN: f32 = 1.05;
const RATIO_IMPROVING_STEP: f32 = 0.005;
const RATIO_DETERIORATING_STEP: f32 = 0.05;

/// The producer settings that decide how records are batched.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The size of the largest value.
    pub value_bytes_max: usize,
    /// `batch.size`.
    pub batch_bytes: usize,
    /// `max.request.size`.
    pub request_bytes_max: usize,
    /// `buffer.memory`.
    pub buffer_bytes: usize,
    /// The application's own limit of unacknowledged records. It flushes when it reaches that.
    pub buffer_records: u64,
    pub linger_ns: u64,
    pub is_compressed: bool,
    /// A record's partition counts only when its topic moves on to another (KIP-794).
    pub is_sticky: bool,
}

impl Limits {
    /// The capacity of a batch whose first value has this size.
    fn capacity(&self, value_bytes: usize) -> usize {
        self.batch_bytes.max(BATCH_HEAD + record_bytes_max(value_bytes))
    }
}

#[derive(Debug, Default)]
pub struct Batch {
    /// Index over all partitions of the run.
    pub partition: usize,
    /// The numbers of its records among all records of the producer.
    pub numbers: Vec<u64>,
    /// The number of records that the producer has drained for this partition before.
    pub first_sequence: u64,
    /// The encoded batch, from its first drain on. A retry sends the same bytes.
    pub bytes: Vec<u8>,
    /// The time of its first drain.
    pub sent_ns: u64,
    pub is_retry: bool,
    first_record_ns: u64,
    ready_ns: u64,
    /// Its size limit, and the buffer memory that it occupies however few records it has.
    capacity: usize,
    uncompressed_bytes: usize,
    /// The topic's estimated compression ratio when the batch was created.
    ratio: f32,
    is_closed: bool,
}

impl Batch {
    pub fn uncompressed_bytes(&self) -> usize {
        self.uncompressed_bytes
    }

    fn estimated_bytes(&self, limits: &Limits) -> usize {
        match (self.bytes.len(), limits.is_compressed) {
            (0, false) => BATCH_HEAD + self.uncompressed_bytes,
            (0, true) => {
                BATCH_HEAD + (self.uncompressed_bytes as f32 * self.ratio * ESTIMATE_MARGIN) as usize
            }
            (encoded, _) => encoded,
        }
    }

    /// Appends the record if it fits uncompressed. Closes the batch, which makes it ready, once it is full.
    fn try_append(&mut self, record: Record, now_ns: u64, limits: &Limits) -> bool {
        if self.is_closed {
            return false;
        }
        let delta_ns = record.scheduled_ns - self.first_record_ns;
        let bytes = record_bytes(self.numbers.len(), delta_ns, record.value_bytes);
        let fits = self.numbers.is_empty() || self.estimated_bytes(limits) + bytes <= self.capacity;
        if fits {
            self.numbers.push(record.number);
            self.uncompressed_bytes += bytes;
        }
        if !fits || self.estimated_bytes(limits) >= self.capacity {
            self.is_closed = true;
            self.ready_ns = self.ready_ns.min(now_ns);
        }
        fits
    }
}

/// A record to append.
#[derive(Debug, Clone, Copy)]
pub struct Record {
    pub number: u64,
    pub partition: usize,
    /// The size of its value and headers.
    pub value_bytes: usize,
    /// Never decreases from one record to the next. It is 0 in a closed loop.
    pub scheduled_ns: u64,
}

#[derive(Debug, Default)]
struct Partition {
    topic: usize,
    node: usize,
    /// Its position in [`Node::partitions`].
    slot: usize,
    batches: VecDeque<Batch>,
    next_sequence: u64,
}

#[derive(Debug, Default)]
struct Node {
    partitions: Vec<usize>,
    /// The slots of the partitions that have a batch, so that a drain skips the idle ones.
    waiting: BTreeSet<usize>,
    /// The slot at which the next drain starts.
    drain_slot: usize,
    /// When its first batch is ready; `None` without batches.
    ready_ns: Option<u64>,
    /// The estimated size of its largest batch.
    largest_bytes: usize,
}

impl Node {
    fn note(&mut self, batch: &Batch, limits: &Limits) {
        self.ready_ns = Some(self.ready_ns.map_or(batch.ready_ns, |ns| ns.min(batch.ready_ns)));
        self.largest_bytes = self.largest_bytes.max(batch.estimated_bytes(limits));
    }

    /// Finds out when the node is ready after a drain. One batch that is ready already settles that until the next drain.
    fn note_waiting(&mut self, partitions: &[Partition], limits: &Limits, now_ns: u64) {
        (self.ready_ns, self.largest_bytes) = (None, 0);
        let (waiting, start) = (std::mem::take(&mut self.waiting), self.drain_slot);
        for &slot in waiting.range(start..).chain(waiting.range(..start)) {
            let Some(first) = partitions[self.partitions[slot]].batches.front() else { continue };
            self.note(first, limits);
            if first.ready_ns <= now_ns {
                break;
            }
        }
        self.waiting = waiting;
    }
}

#[derive(Debug)]
pub struct Accumulator {
    limits: Limits,
    partitions: Vec<Partition>,
    nodes: Vec<Node>,
    /// The estimated compression ratio of each topic.
    ratios: Vec<f32>,
    /// For each topic: the partition that gets its records without keys, and the estimated bytes that it has got in a row.
    sticky: Vec<Option<(usize, usize)>>,
    free_bytes: usize,
    free_records: u64,
    is_exhausted: bool,
    /// When an append last succeeded after it had to wait for memory.
    unblocked_ns: u64,
    /// Requeued batches that are not released yet.
    retries: usize,
}

impl Accumulator {
    /// `topics` has the topic index of each partition. All partitions start on node 0.
    pub fn new(limits: Limits, topics: &[usize]) -> Self {
        let topic_count = topics.iter().max().map_or(0, |last| last + 1);
        let mut accumulator = Self {
            limits,
            partitions: topics.iter().map(|&topic| Partition { topic, ..Partition::default() }).collect(),
            nodes: Vec::new(),
            ratios: vec![1.0; topic_count],
            sticky: vec![None; topic_count],
            free_bytes: limits.buffer_bytes,
            free_records: limits.buffer_records,
            is_exhausted: false,
            unblocked_ns: 0,
            retries: 0,
        };
        accumulator.assign(&vec![0; topics.len()]);
        accumulator
    }

    /// Sets the node of each partition.
    pub fn assign(&mut self, node_of: &[usize]) {
        self.nodes.clear();
        self.nodes.resize_with(node_of.iter().max().map_or(0, |last| last + 1), Node::default);
        for (index, (partition, &number)) in self.partitions.iter_mut().zip(node_of).enumerate() {
            let node = &mut self.nodes[number];
            (partition.node, partition.slot) = (number, node.partitions.len());
            node.partitions.push(index);
            if let Some(first) = partition.batches.front() {
                node.waiting.insert(partition.slot);
                node.note(first, &self.limits);
            }
        }
    }

    /// Returns false if the buffer has no room for the record. Java's `send` blocks then, so the caller must try
    /// the same record again after a [`release`](Self::release).
    pub fn append(&mut self, record: Record, now_ns: u64) -> bool {
        if self.is_exhausted {
            self.unblocked_ns = now_ns;
        }
        self.is_exhausted = self.free_records == 0
            || !if self.limits.is_sticky { self.place_sticky(record) } else { self.place(record) };
        self.free_records -= u64::from(!self.is_exhausted);
        !self.is_exhausted
    }

    /// As Java's `BuiltInPartitioner`: it moves on after `batch.size` bytes once the batch is complete, and after twice that in any case.
    fn place_sticky(&mut self, record: Record) -> bool {
        let (topic, limit) = (self.partitions[record.partition].topic, self.limits.batch_bytes);
        let stays = |(partition, bytes): &(usize, usize)| {
            let is_open = self.partitions[*partition].batches.back().is_some_and(|last| !last.is_closed);
            *bytes < limit || is_open && *bytes < 2 * limit
        };
        let (partition, bytes) = self.sticky[topic].filter(stays).unwrap_or((record.partition, 0));
        let last = |this: &Self| {
            let batches = &this.partitions[partition].batches;
            (batches.len(), batches.back().map_or(0, |last| last.estimated_bytes(&this.limits)))
        };
        let before = last(self);
        let is_placed = self.place(Record { partition, ..record });
        let after = last(self);
        let added = if after.0 == before.0 { after.1 - before.1 } else { after.1 };
        self.sticky[topic] = Some((partition, bytes + added));
        is_placed
    }

    /// Returns false if the record needs a new batch and the buffer memory is exhausted.
    #[inline]
    fn place(&mut self, record: Record) -> bool {
        // The caller appends lazily, but an application would have done so on schedule.
        let appended_ns = record.scheduled_ns.max(self.unblocked_ns);
        let (limits, partition) = (&self.limits, &mut self.partitions[record.partition]);
        let node = &mut self.nodes[partition.node];
        if let Some(last) = partition.batches.back_mut() {
            let fits = last.try_append(record, appended_ns, limits);
            node.note(last, limits);
            if fits {
                return true;
            }
        }
        let capacity = limits.capacity(record.value_bytes);
        if self.free_bytes < capacity {
            return false;
        }
        self.free_bytes -= capacity;
        let mut batch = Batch {
            partition: record.partition,
            capacity,
            first_record_ns: record.scheduled_ns,
            ready_ns: appended_ns.saturating_add(limits.linger_ns),
            ratio: self.ratios[partition.topic],
            ..Batch::default()
        };
        batch.try_append(record, appended_ns, limits);
        node.note(&batch, limits);
        node.waiting.insert(partition.slot);
        partition.batches.push_back(batch);
        true
    }

    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    pub fn has_retries(&self) -> bool {
        self.retries > 0
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.iter().all(|node| node.waiting.is_empty())
    }

    /// When the node is ready if no more records arrive; `None` if it has no batch.
    pub fn ready_ns(&self, node: usize) -> Option<u64> {
        self.nodes[node].ready_ns.map(|ns| if self.is_exhausted { ns.min(self.unblocked_ns) } else { ns })
    }

    /// A lower bound of the records that can be appended before the node has a full batch or the memory is
    /// exhausted. It lets a sender sleep through many records.
    pub fn headroom(&self, node: usize) -> u64 {
        let capacity = self.limits.capacity(self.limits.value_bytes_max);
        // Compression can make a small batch larger, and so raise the estimate.
        let growth =
            record_bytes_max(self.limits.value_bytes_max) * if self.limits.is_compressed { 2 } else { 1 };
        let room = capacity.saturating_sub(self.nodes[node].largest_bytes.max(BATCH_HEAD) + 1);
        self.free_records.min((room / growth).min(self.free_bytes / capacity) as u64)
    }

    /// Takes the batches of one request. `encode` is called for each that was not drained before.
    pub fn drain(
        &mut self,
        node: usize,
        now_ns: u64,
        mut encode: impl FnMut(&Batch) -> io::Result<Vec<u8>>,
    ) -> io::Result<Vec<Batch>> {
        let node = &mut self.nodes[node];
        let start = node.drain_slot;
        // As in Java, the next drain starts at the last partition that this one looked at.
        node.drain_slot = (start + node.partitions.len() - 1) % node.partitions.len();
        let (mut drained, mut request_bytes) = (Vec::new(), 0);
        for &slot in node.waiting.range(start..).chain(node.waiting.range(..start)) {
            let partition = &mut self.partitions[node.partitions[slot]];
            let fits = |first: &mut Batch| {
                drained.is_empty()
                    || request_bytes + first.estimated_bytes(&self.limits) <= self.limits.request_bytes_max
            };
            if !partition.batches.front_mut().is_some_and(fits) {
                node.drain_slot = slot;
                break;
            }
            let Some(mut batch) = partition.batches.pop_front() else { continue };
            if !batch.is_retry {
                (batch.first_sequence, batch.sent_ns, batch.is_closed) =
                    (partition.next_sequence, now_ns, true);
                partition.next_sequence += batch.numbers.len() as u64;
                batch.bytes = encode(&batch)?;
                let observed = (batch.bytes.len() - BATCH_HEAD) as f32 / batch.uncompressed_bytes as f32;
                self.ratios[partition.topic] = next_ratio(self.ratios[partition.topic], observed);
            }
            request_bytes += batch.bytes.len();
            drained.push(batch);
        }
        for partition in drained.iter().map(|batch: &Batch| &self.partitions[batch.partition]) {
            if partition.batches.is_empty() {
                node.waiting.remove(&partition.slot);
            }
        }
        node.note_waiting(&self.partitions, &self.limits, now_ns);
        Ok(drained)
    }

    /// Puts a drained batch back in front of its partition. Several must be requeued newest first.
    pub fn requeue(&mut self, mut batch: Batch) {
        self.retries += usize::from(!batch.is_retry);
        (batch.is_retry, batch.ready_ns) = (true, 0);
        let partition = &mut self.partitions[batch.partition];
        self.nodes[partition.node].waiting.insert(partition.slot);
        self.nodes[partition.node].note(&batch, &self.limits);
        partition.batches.push_front(batch);
    }

    /// Frees the memory of a drained batch that will not be sent again.
    pub fn release(&mut self, batch: &Batch) {
        self.retries -= usize::from(batch.is_retry);
        self.free_bytes += batch.capacity;
        self.free_records += batch.numbers.len() as u64;
    }

    /// Drops the batches that were never drained.
    pub fn discard_unsent(&mut self) {
        for partition in &mut self.partitions {
            for unsent in partition.batches.iter().filter(|batch| !batch.is_retry) {
                self.free_bytes += unsent.capacity;
                self.free_records += unsent.numbers.len() as u64;
            }
            partition.batches.retain(|batch| batch.is_retry);
        }
        self.is_exhausted = false;
        self.assign(&Vec::from_iter(self.partitions.iter().map(|partition| partition.node)));
    }

    pub fn queued(&self) -> impl Iterator<Item = &Batch> {
        self.partitions.iter().flat_map(|partition| &partition.batches)
    }
}

/// The estimate follows a better ratio slowly, and a worse one at once.
fn next_ratio(estimate: f32, observed: f32) -> f32 {
    match observed > estimate {
        true => observed.max(estimate + RATIO_DETERIORATING_STEP),
        false => observed.max(estimate - RATIO_IMPROVING_STEP),
    }
}

#[cfg(test)]
mod tests;
