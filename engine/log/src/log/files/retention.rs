//! Chooses the oldest segments for [deletion](super::deletion): by age, by size, and below the log start offset.
//!
//! A tiered log applies its local limits instead, to uploaded segments only, and keeps its log start offset.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::rc::Rc;

use thalweg_engine_format::format::names::SegmentFileKind;
use thalweg_engine_format::format::time_index::TimestampOffset;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Boxed;

use super::deletion::{Deletion, DeletionReason, Fate, advance_start, drop_segments};
use crate::bounds::DRAINED_SEGMENT_BYTES_MIN;
use crate::canary::Canary;
use crate::log::flush::segment_file::SegmentFile;
use crate::log::history::rewind::discard_deleted_records;
use crate::log::index::search::max_timestamp;
use crate::log::tier::prepare_local_start;
use crate::log::{Goal, Log, LogState, Phase};

/// The limits that retention applies to the segments on disk.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    ms: Option<u64>,
    bytes: Option<u64>,
}

/// Applies `retention.ms` and `retention.bytes`, and expires producers that were idle for
/// `producer.id.expiration.ms`. Returns the number of deleted segments.
pub fn apply_retention(log: &Rc<Log>) -> Boxed<'_, usize> {
    Box::pin(async move {
        if !has_retention(log) {
            return 0;
        }
        let written = WriteTimes::of(log);
        RetentionCheck { log, written: &written }.run().await
    })
}

/// Deletes what [`apply_retention`] has left because it was not closed yet, such as the segment that it has rolled. Returns the number
/// of deleted segments.
pub fn finish_retention(log: &Rc<Log>) -> Boxed<'_, usize> {
    Box::pin(async move {
        if !has_retention(log) || log.corruption().is_some() {
            return 0;
        }
        // The background flush reports a failure.
        let lacks_space = log.flush(Goal::Committed).await.is_err_and(|failure| failure.is_no_space());
        let written = WriteTimes::of(log);
        let check = RetentionCheck { log, written: &written };
        let closed = check.drop_closed().await;
        closed + if lacks_space { check.discard_unclosed().await } else { 0 }
    })
}

fn has_retention(log: &Log) -> bool {
    log.state().unflushed_cause().is_none()
        && (log.has_topic_options() || Canary::RetentionWithDefaults.is_active())
}

/// The greatest timestamp of a segment, or the time of its last write if its records have none.
pub fn newest_timestamp(log: &Rc<Log>, base: Offset) -> Boxed<'_, Result<Option<i64>, ReadError>> {
    Box::pin(async move {
        let max = log.consistent(async || max_timestamp(log, base).await).await?;
        Ok(WriteTimes::of(log).newest_ms(base, max).await)
    })
}

/// One pass of retention over a log.
struct RetentionCheck<'l> {
    log: &'l Rc<Log>,
    written: &'l WriteTimes<'l>,
}

