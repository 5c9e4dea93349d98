//! Compacts a shard's logs in the background: one at a time, the dirtiest first.

use std::collections::{HashMap, HashSet};
use std::rc::{Rc, Weak};

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::Latch;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_log::log::Log;

use super::Storage;
use crate::bounds::{
    CLEAN_BACKOFF_MIN, CLEAN_ROUND_SHARE, CLEAN_SEARCH_LOGS_PER_TURN, TOMBSTONES_KEPT_FOR_FOLLOWER,
};
use crate::clean::{self, CleanError, CleanerOptions, Purging, Range};

/// The cleaner's options, valid until they are changed or the shard shuts down.
pub(super) struct CleanerRun {
    pub options: CleanerOptions,
    /// Set when the options become invalid. It interrupts the current pass or backoff.
    pub over: Latch,
}

impl CleanerRun {
    pub fn new(options: CleanerOptions) -> Rc<CleanerRun> {
        Rc::new(CleanerRun { options, over: Latch::new() })
    }
}

impl Storage {
    /// Reconfigures the running cleaner. A pass in progress is aborted and restarted, and uncleanable logs
    /// are tried again. Only [`start_maintenance`](Self::start_maintenance) reads `enabled`, so this cannot start or stop the
    /// cleaner.
    pub fn set_cleaner_options(&self, options: CleanerOptions) {
        if self.closing.get() || self.cleaner.borrow().options == options {
            return;
        }
        self.cleaner.replace(CleanerRun::new(options)).over.set();
    }

    /// Makes the passes that begin soon keep the log's tombstones and transaction markers, whatever `delete.retention.ms` says. A follower
    /// that is copying the log would otherwise have to start again.
    pub fn keep_tombstones(&self, id: PartitionId) {
        self.tombstones_kept
            .borrow_mut()
            .insert(id, self.io.cached_now().after(TOMBSTONES_KEPT_FOR_FOLLOWER));
    }

    pub(super) async fn clean_periodically(self: Rc<Self>) {
        while !self.closing.get() {
            let run = Rc::clone(&self.cleaner.borrow());
            self.clean_during(&run).await;
        }
    }

    /// Repeatedly compacts the dirtiest log that is due, and backs off when there is none.
    async fn clean_during(&self, run: &CleanerRun) {
        // The uncleanable logs, which are reported once, and those that failed and are skipped until the next backoff. A replica that
        // is copied again has a new log.
        let (mut uncleanable, mut backing_off) = (HashMap::<PartitionId, Weak<Log>>::new(), HashSet::new());
        while !run.over.is_set() {
            let is_skipped = |log: &Log| {
                backing_off.contains(&log.id())
                    || uncleanable.get(&log.id()).is_some_and(|known| std::ptr::eq(known.as_ptr(), log))
            };
            let dirtiest = self.dirtiest(is_skipped).await;
            if dirtiest.is_empty() {
                backing_off.clear();
                let backoff = run.options.backoff.max(CLEAN_BACKOFF_MIN);
                let _over = self.io.timeout(backoff, run.over.wait()).await;
            }
            for log in dirtiest.into_iter().take_while(|_| !run.over.is_set()) {
                // The log may have changed while the others were compacted.
                let Some(range) = due_range(&log).await else {
                    backing_off.insert(log.id());
                    continue;
                };
                if let Err(error) = self.clean(&log, &range, run).await {
                    if matches!(error, CleanError::Uncleanable(_) | CleanError::TooLarge { .. }) {
                        uncleanable.insert(log.id(), Rc::downgrade(&log));
                    } else {
                        backing_off.insert(log.id());
                    }
                }
            }
        }
    }

    /// The logs with the greatest shares of dirty bytes among those that are due, the dirtiest first. The more
    /// are due, the more it returns, because each search visits all logs.
    async fn dirtiest(&self, is_skipped: impl Fn(&Log) -> bool) -> Vec<Rc<Log>> {
        let mut due = Vec::new();
        let compacted = self.find_logs(|log| log.options().compact && !is_skipped(log)).await;
        for (done, log) in (1..).zip(compacted) {
            due.extend(due_range(&log).await.map(|range| (range.dirty_ratio, log)));
            if done % CLEAN_SEARCH_LOGS_PER_TURN == 0 {
                self.io.yield_in_background().await;
            }
        }
        due.sort_by(|one, other| other.0.total_cmp(&one.0));
        due.truncate(due.len().div_ceil(CLEAN_ROUND_SHARE));
        due.into_iter().map(|(_, log)| log).collect()
    }

    /// Runs one compaction pass over a log.
    ///
    /// # Errors
    /// If the pass fails. The error is logged, unless the pass was only interrupted.
    async fn clean(&self, log: &Rc<Log>, range: &Range, run: &CleanerRun) -> Result<(), CleanError> {
        let _lock = self.cleaning.acquire(1).await;
        if log.relocation().is_some() {
            return Err(CleanError::Interrupted);
        }
        let map_bytes_max = run.options.dedupe_buffer_bytes / u64::from(self.shards.max(1));
        self.tombstones_kept.borrow_mut().retain(|_, until| *until > self.io.now());
        let record = async |offset| match self.in_cluster {
            true => self.lower_standing(log.id(), Standing::purged_below(offset)).await,
            false => Ok(()),
        };
        let purging = Purging { is_allowed: !self.tombstones_kept.borrow().contains_key(&log.id()), record };
        let outcome =
            clean::clean(log, range, &run.options, map_bytes_max, &run.over, purging, self.in_cluster).await;
        // A segment that is truncated while it is read looks corrupt.
        let outcome = if log.state().truncations() == range.truncations {
            outcome
        } else {
            Err(CleanError::Interrupted)
        };
        match &outcome {
            Ok(cleaned) => tracing::info!(
                event = "compaction_completed",
                "Compacted {} up to offset {}: {} bytes remain of {}",
                log.name(),
                log.with_state(|state| state.cleaned()),
                cleaned.bytes_after,
                cleaned.bytes_before
            ),
            Err(CleanError::Interrupted) => (),
            Err(error) => {
                tracing::error!(event = "compaction_failed", "Failed to compact {}: {error}", log.name())
            }
        }
        let damaged_at = match &outcome {
            Err(CleanError::Uncleanable(corruption)) if corruption.offset >= 0 => {
                Some(Offset::new(corruption.offset))
            }
            Err(CleanError::Unreadable { offset, failure })
                if self.is_lasting_damage(offset.get(), failure) =>
            {
                Some(*offset)
            }
            _ => None,
        };
        if let Some(offset) = damaged_at.filter(|_| self.in_cluster) {
            // Replication has the replica copied again.
            self.note_standing(log.id(), Standing::damaged_at(offset));
        }
        if outcome.is_ok() && self.in_cluster {
            log.note_sealed();
            let sealed = Standing::sealed_below(log.with_state(|state| state.cleaned()));
            // Without the file, the next start only cannot tell a missing segment from a gap, until the next pass.
            let _errs_on_the_safe_side = self.lower_standing(log.id(), sealed).await;
        }
        outcome.map(drop)
    }
}

/// The log's cleanable range, if compaction is due. An error is logged.
async fn due_range(log: &Rc<Log>) -> Option<Range> {
    if log.is_removed() {
        return None;
    }
    let range = Range::of(log).await.inspect_err(|error| {
        tracing::warn!("Failed to determine the range to compact in {}: {error}", log.name());
    });
    range.ok().flatten().filter(|range| range.is_due)
}
