//! Deletes the oldest segments: by age, by size, and below a log start offset that DeleteRecords has advanced.
//!
//! Files are renamed to `.deleted` at once and unlinked after `file.delete.delay.ms`, in the
//! background. The active segment stays.
//!
//! A tiered log applies its local limits instead, to uploaded segments only, and keeps its log start offset.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::{FileKind, SegmentFileKind};
use thalweg_engine_format::format::time_index::TimestampOffset;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::canary::Canary;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::disk::Discarder;

use crate::bounds::DELETED_SEGMENTS_PER_LOCK;
use crate::log::{Log, LogState, Phase};

/// Why a segment is deleted, in Kafka's words.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeletionReason {
    RetentionTime { ms: i64 },
    RetentionSize { bytes: u64 },
    LogStart { offset: i64 },
    Empty,
}

impl fmt::Display for DeletionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RetentionTime { ms } => write!(f, "log retention time {ms}ms breach"),
            Self::RetentionSize { bytes } => write!(f, "log retention size {bytes} breach"),
            Self::LogStart { offset } => write!(f, "log start offset {offset} breach"),
            Self::Empty => f.write_str("having no records"),
        }
    }
}

/// What becomes of the records of deleted segments.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Deleted,
    /// They stay in the log, in remote storage.
    Remote,
}

/// The limits that retention applies to the segments on disk.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    ms: Option<u64>,
    bytes: Option<u64>,
}

/// The base offset of a segment to delete, and why.
type Deletion = (i64, DeletionReason);

