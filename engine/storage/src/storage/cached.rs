//! The background work for logs with `durability=os` or `memory`.
//!
//! Their journal is small and stays in the page cache, as do their latest segment writes. Both survive a
//! process crash. So journal space is freed as soon as its data is written to segments, without a sync or a
//! checkpoint. Those follow in the background, and bound the data that a power loss can lose.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_journal::bounds::{CHECKPOINT_EVERY_MS, JOURNAL_RETRY_MS};
use thalweg_engine_journal::journal::{Journal, Lane};
use thalweg_engine_log::log::{Goal, Log};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::{
    CACHED_RELEASE_EVERY, CHECKPOINT_SYNCS_MAX, JOURNAL_WRITE_BACK_BYTES_PER_S, LAGGING_SYNC_PAUSE,
    WRITE_BACKS_MAX,
};

impl Storage {
    pub(super) fn start_cached_writers(self: &Rc<Self>, volume: &Rc<Volume>) {
        for _ in 0..WRITE_BACKS_MAX {
            self.io.spawn("write back", write_back(Rc::clone(volume))).detach();
        }
        self.io.spawn("cached journal", Rc::clone(self).free_cached_journal(Rc::clone(volume))).detach();
        self.io.spawn("cached logs", Rc::clone(self).sync_cached_periodically(Rc::clone(volume))).detach();
    }

    async fn free_cached_journal(self: Rc<Self>, volume: Rc<Volume>) {
        while !volume.checkpoints.closed.get() {
            volume.lanes.cached_filled.notified().await;
            let mut freeing = pin!(async { while self.free_oldest_file(&volume).await {} });
            while self.io.timeout(CACHED_RELEASE_EVERY, freeing.as_mut()).await.is_err() {
                volume.absorb_stall();
            }
        }
    }

    /// Flushes the logs that have data in the cached journal's oldest file, and frees that file. Other logs
    /// keep accumulating data for larger writes. Returns whether to run again immediately.
    async fn free_oldest_file(&self, volume: &Rc<Volume>) -> bool {
        let Some(journal) = volume.cached_journal().filter(|journal| journal.failure().is_none()) else {
            return false;
        };
        let Some(last) = journal.oldest_full().filter(|_| journal.needs_flush()) else { return false };
        let began = journal.committed_bytes();
        let holds_file =
            |log: &Log| log.state().first_needed_sequence(Lane::Cached).is_some_and(|first| first <= last);
        let holding = self.logs_on(volume, holds_file);
        let bytes = holding.iter().map(|log| log.with_state(|state| state.unwritten_bytes())).sum();
        journal.note_forced_flush(holding.len(), bytes);
        let writing = self.each(holding.clone(), CHECKPOINT_SYNCS_MAX, |log| async move {
            log.write_out(Goal::Committed).await
        });
        let mut writing = pin!(writing);
        let written = loop {
            match self.io.timeout(CACHED_RELEASE_EVERY, writing.as_mut()).await {
                Ok(written) => break written,
                // Search from the back: the logs are flushed in order, so this avoids checking thousands
                // while the last one is pending.
                Err(_) if holding.iter().rev().any(|log| holds_file(log)) => (),
                // Release files early: appends may be waiting for the first free one, and a slow disk takes
                // seconds for the whole flush.
                Err(_) => journal.release(self.first_needed(volume, journal), began),
            }
        };
        self.spill_failed_logs(volume, &failures(written)).await;
        let needed = self.first_needed(volume, journal);
        journal.release(needed, began);
        // Some logs need their journal entries until a checkpoint tells recovery to scan their segments.
        if !self.logs_on(volume, |log| log.with_state(|state| state.awaits_checkpoint())).is_empty() {
            if volume.try_checkpointed().await.is_err() {
                self.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
            }
            return true;
        }
        if needed <= last {
            // A log whose flush is failing or in progress still needs the file. The others use the remaining
            // space meanwhile.
            self.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
        }
        true
    }

