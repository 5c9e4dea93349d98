//! The background work for logs that do not wait for the disk (`os` and `memory`).
//!
//! Their journal is small and lies in the kernel's memory, as does what their segments were given last. The kernel has both
//! when the process ends. So the journal is free again as soon as segments have what is in it, without a sync or a
//! checkpoint; those follow beside it, and bound what a power loss takes.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use super::Storage;
use crate::bounds::{
    CACHED_RELEASE_EVERY, CHECKPOINT_EVERY_MS, CHECKPOINT_SYNCS_MAX, JOURNAL_RETRY_MS, LAGGING_SYNC_PAUSE,
    WRITE_BACKS_MAX,
};
use crate::error::IoFailure;
use crate::journal::{Journal, Lane};
use crate::log::{Goal, Log};
use crate::volume::Volume;

impl Storage {
    pub(super) fn start_cached_writers(self: &Rc<Self>, volume: &Rc<Volume>) {
        for _ in 0..WRITE_BACKS_MAX {
            self.io.spawn("write back", write_back(Rc::clone(volume))).detach();
        }
        self.io.spawn("cached journal", Rc::clone(self).free_cached_journal(Rc::clone(volume))).detach();
        self.io.spawn("cached logs", Rc::clone(self).sync_cached_periodically(Rc::clone(volume))).detach();
    }

    async fn free_cached_journal(self: Rc<Self>, volume: Rc<Volume>) {
        while !volume.closed.get() {
            volume.cached_journal_filled.notified().await;
            let mut freeing = pin!(async { while self.free_some(&volume).await {} });
            while self.io.timeout(CACHED_RELEASE_EVERY, freeing.as_mut()).await.is_err() {
                volume.absorb_stall();
            }
        }
    }

    /// Has segments take what the oldest file of the cached journal holds, and frees it. Logs that it does not hold gather more for
    /// a write of their own. Says whether there may be more to do at once.
    async fn free_some(&self, volume: &Rc<Volume>) -> bool {
        let Some(journal) = volume.cached_journal().filter(|journal| journal.failure().is_none()) else {
            return false;
        };
        let Some(last) = journal.oldest_full().filter(|_| journal.is_pressed()) else { return false };
        let began = journal.committed_bytes();
        let holds_file =
            |log: &Log| log.first_needed_sequence(Lane::Cached).is_some_and(|first| first <= last);
        let holding = self.some_logs(volume, holds_file);
        let bytes = holding.iter().map(|log| log.with_state(|state| state.unwritten_bytes())).sum();
        journal.gathered(holding.len(), bytes);
        let writing = self.each(holding.clone(), CHECKPOINT_SYNCS_MAX, |log| async move {
            log.write_out(Goal::Committed).await
        });
        let mut writing = pin!(writing);
        let written = loop {
            match self.io.timeout(CACHED_RELEASE_EVERY, writing.as_mut()).await {
                Ok(written) => break written,
                // From the back, since they are written in order: thousands of logs need no look while the last one waits.
                Err(_) if holding.iter().rev().any(|log| holds_file(log)) => (),
                // Appends may wait for the first file that is free, and a slow disk takes seconds for all.
                Err(_) => journal.release(self.first_needed(volume, journal), began),
            }
        };
        self.spare_journal(volume, &failed_of(written)).await;
        let needed = self.first_needed(volume, journal);
        journal.release(needed, began);
        // Some logs have more to lose than a start would find, until a checkpoint says where to look.
        if !self.some_logs(volume, |log| log.with_state(|state| state.awaits_checkpoint())).is_empty() {
            if volume.try_checkpointed().await.is_err() {
                self.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
            }
            return true;
        }
        if needed <= last {
            // A log that cannot be written, or is being written: others go on in what there is.
            self.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
        }
        true
    }

    /// The first commit of the cached journal that a log still needs.
    fn first_needed(&self, volume: &Rc<Volume>, journal: &Journal) -> u64 {
        let logs = self.logs.borrow();
        let logs = logs.values().filter(|log| Rc::ptr_eq(&log.volume(), volume));
        let needed = logs.filter_map(|log| log.first_needed_sequence(Lane::Cached));
        needed.fold(journal.committed_sequence() + 1, u64::min)
    }

    /// The logs of the volume that are `wanted`, in order.
    pub(super) fn some_logs(&self, volume: &Rc<Volume>, wanted: impl Fn(&Log) -> bool) -> Vec<Rc<Log>> {
        self.logs_where(|log| wanted(log) && Rc::ptr_eq(&log.volume(), volume))
    }

    /// Bounds what a power loss takes, and how much a start has to look through.
    async fn sync_cached_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        while !volume.closed.get() {
            self.io.sleep(Duration::from_millis(CHECKPOINT_EVERY_MS)).await;
            if let Some(journal) = volume.cached_journal() {
                journal.shrink().await;
            }
            let due = self.some_logs(&volume, |log| log.is_dirty() && !log.waits_for_checkpoint());
            if due.is_empty() || volume.failure().is_some() {
                continue;
            }
            for (log, failure) in failed_of(self.each(due, CHECKPOINT_SYNCS_MAX, sync_cached).await) {
                if !failure.is_no_space() {
                    tracing::error!("Failed to sync {}: {failure}. Retrying", log.name());
                }
            }
            volume.checkpoint_stale.set(true);
        }
    }
}

async fn sync_cached(log: Rc<Log>) -> Result<(), IoFailure> {
    let volume = log.volume();
    if volume.behind.lags() {
        volume.io().sleep(LAGGING_SYNC_PAUSE).await;
    }
    let _ = log.write_out(Goal::Committed).await?;
    let reached = log.sync_behind().await?;
    log.note_synced(reached);
    Ok(())
}

/// Those of which the work failed.
fn failed_of<T>(done: Vec<(Rc<Log>, Result<T, IoFailure>)>) -> Vec<(Rc<Log>, IoFailure)> {
    done.into_iter().filter_map(|(log, outcome)| Some((log, outcome.err()?))).collect()
}

async fn write_back(volume: Rc<Volume>) {
    loop {
        if let Err(failure) = volume.behind.write_next(volume.io()).await {
            volume.fence(failure);
        }
    }
}