impl Log {
    /// Applies `retention.ms` and `retention.bytes`, and expires producers that were idle for
    /// `producer.id.expiration.ms`. Returns the number of deleted segments.
    pub fn apply_retention(self: &Rc<Self>) -> Boxed<'_, usize> {
        Box::pin(async move {
            if self.unflushed_cause().is_some()
                || !(self.has_topic_options() || Canary::RetentionWithDefaults.is_active())
            {
                return 0;
            }
            let written = WriteTimes::of(self);
            self.roll_if_expired(&written).await;
            let now_ms = self.io.wall_clock_ms();
            let by_age = {
                let state = &mut *self.state.borrow_mut();
                state.producers.expire(now_ms, state.options.producer_id_expiration_ms);
                state.limits().ms.is_some()
            };
            let content = self.files.content();
            let mut candidates: Vec<_> =
                self.closed_segments().into_iter().map(|base| (base, None)).collect();
            if by_age {
                self.add_ages(&mut candidates, now_ms, &written).await;
            }
            if content != self.files.content() {
                // After a truncation or a compaction, a candidate may hold newer records or be the active segment.
                return 0;
            }
            let (gone, fate) = {
                let state = self.state.borrow();
                candidates.retain(|(base, _)| !self.keeps_for_epoch(&state, *base));
                // DeleteRecords leaves segments below the log start offset if they were not closed yet.
                let below = state.below(state.local_start());
                let fate =
                    if below.is_empty() && state.tiering().is_some() { Fate::Remote } else { Fate::Deleted };
                (if below.is_empty() { state.expired(&candidates) } else { below }, fate)
            };
            match fate {
                Fate::Deleted => self.drop_segments(gone, fate),
                Fate::Remote => self.drop_uploaded(gone).await,
            }
        })
    }

    /// Removes uploaded segments from the disk, once the log no longer depends on them.
    async fn drop_uploaded(self: &Rc<Self>, mut gone: Vec<Deletion>) -> usize {
        let Some(next) = gone.last().map(|(last, _)| self.cold_end(*last)) else { return 0 };
        let content = self.files.content();
        match self.prepare_local_start(next).await {
            Ok(()) => (),
            Err(ReadError::OutOfRange { .. } | ReadError::Removed) => return 0,
            Err(error) => {
                tracing::error!(
                    event = "local_retention_failed",
                    "Failed to prepare the deletion of uploaded segments of {}: {error}. Retrying",
                    self.name
                );
                return 0;
            }
        }
        gone.retain(|(base, _)| self.has_segment(*base));
        let is_uploaded = self.with_state(|state| state.is_uploaded_below(next));
        if is_uploaded && content == self.files.content() {
            self.drop_segments(gone, Fate::Remote)
        } else {
            0
        }
    }

    /// Fills in the candidates' ages. Deletion stops at the first segment that is kept, so later ones are not
    /// looked up.
    async fn add_ages(
        self: &Rc<Self>,
        candidates: &mut [(i64, Option<i64>)],
        now_ms: i64,
        written: &WriteTimes<'_>,
    ) {
        let by_size = self.state.borrow().expired(candidates).len();
        for (number, (base, age_ms)) in candidates.iter_mut().enumerate() {
            let newest_ms = self.segment_newest_ms(*base, written).await;
            *age_ms = newest_ms.map(|newest_ms| now_ms.saturating_sub(newest_ms));
            let is_empty = self.state.borrow().segments.find(*base).is_none_or(|segment| segment.bytes == 0);
            if number >= by_size && !is_empty && !self.is_expired(newest_ms) {
                break;
            }
        }
    }

    fn is_expired(&self, timestamp_ms: Option<i64>) -> bool {
        let age_ms =
            timestamp_ms.map_or(0, |timestamp_ms| self.io.wall_clock_ms().saturating_sub(timestamp_ms));
        self.with_state(LogState::limits)
            .ms
            .is_some_and(|most| age_ms > i64::try_from(most).unwrap_or(i64::MAX))
    }

    /// Whether local retention ignores this timestamp. One in the future would keep a segment on disk until then.
    fn is_ignored(&self, timestamp_ms: i64) -> bool {
        self.tiering().is_some() && timestamp_ms > self.io.wall_clock_ms()
    }

    /// Whether all records of the active segment have expired. After a crash, finding the greatest timestamp
    /// takes a scan, which is skipped if any record is known to be unexpired.
    async fn has_active_expired(self: &Rc<Self>, base: i64, written: &WriteTimes<'_>) -> bool {
        let seen = || self.with_state(|state| state.active().max_timestamp);
        if Canary::AgeFromFileTime.is_active() {
            return self.is_expired(written.newest_ms(base, seen()).await);
        }
        let is_young =
            |ms: Option<i64>| ms.is_some_and(|ms| ms >= 0 && !self.is_ignored(ms)) && !self.is_expired(ms);
        if is_young(seen().map(|max| max.timestamp)) {
            return false;
        }
        let first_ms = match self.with_state(|state| state.active().first_timestamp_ms) {
            None => self.first_timestamp_on_disk(base).await,
            known => known,
        };
        if is_young(first_ms) {
            if let Some(segment) =
                self.state.borrow_mut().segments.find_mut(base).filter(|segment| segment.bytes > 0)
            {
                segment.first_timestamp_ms = segment.first_timestamp_ms.or(first_ms);
            }
            return false;
        }
        self.is_expired(self.segment_newest_ms(base, written).await)
    }

    /// The greatest timestamp of a segment, or the time of its last write if its records have none.
    pub fn newest_timestamp(self: &Rc<Self>, base: i64) -> Boxed<'_, Result<Option<i64>, ReadError>> {
        Box::pin(async move {
            let max = self.consistent(async || self.segment_max_timestamp(base).await).await?;
            Ok(WriteTimes::of(self).newest_ms(base, max).await)
        })
    }

    /// As `newest_timestamp`, but None if the time index cannot be read, so that the segment is kept.
    async fn segment_newest_ms(self: &Rc<Self>, base: i64, written: &WriteTimes<'_>) -> Option<i64> {
        let max = self.consistent(async || self.segment_max_timestamp(base).await).await.ok()?;
        written.newest_ms(base, max.filter(|max| !self.is_ignored(max.timestamp))).await
    }

    fn closed_segments(&self) -> Vec<i64> {
        let state = self.state.borrow();
        // Records above the high watermark are never deleted, whatever their timestamps.
        let high_watermark = state.high_watermark();
        let pairs = state.segments.iter().zip(state.segments.iter().skip(1));
        let closed = pairs.filter(|(s, next)| {
            s.phase == Phase::Closed
                && next.base_offset <= high_watermark
                && state.may_delete_below(next.base_offset)
        });
        closed.map(|(segment, _)| segment.base_offset).collect()
    }

    /// Rolls the active segment if all its records have expired or `retention.bytes` is 0, so that it can be
    /// deleted too, as Kafka does.
    async fn roll_if_expired(self: &Rc<Self>, written: &WriteTimes<'_>) {
        let active_of =
            |state: &LogState| (state.active().base_offset, state.active().bytes, self.files.content());
        let active @ (base_offset, bytes, _) = self.with_state(active_of);
        let has_age = bytes > 0 && self.with_state(LogState::limits).ms.is_some();
        let is_old = has_age && self.has_active_expired(base_offset, written).await;
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        if bytes == 0 || active_of(state) != active || state.offsets.end() != state.offsets.committed() {
            return;
        }
        // A truncation shortens the file of the active segment.
        if !state.history.is_truncating() && (is_old || state.limits().bytes == Some(0)) {
            state.roll(self.io.random());
            drop(guard);
            self.enqueue();
        }
    }

    /// Advances the log start offset to `before`, where -1 means the high watermark. Earlier records become
    /// unreadable at once, and segments entirely below it are deleted. The caller makes the change durable
    /// with a checkpoint. `before` may be in the remote part, which ends once it reaches the local start.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] when `before` is above the high watermark.
    pub fn delete_records(self: &Rc<Self>, before: i64) -> Boxed<'_, Result<i64, ReadError>> {
        Box::pin(async move {
            let target = if before == -1 { self.high_watermark() } else { before };
            // Wait for a cutover to another log directory, which has already recorded the log start offset.
            self.wait_for_replacement().await;
            while self.with_state(|state| state.must_keep_below(Offset(target))) {
                if !self.wait_for_early_batches().await {
                    return Err(self.volume().failure().map_or(ReadError::Removed, Into::into));
                }
                self.wait_for_replacement().await;
            }
            self.check_readable()?;
            let gone = {
                let state = &mut *self.state.borrow_mut();
                if target > state.high_watermark() || target < 0 {
                    return Err(state.out_of_range());
                }
                state.offsets.start_at(Offset(target));
                let log_start = state.log_start();
                self.volume().checkpoints.stale.set(true);
                state.epochs.truncate_from_start(log_start);
                state.producers.transactions.trim(state.local_start());
                self.inform_watches(state);
                state.below(state.local_start())
            };
            self.drop_segments(gone, Fate::Deleted);
            Ok(self.log_start())
        })
    }

    /// Deletes the closed segments that lie wholly below the local start.
    pub(crate) fn drop_deleted_segments(self: &Rc<Self>) {
        self.drop_segments(self.with_state(|state| state.below(state.local_start())), Fate::Deleted);
    }

    /// Removes segments from the front of the log, and deletes their files in the background. It does nothing
    /// during a segment swap, or while a backup or early replication needs them; the next retention check
    /// retries.
    fn drop_segments(self: &Rc<Self>, gone: Vec<Deletion>, fate: Fate) -> usize {
        if self.files.is_swapping() || self.files.pin.available() == 0 {
            return 0;
        }
        let Some((last, _)) = gone.last().copied() else { return 0 };
        let next = {
            let mut state = self.state.borrow_mut();
            let next = state.segments.base_after(last).unwrap_or(state.end());
            if state.must_keep_below(Offset(next)) {
                return 0;
            }
            assert!(
                next <= state.high_watermark().max(state.local_start()),
                "deletion of unreplicated records"
            );
            state.segments.remove_through(last);
            self.indexer.forget(|base| base <= last);
            // Segments that were already below the local start say nothing about the remote part.
            if fate == Fate::Deleted && next > state.local_start() {
                state.offsets.start_at(Offset(next));
            }
            state.offsets.start_locally_at(Offset(next));
            let (log_start, local_start) = (state.log_start(), state.local_start());
            state.epochs.truncate_from_start(log_start);
            state.producers.transactions.trim(local_start);
            state.raise_to(LogPosition::start_of(next));
            state.note_deleted_segments();
            self.volume().request_checkpoint();
            while state.tail.chunks().front().is_some_and(|chunk| chunk.segment <= last) {
                self.drop_front(&mut state);
            }
            self.inform_watches(&state);
            next
        };
        self.cold.forget(self.files.content(), Some(next));
        self.indexer.count_all_entries(&self.state.borrow().segments);
        self.report_deletions(&gone, next, fate);
        let gone: Vec<i64> = gone.into_iter().map(|(base, _)| base).collect();
        self.state.borrow_mut().history.begin_deletion(&gone);
        let log = Rc::clone(self);
        let delay = Duration::from_millis(self.options().file_delete_delay_ms);
        let count = gone.len();
        self.io.spawn("segment deletion", async move { log.delete_files(gone, delay).await }).detach();
        count
    }

    /// Logs one line for each run of segments with the same reason. `next` is the base offset after the last of them.
    fn report_deletions(&self, gone: &[Deletion], next: i64, fate: Fate) {
        let (kind, tier) = if fate == Fate::Remote { ("uploaded ", "local ") } else { ("", "") };
        let mut runs = gone.chunk_by(|one, other| one.1 == other.1).peekable();
        while let Some(run) = runs.next() {
            let end = runs.peek().map_or(next, |following| following[0].0);
            tracing::info!(
                event = "segments_deleted",
                "Deleting segments of {}: {} {kind}segments below offset {end}, due to {tier}{}",
                self.name,
                run.len(),
                run[0].1
            );
        }
    }

    async fn delete_files(&self, gone: Vec<i64>, delay: Duration) {
        // Wait until the log start offset is durable. Otherwise a crash after some of the deletions would
        // leave a hole in the log.
        while self.volume().try_state_stored().await.is_err() {
            if self.volume().failure().is_some() || self.is_removed() {
                // The next recovery deals with the segments below the log start offset.
                return;
            }
        }
        let (mut renamed, mut are_all_gone) = (Vec::new(), true);
        let deleting = self.files.deleting.acquire(1).await;
        if self.is_closing() {
            // The final checkpoint lists these files as pending, so the next start would delete restored ones too.
            return;
        }
        // Release the flush lock between groups, because appends may wait for it.
        for group in gone.chunks(DELETED_SEGMENTS_PER_LOCK) {
            let _lock = self.flusher.lock().await;
            if self.is_removed() {
                return;
            }
            for (base, kind) in group.iter().flat_map(|base| FileKind::ALL.map(|kind| (*base, kind))) {
                let path = self.path_of(kind, base);
                self.volume().forget_files(&path);
                match self.rename_to_deleted(&path).await {
                    Ok(deleted) => renamed.extend(deleted),
                    Err(_) => are_all_gone = false,
                }
            }
        }
        if are_all_gone && self.sync_names().await.is_ok() {
            self.state.borrow_mut().history.end_deletion(&gone);
            self.volume().checkpoints.stale.set(true);
        }
        drop(deleting);
        self.io.sleep(delay).await;
        if !self.is_removed() {
            unlink_all(&self.volume().discarder, renamed).await;
        }
    }
}

