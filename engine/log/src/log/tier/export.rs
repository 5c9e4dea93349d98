//! Hands out closed segments for an upload to remote storage: their validated bytes, and their indexes in
//! Kafka's formats.
//!
//! An export holds nothing up. If the log is truncated or moved, or the segment deleted, its next read fails.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::format::transaction_index;
use thalweg_engine_format::state::EpochStart;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};

use super::exact_snapshot::exact_snapshot;
use crate::log::cold::ColdSegment;
use crate::log::cold::throttle::max_delay;
use crate::log::files::retention::WriteTimes;
use crate::log::index::search::{SegmentIndex, max_timestamp};
use crate::log::read::cold_read::ColdRead;
use crate::log::read::damage::damage;
use crate::log::read::seek::Seek;
use crate::log::read::slice::header_at;
use crate::log::shield::shielded;
use crate::log::tier::check_unchanged;
use crate::log::{Goal, Isolation, Log, LogState, Phase, ReadRequest, Segment};

/// A segment on this broker's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSegment {
    pub base_offset: i64,
    /// The base offset of the next segment, or else the log end offset.
    pub next_offset: i64,
    pub bytes: u64,
    /// The greatest timestamp, or the time of the file's last write if its records have none.
    pub max_timestamp_ms: i64,
    pub is_active: bool,
    /// Whether the segment is closed, covered by a durable checkpoint, and wholly below the last stable offset.
    pub is_uploadable: bool,
}

/// The files that are uploaded with a segment, in Kafka's formats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndexes {
    pub offset: Bytes,
    pub time: Bytes,
    /// The producer snapshot at the segment's end.
    pub producer_snapshot: Bytes,
    /// All leader epochs from the log start to the segment's end, as in `leader-epoch-checkpoint`.
    pub leader_epochs: Bytes,
    /// The transactions whose abort markers are in the segment. None if there are none.
    pub transactions: Option<Bytes>,
}

/// One segment on its way to remote storage.
pub struct SegmentExport {
    /// The segment. Its `bytes` are exactly what [`read`](Self::read) returns in all.
    pub segment: LocalSegment,
    /// The leader epochs of the segment's records. The first starts at its base offset.
    pub epochs: Vec<EpochStart>,
    pub indexes: SegmentIndexes,
    cursor: SegmentCursor,
}

impl SegmentExport {
    pub(super) async fn start(log: &Rc<Log>, base_offset: Offset) -> Result<SegmentExport, ReadError> {
        let mut segments = log.with_state(LogState::describe_segments).into_iter();
        let Some(mut segment) =
            segments.find(|it| Offset::new(it.base_offset) == base_offset && it.is_uploadable)
        else {
            return Err(log.with_state(LogState::out_of_range));
        };
        add_timestamp(log, &mut segment, &WriteTimes::of(log)).await?;
        let cursor = SegmentCursor::open(log, base_offset).await?;
        segment.bytes = cursor.bytes;
        let index = SegmentIndex::of(log, &cursor.segment).whole().await?;
        let producer_snapshot = exact_snapshot(log, Offset::new(segment.next_offset)).await?.into();
        let state = log.state.borrow();
        let aborted = state.producers().transactions.markers_in(base_offset.get()..segment.next_offset);
        let mut history = state.epochs().clone();
        history.truncate_from_end(segment.next_offset);
        let indexes = SegmentIndexes {
            offset: index.offset_index.into(),
            time: index.time_index.into(),
            producer_snapshot,
            leader_epochs: history.encode().into(),
            transactions: (!aborted.is_empty()).then(|| transaction_index::encode(&aborted).into()),
        };
        history.truncate_from_start(base_offset.get());
        let mut epochs = history.starts().to_vec();
        // The cache has forgotten the part of the segment that lies below the log start.
        if let Some(first) =
            epochs.first_mut().filter(|first| Offset::new(first.start_offset) <= state.log_start())
        {
            first.start_offset = base_offset.get();
        }
        Ok(SegmentExport { segment, epochs, indexes, cursor })
    }

    /// The next batches of the segment's file, validated. They are at most `bytes_max` bytes, unless a single
    /// batch is larger, and none at the end.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if the log was truncated or moved, or the segment deleted. Otherwise as [`Log::read`].
    pub async fn read(&mut self, bytes_max: usize) -> Result<Vec<Bytes>, ReadError> {
        self.cursor.read(bytes_max).await
    }
}

/// Reads a closed segment once, from its first byte to its last batch.
pub(super) struct SegmentCursor {
    log: Rc<Log>,
    segment: ColdSegment,
    next_offset: Offset,
    /// The length of the batches. The file is longer if Kafka has preallocated it.
    bytes: u64,
    position: u64,
}

