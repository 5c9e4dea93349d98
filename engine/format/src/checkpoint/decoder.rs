//! Decodes a checkpoint of any version. Damaged bytes are an error, never a panic.

use std::collections::VecDeque;

use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_protocol::checksum::crc32c;
use thiserror::Error;
use uuid::Uuid;

use super::{
    Checkpoint, MAGIC, NO_ANCHOR, NO_HIGH_WATERMARK, PREFIX_BYTES, PartitionCheckpoint, VERSION_MIN,
    VERSION_REMOTE,
};
use crate::format::transaction_index::AbortedTransaction;
use crate::state::{
    Anchor, EpochHistory, EpochStart, LogIdentity, LogPosition, OpenTransaction, ProducedBatch,
    ProducerEntry, ProducerMarker,
};

/// Why bytes are not a valid checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("byte {position}: {what}")]
pub struct CheckpointFault {
    pub position: usize,
    pub what: String,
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
    let mut partition = PartitionCheckpoint::empty(id, name);
    partition.log_start = reader.i64()?;
    partition.synced = LogPosition { segment: reader.i64()?, position: reader.u64()?, offset: reader.i64()? };
    partition.first_dirty_offset = if version >= 2 { reader.i64()? } else { 0 };
    partition.moves = if version >= 3 { reader.u32()? } else { 0 };
    // Older versions do not distinguish Kafka's records from Thalweg's.
    let exact_from = if version >= 4 { reader.i64()? } else { partition.synced.offset };
    partition.may_exceed_journal = version >= 5 && reader.array::<1>()?[0] != 0;
    let mut starts = Vec::new();
    for _ in 0..reader.u32()? {
        starts.push(EpochStart { epoch: reader.i32()?, start_offset: reader.i64()? });
    }
    partition.epochs = EpochHistory::from_starts(starts).with_exact_from(exact_from);
    for _ in 0..reader.u32()? {
        partition.producers.push(decode_producer(reader)?);
    }
    if version >= 6 {
        decode_markers(reader, &mut partition.producers)?;
        for _ in 0..reader.u32()? {
            partition.open.push(OpenTransaction { producer_id: reader.i64()?, first_offset: reader.i64()? });
        }
        for _ in 0..reader.u32()? {
            partition.aborted.push(AbortedTransaction {
                producer_id: reader.i64()?,
                first_offset: reader.i64()?,
                last_offset: reader.i64()?,
                last_stable_offset: reader.i64()?,
            });
        }
    }
    if version >= 7 {
        partition.high_watermark = Some(reader.i64()?).filter(|offset| *offset != NO_HIGH_WATERMARK);
        partition.truncated_below = [reader.u64()?, reader.u64()?];
    }
    Ok(partition)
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
