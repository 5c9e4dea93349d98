//! Compacts a shard's logs in the background: one at a time, the dirtiest first.

use std::collections::HashSet;
use std::rc::Rc;

use super::Storage;
use crate::bounds::CLEAN_BACKOFF_MIN;
use crate::clean::{self, CleanError, CleanerOptions, Range};
use crate::id::PartitionId;
use crate::log::Log;
use crate::reactor::sync::Latch;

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

    pub(super) async fn clean_periodically(self: Rc<Self>) {
        while !self.closing.get() {
            let run = Rc::clone(&self.cleaner.borrow());
            self.clean_during(&run).await;
        }
    }

    /// Repeatedly compacts the dirtiest log that is due, and backs off when there is none.
    async fn clean_during(&self, run: &CleanerRun) {
        // The uncleanable logs, which are reported once, and those that failed and are skipped until the next backoff.
        let (mut uncleanable, mut backing_off) = (HashSet::new(), HashSet::new());
        while !run.over.is_set() {
            let left_out = |id: PartitionId| uncleanable.contains(&id) || backing_off.contains(&id);
            let Some((log, range)) = self.dirtiest(left_out).await else {
                backing_off.clear();
                let backoff = run.options.backoff.max(CLEAN_BACKOFF_MIN);
                let _over = self.io.timeout(backoff, run.over.wait()).await;
                continue;
            };
            let failed = self.clean(&log, &range, run).await.err();
            if let Some(error) = failed {
                let is_final = matches!(error, CleanError::Uncleanable(_) | CleanError::TooLarge { .. });
                if is_final { &mut uncleanable } else { &mut backing_off }.insert(log.id());
            }
        }
    }

    /// The log with the greatest share of dirty bytes among those that are due.
    async fn dirtiest(&self, left_out: impl Fn(PartitionId) -> bool) -> Option<(Rc<Log>, Range)> {
        let mut dirtiest: Option<(Rc<Log>, Range)> = None;
        for log in self.logs_where(|log| log.options().compact && !left_out(log.id())) {
            match Range::of(&log).await {
                Ok(Some(range)) if range.is_due => {
                    if dirtiest.as_ref().is_none_or(|(_, other)| range.dirty_ratio > other.dirty_ratio) {
                        dirtiest = Some((log, range));
                    }
                }
                Ok(_) => (),
                Err(error) => {
                    tracing::warn!("Failed to determine the range to compact in {}: {error}", log.name())
                }
            }
        }
        dirtiest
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
        let outcome = clean::clean(log, range, &run.options, map_bytes_max, &run.over).await;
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
            Err(error) => tracing::error!("Failed to compact {}: {error}", log.name()),
        }
        outcome.map(drop)
    }
}
