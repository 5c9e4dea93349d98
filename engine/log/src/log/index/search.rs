//! Index lookups by offset and by timestamp, and the rebuilding of missing or corrupt indexes.
//!
//! A closed segment's index is in its files. An open segment has its newest entries in memory. Those before
//! `complete_from` are in the files, or, after a crash, are rebuilt on demand. An offset entry is only a
//! hint, which is checked against the batch header at its position. The last time entry is checked against
//! the batches before retention or a lookup relies on it. So a lost, torn or corrupt index makes a lookup
//! slower, but not wrong.

use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::segment_index::{BatchSpan, IndexBytes, SegmentIndexer};
use thalweg_engine_format::format::time_index::{TimeIndexView, TimestampOffset};
use thalweg_engine_format::format::{index, time_index};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::read_file;

use super::IndexLock;
use super::reader::{IndexFile, StoredIndex};
use super::writer::{IndexWrite, WriteReason, entries_after};
use crate::bounds::{INDEX_BUILDS_BYTES_MAX, TIME_INDEX_VERIFIED_BYTES};
use crate::log::cold::ColdSegment;
use crate::log::read::seek::Seek;
use crate::log::read::walk::{Step, Walk};
use crate::log::read::window::BatchLocation;
use crate::log::shield::shielded;
use crate::log::{Index, Log, LogState, Phase};

/// Why an index is being rebuilt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Read,
    /// A background rebuild, which a shutdown cancels.
    Background,
}

/// The index of one segment, wherever its entries are.
pub(crate) struct SegmentIndex<'l> {
    pub(super) log: &'l Rc<Log>,
    pub(super) segment: &'l ColdSegment,
}

