//! The records of `__remote_log_metadata`, and the partition that each belongs to.
//!
//! Source: the schemas `RemoteLogSegmentMetadataRecord`, `RemoteLogSegmentMetadataUpdateRecord` and
//! `RemotePartitionDeleteMetadataRecord` of Kafka 4.4.0. A value is three unsigned varints (frame version, type, version) and the
//! fields in flexible encoding. Kafka writes null keys, and ignores keys when it reads. Type 3 belongs to a snapshot file: it names
//! no partition, Kafka cannot apply it from the topic, and it is refused here.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::EpochStart;
use thalweg_protocol::wire::{EncodeError, Reader, WireError, Writer};

use super::bounds::RECORD_BYTES_MAX;
use super::lineage::NO_EPOCH;
use crate::segment::{RemoteSegment, SegmentId, SegmentState};

const FRAME_VERSION: u32 = 1;
/// No broker will write a higher frame version. Text begins with a higher byte.
const FRAME_VERSION_MAX: u8 = 8;
const VERSION: u32 = 0;
const SEGMENT: u32 = 0;
const UPDATE: u32 = 1;
const PARTITION_DELETION: u32 = 2;
const TRANSACTION_INDEX_EMPTY_TAG: u32 = 0;

/// The states, each at the index of its code.
const SEGMENT_STATES: [SegmentState; 4] = [
    SegmentState::CopyStarted,
    SegmentState::CopyFinished,
    SegmentState::DeleteStarted,
    SegmentState::DeleteFinished,
];
const DELETION_STATES: [DeletionState; 3] =
    [DeletionState::Marked, DeletionState::Started, DeletionState::Finished];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Adds a segment, whose state must be `CopyStarted`.
    Segment(RemoteSegment),
    Update(SegmentUpdate),
    PartitionDeletion(PartitionDeletion),
}

/// Replaces these fields of a listed segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentUpdate {
    pub id: SegmentId,
    pub broker_id: i32,
    pub event_timestamp_ms: i64,
    pub custom: Option<Bytes>,
    pub state: SegmentState,
}

/// Says that all segments of a partition are to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDeletion {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    pub broker_id: i32,
    pub event_timestamp_ms: i64,
    pub state: DeletionState,
}

/// Kafka's `RemotePartitionDeleteState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionState {
    Marked,
    Started,
    Finished,
}