impl RetentionCheck<'_> {
    /// Returns the number of deleted segments.
    async fn run(&self) -> usize {
        self.roll_if_expired().await;
        self.drop_closed().await
    }

    /// Deletes the closed segments that are due, and returns their number.
    async fn drop_closed(&self) -> usize {
        let log = self.log;
        // DeleteRecords leaves segments below the log start offset if they were not closed yet.
        let below = log.with_state(|state| state.below(state.local_start()));
        drop_segments(log, below, Fate::Deleted) + self.drop_expired().await
    }

    async fn drop_expired(&self) -> usize {
        let log = self.log;
        let now_ms = log.io.wall_clock_ms();
        let by_age = {
            let state = &mut *log.state.borrow_mut();
            state.expire_producers(now_ms);
            state.limits().ms.is_some()
        };
        let content = log.files.content();
        let mut candidates: Vec<_> =
            log.with_state(LogState::deletable_segments).into_iter().map(|base| (base, None)).collect();
        if by_age {
            self.add_ages(&mut candidates, now_ms).await;
        }
        if content != log.files.content() {
            // After a truncation or a compaction, a candidate may hold newer records or be the active segment.
            return 0;
        }
        let (gone, fate) = {
            let state = log.state.borrow();
            let bases = || state.segments().iter().rev().map(|segment| segment.base());
            candidates.retain(|(base, _)| !log.replica.keeps_for_epoch(*base, bases(), state.end()));
            // Further segments may have been closed during the lookups.
            let below = state.below(state.local_start());
            let fate =
                if below.is_empty() && state.tiering().is_some() { Fate::Remote } else { Fate::Deleted };
            (if below.is_empty() { state.expired(&candidates) } else { below }, fate)
        };
        match fate {
            Fate::Deleted => drop_segments(log, gone, fate),
            Fate::Remote => self.drop_uploaded(gone).await,
        }
    }

    /// Empties a log on a full disk if all its records are deleted or have expired. Closing its segments first would need space.
    /// Returns their number.
    async fn discard_unclosed(&self) -> usize {
        let log = self.log;
        // Neither a truncation nor a backup may hold up the retention of other logs.
        if log.appender.is_locked() || !log.files.may_delete() {
            return 0;
        }
        let lock = log.appender.lock().await;
        let end = log.offsets().end();
        let mut bases: Vec<Offset> = log.state().segments().iter().map(|it| it.base()).collect();
        // Without a roll, the log has records that are kept.
        if bases.pop() != Some(end) || bases.is_empty() {
            return 0;
        }
        if log.offsets().log_start() < end && log.with_state(LogState::limits).bytes != Some(0) {
            for base in &bases {
                if !self.is_expired(self.segment_newest_ms(*base).await) {
                    return 0;
                }
            }
        }
        let is_kept =
            log.state().is_tiered() || log.replica.keeps_for_epoch(bases[0], std::iter::empty(), end);
        // This fails if some records are above the high watermark.
        if is_kept || advance_start(log, end).await.is_err() {
            return 0;
        }
        if let Err(error) = discard_deleted_records(log, &lock).await {
            if log.is_open() {
                tracing::warn!("Failed to free the disk space of {}: {error}. Retrying", log.name);
            }
            return 0;
        }
        tracing::info!(
            event = "segments_deleted",
            "Deleting segments of {}: {} segments below offset {end}, whose records are deleted or have expired",
            log.name,
            bases.len()
        );
        bases.len()
    }

    /// Removes uploaded segments from the disk, once the log no longer depends on them.
    async fn drop_uploaded(&self, mut gone: Vec<Deletion>) -> usize {
        let log = self.log;
        let Some(next) = gone.last().map(|(last, _)| log.state().cold_end(*last)) else { return 0 };
        let content = log.files.content();
        match prepare_local_start(log, next).await {
            Ok(()) => (),
            Err(ReadError::OutOfRange { .. } | ReadError::Removed) => return 0,
            Err(error) => {
                tracing::error!(
                    event = "local_retention_failed",
                    "Failed to prepare the deletion of uploaded segments of {}: {error}. Retrying",
                    log.name
                );
                return 0;
            }
        }
        gone.retain(|(base, _)| log.state().has_segment(*base));
        let is_uploaded = log.with_state(|state| state.is_uploaded_below(next));
        if is_uploaded && content == log.files.content() { drop_segments(log, gone, Fate::Remote) } else { 0 }
    }

    /// Fills in the candidates' ages. Deletion stops at the first segment that is kept, so later ones are not
    /// looked up.
    async fn add_ages(&self, candidates: &mut [(Offset, Option<i64>)], now_ms: i64) {
        let log = self.log;
        let by_size = log.state().expired(candidates).len();
        for (number, (base, age_ms)) in candidates.iter_mut().enumerate() {
            let newest_ms = self.segment_newest_ms(*base).await;
            *age_ms = newest_ms.map(|newest_ms| now_ms.saturating_sub(newest_ms));
            let is_empty = log.state().segments().find(*base).is_none_or(|segment| segment.bytes() == 0);
            if number >= by_size && !is_empty && !self.is_expired(newest_ms) {
                break;
            }
        }
    }

    fn is_expired(&self, timestamp_ms: Option<i64>) -> bool {
        let log = self.log;
        let age_ms =
            timestamp_ms.map_or(0, |timestamp_ms| log.io.wall_clock_ms().saturating_sub(timestamp_ms));
        log.with_state(LogState::limits)
            .ms
            .is_some_and(|most| age_ms > i64::try_from(most).unwrap_or(i64::MAX))
    }

    /// Whether local retention ignores this timestamp. One in the future would keep a segment on disk until then.
    fn is_ignored(&self, timestamp_ms: i64) -> bool {
        let log = self.log;
        log.tiering().is_some() && timestamp_ms > log.io.wall_clock_ms()
    }

    /// Whether all records of the active segment have expired. After a crash, finding the greatest timestamp
    /// takes a scan, which is skipped if any record is known to be unexpired.
    async fn has_active_expired(&self, base: Offset) -> bool {
        let Self { log, written } = *self;
        let seen = || log.with_state(|state| state.active().max_timestamp());
        if Canary::AgeFromFileTime.is_active() {
            return self.is_expired(written.newest_ms(base, seen()).await);
        }
        let is_young =
            |ms: Option<i64>| ms.is_some_and(|ms| ms >= 0 && !self.is_ignored(ms)) && !self.is_expired(ms);
        if is_young(seen().map(|max| max.timestamp)) {
            return false;
        }
        let first_ms = match log.with_state(|state| state.active().first_timestamp_ms()) {
            None => SegmentFile::of(log, base).first_timestamp().await,
            known => known,
        };
        if is_young(first_ms) {
            log.state.borrow_mut().note_first_timestamp(base, first_ms);
            return false;
        }
        self.is_expired(self.segment_newest_ms(base).await)
    }

    /// As `newest_timestamp`, but None if the time index cannot be read, so that the segment is kept.
    async fn segment_newest_ms(&self, base: Offset) -> Option<i64> {
        let Self { log, written } = *self;
        let max = log.consistent(async || max_timestamp(log, base).await).await.ok()?;
        written.newest_ms(base, max.filter(|max| !self.is_ignored(max.timestamp))).await
    }

    /// Rolls the active segment if all its records have expired or are deleted, or if `retention.bytes` is 0, so that
    /// it can be deleted too.
    async fn roll_if_expired(&self) {
        let log = self.log;
        let active_of =
            |state: &LogState| (state.active().base(), state.active().bytes(), log.files.content());
        let active @ (base_offset, bytes, _) = log.with_state(active_of);
        let has_age = bytes > 0 && log.with_state(LogState::limits).ms.is_some();
        let is_old = has_age && self.has_active_expired(base_offset).await;
        let mut guard = log.state.borrow_mut();
        let state = &mut *guard;
        if bytes == 0 || active_of(state) != active || state.offsets().end() != state.offsets().committed() {
            return;
        }
        let is_drained = state.log_start() == state.end()
            && bytes >= DRAINED_SEGMENT_BYTES_MIN
            && !log.replica.keeps_for_epoch(base_offset, std::iter::empty(), state.end());
        // A truncation shortens the file of the active segment.
        if !state.history().is_truncating() && (is_old || is_drained || state.limits().bytes == Some(0)) {
            state.roll(log.io.random());
            drop(guard);
            log.enqueue();
        }
    }
}