impl<'l> SegmentIndex<'l> {
    pub fn of(log: &'l Rc<Log>, segment: &'l ColdSegment) -> SegmentIndex<'l> {
        SegmentIndex { log, segment }
    }

    /// The byte position in the segment at which a search for `offset` starts.
    pub async fn position_hint(&self, offset: Offset) -> Result<u64, ReadError> {
        let Self { log, segment } = *self;
        let in_memory = || log.state().segments().find(segment.base_offset)?.position_hint(offset.get());
        let mut position = in_memory().unwrap_or(0);
        if position == 0 {
            position = match self.stored_or_rebuilt().await? {
                Some(stored) => self.stored_position(&stored, offset).await?,
                None => in_memory().unwrap_or(0),
            };
        }
        Ok(if position < segment.valid { position } else { 0 })
    }

    /// Checks the last entry of a time index against the batch that it points to, some batches after it, and
    /// those at the segment's end. An index that has lost its last entries makes the segment look older than
    /// it is. Corrupt batches are skipped.
    async fn is_max_timestamp(&self, stored: &StoredIndex) -> Result<bool, ReadError> {
        let Self { log, segment } = *self;
        let entry = stored.max_timestamp;
        let start = match entry {
            Some(entry) => match Seek::of(log, segment).batch_with(Offset::new(entry.offset)).await {
                Ok(Some(found)) if found.max_timestamp == entry.timestamp => Some(found.position),
                Ok(_) => return Ok(false),
                Err(ReadError::Corrupt(_)) => None,
                Err(error) => return Err(error),
            },
            None => Some(0),
        };
        let (timestamp, mut reached) = (entry.map_or(-1, |entry| entry.timestamp), 0);
        let end = log.state().stored_bytes(segment);
        let last = self.stored_position(stored, Offset::MAX).await?;
        let mut is_max_timestamp = true;
        for start in start.into_iter().chain([last]) {
            let mut walk = Walk::new(log, segment, start.max(reached));
            let end = end.min(walk.position + TIME_INDEX_VERIFIED_BYTES);
            while is_max_timestamp && walk.position < end {
                match walk.next().await? {
                    Some(Step::Batch(found)) => is_max_timestamp = found.max_timestamp <= timestamp,
                    Some(Step::Damage { .. }) => (),
                    None => break,
                }
            }
            reached = walk.position;
        }
        // Evict the index blocks: retention runs this check once on every log, and must not fill the cache of
        // an idle broker.
        for file in [stored.offsets, stored.times] {
            log.cold.indexes.forget(file.version, file.bytes);
        }
        Ok(is_max_timestamp)
    }

    /// All index entries of a closed segment: its files if they are sound, and otherwise from its batches.
    pub async fn whole(&self) -> Result<IndexBytes, ReadError> {
        let Self { log, segment } = *self;
        let stored = self.stored_or_rebuilt().await?;
        let is_all = log.state().stored_bytes(segment) == segment.valid;
        if let Some(stored) = stored.filter(|_| is_all) {
            let read = async |kind: FileKind, file: IndexFile| {
                let bytes = read_file(&log.io, &log.files.path_of(kind, segment.base_offset)).await;
                bytes.ok()?.filter(|bytes| bytes.len() == file.bytes)
            };
            if let Some(offset_index) = read(FileKind::Index, stored.offsets).await
                && let Some(time_index) = read(FileKind::TimeIndex, stored.times).await
            {
                return Ok(IndexBytes { offset_index, time_index });
            }
        }
        Ok(self.build(segment.valid, Purpose::Read).await?.unwrap_or_default())
    }

    /// The segment's index files, rebuilt if necessary. None if all entries are in memory, or the segment has changed.
    fn stored_or_rebuilt(&self) -> Boxed<'_, Result<Option<StoredIndex>, ReadError>> {
        let Self { log, segment } = *self;
        Box::pin(async move {
            if log.state().stored_bytes(segment) == 0 {
                return Ok(None);
            }
            if let Some(stored) = log.indexer.known(segment.base_offset) {
                return Ok(Some(stored));
            }
            self.complete(Purpose::Read).await?;
            Ok(log.indexer.known(segment.base_offset).filter(|_| log.state().stored_bytes(segment) > 0))
        })
    }

    /// Opens the index files, unless they are already open or known to be unusable. It reads no segment data.
    pub(super) async fn stored(&self) -> Result<Option<StoredIndex>, IoFailure> {
        let Self { log, segment } = *self;
        let base_offset = segment.base_offset;
        let view = || {
            let state = log.state.borrow();
            let is_closed =
                state.segments().find(base_offset).is_some_and(|s| matches!(s.index(), Index::Files));
            (
                log.indexer.known(base_offset),
                log.indexer.may_open(base_offset, is_closed),
                state.stored_bytes(segment),
            )
        };
        let before @ (known, may_open, covered) = view();
        if known.is_some() || !may_open || covered == 0 {
            return Ok(known);
        }
        let opened = self.open(covered).await?;
        if let Some(opened) = opened.filter(|_| view() == before && segment.content == log.files.content()) {
            log.indexer.note_files(base_offset, Some(opened));
        }
        Ok(view().0)
    }

    /// Rebuilds an index that has returned a wrong result.
    pub async fn rebuild(&self) {
        let Self { log, segment } = *self;
        let stored = log.indexer.known(segment.base_offset);
        let Some(stored) = stored.filter(|_| segment.content == log.files.content()) else { return };
        distrust(log, segment.base_offset, stored.offsets);
        if let Err(error) = self.stored_or_rebuilt().await {
            tracing::warn!(
                "Failed to rebuild the index of {}, segment {}: {error}",
                log.name,
                segment.base_offset
            );
        }
    }

    /// Ensures that the index, in files and memory together, covers the segment from its start.
    fn complete(&self, purpose: Purpose) -> Boxed<'_, Result<(), ReadError>> {
        let Self { log, segment } = *self;
        Box::pin(async move {
            if self.stored().await?.is_some() || self.unindexed_bytes() == 0 {
                return Ok(());
            }
            let _lock = log.indexer.lock_rebuilds().await;
            // Loop, because an open segment may be closed during the rebuild, and then its whole index is missing.
            while let bytes @ 1.. = self.unindexed_bytes() {
                let entries = bytes / u64::from(log.options().index_interval_bytes.max(64));
                let expected = entries * (index::ENTRY_BYTES + time_index::ENTRY_BYTES) as u64;
                let expected =
                    usize::try_from(expected).unwrap_or(usize::MAX).clamp(1, INDEX_BUILDS_BYTES_MAX);
                let _memory = segment.volume.index_builds.acquire(expected).await;
                tracing::info!("Rebuilding the index of {}, segment {}", log.name, segment.base_offset);
                let Some(fresh) = segment_at(log, segment.base_offset) else { break };
                let Some(front) = SegmentIndex::of(log, &fresh).build(bytes, purpose).await? else { break };
                let segment = segment.clone();
                let installed = shielded(log, "index rebuild", async move |log| {
                    let lock = log.indexer.lock().await;
                    if SegmentIndex::of(&log, &segment).unindexed_bytes() == bytes {
                        install(&log, &lock, segment.base_offset, front).await;
                    }
                });
                installed.await;
            }
            Ok(())
        })
    }

    /// The bytes at the start of the segment that no index covers.
    fn unindexed_bytes(&self) -> u64 {
        let Self { log, segment } = *self;
        let state = log.state.borrow();
        let is_missing = log.indexer.known(segment.base_offset).is_none();
        if is_missing && segment.content == log.files.content() { state.stored_bytes(segment) } else { 0 }
    }

    /// Builds the index entries for the batches below byte `to`. None if a shutdown cancels it.
    async fn build(&self, to: u64, purpose: Purpose) -> Result<Option<IndexBytes>, ReadError> {
        let Self { log, segment } = *self;
        let mut indexer = SegmentIndexer::new(segment.base_offset.get(), log.options().index_limits());
        let mut bytes = IndexBytes::default();
        let mut walk = Walk::new(log, segment, 0);
        while walk.position < to {
            if purpose == Purpose::Background && log.state().is_closing() {
                return Ok(None);
            }
            let Some(step) = walk.next().await? else { break };
            if let Step::Batch(BatchLocation { position, last_offset, max_timestamp, .. }) = step {
                let position = u32::try_from(position).unwrap_or(u32::MAX);
                let span = BatchSpan { last_offset: last_offset.get(), max_timestamp, position };
                // If the index is full, later batches are found by scanning from the last entry.
                let _ = indexer.append(span, &mut bytes);
            }
        }
        let _ = indexer.finish(&mut bytes);
        Ok(Some(bytes))
    }
}