/// The modification times of the segment files by base offset, in milliseconds since the Unix epoch. The
/// directory is listed once, and only if some segment has no record with a timestamp.
pub(crate) struct WriteTimes<'a> {
    log: &'a Log,
    by_base: OnceCell<HashMap<i64, i64>>,
}

impl WriteTimes<'_> {
    pub fn of(log: &Log) -> WriteTimes<'_> {
        WriteTimes { log, by_base: OnceCell::new() }
    }

    /// The greatest timestamp of a segment, or the file's modification time if its records have none, as in
    /// Kafka's `LogSegment.largestTimestamp`.
    pub async fn newest_ms(&self, base_offset: i64, max: Option<TimestampOffset>) -> Option<i64> {
        match max.map(|max| max.timestamp).filter(|timestamp| *timestamp >= 0) {
            None => self.of_segment(base_offset).await,
            newest => newest,
        }
    }

    async fn of_segment(&self, base_offset: i64) -> Option<i64> {
        if self.by_base.get().is_none() {
            let entries = self.log.io.list_dir(&self.log.directory()).await.unwrap_or_default();
            let written = entries.iter().filter(|entry| entry.modified_ms > 0).filter_map(|entry| {
                Some((SegmentFileKind::Log.live_offset(&entry.name)?, entry.modified_ms))
            });
            self.by_base.get_or_init(|| written.collect());
        }
        self.by_base.get()?.get(&base_offset).copied()
    }
}

