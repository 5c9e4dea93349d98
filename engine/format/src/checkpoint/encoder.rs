//! Encodes a checkpoint in the current version.

use thalweg_protocol::checksum::{crc32c, crc32c_append, crc32c_combine};

use super::{
    Checkpoint, MAGIC, NO_ANCHOR, NO_HIGH_WATERMARK, PREFIX_BYTES, PartitionCheckpoint, VERSION,
    VERSION_REMOTE,
};
use crate::format::transaction_index::AbortedTransaction;
use crate::state::{Anchor, LogIdentity, ProducerEntry};

/// Encodes a checkpoint whose partitions have no [`LogIdentity`].
pub fn encode(checkpoint: &Checkpoint) -> Vec<u8> {
    let mut encoder = Encoder::new(checkpoint);
    checkpoint.partitions.iter().for_each(|partition| encoder.push(partition));
    encoder.finish(checkpoint.needed)
}

/// Encodes a checkpoint partition by partition, for a shard that has many.
#[derive(Clone)]
pub struct Encoder {
    out: Vec<u8>,
    count: u32,
    /// Checksum of the partitions encoded so far. The header is added last, when `needed` and the count are known.
    crc: u32,
    crc_to: usize,
    /// The logs with a remote part: their numbers among the partitions, and their log start offsets.
    remote_starts: Vec<(u32, i64)>,
}

/// Position of the header fields that `finish` fills in.
const NEEDED_AT: usize = PREFIX_BYTES + 2 + 16 + 8 + 2 + 4 + 1;
const PARTITIONS_AT: usize = NEEDED_AT + 8 + 8 + 4;

impl Encoder {
    /// Encodes the header of `checkpoint`, without its partitions and its `needed` sequences.
    pub fn new(checkpoint: &Checkpoint) -> Encoder {
        let mut out = Vec::with_capacity(64 + checkpoint.partitions.len() * 128);
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(checkpoint.journal.as_bytes());
        out.extend_from_slice(&checkpoint.generation.to_le_bytes());
        out.extend_from_slice(&checkpoint.shards.to_le_bytes());
        out.extend_from_slice(&checkpoint.leader_epoch.to_le_bytes());
        out.push(u8::from(checkpoint.clean));
        assert_eq!(out.len(), NEEDED_AT, "`finish` would overwrite the header");
        out.resize(PARTITIONS_AT, 0);
        Encoder { out, count: 0, crc: 0, crc_to: PARTITIONS_AT, remote_starts: Vec::new() }
    }

    pub fn push(&mut self, partition: &PartitionCheckpoint) {
        self.push_with(partition, &LogIdentity::default());
    }

    /// Adds a partition with the identity of its log.
    pub fn push_with(&mut self, partition: &PartitionCheckpoint, identity: &LogIdentity) {
        encode_partition(&mut self.out, partition);
        encode_identity(&mut self.out, identity);
        self.remote_starts.extend(partition.remote_start().map(|start| (self.count, start)));
        self.count += 1;
        self.crc = crc32c_append(self.crc, &self.out[self.crc_to..]);
        self.crc_to = self.out.len();
    }

    /// Adds all partitions of another encoder, whose header is ignored.
    pub fn append(&mut self, other: &Encoder) {
        let partitions = &other.out[PARTITIONS_AT..];
        self.out.extend_from_slice(partitions);
        self.remote_starts
            .extend(other.remote_starts.iter().map(|(number, start)| (self.count + number, *start)));
        self.count += other.count;
        self.crc = crc32c_combine(self.crc, other.crc, partitions.len());
        self.crc_to = self.out.len();
    }

    fn add_remote_starts(&mut self) {
        self.out[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&VERSION_REMOTE.to_le_bytes());
        put_count(&mut self.out, self.remote_starts.len());
        for (number, start) in &self.remote_starts {
            self.out.extend_from_slice(&number.to_le_bytes());
            self.out.extend_from_slice(&start.to_le_bytes());
        }
        self.crc = crc32c_append(self.crc, &self.out[self.crc_to..]);
    }

