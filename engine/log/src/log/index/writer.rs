//! Writes a segment's index entries from memory to `.index` and `.timeindex`: when the segment is closed, at
//! shutdown, and when the shard's entries take too much memory. It never reads the segment.
//!
//! Entries are appended to the existing files. After a crash, recovery does not trust the files of a segment
//! that was open.

use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::segment_index::IndexBytes;
use thalweg_engine_format::format::time_index::{TimeIndexView, TimestampOffset};
use thalweg_engine_format::format::{index, time_index};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::{Boxed, Io};
use thalweg_engine_io::small_file::{create_with, read_file, rename_into_place, replace_file, unlink};

use super::IndexLock;
use super::reader::{IndexFile, StoredIndex};
use super::search::{SegmentIndex, later};
use crate::log::{Log, Phase};

const KINDS: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

/// The reason for writing index entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteReason {
    /// To free memory. Nothing is synced.
    Spill,
    /// The segment is being closed. The files are synced, and the caller syncs the directory.
    Closing,
    /// The segment was closed earlier. The files and the directory are synced.
    Closed,
    /// The broker shuts down. The files are synced, and the log's next sync covers the directory.
    Shutdown,
}

impl WriteReason {
    fn is_final(self) -> bool {
        matches!(self, WriteReason::Closing | WriteReason::Closed)
    }
}

/// Writes the in-memory index entries to files, unless the log is already writing or rebuilding an index.
///
/// # Errors
/// The first failed write. Its entries stay in memory.
pub async fn spill_indexes(log: &Rc<Log>) -> Result<(), IoFailure> {
    let Some((_rebuilds, lock)) = log.indexer.try_lock_all() else {
        return Ok(());
    };
    let held: Vec<(Offset, Phase)> = log.with_state(|state| {
        let held = state.segments().iter().filter(|segment| segment.created() && segment.memory_bytes() > 0);
        held.map(|segment| (segment.base(), segment.phase())).collect()
    });
    for (base_offset, phase) in held {
        let reason = if phase == Phase::Closed { WriteReason::Closed } else { WriteReason::Spill };
        IndexWrite::of(log, &lock, base_offset, reason).run().await?;
    }
    log.indexer.count_all_entries(log.state().segments());
    Ok(())
}

/// One write of a segment's entries from memory to its files.
pub(crate) struct IndexWrite<'l> {
    log: &'l Rc<Log>,
    lock: &'l IndexLock,
    base_offset: Offset,
    reason: WriteReason,
}