pub async fn unlink_all(discarder: &Discarder, paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        let is_deleted = path.extension().is_some_and(|extension| extension == "deleted");
        let unlinked =
            if is_deleted { discarder.discard_file(&path).await } else { discarder.io().unlink(&path).await };
        match unlinked {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!("Failed to delete {}: {error}", path.display());
            }
            _ => (),
        }
    }
}

impl LogState {
    /// Removes all references to the deleted segments below `floor` from the written, synced and unsynced state.
    fn raise_to(&mut self, floor: LogPosition) {
        self.offsets.drop_below(floor);
        self.unsynced.forget(|base| base < floor.segment);
        self.journal.forget_evicted(self.offsets.synced_end());
    }

    fn limits(&self) -> Limits {
        match self.tiering() {
            Some(local) => Limits { ms: local.local_retention_ms, bytes: local.local_retention_bytes },
            // Until the log has its tiering settings, it is unknown what has been uploaded.
            None if self.offsets.remote_start().is_some() => Limits::default(),
            None => Limits { ms: self.options.retention_ms, bytes: self.options.retention_bytes },
        }
    }

    /// Whether retention may remove the records below `offset` from the disk. A tiered log must have uploaded them.
    fn may_delete_below(&self, offset: i64) -> bool {
        self.tiering().is_none() || self.is_uploaded_below(offset)
    }