    /// The first commit of the cached journal that a log still needs.
    fn first_needed(&self, volume: &Rc<Volume>, journal: &Journal) -> u64 {
        let logs = self.logs.borrow();
        let logs = logs.values().filter(|log| self.is_on(log, volume));
        let needed = logs.filter_map(|log| log.state().first_needed_sequence(Lane::Cached));
        needed.fold(journal.committed_sequence() + 1, u64::min)
    }

    /// Syncs the cached lane's logs periodically, which bounds both the loss at a power failure and the recovery scan.
    async fn sync_cached_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        let interval = Duration::from_millis(CHECKPOINT_EVERY_MS);
        let mut is_spread = false;
        while !volume.checkpoints.closed.get() {
            if !std::mem::take(&mut is_spread) {
                self.io.sleep(interval).await;
            }
            if let Some(journal) = volume.cached_journal() {
                journal.shrink().await;
            }
            let is_due = |log: &Log| {
                log.state().is_dirty() && !log.state().waits_for_checkpoint() && self.is_on(log, &volume)
            };
            let due = self.find_logs(is_due).await;
            if due.is_empty() || volume.failure().is_some() {
                continue;
            }
            is_spread = due.len() > self.tails.many_logs();
            let done = match is_spread {
                true => {
                    let _writing_back = self.io.spawn("journal writeback", self.write_journal_back(&volume));
                    self.sync_cached_within(interval, &due).await
                }
                false => self.each(due, CHECKPOINT_SYNCS_MAX, sync_cached).await,
            };
            // After a power loss, recovery looks for such a log's synced records only if a checkpoint tells it to.
            if done
                .iter()
                .any(|(log, _)| log.with_state(|state| state.awaits_checkpoint() || state.is_spilled()))
            {
                volume.checkpoints.stale.set(true);
            }
            volume.checkpoints.has_synced_logs.set(true);
            for (log, failure) in failures(done) {
                if !failure.is_no_space() {
                    tracing::error!(
                        event = "segment_sync_failed",
                        "Failed to sync {}: {failure}. Retrying",
                        log.name()
                    );
                }
            }
        }
    }

    fn write_journal_back(&self, volume: &Volume) -> impl Future<Output = ()> + use<> {
        let (io, journal) = (self.io.clone(), volume.cached_journal().cloned());
        let bytes_per_s = JOURNAL_WRITE_BACK_BYTES_PER_S / u64::from(self.journals);
        async move {
            if let Some(journal) = journal {
                journal.write_back_steadily(&io, bytes_per_s).await;
            }
        }
    }

    /// Syncs a few logs at a time, evenly over `interval`.
    async fn sync_cached_within(
        &self,
        interval: Duration,
        logs: &[Rc<Log>],
    ) -> Vec<(Rc<Log>, Result<(), IoFailure>)> {
        let step = interval.div_f64(logs.len().div_ceil(CHECKPOINT_SYNCS_MAX) as f64);
        let mut done = Vec::with_capacity(logs.len());
        for group in logs.chunks(CHECKPOINT_SYNCS_MAX) {
            let next = self.io.now().after(step);
            done.extend(self.each(group.to_vec(), CHECKPOINT_SYNCS_MAX, sync_cached).await);
            self.io.sleep_until(next).await;
        }
        done
    }
}

async fn sync_cached(log: Rc<Log>) -> Result<(), IoFailure> {
    let volume = log.volume();
    if volume.write_behind.lags() {
        volume.io().sleep(LAGGING_SYNC_PAUSE).await;
    }
    let _ = log.write_out(Goal::Committed).await?;
    let reached = log.sync_in_background().await?;
    log.note_synced(reached);
    Ok(())
}

/// The logs whose work failed, with their errors.
fn failures<T>(done: Vec<(Rc<Log>, Result<T, IoFailure>)>) -> Vec<(Rc<Log>, IoFailure)> {
    done.into_iter().filter_map(|(log, outcome)| Some((log, outcome.err()?))).collect()
}

async fn write_back(volume: Rc<Volume>) {
    loop {
        if let Err(failure) = volume.write_behind.write_next(volume.io()).await {
            volume.fence(failure);
        }
    }
}