impl<'l> IndexWrite<'l> {
    pub fn of(
        log: &'l Rc<Log>,
        lock: &'l IndexLock,
        base_offset: Offset,
        reason: WriteReason,
    ) -> IndexWrite<'l> {
        IndexWrite { log, lock, base_offset, reason }
    }

    /// Writes a segment's in-memory index entries. If the earlier entries are
    /// unknown, the segment is left without index files: Thalweg and Kafka both rebuild them.
    pub fn run(&self) -> Boxed<'_, Result<(), IoFailure>> {
        let Self { log, lock, base_offset, reason } = *self;
        Box::pin(async move {
            let Some(segment) = log.cold_segment(base_offset).filter(|_| !log.is_removed()) else {
                return Ok(());
            };
            let before = SegmentIndex::of(log, &segment).stored().await?;
            let Some(unwritten) = log.state.borrow_mut().begin_index_write(lock, base_offset) else {
                return Ok(());
            };
            let stored = match before {
                _ if unwritten.covers.start == 0 => Some(self.create(&unwritten.entries).await?),
                Some(before) => self.extend(before, &unwritten.entries).await?,
                None => None,
            };
            if reason == WriteReason::Spill {
                log.indexer.note_unsynced_write();
            }
            if stored.is_none() {
                self.remove().await?;
            }
            let state = &mut *log.state.borrow_mut();
            if !state.has_segment(base_offset) {
                return Ok(());
            }
            if reason.is_final() {
                // The greatest timestamp seen since startup may not cover the whole segment, so keep only a verified one.
                let verified = stored.filter(|stored| stored.is_verified);
                state.drop_index(lock, base_offset, verified.and_then(|stored| stored.max_timestamp));
            } else {
                state.note_index_written(lock, base_offset, &unwritten);
            }
            log.indexer.note_files(base_offset, stored);
            Ok(())
        })
    }

    /// Leaves a segment that is being closed without index files, also after a failed [`run`](Self::run). A reader rebuilds them.
    pub async fn omit(&self) -> Result<(), IoFailure> {
        let Self { log, lock, base_offset, reason } = *self;
        debug_assert!(reason == WriteReason::Closing);
        if log.is_removed() {
            return Ok(());
        }
        for kind in KINDS {
            unlink(&log.io, &log.files.path_of(kind, base_offset).with_added_extension("tmp")).await?;
        }
        self.remove().await?;
        if log.state().has_segment(base_offset) {
            log.state.borrow_mut().drop_index(lock, base_offset, None);
            log.indexer.note_files(base_offset, None);
        }
        Ok(())
    }

    async fn create(&self, entries: &IndexBytes) -> Result<StoredIndex, IoFailure> {
        let Self { log, base_offset, reason, .. } = *self;
        for (kind, content) in KINDS.into_iter().zip([&entries.offset_index, &entries.time_index]) {
            let (path, bytes) = (log.files.path_of(kind, base_offset), Bytes::copy_from_slice(content));
            if reason.is_final() {
                rename_into_place(&log.io, &path, bytes).await?;
                continue;
            }
            // Unlink the old file instead of truncating it, because a backup may have a hard link to it.
            unlink(&log.io, &path).await?;
            let file = create_with(&log.io, &path, bytes).await?;
            if reason == WriteReason::Shutdown && !content.is_empty() {
                file.sync().await.context("sync", &path)?;
            }
        }
        self.settle_names().await?;
        Ok(StoredIndex {
            offsets: self.file_of(entries.offset_index.len()),
            times: self.file_of(entries.time_index.len()),
            max_timestamp: TimeIndexView::new(base_offset.get(), &entries.time_index).last(),
            is_verified: true,
        })
    }

    /// Appends as many entries as `segment.index.bytes` allows, and always the greatest timestamp. None if a
    /// file is missing or has shrunk.
    async fn extend(
        &self,
        before: StoredIndex,
        entries: &IndexBytes,
    ) -> Result<Option<StoredIndex>, IoFailure> {
        let Self { log, base_offset, reason, .. } = *self;
        let bytes_max = log.options().index_limits().index_bytes_max;
        let room = |file: IndexFile, entry: usize| bytes_max.saturating_sub(file.bytes) / entry * entry;
        let offsets = &entries.offset_index;
        let offsets = &offsets[..offsets.len().min(room(before.offsets, index::ENTRY_BYTES))];
        let times = entries_after(base_offset, &entries.time_index, before.max_timestamp);
        let greatest = TimeIndexView::new(base_offset.get(), times).last();
        let (times, times_at) = match room(before.times, time_index::ENTRY_BYTES) {
            0 if greatest.is_some() => {
                let at = before.times.bytes.saturating_sub(time_index::ENTRY_BYTES);
                (&times[times.len() - time_index::ENTRY_BYTES..], at)
            }
            room => (&times[times.len().saturating_sub(room)..], before.times.bytes),
        };
        let is_synced = reason != WriteReason::Spill;
        // There is nothing to write. An index found at startup is durable, but one that this process has
        // created may need a sync.
        if offsets.is_empty()
            && times.is_empty()
            && log.end_at_open() == Some(log.end())
            && log.indexer.is_active_indexed()
        {
            return Ok(Some(before));
        }
        for (kind, (content, at)) in
            KINDS.into_iter().zip([(offsets, before.offsets.bytes), (times, times_at)])
        {
            if !write_entries(&log.io, &log.files.path_of(kind, base_offset), content, at, is_synced).await? {
                return Ok(None);
            }
        }
        self.settle_names().await?;
        Ok(Some(StoredIndex {
            offsets: self.file_of(before.offsets.bytes + offsets.len()),
            times: self.file_of(times_at + times.len()),
            max_timestamp: later(before.max_timestamp, greatest),
            is_verified: before.is_verified || greatest.is_some(),
        }))
    }

    /// Deletes the index files, because stale ones from an earlier shutdown would be mistaken for the segment's index.
    async fn remove(&self) -> Result<(), IoFailure> {
        let Self { log, base_offset, .. } = *self;
        for kind in KINDS {
            unlink(&log.io, &log.files.path_of(kind, base_offset)).await?;
        }
        self.settle_names().await
    }

    async fn settle_names(&self) -> Result<(), IoFailure> {
        let Self { log, reason, .. } = *self;
        match reason {
            WriteReason::Spill | WriteReason::Closing => Ok(()),
            WriteReason::Closed => log.files.sync_directory().await,
            WriteReason::Shutdown => {
                log.state.borrow_mut().note_new_name();
                Ok(())
            }
        }
    }

    fn file_of(&self, bytes: usize) -> IndexFile {
        let log = self.log;
        IndexFile { version: log.cold.new_key(), bytes }
    }
}

/// Writes `entries` at byte `at`. Returns false if the file is missing or ends before `at`.
async fn write_entries(
    io: &Io,
    path: &Path,
    entries: &[u8],
    at: usize,
    is_synced: bool,
) -> Result<bool, IoFailure> {
    let file = match io.open(path, OpenMode::WriteBehind).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        opened => opened.context("open", path)?,
    };
    if file.len().context("stat", path)? < at as u64 {
        return Ok(false);
    }
    if !entries.is_empty() && file.users().is_ok_and(|users| users.hard_links > 1) {
        // Copy on write: a broker that uses the other hard link would write different entries at the same position.
        let before = read_file(io, path).await?.unwrap_or_default();
        let Some(before) = before.get(..at) else { return Ok(false) };
        return replace_file(io, path, [before, entries].concat().into()).await.map(|()| true);
    }
    file.write_at(Bytes::copy_from_slice(entries), at as u64, false).await.context("write", path)?;
    if is_synced && at + entries.len() > 0 {
        file.sync().await.context("sync", path)?;
    }
    Ok(true)
}

/// The time entries that are later than `last`. The others were created without knowing the segment's earlier
/// timestamps.
pub(crate) fn entries_after(base_offset: Offset, times: &[u8], last: Option<TimestampOffset>) -> &[u8] {
    let is_earlier = |entry: &TimestampOffset| last.is_some_and(|last| entry.timestamp <= last.timestamp);
    &times[TimeIndexView::new(base_offset.get(), times).iter().take_while(is_earlier).count()
        * time_index::ENTRY_BYTES..]
}