    /// The leading closed segments that retention deletes. `candidates` has their base offsets and ages, in order.
    fn expired(&self, candidates: &[(i64, Option<i64>)]) -> Vec<Deletion> {
        let limits = self.limits();
        let mut excess = limits.bytes.map_or(0, |most| self.segments.bytes().saturating_sub(most));
        let retention_ms = limits.ms.map(|most| i64::try_from(most).unwrap_or(i64::MAX));
        let mut gone = Vec::new();
        for (pair, (base, age_ms)) in self.segments.windows(2).zip(candidates) {
            let segment = &pair[0];
            if segment.base_offset != *base || !self.may_delete_below(pair[1].base_offset) {
                break;
            }
            let aged = retention_ms.filter(|most| age_ms.is_some_and(|age| age > *most));
            let oversize = limits.bytes.filter(|_| excess > 0 && excess >= segment.bytes);
            // Compaction has removed all records of the segment.
            let empty = segment.bytes == 0 && limits != Limits::default();
            let reason = match (aged, oversize) {
                (Some(ms), _) => DeletionReason::RetentionTime { ms },
                (_, Some(bytes)) => DeletionReason::RetentionSize { bytes },
                _ if empty => DeletionReason::Empty,
                _ => break,
            };
            excess = excess.saturating_sub(segment.bytes);
            gone.push((*base, reason));
        }
        gone
    }

    /// The closed segments that lie wholly below `offset`.
    fn below(&self, offset: i64) -> Vec<Deletion> {
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs
            .take_while(|(segment, next)| segment.phase == Phase::Closed && next.base_offset <= offset)
            .map(|(segment, _)| (segment.base_offset, DeletionReason::LogStart { offset }))
            .collect()
    }
}
