//! The checkpoint format: the state that recovery may rely on without the journal. For each partition it has
//! the synced position, the producers and the leader epochs. This module only encodes and decodes; `storage`
//! and `recovery` do the I/O.
//!
//! A directory has two kinds of checkpoint. The *base* (`thalweg-checkpoint`) is written once per start, when
//! recovery has made everything durable, and begins a generation. A shard's *running* checkpoint
//! (`thalweg-checkpoint.N`) overrides the base for the partitions in it; one of another generation is
//! ignored.

use std::collections::VecDeque;

use thalweg_protocol::checksum::{crc32c, crc32c_append, crc32c_combine};
use thiserror::Error;
use uuid::Uuid;

use crate::format::transaction_index::AbortedTransaction;
use crate::id::{PartitionId, TopicPartition};
use crate::state::{
    Anchor, EpochHistory, EpochStart, LogIdentity, LogPosition, OpenTransaction, ProducedBatch,
    ProducerEntry, ProducerMarker, Producers,
};

const MAGIC: u64 = u64::from_le_bytes(*b"THWCHKPT");
/// Version 2 added `cleaned`, 3 `moves`, 4 the offset from which epochs are exact, 5 `leads`, 6 transactions,
/// 7 `told` and `cut_below`, and 8 the [`LogIdentity`]. All older versions can be read.
const VERSION: u16 = 8;
/// Version 9 appends the log start offsets of the logs with a remote part. It is written only if there are any.
const VERSION_REMOTE: u16 = 9;
const VERSION_MIN: u16 = 1;
/// Magic and checksum.
const PREFIX_BYTES: usize = 12;

pub const BASE_NAME: &str = "thalweg-checkpoint";

/// The file name of a shard's running checkpoint: `thalweg-checkpoint.N`.
pub fn running_name(shard: u16) -> String {
    format!("{BASE_NAME}.{shard}")
}

/// A checkpoint of a directory or of a shard's part of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoint {
    /// Random id of the directory's journals.
    pub journal: Uuid,
    pub generation: u64,
    /// Shards that this generation runs with.
    pub shards: u16,
    /// Leader epoch that this generation's appends are stamped with.
    pub leader_epoch: i32,
    /// Written by a clean shutdown: the segments are trimmed to their data, and the journal has nothing newer.
    pub clean: bool,
    /// Lowest sequence still needed of the shard's durable and cached journals (running checkpoints only).
    pub needed: [u64; 2],
    pub partitions: Vec<PartitionCheckpoint>,
}

/// A partition in a checkpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionCheckpoint {
    pub id: PartitionId,
    pub name: TopicPartition,
    /// The lowest offset on disk. See also [`remote_start`](Self::remote_start).
    pub log_start: i64,
    /// All records before this position are in synced segments.
    pub synced: LogPosition,
    /// The log is compacted below this offset.
    pub cleaned: i64,
    /// How often the log was moved to another log directory. If it returns to a directory, this distinguishes
    /// its new checkpoint entries from those of its earlier stay.
    pub moves: u32,
    /// The segments may have records after `synced` that are in no journal, so recovery has to scan them.
    /// Data in the page cache survives a process crash.
    pub leads: bool,
    /// The leader epochs. Like the producer state, they may be ahead of `synced`; replay onto them is idempotent.
    pub epochs: EpochHistory,
    pub producers: Vec<ProducerEntry>,
    /// Transactions that are open at `synced`, even if they have ended since.
    pub open: Vec<OpenTransaction>,
    /// Transactions that were aborted before `synced` and are in no transaction index yet.
    pub aborted: Vec<AbortedTransaction>,
    /// The last high watermark of a replicated partition. It may be stale.
    pub told: Option<i64>,
    /// By lane: the log's batches in this generation's commits below this sequence were truncated, and must
    /// not be replayed.
    pub cut_below: [u64; 2],
}

