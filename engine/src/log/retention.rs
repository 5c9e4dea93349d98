//! Deletes the oldest segments: by age, by size, and below a log start offset that DeleteRecords has advanced.
//!
//! Files are renamed to `.deleted` at once and unlinked after `file.delete.delay.ms`, in the
//! background. The active segment stays.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use super::segment::{FileKind, Phase};
use super::{Log, LogPosition, LogState};
use crate::canary::Canary;
use crate::error::ReadError;
use crate::format::names::{FileStage, SegmentFile, SegmentFileKind};
use crate::format::time_index::TimestampOffset;
use crate::volume::Discarder;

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

/// The base offset of a segment to delete, and why.
type Deletion = (i64, DeletionReason);

impl Log {
    /// Applies `retention.ms` and `retention.bytes`, and expires producers that were idle for
    /// `producer.id.expiration.ms`. Returns the number of deleted segments.
    pub(crate) async fn apply_retention(self: &Rc<Self>) -> usize {
        if self.unflushed_cause().is_some()
            || !(self.has_topic_options() || Canary::RetentionWithDefaults.is_active())
        {
            return 0;
        }
        let written = WriteTimes::of(self);
        self.roll_if_expired(&written).await;
        let now_ms = self.io.wall_clock_ms();
        let by_age = {
            let mut state = self.state.borrow_mut();
            let state = &mut *state;
            let is_open = |producer_id| state.transactions.of_producer(producer_id).is_some();
            state.producers.expire(now_ms, state.options.producer_id_expiration_ms, is_open);
            state.options.retention_ms.is_some()
        };
        let content = self.content.get();
        let mut candidates: Vec<_> = self.closed_segments().into_iter().map(|base| (base, None)).collect();
        if by_age {
            self.add_ages(&mut candidates, now_ms, &written).await;
        }
        if content != self.content.get() {
            // After a truncation or a compaction, a candidate may hold newer records or be the active segment.
            return 0;
        }
        let gone = {
            let state = self.state.borrow();
            candidates.retain(|(base, _)| !self.keeps_for_epoch(&state, *base));
            // DeleteRecords leaves segments below the log start offset if they were not closed yet.
            let below = state.below(state.offsets.log_start());
            if below.is_empty() { state.expired(&candidates) } else { below }
        };
        self.drop_segments(gone)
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
            let is_empty =
                self.state.borrow_mut().segment_mut(*base).is_none_or(|segment| segment.bytes == 0);
            if number >= by_size && !is_empty && !self.is_expired(newest_ms) {
                break;
            }
        }
    }

    fn is_expired(&self, timestamp_ms: Option<i64>) -> bool {
        let age_ms =
            timestamp_ms.map_or(0, |timestamp_ms| self.io.wall_clock_ms().saturating_sub(timestamp_ms));
        self.options().retention_ms.is_some_and(|most| age_ms > i64::try_from(most).unwrap_or(i64::MAX))
    }

    /// Whether all records of the active segment have expired. After a crash, finding the greatest timestamp
    /// takes a scan, which is skipped if any record is known to be unexpired.
    async fn has_active_expired(self: &Rc<Self>, base: i64, written: &WriteTimes<'_>) -> bool {
        let seen = || self.with_state(|state| state.active().max_timestamp);
        if Canary::AgeFromFileTime.is_active() {
            return self.is_expired(written.newest_ms(base, seen()).await);
        }
        let is_young = |ms: Option<i64>| ms.is_some_and(|ms| ms >= 0) && !self.is_expired(ms);
        if is_young(seen().map(|max| max.timestamp)) {
            return false;
        }
        let first_ms = match self.with_state(|state| state.active().first_timestamp_ms) {
            None => self.first_timestamp_on_disk(base).await,
            known => known,
        };
        if is_young(first_ms) {
            if let Some(segment) =
                self.state.borrow_mut().segment_mut(base).filter(|segment| segment.bytes > 0)
            {
                segment.first_timestamp_ms = segment.first_timestamp_ms.or(first_ms);
            }
            return false;
        }
        self.is_expired(self.segment_newest_ms(base, written).await)
    }

    /// The greatest timestamp of a segment, or the time of its last write if its records have none.
    pub(crate) async fn newest_timestamp(self: &Rc<Self>, base: i64) -> Result<Option<i64>, ReadError> {
        let max = self.consistent(async || self.segment_max_timestamp(base).await).await?;
        Ok(WriteTimes::of(self).newest_ms(base, max).await)
    }

    /// As `newest_timestamp`, but None if the time index cannot be read, so that the segment is kept.
    async fn segment_newest_ms(self: &Rc<Self>, base: i64, written: &WriteTimes<'_>) -> Option<i64> {
        let max = self.consistent(async || self.segment_max_timestamp(base).await).await.ok()?;
        written.newest_ms(base, max).await
    }

    fn closed_segments(&self) -> Vec<i64> {
        let state = self.state.borrow();
        // Records above the high watermark are never deleted, whatever their timestamps.
        let high_watermark = state.offsets.high_watermark();
        let pairs = state.segments.iter().zip(state.segments.iter().skip(1));
        let closed = pairs.filter(|(s, next)| s.phase == Phase::Closed && next.base_offset <= high_watermark);
        closed.map(|(segment, _)| segment.base_offset).collect()
    }

    /// Rolls the active segment if all its records have expired or `retention.bytes` is 0, so that it can be
    /// deleted too, as Kafka does.
    async fn roll_if_expired(self: &Rc<Self>, written: &WriteTimes<'_>) {
        let active_of =
            |state: &LogState| (state.active().base_offset, state.active().bytes, self.content.get());
        let active @ (base_offset, bytes, _) = self.with_state(active_of);
        let has_age = bytes > 0 && self.options().retention_ms.is_some();
        let is_old = has_age && self.has_active_expired(base_offset, written).await;
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        if bytes == 0 || active_of(state) != active || state.offsets.end() != state.offsets.committed() {
            return;
        }
        if is_old || state.options.retention_bytes == Some(0) {
            state.roll(self.io.random());
            drop(guard);
            self.enqueue();
        }
    }

    /// Advances the log start offset to `before`, where -1 means the high watermark. Earlier records become
    /// unreadable at once, and segments entirely below it are deleted. The caller makes the change durable
    /// with a checkpoint.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] when `before` is above the high watermark.
    pub async fn delete_records(self: &Rc<Self>, before: i64) -> Result<i64, ReadError> {
        let target = if before == -1 { self.high_watermark() } else { before };
        // Wait for a cutover to another log directory, which has already recorded the log start offset.
        self.wait_for_replacement().await;
        while self.with_state(|state| state.must_keep_below(target)) {
            if !self.wait_for_early_batches().await {
                return Err(self.volume().failure().map_or(ReadError::Removed, Into::into));
            }
            self.wait_for_replacement().await;
        }
        self.check_readable()?;
        let gone = {
            let mut guard = self.state.borrow_mut();
            let state = &mut *guard;
            let high_watermark = state.offsets.high_watermark();
            if target > high_watermark || target < 0 {
                let log_start = state.offsets.log_start();
                return Err(ReadError::OutOfRange { log_start, high_watermark });
            }
            state.offsets.start_at(target);
            let log_start = state.offsets.log_start();
            self.volume().checkpoint_stale.set(true);
            state.epochs.truncate_from_start(log_start);
            state.transactions.trim(log_start);
            state.below(log_start)
        };
        self.drop_segments(gone);
        Ok(self.log_start())
    }

    /// Removes segments from the front of the log, and deletes their files in the background. It does nothing
    /// during a segment swap, or while a backup or early replication needs them; the next retention check
    /// retries.
    fn drop_segments(self: &Rc<Self>, gone: Vec<Deletion>) -> usize {
        if self.replacing.get() || self.pin.is_held() {
            return 0;
        }
        let Some((last, _)) = gone.last().copied() else { return 0 };
        let next = {
            let mut state = self.state.borrow_mut();
            let next = state.segments.iter().map(|segment| segment.base_offset).find(|base| *base > last);
            let next = next.unwrap_or(state.offsets.end());
            if state.must_keep_below(next) {
                return 0;
            }
            state.segments.retain(|segment| segment.base_offset > last);
            state.forget_indexes(|base| base <= last);
            state.offsets.start_at(next);
            let log_start = state.offsets.log_start();
            state.epochs.truncate_from_start(log_start);
            state.transactions.trim(log_start);
            state.raise_to(LogPosition { segment: next, position: 0, offset: next });
            // Deleted segments are never synced, so a power loss can leave a hole before the next segment.
            state.may_exceed_journal &= state.is_contiguous_from(state.offsets.checkpointed());
            self.volume().checkpoint_stale.set(true);
            self.volume().checkpoint_wanted.notify_one();
            while state.tail.chunks().front().is_some_and(|chunk| chunk.segment <= last) {
                self.drop_front(&mut state);
            }
            next
        };
        self.cold.forget(self.content.get(), Some(next));
        self.count_all_index_entries();
        self.report_deletions(&gone, next);
        let gone: Vec<i64> = gone.into_iter().map(|(base, _)| base).collect();
        self.state.borrow_mut().identity.begin_deletion(&gone);
        let log = Rc::clone(self);
        let delay = Duration::from_millis(self.options().file_delete_delay_ms);
        let count = gone.len();
        self.io.spawn("segment deletion", async move { log.delete_files(gone, delay).await }).detach();
        count
    }

    /// Logs one line for each run of segments with the same reason. `next` is the base offset after the last of them.
    fn report_deletions(&self, gone: &[Deletion], next: i64) {
        let mut runs = gone.chunk_by(|one, other| one.1 == other.1).peekable();
        while let Some(run) = runs.next() {
            let end = runs.peek().map_or(next, |following| following[0].0);
            tracing::info!(
                event = "segments_deleted",
                "Deleting segments of {}: {} segments below offset {end}, due to {}",
                self.name,
                run.len(),
                run[0].1
            );
        }
    }

    async fn delete_files(&self, gone: Vec<i64>, delay: Duration) {
        let io = &self.io;
        // Wait until the log start offset is durable. Otherwise a crash after some of the deletions would
        // leave a hole in the log.
        while self.volume().try_checkpointed().await.is_err() {
            if self.volume().failure().is_some() || self.is_removed() {
                // The next recovery deals with the segments below the log start offset.
                return;
            }
        }
        let one = self.flushing.acquire(1).await;
        if self.is_removed() {
            return;
        }
        let (mut renamed, mut are_all_gone) = (Vec::new(), true);
        for &base in &gone {
            for kind in FileKind::ALL {
                let path = kind.path(&self.directory(), base);
                self.volume().forget_files(&path);
                let mut deleted = path.clone().into_os_string();
                deleted.push(".deleted");
                match io.rename(&path, &deleted).await {
                    Ok(()) => renamed.push(PathBuf::from(deleted)),
                    Err(error) => are_all_gone &= error.kind() == std::io::ErrorKind::NotFound,
                }
            }
        }
        drop(one);
        if are_all_gone && self.sync_names().await.is_ok() {
            self.state.borrow_mut().identity.end_deletion(&gone);
            self.volume().checkpoint_stale.set(true);
        }
        io.sleep(delay).await;
        if !self.is_removed() {
            unlink_all(&self.discarder(), renamed).await;
        }
    }
}

