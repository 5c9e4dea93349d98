//! The offsets of one shard's logs, for other threads to read without a hand-off. Only logs that have been asked for are here.
//!
//! Invariant: a caller gets what the shard would answer, or nothing. A log invalidates its entry, through a watch, in the step that
//! changes its offsets. The shard renews it in a later step, so no caller sees one log of a [`Batch`](super::Batch) advance before another.

use std::collections::HashMap;

use std::ops::Range;
use std::rc::Rc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, Log, LogWatch, WatchSet};

use super::lock;

#[derive(Default)]
pub(super) struct KnownOffsets {
    logs: Mutex<HashMap<PartitionId, Known>>,
    /// Until a caller has asked for offsets, appends need not take the lock. Only the shard uses it.
    is_used: AtomicBool,
    /// The deletions and truncations that were called and have not started, or are in a batch that has not ended. A later call must
    /// not overtake them.
    removals_queued: AtomicUsize,
}

struct Known {
    offsets: Range<u64>,
    changes: WatchSet,
    watch: LogWatch,
}

impl KnownOffsets {
    /// For any thread. None if only the shard knows.
    pub fn get(&self, id: PartitionId) -> Option<Range<u64>> {
        if self.removals_queued.load(Ordering::SeqCst) > 0 {
            return None;
        }
        lock(&self.logs)
            .get(&id)
            .filter(|known| !known.changes.has_changed())
            .map(|known| known.offsets.clone())
    }

    /// Returns the log's offsets, and keeps them from now on.
    pub fn publish(&self, log: &Log) -> Range<u64> {
        let (changes, offsets) = (WatchSet::default(), offsets_of(log));
        let watch = changes.watch(0);
        self.is_used.store(true, Ordering::Relaxed);
        if log.watch(&watch, Isolation::Uncommitted) {
            lock(&self.logs).insert(log.id(), Known { offsets: offsets.clone(), changes, watch });
        }
        offsets
    }

    /// Brings the entries of these logs up to date, if they have one. That of a closed log stays invalid.
    pub fn renew(&self, logs: &[Rc<Log>]) {
        if !self.is_used.load(Ordering::Relaxed) {
            return;
        }
        let mut all = lock(&self.logs);
        for log in logs {
            if let Some(known) = all.get_mut(&log.id())
                && log.watch(&known.watch, Isolation::Uncommitted)
            {
                known.changes.take_changed();
                known.offsets = offsets_of(log);
            }
        }
    }

    /// For a log that is about to be deleted.
    pub fn forget(&self, id: PartitionId) {
        lock(&self.logs).remove(&id);
    }

    pub fn note_removal_queued(&self) {
        self.removals_queued.fetch_add(1, Ordering::SeqCst);
    }

    pub fn note_removal_visible(&self) {
        self.removals_queued.fetch_sub(1, Ordering::SeqCst);
    }
}

fn offsets_of(log: &Log) -> Range<u64> {
    log.log_start().get().cast_unsigned()..log.high_watermark().get().cast_unsigned()
}