impl SegmentCursor {
    pub async fn open(log: &Rc<Log>, base_offset: Offset) -> Result<SegmentCursor, ReadError> {
        check_unchanged(log, log.files.content(), base_offset)?;
        let segment = log.cold_segment(base_offset).ok_or(ReadError::Removed)?;
        let next_offset = log.state().cold_end(base_offset);
        let last = Seek::of(log, &segment).batch_with(next_offset - 1).await;
        check_unchanged(log, segment.content, base_offset)?;
        let bytes = last?.map_or(segment.valid, |last| last.end());
        Ok(SegmentCursor { log: Rc::clone(log), segment, next_offset, bytes, position: 0 })
    }

    pub async fn read(&mut self, bytes_max: usize) -> Result<Vec<Bytes>, ReadError> {
        let ColdSegment { content, base_offset, .. } = self.segment;
        check_unchanged(&self.log, content, base_offset)?;
        if self.position >= self.bytes {
            return Ok(Vec::new());
        }
        let read = self.next_batches(bytes_max).await;
        check_unchanged(&self.log, content, base_offset)?;
        let batches = read?;
        self.position += batches.iter().map(|part| part.len() as u64).sum::<u64>();
        Ok(batches)
    }

    async fn next_batches(&self, bytes_max: usize) -> Result<Vec<Bytes>, ReadError> {
        let log = &self.log;
        log.io.yield_in_background().await;
        // Like a consumer's, these reads yield to producers, and still outpace the log's growth.
        let growth_rate = log.state().tail().growth_rate(log.io.cached_now());
        let segment = ColdSegment { max_delay: max_delay(growth_rate), ..self.segment.clone() };
        if let Some(first) = header_at(log, &segment, self.position).await? {
            let request = ReadRequest::scan(first.base_offset, bytes_max);
            let slice = ColdRead::below(log, &request, Isolation::Replica, self.next_offset)
                .collect(&segment, first)
                .await?;
            if slice.total_bytes > 0 {
                return Ok(slice.bytes);
            }
        }
        Err(damage(&segment, self.position, Offset::UNKNOWN, "expected a record batch, found none"))
    }
}

pub(super) async fn add_timestamp(
    log: &Rc<Log>,
    segment: &mut LocalSegment,
    written: &WriteTimes<'_>,
) -> Result<(), ReadError> {
    let mut newest_ms = None;
    if segment.bytes > 0 || !segment.is_active {
        let max = max_timestamp(log, Offset::new(segment.base_offset)).await?;
        newest_ms = written.newest_ms(Offset::new(segment.base_offset), max).await;
    }
    segment.max_timestamp_ms = newest_ms.unwrap_or_else(|| log.io.wall_clock_ms());
    Ok(())
}

/// Makes a durable checkpoint cover the closed segments that are stable.
pub(super) async fn checkpoint_closed_segments(log: &Rc<Log>) -> Result<(), IoFailure> {
    let (end, offsets) = log.with_state(|state| {
        let stable = state.visible_end(Isolation::Committed);
        let is_due = |pair: &&[Segment]| pair[0].phase() == Phase::Closed && pair[1].base() <= stable;
        let last = state.local_segments().windows(2).rfind(is_due);
        (last.map_or(i64::MIN, |pair| pair[1].base_offset()), *state.offsets())
    });
    let volume = log.volume();
    if Offset::new(end) <= offsets.checkpointed().end()
        || log.state().is_closing()
        || volume.failure().is_some()
    {
        return Ok(());
    }
    if Offset::new(end) > offsets.synced().end() && !log.state().waits_for_checkpoint() {
        // A checkpoint does not sync a log without `durability=disk`.
        let synced = shielded(log, "flush for an upload", async |log| {
            let _ = log.write_out(Goal::Committed).await?;
            log.sync_in_background().await.map(|reached| log.note_synced(reached))
        });
        synced.await?;
    }
    // No checkpoint follows that of a shutdown.
    let _ = log.io.timeout(crate::bounds::EXPORT_CHECKPOINT_TIMEOUT, volume.try_checkpointed()).await;
    Ok(())
}

impl LogState {
    /// The segments without those below the local start, whose deletion is pending.
    pub(crate) fn local_segments(&self) -> &[Segment] {
        self.segments().starting_at(self.local_start())
    }

    /// Describes the local segments, without their timestamps.
    pub(super) fn describe_segments(&self) -> Vec<LocalSegment> {
        let segments = self.local_segments();
        let ends = segments.iter().skip(1).map(|next| next.base()).chain([self.end()]);
        let settled = self.visible_end(Isolation::Committed).min(self.offsets().checkpointed().end());
        let describe = |(segment, next_offset): (&Segment, Offset)| LocalSegment {
            base_offset: segment.base_offset(),
            next_offset: next_offset.get(),
            bytes: segment.bytes(),
            max_timestamp_ms: -1,
            is_active: segment.phase() == Phase::Active,
            is_uploadable: segment.phase() == Phase::Closed && next_offset <= settled,
        };
        segments.iter().zip(ends).map(describe).collect()
    }
}