    pub fn finish(mut self, needed: [u64; 2]) -> Vec<u8> {
        if !self.remote_starts.is_empty() {
            self.add_remote_starts();
        }
        self.out[NEEDED_AT..NEEDED_AT + 8].copy_from_slice(&needed[0].to_le_bytes());
        self.out[NEEDED_AT + 8..NEEDED_AT + 16].copy_from_slice(&needed[1].to_le_bytes());
        self.out[PARTITIONS_AT - 4..PARTITIONS_AT].copy_from_slice(&self.count.to_le_bytes());
        let head = crc32c(&self.out[PREFIX_BYTES..PARTITIONS_AT]);
        let crc = crc32c_combine(head, self.crc, self.out.len() - PARTITIONS_AT);
        self.out[8..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        self.out
    }
}

fn encode_partition(out: &mut Vec<u8>, partition: &PartitionCheckpoint) {
    out.extend_from_slice(partition.id.topic.as_bytes());
    out.extend_from_slice(&partition.id.index.to_le_bytes());
    put_count(out, partition.name.topic.len());
    out.extend_from_slice(partition.name.topic.as_bytes());
    out.extend_from_slice(&partition.log_start.to_le_bytes());
    out.extend_from_slice(&partition.synced.segment.to_le_bytes());
    out.extend_from_slice(&partition.synced.position.to_le_bytes());
    out.extend_from_slice(&partition.synced.offset.to_le_bytes());
    out.extend_from_slice(&partition.first_dirty_offset.to_le_bytes());
    out.extend_from_slice(&partition.moves.to_le_bytes());
    out.extend_from_slice(&partition.epochs.exact_from().to_le_bytes());
    out.push(u8::from(partition.may_exceed_journal));
    put_count(out, partition.epochs.starts().len());
    for start in partition.epochs.starts() {
        out.extend_from_slice(&start.epoch.to_le_bytes());
        out.extend_from_slice(&start.start_offset.to_le_bytes());
    }
    put_count(out, partition.producers.len());
    for producer in &partition.producers {
        encode_producer(out, producer);
    }
    encode_transactions(out, partition);
    out.extend_from_slice(&partition.high_watermark.unwrap_or(NO_HIGH_WATERMARK).to_le_bytes());
    partition.truncated_below.iter().for_each(|below| out.extend_from_slice(&below.to_le_bytes()));
}

fn encode_identity(out: &mut Vec<u8>, identity: &LogIdentity) {
    let Anchor { position, base_offset, crc } = identity.anchor.unwrap_or(NO_ANCHOR);
    out.extend_from_slice(&position.to_le_bytes());
    out.extend_from_slice(&base_offset.to_le_bytes());
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&identity.first_file.to_le_bytes());
    out.push(u8::from(identity.is_truncating));
    out.push(u8::from(identity.aborted_checksum.is_some()));
    out.extend_from_slice(&identity.aborted_checksum.unwrap_or(0).to_le_bytes());
}

fn encode_transactions(out: &mut Vec<u8>, partition: &PartitionCheckpoint) {
    let markers = partition.producers.iter().filter_map(|p| Some((p.producer_id, p.marker?)));
    put_count(out, markers.clone().count());
    for (producer_id, marker) in markers {
        out.extend_from_slice(&producer_id.to_le_bytes());
        out.extend_from_slice(&marker.offset.to_le_bytes());
        out.extend_from_slice(&marker.coordinator_epoch.to_le_bytes());
    }
    put_count(out, partition.open.len());
    for open in &partition.open {
        out.extend_from_slice(&open.producer_id.to_le_bytes());
        out.extend_from_slice(&open.first_offset.to_le_bytes());
    }
    put_count(out, partition.aborted.len());
    for aborted in &partition.aborted {
        let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } = *aborted;
        for field in [producer_id, first_offset, last_offset, last_stable_offset] {
            out.extend_from_slice(&field.to_le_bytes());
        }
    }
}

fn encode_producer(out: &mut Vec<u8>, producer: &ProducerEntry) {
    out.extend_from_slice(&producer.producer_id.to_le_bytes());
    out.extend_from_slice(&producer.epoch.to_le_bytes());
    out.extend_from_slice(&producer.used_ms.to_le_bytes());
    put_count(out, producer.batches.len());
    for batch in &producer.batches {
        out.extend_from_slice(&batch.base_sequence.to_le_bytes());
        out.extend_from_slice(&batch.last_sequence.to_le_bytes());
        out.extend_from_slice(&batch.base_offset.to_le_bytes());
        out.extend_from_slice(&batch.last_offset.to_le_bytes());
        out.extend_from_slice(&batch.timestamp_ms.to_le_bytes());
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let Ok(count) = u32::try_from(count) else { panic!("a checkpoint cannot hold a list of {count}") };
    out.extend_from_slice(&count.to_le_bytes());
}
