//! Compacting a shard's logs in the background: one at a time, the dirtiest first.

use std::collections::HashSet;
use std::rc::Rc;

use super::Storage;
use crate::bounds::CLEAN_REST_MIN;
use crate::clean::{self, CleanError, CleanerOptions, Range};
use crate::id::PartitionId;
use crate::log::Log;
use crate::reactor::sync::Latch;

/// The cleaner's options, until others take their place or the shard closes.
pub(super) struct CleanerTerm {
    pub options: CleanerOptions,
    /// Ends a pass and a rest.
    pub over: Latch,
}

impl CleanerTerm {
    pub fn new(options: CleanerOptions) -> Rc<CleanerTerm> {
        Rc::new(CleanerTerm { options, over: Latch::new() })
    }
}

impl Storage {
    /// Gives the cleaner other options while it runs. A pass under way is given up and begins anew under
    /// them, and what could not be cleaned before has its turn again. Whether there is a cleaner (`enabled`)
    /// is decided by [`maintain`](Self::maintain) and not here.
    pub fn set_cleaner_options(&self, options: CleanerOptions) {
        if self.closing.get() || self.cleaner.borrow().options == options {
            return;
        }
        self.cleaner.replace(CleanerTerm::new(options)).over.set();
    }

    pub(super) async fn clean_periodically(self: Rc<Self>) {
        while !self.closing.get() {
            let term = Rc::clone(&self.cleaner.borrow());
            self.clean_during(&term).await;
        }
    }

    /// Cleans the dirtiest log that is worth it, again and again, and rests when there is none.
    async fn clean_during(&self, term: &CleanerTerm) {
        // Found to be beyond cleaning, said once; and failed for now, while the others have their turn.
        let (mut given_up, mut resting) = (HashSet::new(), HashSet::new());
        while !term.over.is_set() {
            let left_out = |id: PartitionId| given_up.contains(&id) || resting.contains(&id);
            let Some((log, range)) = self.dirtiest(left_out).await else {
                resting.clear();
                let rest = term.options.backoff.max(CLEAN_REST_MIN);
                let _over = self.io.timeout(rest, term.over.wait()).await;
                continue;
            };
            let failed = self.clean(&log, &range, term).await.err();
            if let Some(error) = failed {
                let is_final = matches!(error, CleanError::Uncleanable(_) | CleanError::TooLarge { .. });
                if is_final { &mut given_up } else { &mut resting }.insert(log.id());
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

    /// # Errors
    /// Said in the log, unless the pass was only interrupted.
    async fn clean(&self, log: &Rc<Log>, range: &Range, term: &CleanerTerm) -> Result<(), CleanError> {
        let _one = self.cleaning.acquire(1).await;
        if log.relocation().is_some() {
            return Err(CleanError::Interrupted);
        }
        let map_bytes_max = term.options.dedupe_buffer_bytes / u64::from(self.shards.max(1));
        let outcome = clean::clean(log, range, &term.options, map_bytes_max, &term.over).await;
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