impl PartitionCheckpoint {
    /// The entry of a log that has never had a record.
    pub fn empty(id: PartitionId, name: TopicPartition) -> PartitionCheckpoint {
        PartitionCheckpoint {
            id,
            name,
            log_start: 0,
            synced: LogPosition::start_of(0),
            cleaned: 0,
            moves: 0,
            leads: false,
            epochs: EpochHistory::default(),
            producers: Vec::new(),
            open: Vec::new(),
            aborted: Vec::new(),
            told: None,
            cut_below: [0, 0],
        }
    }

    /// The log start offset, if the records from there up to [`log_start`](Self::log_start) are only in remote storage.
    pub fn remote_start(&self) -> Option<i64> {
        self.epochs.remote_start().filter(|start| *start < self.log_start)
    }

    /// Returns [`told`](Self::told), a field that keeps its released name.
    pub fn high_watermark(&self) -> Option<i64> {
        self.told
    }

    /// Returns [`cut_below`](Self::cut_below), a field that keeps its released name.
    pub fn truncated_below(&self) -> [u64; 2] {
        self.cut_below
    }

    /// Returns [`leads`](Self::leads), a field that keeps its released name.
    pub fn may_exceed_journal(&self) -> bool {
        self.leads
    }
}

/// Why bytes are not a valid checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("byte {position}: {what}")]
pub struct CheckpointFault {
    pub position: usize,
    pub what: String,
}

/// Encodes a checkpoint whose partitions have no [`LogIdentity`].
pub fn encode(checkpoint: &Checkpoint) -> Vec<u8> {
    let mut encoder = Encoder::new(checkpoint);
    checkpoint.partitions.iter().for_each(|partition| encoder.push(partition));
    encoder.finish(checkpoint.needed)
}

/// Encodes a checkpoint partition by partition, for a shard that has many.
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
    out.extend_from_slice(&partition.cleaned.to_le_bytes());
    out.extend_from_slice(&partition.moves.to_le_bytes());
    out.extend_from_slice(&partition.epochs.exact_from().to_le_bytes());
    out.push(u8::from(partition.may_exceed_journal()));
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
    out.extend_from_slice(&partition.high_watermark().unwrap_or(NO_HIGH_WATERMARK).to_le_bytes());
    partition.truncated_below().iter().for_each(|below| out.extend_from_slice(&below.to_le_bytes()));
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

const NO_ANCHOR: Anchor = Anchor { position: 0, base_offset: -1, crc: 0 };

/// Encodes a missing high watermark.
const NO_HIGH_WATERMARK: i64 = -1;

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
    out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

/// Whether the checkpoint that begins with these bytes has a log with a remote part.
pub fn has_remote_parts(bytes: &[u8]) -> bool {
    bytes.get(PREFIX_BYTES..PREFIX_BYTES + 2) == Some(&VERSION_REMOTE.to_le_bytes())
}

/// Decodes a checkpoint and verifies its checksum.
///
/// # Errors
/// The position and the kind of the fault.
pub fn decode(bytes: &[u8]) -> Result<Checkpoint, CheckpointFault> {
    decode_with_identities(bytes).map(|(checkpoint, _)| checkpoint)
}

/// Like [`decode`], but also returns each partition's identity, in the same order. Versions before 8 have none.
///
/// # Errors
/// The position and the kind of the fault.
pub fn decode_with_identities(
    bytes: &[u8],
) -> Result<(Checkpoint, Option<Vec<LogIdentity>>), CheckpointFault> {
    let mut reader = Reader { bytes, at: 0 };
    if reader.u64()? != MAGIC {
        return Err(reader.fault("missing checkpoint magic number"));
    }
    let stored = reader.u32()?;
    let crc = crc32c(&bytes[PREFIX_BYTES..]);
    if crc != stored {
        return Err(reader.fault(format!("checksum {crc:#010x}, expected {stored:#010x}")));
    }
    let version = reader.u16()?;
    if !(VERSION_MIN..=VERSION_REMOTE).contains(&version) {
        return Err(reader.fault(format!(
            "unsupported version {version} (this broker reads {VERSION_MIN} to {VERSION_REMOTE})"
        )));
    }
    let mut checkpoint = Checkpoint {
        journal: Uuid::from_bytes(reader.array()?),
        generation: reader.u64()?,
        shards: reader.u16()?,
        leader_epoch: reader.i32()?,
        clean: reader.array::<1>()?[0] != 0,
        needed: [reader.u64()?, reader.u64()?],
        partitions: Vec::new(),
    };
    let mut identities = (version >= 8).then(Vec::new);
    for _ in 0..reader.u32()? {
        checkpoint.partitions.push(decode_partition(&mut reader, version)?);
        if let Some(identities) = &mut identities {
            identities.push(decode_identity(&mut reader)?);
        }
    }
    if version >= VERSION_REMOTE {
        decode_remote_starts(&mut reader, &mut checkpoint.partitions)?;
    }
    if reader.at != bytes.len() {
        return Err(reader.fault("unexpected trailing bytes"));
    }
    Ok((checkpoint, identities))
}