/// Two offsets in the segment at or before the first record with the timestamp. The earlier one is valid
/// even if one index entry is corrupt, which the segment data would not reveal.
pub(crate) async fn time_hints(
    log: &Rc<Log>,
    base_offset: Offset,
    timestamp_ms: i64,
) -> Result<[Offset; 2], ReadError> {
    let mut hints = [base_offset; 2];
    let Some(segment) = segment_at(log, base_offset) else { return Ok(hints) };
    let index = SegmentIndex::of(log, &segment);
    let stored = index.stored_or_rebuilt().await?;
    if let Some(stored) = stored {
        match index.stored_offsets_before(&stored, timestamp_ms).await? {
            Some(offsets) => hints = offsets,
            None => index.rebuild().await,
        }
    }
    if let Some(Index::Memory { bytes, .. }) = log.state().segments().find(base_offset).map(|s| s.index()) {
        // Find the greatest entry strictly below the timestamp. All records before an entry have at most
        // its timestamp.
        let times =
            entries_after(base_offset, &bytes.time_index, stored.and_then(|stored| stored.max_timestamp));
        let entry = TimeIndexView::new(base_offset.get(), times).lookup(timestamp_ms.saturating_sub(1));
        hints = hints.map(|hint| hint.max(Offset::new(entry.offset)));
    }
    Ok(hints)
}

