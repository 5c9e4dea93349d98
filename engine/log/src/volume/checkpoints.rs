//! The checkpoints of a volume: whether one is due, and who waits for it. The storage layer writes them.
//!
//! Invariant: they are numbered as they capture their state, one at a time, so `durable <= begun`.

use std::cell::{Cell, RefCell};

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::Notify;

use super::Volume;
use super::checkpoint_pace::CheckpointPace;
use crate::bounds::CONCURRENT_REMOVALS_MAX;
use crate::lock_order::{Held, Lock, OrderedLock};

pub struct Checkpoints {
    /// Notified when a checkpoint has left its dirty logs to a sweep.
    pub sweep_wanted: Notify,
    /// The next checkpoint has to sync all dirty logs itself, however many they are.
    pub sync_wanted: Cell<bool>,
    /// Notified to request a checkpoint before the next periodic one.
    pub wanted: Notify,
    /// The state has changed since the last durable checkpoint.
    pub stale: Cell<bool>,
    /// Logs were synced since the last checkpoint. Recovery finds their records without a new one, by a longer scan.
    pub has_synced_logs: Cell<bool>,
    pub pace: CheckpointPace,
    /// A checkpoint takes all permits, so only one runs at a time. A partition that is being removed or moved
    /// takes one.
    lock: OrderedLock,
    /// The numbers of the last checkpoint that has captured its state, and of the last durable one.
    begun: Cell<u64>,
    durable: Cell<u64>,
    done: Notify,
    /// How many checkpoints failed, and why the last one did.
    failures: RefCell<(u64, Option<IoFailure>)>,
    /// The checkpoint of a clean shutdown is written, and no other follows.
    pub closed: Cell<bool>,
}

impl Checkpoints {
    pub(super) fn new() -> Checkpoints {
        Checkpoints {
            sweep_wanted: Notify::new(),
            sync_wanted: Cell::new(false),
            wanted: Notify::new(),
            stale: Cell::new(false),
            has_synced_logs: Cell::new(false),
            pace: CheckpointPace::default(),
            lock: OrderedLock::new(Lock::Checkpoint, None, CONCURRENT_REMOVALS_MAX),
            begun: Cell::new(0),
            durable: Cell::new(0),
            done: Notify::new(),
            failures: RefCell::default(),
            closed: Cell::new(false),
        }
    }

    /// Waits until no checkpoint runs and no log [excludes](Self::exclude_for) one, and keeps it that way.
    pub async fn lock(&self) -> Held {
        self.lock.acquire(CONCURRENT_REMOVALS_MAX).await
    }

    /// Keeps checkpoints from running while `log` is truncated, moved or removed.
    pub async fn exclude_for(&self, log: PartitionId) -> Held {
        self.lock.acquire_for(log).await
    }

    /// Records that a checkpoint has captured its state. Returns its number.
    pub fn begin(&self) -> u64 {
        self.begun.set(self.begun.get() + 1);
        self.stale.set(false);
        self.has_synced_logs.set(false);
        self.begun.get()
    }

    /// Records that the checkpoint with this number is durable.
    pub fn end(&self, number: u64) {
        assert_eq!(number, self.begun.get(), "two checkpoints of one volume overlap");
        self.durable.set(number);
        self.done.notify_all();
    }

    /// Number of the last durable checkpoint.
    pub fn durable(&self) -> u64 {
        self.durable.get()
    }

    /// Records that a checkpoint has failed. It will be retried.
    pub fn fail(&self, failure: IoFailure) {
        self.failures.replace_with(|(count, _)| (*count + 1, Some(failure)));
        self.done.notify_all();
    }
}

impl Volume {
    /// Requests a checkpoint of the current state, without waiting for it.
    pub fn request_checkpoint(&self) {
        self.checkpoints.stale.set(true);
        self.checkpoints.wanted.notify_one();
    }

    /// Waits until a checkpoint of the current state is durable. A log that cannot be written does not block
    /// that. The future may be dropped at any time, because the volume's own task writes the checkpoint.
    ///
    /// # Errors
    /// The error of the first checkpoint that fails.
    pub async fn try_checkpointed(&self) -> Result<(), IoFailure> {
        self.checkpoints.sync_wanted.set(true);
        self.try_state_stored().await
    }

    /// Waits until a durable checkpoint has what is known of the logs now: their start offsets, truncations and synced positions. Unlike
    /// [`try_checkpointed`](Self::try_checkpointed), it does not make the checkpoint sync thousands of logs at once.
    ///
    /// # Errors
    /// The error of the first checkpoint that fails.
    pub async fn try_state_stored(&self) -> Result<(), IoFailure> {
        let Checkpoints { begun, durable, done, failures, .. } = &self.checkpoints;
        let (wanted, failed_before) = (begun.get() + 1, failures.borrow().0);
        self.request_checkpoint();
        loop {
            let done = done.notified();
            match &*failures.borrow() {
                _ if durable.get() >= wanted => return Ok(()),
                (count, Some(failure)) if *count > failed_before => return Err(failure.clone()),
                _ => (),
            }
            done.await;
        }
    }
}