fn decode_remote_starts(
    reader: &mut Reader<'_>,
    partitions: &mut [PartitionCheckpoint],
) -> Result<(), CheckpointFault> {
    for _ in 0..reader.u32()? {
        let (number, start) = (reader.u32()?, reader.i64()?);
        let Some(partition) =
            partitions.get_mut(number as usize).filter(|it| (0..it.log_start).contains(&start))
        else {
            return Err(reader.fault(format!("impossible remote part from offset {start} in entry {number}")));
        };
        partition.epochs = std::mem::take(&mut partition.epochs).with_remote_start(Some(start));
    }
    Ok(())
}

fn decode_identity(reader: &mut Reader<'_>) -> Result<LogIdentity, CheckpointFault> {
    let anchor = Anchor { position: reader.u64()?, base_offset: reader.i64()?, crc: reader.u32()? };
    Ok(LogIdentity {
        anchor: Some(anchor).filter(|anchor| *anchor != NO_ANCHOR),
        first_file: reader.i64()?,
        is_truncating: reader.array::<1>()?[0] != 0,
        aborted_checksum: (reader.array::<1>()?[0] != 0).then_some(reader.u64()?),
    })
}

fn decode_partition(reader: &mut Reader<'_>, version: u16) -> Result<PartitionCheckpoint, CheckpointFault> {
    let id = PartitionId { topic: Uuid::from_bytes(reader.array()?), index: reader.i32()? };
    let name_bytes = reader.u32()? as usize;
    let Ok(topic) = std::str::from_utf8(reader.take(name_bytes)?) else {
        return Err(reader.fault("topic name is not valid UTF-8"));
    };
    let name = TopicPartition { topic: topic.to_string(), partition: id.index };
    let log_start = reader.i64()?;
    let synced = LogPosition { segment: reader.i64()?, position: reader.u64()?, offset: reader.i64()? };
    let cleaned = if version >= 2 { reader.i64()? } else { 0 };
    let moves = if version >= 3 { reader.u32()? } else { 0 };
    // Older versions do not distinguish Kafka's records from Thalweg's.
    let exact_from = if version >= 4 { reader.i64()? } else { synced.offset };
    let leads = version >= 5 && reader.array::<1>()?[0] != 0;
    let mut starts = Vec::new();
    for _ in 0..reader.u32()? {
        starts.push(EpochStart { epoch: reader.i32()?, start_offset: reader.i64()? });
    }
    let mut producers = Vec::new();
    for _ in 0..reader.u32()? {
        producers.push(decode_producer(reader)?);
    }
    let (mut open, mut aborted) = (Vec::new(), Vec::new());
    if version >= 6 {
        decode_markers(reader, &mut producers)?;
        for _ in 0..reader.u32()? {
            open.push(OpenTransaction { producer_id: reader.i64()?, first_offset: reader.i64()? });
        }
        for _ in 0..reader.u32()? {
            aborted.push(AbortedTransaction {
                producer_id: reader.i64()?,
                first_offset: reader.i64()?,
                last_offset: reader.i64()?,
                last_stable_offset: reader.i64()?,
            });
        }
    }
    let (mut high_watermark, mut cut_below) = (None, [0, 0]);
    if version >= 7 {
        high_watermark = Some(reader.i64()?).filter(|offset| *offset != NO_HIGH_WATERMARK);
        cut_below = [reader.u64()?, reader.u64()?];
    }
    Ok(PartitionCheckpoint {
        id,
        name,
        log_start,
        synced,
        cleaned,
        moves,
        leads,
        epochs: EpochHistory::from_starts(starts).with_exact_from(exact_from),
        producers,
        open,
        aborted,
        told: high_watermark,
        cut_below,
    })
}