/// The greatest timestamp of a segment.
pub(crate) fn max_timestamp(
    log: &Rc<Log>,
    base_offset: Offset,
) -> Boxed<'_, Result<Option<TimestampOffset>, ReadError>> {
    Box::pin(async move {
        let known = || log.state().segments().find(base_offset).and_then(|segment| segment.max_timestamp());
        let is_closed = |state: &LogState| {
            state.segments().find(base_offset).is_some_and(|segment| matches!(segment.index(), Index::Files))
        };
        if known().is_some() && log.with_state(is_closed) {
            return Ok(known());
        }
        let Some(segment) = segment_at(log, base_offset) else { return Ok(None) };
        let index = SegmentIndex::of(log, &segment);
        let mut stored = index.stored_or_rebuilt().await?;
        if let Some(found) = stored.filter(|stored| !stored.is_verified) {
            if !index.is_max_timestamp(&found).await? {
                distrust(log, base_offset, found.times);
            } else {
                log.indexer.note_verified(base_offset, &found);
            }
            stored = index.stored_or_rebuilt().await?;
        }
        let max = later(stored.and_then(|stored| stored.max_timestamp), known());
        // A segment that was truncated or replaced meanwhile has other records.
        if segment.content == log.files.content() {
            log.state.borrow_mut().note_max_timestamp(base_offset, max);
        }
        Ok(max)
    })
}

/// Rebuilds a missing index in the background. A segment that was reopened after a crash is closed
/// without an index. During recovery, which has no journals, the rebuild is left to the first reader.
pub(crate) fn rebuild_in_background(log: &Rc<Log>, base_offset: Offset) {
    let is_stored = log.indexer.known(base_offset).is_some();
    if is_stored || log.state().is_closing() || log.volume().journals().next().is_none() {
        return;
    }
    let (io, log) = (&log.io, Rc::clone(log));
    let rebuild = async move {
        let complete = async || match segment_at(&log, base_offset) {
            Some(segment) => SegmentIndex::of(&log, &segment).complete(Purpose::Background).await,
            None => Ok(()),
        };
        if let Err(error @ ReadError::Io(_)) = log.consistent(complete).await {
            tracing::warn!("Failed to build the index of {}, segment {base_offset}: {error}", log.name);
        }
    };
    io.spawn("index rebuild", rebuild).detach();
}

fn segment_at(log: &Log, base_offset: Offset) -> Option<ColdSegment> {
    log.cold_segment(base_offset).filter(|segment| segment.base_offset == base_offset)
}

/// Marks the index that `file` belongs to as corrupt, so that it is rebuilt on its next use.
pub(super) fn distrust(log: &Log, base_offset: Offset, file: IndexFile) {
    if log.indexer.distrust(base_offset, file) {
        tracing::warn!("Found a corrupted index of {}, segment {base_offset}", log.name);
    }
}

/// Prepends rebuilt entries to those in memory. For a closed segment they are written to its files, or
/// stay in memory if that fails.
async fn install(log: &Rc<Log>, lock: &IndexLock, base_offset: Offset, front: IndexBytes) {
    log.indexer.note_rebuilt(base_offset, lock);
    log.state.borrow_mut().prepend_index(lock, base_offset, front);
    let Some(phase) = log.state().segments().find(base_offset).map(|segment| segment.phase()) else { return };
    if phase == Phase::Closed
        && let Err(failure) = IndexWrite::of(log, lock, base_offset, WriteReason::Closed).run().await
    {
        tracing::warn!("Failed to write the index of {}, segment {base_offset}: {failure}", log.name);
    }
    log.indexer.count_all_entries(log.state().segments());
}

impl LogState {
    /// The length of the segment's prefix whose index entries are not in memory.
    fn stored_bytes(&self, segment: &ColdSegment) -> u64 {
        self.segments().find(segment.base_offset).map_or(0, |segment| match segment.index() {
            Index::Memory { complete_from, .. } => *complete_from,
            Index::Files => segment.bytes(),
        })
    }
}

/// The later of two timestamps; the first if they are equal.
pub(crate) fn later(one: Option<TimestampOffset>, two: Option<TimestampOffset>) -> Option<TimestampOffset> {
    match (one, two) {
        (Some(a), Some(b)) if b.timestamp > a.timestamp => Some(b),
        (a, b) => a.or(b),
    }
}