/// Why a value is not a record that this version understands.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the record has {0} bytes, and the limit is {RECORD_BYTES_MAX}")]
    TooLarge(usize),
    #[error("unknown record of type {kind}, version {version} and frame version {frame}")]
    Unknown { frame: u32, kind: u32, version: u32 },
    #[error("malformed record: {0}")]
    Malformed(#[from] WireError),
    #[error("invalid record: {0}")]
    Invalid(&'static str),
}

impl Record {
    /// The record that gives `segment` its state.
    pub fn of(segment: RemoteSegment) -> Record {
        match segment.state {
            SegmentState::CopyStarted => Record::Segment(segment),
            state => Record::Update(SegmentUpdate::of(&segment, state)),
        }
    }

    /// The tiered partition that the record is about.
    pub fn partition(&self) -> PartitionId {
        match self {
            Record::Segment(segment) => segment.id.partition,
            Record::Update(update) => update.id.partition,
            Record::PartitionDeletion(deletion) => deletion.partition,
        }
    }
}

impl SegmentUpdate {
    /// The update that changes only the state of `segment`.
    pub fn of(segment: &RemoteSegment, state: SegmentState) -> SegmentUpdate {
        SegmentUpdate {
            id: segment.id.clone(),
            broker_id: segment.broker_id,
            event_timestamp_ms: segment.event_timestamp_ms,
            custom: segment.custom.clone(),
            state,
        }
    }
}

/// The partition of the list's topic that holds the records about `id`, if the topic has `partitions` of them.
pub fn partition_for(id: PartitionId, partitions: i32) -> i32 {
    let (high, low) = id.topic.as_u64_pair();
    // Java's `Objects.hash` of two longs and an int.
    let fields = [(low ^ (low >> 32)) as u32, (high ^ (high >> 32)) as u32, id.index.cast_unsigned()];
    let hash = fields.into_iter().fold(1u32, |hash, field| hash.wrapping_mul(31).wrapping_add(field));
    (murmur2(hash.to_be_bytes()).cast_signed() & i32::MAX) % partitions.max(1)
}

/// MurmurHash2 of four bytes, with Kafka's seed.
fn murmur2(bytes: [u8; 4]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    let mix = |value: u32, shift: u32| (value ^ (value >> shift)).wrapping_mul(FACTOR);
    let word = mix(u32::from_le_bytes(bytes).wrapping_mul(FACTOR), 24);
    let hash = mix((SEED ^ 4).wrapping_mul(FACTOR) ^ word, 13);
    hash ^ (hash >> 15)
}

/// The value that Kafka writes for `record`.
pub fn encode(record: &Record) -> Vec<u8> {
    let mut value = BytesMut::new();
    let written = write(&mut Writer::new(&mut value, true), record);
    assert!(written.is_ok(), "no field of a record is as large as 2 GiB");
    value.into()
}

fn write(out: &mut Writer<'_>, record: &Record) -> Result<(), EncodeError> {
    let kind = match record {
        Record::Segment(_) => SEGMENT,
        Record::Update(_) => UPDATE,
        Record::PartitionDeletion(_) => PARTITION_DELETION,
    };
    [FRAME_VERSION, kind, VERSION].into_iter().for_each(|number| out.unsigned_varint(number));
    match record {
        Record::Segment(segment) => return write_segment(out, segment),
        Record::Update(update) => {
            write_id(out, &update.id)?;
            out.i32(update.broker_id);
            out.i64(update.event_timestamp_ms);
            write_custom(out, update.custom.as_deref())?;
            out.i8(update.state as i8);
        }
        Record::PartitionDeletion(deletion) => {
            write_partition(out, &deletion.topic, deletion.partition)?;
            out.i32(deletion.broker_id);
            out.i64(deletion.event_timestamp_ms);
            out.i8(deletion.state as i8);
        }
    }
    out.no_tags();
    Ok(())
}

fn write_segment(out: &mut Writer<'_>, segment: &RemoteSegment) -> Result<(), EncodeError> {
    write_id(out, &segment.id)?;
    out.i64(segment.start_offset);
    out.i64(segment.end_offset);
    out.i32(segment.broker_id);
    out.i64(segment.max_timestamp_ms);
    out.i64(segment.event_timestamp_ms);
    // Kafka stops reading the topic at a segment without epochs.
    let unknown = [EpochStart { epoch: NO_EPOCH, start_offset: segment.start_offset }];
    let epochs = if segment.epochs.is_empty() { &unknown[..] } else { &segment.epochs };
    out.count(Some(epochs.len()))?;
    for start in epochs {
        out.i32(start.epoch);
        out.i64(start.start_offset);
        out.no_tags();
    }
    out.i32(i32::try_from(segment.size_bytes).unwrap_or(i32::MAX));
    write_custom(out, segment.custom.as_deref())?;
    out.i8(segment.state as i8);
    out.tag_count(u32::from(segment.is_transaction_index_empty));
    if segment.is_transaction_index_empty {
        out.tag(TRANSACTION_INDEX_EMPTY_TAG, |field| {
            field.bool(true);
            Ok(())
        })?;
    }
    Ok(())
}

fn write_id(out: &mut Writer<'_>, id: &SegmentId) -> Result<(), EncodeError> {
    write_partition(out, &id.topic, id.partition)?;
    out.uuid(id.uuid);
    out.no_tags();
    Ok(())
}

fn write_partition(out: &mut Writer<'_>, topic: &str, id: PartitionId) -> Result<(), EncodeError> {
    out.string(topic)?;
    out.uuid(id.topic);
    out.i32(id.index);
    out.no_tags();
    Ok(())
}

fn write_custom(out: &mut Writer<'_>, custom: Option<&[u8]>) -> Result<(), EncodeError> {
    out.bytes_length(custom.map(<[u8]>::len))?;
    custom.unwrap_or_default().iter().for_each(|byte| out.i8(byte.cast_signed()));
    Ok(())
}

/// Whether `value` cannot be a record of any broker, also a newer one. A client has written it, and it lists nothing.
pub(super) fn is_foreign(value: &[u8]) -> bool {
    !matches!(value.first(), Some(1..=FRAME_VERSION_MAX))
}

/// Decodes a record's value. As in Kafka, unknown tagged fields are skipped.
///
/// # Errors
/// See [`RecordError`].
pub fn decode(value: &[u8]) -> Result<Record, RecordError> {
    if value.len() > RECORD_BYTES_MAX {
        return Err(RecordError::TooLarge(value.len()));
    }
    let input = &mut Reader::new(value, true);
    let record = match (input.unsigned_varint()?, input.unsigned_varint()?, input.unsigned_varint()?) {
        (FRAME_VERSION, SEGMENT, VERSION) => Record::Segment(read_segment(input)?),
        (FRAME_VERSION, UPDATE, VERSION) => Record::Update(read_update(input)?),
        (FRAME_VERSION, PARTITION_DELETION, VERSION) => Record::PartitionDeletion(read_deletion(input)?),
        (frame, kind, version) => return Err(RecordError::Unknown { frame, kind, version }),
    };
    require(input.left() == 0, "bytes follow its last field")?;
    Ok(record)
}

fn read_segment(input: &mut Reader<'_>) -> Result<RemoteSegment, RecordError> {
    let mut segment = RemoteSegment {
        id: read_id(input)?,
        start_offset: input.i64()?,
        end_offset: input.i64()?,
        broker_id: input.i32()?,
        max_timestamp_ms: input.i64()?,
        event_timestamp_ms: input.i64()?,
        epochs: read_epochs(input)?,
        size_bytes: input.u32()?,
        custom: input.nullable_bytes()?.map(Bytes::copy_from_slice),
        state: read_state(input, &SEGMENT_STATES)?,
        is_transaction_index_empty: false,
    };
    input.tags(|tag, field| {
        segment.is_transaction_index_empty |= tag == TRANSACTION_INDEX_EMPTY_TAG && field.bool()?;
        Ok(())
    })?;
    let RemoteSegment { start_offset, end_offset, .. } = segment;
    require(0 <= start_offset && (start_offset..i64::MAX).contains(&end_offset), "its offsets are no range")?;
    require(i32::try_from(segment.size_bytes).is_ok(), "its size is negative")?;
    require(
        segment.state == SegmentState::CopyStarted,
        "a new segment is not in the state \"copy started\"",
    )?;
    Ok(segment)
}

fn read_epochs(input: &mut Reader<'_>) -> Result<Vec<EpochStart>, RecordError> {
    let mut epochs = Vec::with_capacity(1);
    for _ in 0..input.count()? {
        epochs.push(EpochStart { epoch: input.i32()?, start_offset: input.i64()? });
        input.skip_tags()?;
    }
    // Kafka reads them into a sorted map.
    epochs.sort_unstable_by_key(|start| start.epoch);
    let ascends =
        epochs.is_sorted_by(|one, next| one.epoch < next.epoch && one.start_offset <= next.start_offset);
    require(ascends && !epochs.is_empty(), "its leader epochs are missing or out of order")?;
    Ok(epochs)
}

fn read_update(input: &mut Reader<'_>) -> Result<SegmentUpdate, RecordError> {
    let update = SegmentUpdate {
        id: read_id(input)?,
        broker_id: input.i32()?,
        event_timestamp_ms: input.i64()?,
        custom: input.nullable_bytes()?.map(Bytes::copy_from_slice),
        state: read_state(input, &SEGMENT_STATES)?,
    };
    input.skip_tags()?;
    Ok(update)
}

fn read_deletion(input: &mut Reader<'_>) -> Result<PartitionDeletion, RecordError> {
    let (topic, partition) = read_partition(input)?;
    let (broker_id, event_timestamp_ms) = (input.i32()?, input.i64()?);
    let state = read_state(input, &DELETION_STATES)?;
    input.skip_tags()?;
    Ok(PartitionDeletion { topic, partition, broker_id, event_timestamp_ms, state })
}

fn read_id(input: &mut Reader<'_>) -> Result<SegmentId, WireError> {
    let ((topic, partition), uuid) = (read_partition(input)?, input.uuid()?);
    input.skip_tags()?;
    Ok(SegmentId { topic, partition, uuid })
}

fn read_partition(input: &mut Reader<'_>) -> Result<(Arc<str>, PartitionId), WireError> {
    let (name, id) = (input.string()?, PartitionId { topic: input.uuid()?, index: input.i32()? });
    input.skip_tags()?;
    Ok((name.into(), id))
}

fn read_state<S: Copy>(input: &mut Reader<'_>, states: &[S]) -> Result<S, RecordError> {
    let code = usize::from(input.i8()?.cast_unsigned());
    states.get(code).copied().ok_or(RecordError::Invalid("its state is unknown"))
}

fn require(holds: bool, problem: &'static str) -> Result<(), RecordError> {
    if holds { Ok(()) } else { Err(RecordError::Invalid(problem)) }
}