/// Markers are stored in the same order as their producers.
fn decode_markers(reader: &mut Reader<'_>, producers: &mut [ProducerEntry]) -> Result<(), CheckpointFault> {
    let mut producers = producers.iter_mut();
    for _ in 0..reader.u32()? {
        let producer_id = reader.i64()?;
        let marker = ProducerMarker { offset: reader.i64()?, coordinator_epoch: reader.i32()? };
        let Some(producer) = producers.find(|producer| producer.producer_id == producer_id) else {
            return Err(reader.fault(format!("transaction marker of unknown producer {producer_id}")));
        };
        producer.marker = Some(marker);
    }
    Ok(())
}

fn decode_producer(reader: &mut Reader<'_>) -> Result<ProducerEntry, CheckpointFault> {
    let producer_id = reader.i64()?;
    let epoch = i16::from_le_bytes(reader.array()?);
    let used_ms = reader.i64()?;
    let mut batches = VecDeque::new();
    for _ in 0..reader.u32()? {
        batches.push_back(ProducedBatch {
            base_sequence: reader.i32()?,
            last_sequence: reader.i32()?,
            base_offset: reader.i64()?,
            last_offset: reader.i64()?,
            timestamp_ms: reader.i64()?,
        });
    }
    Ok(ProducerEntry { producer_id, epoch, batches, used_ms, marker: None })
}

impl PartitionCheckpoint {
    /// The producer state in the form that the log uses.
    pub fn producers(&self) -> Producers {
        Producers::from_entries(self.producers.iter().cloned())
    }
}