/// The modification times of the segment files by base offset, in milliseconds since the Unix epoch. The
/// directory is listed once, and only if some segment has no record with a timestamp.
pub(crate) struct WriteTimes<'a> {
    log: &'a Log,
    by_base: OnceCell<HashMap<Offset, i64>>,
}

impl WriteTimes<'_> {
    pub fn of(log: &Log) -> WriteTimes<'_> {
        WriteTimes { log, by_base: OnceCell::new() }
    }

    /// The greatest timestamp of a segment, or the file's modification time if its records have none, as in
    /// Kafka's `LogSegment.largestTimestamp`.
    pub async fn newest_ms(&self, base_offset: Offset, max: Option<TimestampOffset>) -> Option<i64> {
        match max.map(|max| max.timestamp).filter(|timestamp| *timestamp >= 0) {
            None => self.of_segment(base_offset).await,
            newest => newest,
        }
    }

    async fn of_segment(&self, base_offset: Offset) -> Option<i64> {
        if self.by_base.get().is_none() {
            let entries = self.log.io.list_dir(&self.log.directory()).await.unwrap_or_default();
            let written = entries
                .iter()
                .filter(|entry| entry.modified_ms > 0)
                .filter_map(|entry| Some((SegmentFileKind::Log.live_base(&entry.name)?, entry.modified_ms)));
            self.by_base.get_or_init(|| written.collect());
        }
        self.by_base.get()?.get(&base_offset).copied()
    }
}