/// The modification times of the segment files by base offset, in milliseconds since the Unix epoch. The
/// directory is listed once, and only if some segment has no record with a timestamp.
struct WriteTimes<'a> {
    log: &'a Log,
    by_base: OnceCell<HashMap<i64, i64>>,
}

impl WriteTimes<'_> {
    fn of(log: &Log) -> WriteTimes<'_> {
        WriteTimes { log, by_base: OnceCell::new() }
    }

    /// The greatest timestamp of a segment, or the file's modification time if its records have none, as in
    /// Kafka's `LogSegment.largestTimestamp`.
    async fn newest_ms(&self, base_offset: i64, max: Option<TimestampOffset>) -> Option<i64> {
        match max.map(|max| max.timestamp).filter(|timestamp| *timestamp >= 0) {
            None => self.of_segment(base_offset).await,
            newest => newest,
        }
    }

    async fn of_segment(&self, base_offset: i64) -> Option<i64> {
        if self.by_base.get().is_none() {
            let entries = self.log.io.list_dir(&self.log.directory()).await.unwrap_or_default();
            let written = entries.iter().filter(|entry| entry.modified_ms > 0).filter_map(|entry| {
                let file = SegmentFile::parse(&entry.name)?;
                let is_log = (file.kind, file.stage) == (SegmentFileKind::Log, FileStage::Live);
                is_log.then_some((file.base_offset, entry.modified_ms))
            });
            self.by_base.get_or_init(|| written.collect());
        }
        self.by_base.get()?.get(&base_offset).copied()
    }
}

pub(crate) async fn unlink_all(discarder: &Discarder, paths: Vec<PathBuf>) {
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
        let synced = self.offsets.synced().offset;
        self.evicted.retain(|evicted| evicted.end_offset > synced);
    }

    /// The leading closed segments that retention deletes. `candidates` has their base offsets and ages, in order.
    fn expired(&self, candidates: &[(i64, Option<i64>)]) -> Vec<Deletion> {
        let mut excess = self.options.retention_bytes.map_or(0, |most| {
            self.segments.iter().map(|segment| segment.bytes).sum::<u64>().saturating_sub(most)
        });
        let retention_ms = self.options.retention_ms.map(|most| i64::try_from(most).unwrap_or(i64::MAX));
        let mut gone = Vec::new();
        for (segment, (base, age_ms)) in self.segments.iter().zip(candidates) {
            if segment.base_offset != *base {
                break;
            }
            let aged = retention_ms.filter(|most| age_ms.is_some_and(|age| age > *most));
            let oversize = self.options.retention_bytes.filter(|_| excess > 0 && excess >= segment.bytes);
            // Compaction has removed all records of the segment.
            let empty = segment.bytes == 0
                && (self.options.retention_ms, self.options.retention_bytes) != (None, None);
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