/// A bounds-checked little-endian reader. A length field cannot make it allocate more than the input has.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], CheckpointFault> {
        let taken = self.at.checked_add(count).and_then(|end| self.bytes.get(self.at..end));
        let Some(taken) = taken else { return Err(self.fault("unexpected end of file")) };
        self.at += count;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], CheckpointFault> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    fn u16(&mut self) -> Result<u16, CheckpointFault> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    fn u32(&mut self) -> Result<u32, CheckpointFault> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    fn i32(&mut self) -> Result<i32, CheckpointFault> {
        Ok(i32::from_le_bytes(self.array()?))
    }

    fn u64(&mut self) -> Result<u64, CheckpointFault> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn i64(&mut self) -> Result<i64, CheckpointFault> {
        Ok(i64::from_le_bytes(self.array()?))
    }

    fn fault(&self, what: impl Into<String>) -> CheckpointFault {
        CheckpointFault { position: self.at, what: what.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> Checkpoint {
        let id = PartitionId { topic: Uuid::from_u128(3), index: 4 };
        let batch = ProducedBatch {
            base_sequence: 0,
            last_sequence: 4,
            base_offset: 10,
            last_offset: 14,
            timestamp_ms: 99,
        };
        Checkpoint {
            journal: Uuid::from_u128(1),
            generation: 7,
            shards: 2,
            leader_epoch: 5,
            clean: true,
            needed: [3, 9],
            partitions: vec![PartitionCheckpoint {
                id,
                name: TopicPartition { topic: "orders".into(), partition: 4 },
                log_start: 10,
                synced: LogPosition { segment: 10, position: 500, offset: 15 },
                cleaned: 12,
                moves: 77,
                leads: true,
                epochs: EpochHistory::from_starts([EpochStart { epoch: 1, start_offset: 10 }])
                    .with_exact_from(13),
                producers: vec![ProducerEntry {
                    producer_id: 8,
                    epoch: 0,
                    batches: [batch].into(),
                    used_ms: 1,
                    marker: Some(ProducerMarker { offset: 14, coordinator_epoch: 3 }),
                }],
                open: vec![OpenTransaction { producer_id: 8, first_offset: 11 }],
                aborted: vec![AbortedTransaction {
                    producer_id: 9,
                    first_offset: 10,
                    last_offset: 13,
                    last_stable_offset: 11,
                }],
                told: Some(17),
                cut_below: [3, 0],
            }],
        }
    }

    #[test]
    fn a_checkpoint_round_trips() {
        assert_eq!(decode(&encode(&checkpoint())).unwrap(), checkpoint());
    }

    #[test]
    fn identities_are_decoded_as_they_were_encoded() {
        let anchor = Some(Anchor { position: 400, base_offset: 12, crc: 0xdead_beef });
        let identities = [
            LogIdentity { anchor, first_file: 7, is_truncating: true, aborted_checksum: Some(5) },
            LogIdentity::default(),
        ];
        let mut encoder = Encoder::new(&checkpoint());
        identities.iter().for_each(|identity| encoder.push_with(&checkpoint().partitions[0], identity));
        assert_eq!(decode_with_identities(&encoder.finish([3, 9])).unwrap().1.unwrap(), identities);
    }

    /// The bytes after the partitions are spelled out, because they are the stored format.
    #[test]
    fn only_a_checkpoint_with_a_remote_part_has_version_9() {
        let (plain, mut tiered) = (encode(&checkpoint()), checkpoint());
        let epochs = &mut tiered.partitions[0].epochs;
        *epochs = epochs.clone().with_remote_start(Some(3));
        let bytes = encode(&tiered);
        assert_eq!((plain[PREFIX_BYTES], bytes[PREFIX_BYTES]), (8, 9));
        assert_eq!(bytes[plain.len()..], [1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(decode(&bytes).unwrap(), tiered);
    }

    const IDENTITY_BYTES: usize = 38;

    #[test]
    fn version_7_has_no_identities() {
        let mut old = encode(&checkpoint());
        old.truncate(old.len() - IDENTITY_BYTES);
        old[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&7_u16.to_le_bytes());
        let crc = crc32c::crc32c(&old[PREFIX_BYTES..]);
        old[8..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode_with_identities(&old).unwrap(), (checkpoint(), None));
    }

    #[test]
    fn versions_1_to_6_can_be_decoded() {
        for version in 1_u16..=6 {
            let mut expected = checkpoint();
            let partition = &mut expected.partitions[0];
            (partition.told, partition.cut_below) = (None, [0, 0]);
            if version < 6 {
                (partition.open, partition.aborted, partition.producers[0].marker) = (vec![], vec![], None);
            }
            let mut old = encode(&expected);
            // Removes the three numbers of version 7, and the three list counts of version 6.
            old.truncate(old.len() - IDENTITY_BYTES - if version < 6 { 24 + 12 } else { 24 });
            let cleaned = old.windows(8).position(|bytes| bytes == 12_i64.to_le_bytes()).unwrap();
            let kept = [0, 0, 8, 12, 20, 21, 21][usize::from(version)];
            old.drain(cleaned + kept..cleaned + 21);
            old[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&version.to_le_bytes());
            let crc = crc32c::crc32c(&old[PREFIX_BYTES..]);
            old[8..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
            let partition = &mut expected.partitions[0];
            partition.leads = version >= 5;
            if version < 4 {
                partition.epochs = partition.epochs.clone().with_exact_from(15);
            }
            if version < 3 {
                partition.moves = 0;
            }
            if version < 2 {
                partition.cleaned = 0;
            }
            assert_eq!(decode(&old).unwrap(), expected);
        }
    }

    #[test]
    fn every_bit_flip_and_every_truncation_is_detected() {
        let bytes = encode(&checkpoint());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged).is_err(), "bit {bit}");
        }
        for cut in 0..bytes.len() {
            assert!(decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }
}