impl LogState {
    /// The closed segments that retention may consider.
    fn deletable_segments(&self) -> Vec<Offset> {
        // Records above the high watermark are never deleted, whatever their timestamps.
        let high_watermark = self.high_watermark();
        let pairs = self.segments().iter().zip(self.segments().iter().skip(1));
        let closed = pairs.filter(|(s, next)| {
            s.phase() == Phase::Closed && next.base() <= high_watermark && self.may_delete_below(next.base())
        });
        closed.map(|(segment, _)| segment.base()).collect()
    }

    fn limits(&self) -> Limits {
        match self.tiering() {
            Some(local) => Limits { ms: local.local_retention_ms, bytes: local.local_retention_bytes },
            // Until the log has its tiering settings, it is unknown what has been uploaded.
            None if self.offsets().remote_start().is_some() => Limits::default(),
            None => Limits { ms: self.options().retention_ms, bytes: self.options().retention_bytes },
        }
    }

    /// Whether retention may remove the records below `offset` from the disk. A tiered log must have uploaded them.
    fn may_delete_below(&self, offset: Offset) -> bool {
        self.tiering().is_none() || self.is_uploaded_below(offset)
    }

    /// The leading closed segments that retention deletes. `candidates` has their base offsets and ages, in order.
    fn expired(&self, candidates: &[(Offset, Option<i64>)]) -> Vec<Deletion> {
        let limits = self.limits();
        let mut excess = limits.bytes.map_or(0, |most| self.segments().bytes().saturating_sub(most));
        let retention_ms = limits.ms.map(|most| i64::try_from(most).unwrap_or(i64::MAX));
        let (mut gone, mut certain) = (Vec::new(), 0);
        for (pair, (base, age_ms)) in self.segments().windows(2).zip(candidates) {
            let segment = &pair[0];
            if segment.base() != *base || !self.may_delete_below(pair[1].base()) {
                break;
            }
            let aged = retention_ms.filter(|most| age_ms.is_some_and(|age| age > *most));
            let oversize = limits.bytes.filter(|_| excess > 0 && excess >= segment.bytes());
            let empty = segment.bytes() == 0 && limits != Limits::default();
            let reason = match (aged, oversize) {
                (Some(ms), _) => DeletionReason::RetentionTime { ms },
                (_, Some(bytes)) => DeletionReason::RetentionSize { bytes },
                _ if empty => DeletionReason::Empty,
                _ => break,
            };
            excess = excess.saturating_sub(segment.bytes());
            // Unless compaction has removed its records, another program has emptied the segment. Its deletion would make the other
            // replicas delete their copies, so it goes only with a later segment.
            let is_emptied = matches!(reason, DeletionReason::Empty) && !self.may_have_gaps();
            gone.push((*base, reason));
            certain = if is_emptied { certain } else { gone.len() };
        }
        gone.truncate(certain);
        gone
    }
}
