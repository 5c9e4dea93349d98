//! One shard of an embedded engine. It runs each operation of its queue as a task, and shuts its storage down when the
//! queue is closed. It reaches the disk only through its reactor, so tests run it on the simulated driver.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use thalweg_engine_core::error::{IoFailure, ReadError, StorageError};
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{Isolation, Log, free_deleted_records, has_deleted_records};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Latch, Semaphore, WaitGroup};
use thalweg_engine_core::recovery::snapshot::missing::{self, Listed};
use thalweg_engine_core::recovery::snapshot::{BackupTarget, CopiedLog, PinnedLogs, SnapshotError};
use thalweg_engine_core::runtime::ShardContext;
use thalweg_engine_core::storage::Storage;
use thalweg_engine_core::unit::Offset;

use super::backup::Backups;
use super::catalog::Catalog;
use super::pending::Reply;
use super::queue::{Operation, Queue};
use super::read::{check_no_open_transaction, error_at, signed};
use super::{Error, Options, Retention, lock};
use crate::embedded::bounds::{
    EMBEDDED_CLOSE_TIMEOUT, EMBEDDED_CREATIONS_MAX, EMBEDDED_FAILURE_CHECK_INTERVAL, EMBEDDED_PURGES_MAX,
};

/// What the shards share with each other and with the handles.
pub(super) struct Shared {
    pub options: Options,
    /// The queue of each shard.
    pub queues: Vec<Queue>,
    pub catalog: Mutex<Catalog>,
    /// The logs without a directory, from before recovery until the catalog has the others.
    pub missing_at_open: Mutex<Listed>,
    /// Held during a backup. A second one would wait for the pins of the first, and hold up truncations meanwhile.
    pub backup: Mutex<()>,
    /// The first error of a shard's shutdown.
    pub shutdown_error: Mutex<Option<Error>>,
}

impl Shared {
    pub fn new(options: Options) -> Shared {
        let queues = (0..options.shards).map(|_| Queue::new(options.buffer_bytes)).collect();
        Shared {
            options,
            queues,
            catalog: Mutex::default(),
            missing_at_open: Mutex::default(),
            backup: Mutex::default(),
            shutdown_error: Mutex::default(),
        }
    }

    pub fn queue_of(&self, id: PartitionId) -> &Queue {
        &self.queues[usize::from(id.owning_shard(self.options.shards).0)]
    }
}

pub(super) struct Shard {
    pub io: Io,
    storage: Rc<Storage>,
    shared: Arc<Shared>,
    index: usize,
    pub running: WaitGroup,
    closing: Latch,
    pub backups: Backups,
    /// Held while the list of missing logs is written.
    listing: Semaphore,
    /// Striped locks: they bound the concurrent creations and deletions, and serialize those of one log.
    creating: [Semaphore; EMBEDDED_CREATIONS_MAX],
    /// The number of deletions in progress, for each log that has one.
    deletions: RefCell<BTreeMap<PartitionId, usize>>,
}

impl Shard {
    /// Adds the shard's logs to the catalog, and starts its maintenance.
    pub fn new(context: &ShardContext, shared: Arc<Shared>) -> Rc<Shard> {
        for log in context.storage.logs() {
            lock(&shared.catalog).insert(log.name(), log.id());
        }
        context.storage.space_out_syncs();
        context.storage.volumes().iter().for_each(|volume| volume.has_outside_readers.set(true));
        context.storage.start_maintenance();
        Rc::new(Shard {
            io: context.io.clone(),
            storage: Rc::clone(&context.storage),
            shared,
            index: usize::from(context.id.0),
            running: WaitGroup::new(),
            closing: Latch::new(),
            backups: Backups::new(),
            listing: Semaphore::new(1),
            creating: std::array::from_fn(|_| Semaphore::new(1)),
            deletions: RefCell::default(),
        })
    }

    /// Serves the queue until it is closed, completes the operations that have started, and shuts down.
    pub async fn serve(self: Rc<Self>) {
        let purging = self.io.spawn("purges", Rc::clone(&self).free_deleted_records());
        self.spawn(async |_| purging.await);
        let mut operations = Vec::new();
        while self.queue().take(&mut operations).await {
            for operation in operations.drain(..) {
                match operation {
                    Operation::Appends(group) => self.spawn(async |shard| shard.append_group(group).await),
                    Operation::Other(start) => start(&self),
                }
            }
        }
        self.closing.set();
        self.finish_operations().await;
        if let Err(error) = self.storage.shutdown().await {
            let error = self.check_not_fenced().err().unwrap_or_else(|| Error::of_storage(error));
            lock(&self.shared.shutdown_error).get_or_insert(error);
        }
    }

    /// A truncation retries for as long as the disk is full. A fence ends it, and leaves the rest to recovery.
    async fn finish_operations(&self) {
        while self.io.timeout(EMBEDDED_CLOSE_TIMEOUT, self.running.wait()).await.is_err() {
            for log in self.storage.logs().iter().filter(|log| log.state().is_truncating()) {
                log.volume().fence(IoFailure::new("truncate", log.directory(), ErrorKind::TimedOut.into()));
            }
        }
    }

    pub fn queue(&self) -> &Queue {
        &self.shared.queues[self.index]
    }

    /// Runs an operation. Tasks are first polled in the order of these calls, which gives appends their offsets.
    pub fn spawn(self: &Rc<Self>, operation: impl AsyncFnOnce(&Shard) + 'static) {
        let (shard, running) = (Rc::clone(self), self.running.enter());
        let task = async move {
            operation(&shard).await;
            drop(running);
        };
        self.io.spawn("engine operation", task).detach();
    }

    pub fn log(&self, id: PartitionId) -> Result<Rc<Log>, Error> {
        let log = self
            .storage
            .log(id)
            .filter(|_| !self.deletions.borrow().contains_key(&id))
            .ok_or(Error::Deleted)?;
        log.corruption().map_or(Ok(log), |corruption| Err(Error::of_corruption(corruption)))
    }

    /// The log for a reader, who must not see it without its part of a [`Batch`](super::Batch) that other logs already have.
    pub async fn readable_log(&self, id: PartitionId) -> Result<Rc<Log>, Error> {
        let log = self.log(id)?;
        log.wait_for_pending_change().await;
        Ok(log)
    }

    pub fn check_not_fenced(&self) -> Result<(), Error> {
        let failure = self.storage.volumes().iter().find_map(|volume| volume.failure());
        failure.map_or(Ok(()), |failure| Err(Error::Fenced(failure)))
    }

    /// Creates the log unless it exists.
    pub async fn open(&self, name: &TopicPartition, id: PartitionId) -> Result<(), Error> {
        let is_settled = self.storage.log(id).is_some() && !self.deletions.borrow().contains_key(&id);
        let _lock = if is_settled { None } else { Some(self.creation_lock(id).acquire(1).await) };
        // `create` would reset the retention of an existing log.
        if self.storage.log(id).is_none() {
            self.check_not_fenced()?;
            let options = Arc::new(self.shared.options.for_log(Retention::default()));
            let created = self.storage.create(name, id, options).await;
            created.map_err(|error| Error::of_storage(error).or_no_space(self.dir()))?;
            lock(&self.shared.catalog).insert(name, id);
        }
        self.log(id).map(drop)
    }

    /// Durably deletes the log if it exists. Later operations are refused at once, and earlier ones go first.
    pub async fn delete(&self, name: &TopicPartition, id: PartitionId) -> Result<(), Error> {
        *self.deletions.borrow_mut().entry(id).or_default() += 1;
        self.queue().offsets.forget(id);
        let _lock = self.creation_lock(id).acquire(1).await;
        let removed = self.remove(id).await;
        let mut deletions = self.deletions.borrow_mut();
        if let Some(others @ 1..) = deletions.remove(&id).map(|count| count - 1) {
            deletions.insert(id, others);
        }
        removed.inspect(|()| lock(&self.shared.catalog).remove(name))
    }

    async fn remove(&self, id: PartitionId) -> Result<(), Error> {
        let paused = match self.storage.log(id) {
            Some(log) => Some((log.lock_appends().await, log)),
            None => None,
        };
        let _removal = self.backups.begin_removal([id]).await;
        if let Some((_paused, log)) = paused {
            // A removed log would acknowledge its direct appends without writing them.
            log.wait_direct().await;
        }
        self.check_not_fenced()?;
        match self.storage.remove(id).await {
            // The directory may still be there, and a checkpoint without the log would free the records that it lacks.
            Err(StorageError::Io(failure)) => {
                self.storage.volumes().iter().for_each(|volume| volume.fence(failure.clone()));
                Err(Error::Fenced(failure))
            }
            removed => removed.map_err(Error::of_storage),
        }
    }

    /// Durably deletes what is left of a missing log, on whichever shard, and then its entry in the list.
    pub async fn delete_missing(&self, name: TopicPartition) -> Result<(), Error> {
        let remains = lock(&self.shared.catalog).id_of(&name);
        if let Some(id) = remains {
            let name = name.clone();
            self.shared.queue_of(id).run_removal(async move |shard| shard.delete(&name, id).await).await?;
        }
        self.store_missing(Some(name)).await
    }

    /// Gives a log whose directory is back the start offset that it has had. A damaged log stays as it is.
    pub async fn restore_start(&self, id: PartitionId, start: u64) -> Result<(), Error> {
        let Ok(log) = self.log(id) else { return Ok(()) };
        if signed(start) > log.offsets().end() {
            self.restart_at(id, start).await
        } else {
            self.delete_before(id, start).await
        }
    }

    /// Durably stores the catalog's missing logs, after it has deleted one of them.
    pub async fn store_missing(&self, deleted: Option<TopicPartition>) -> Result<(), Error> {
        let _listing = self.listing.acquire(1).await;
        let mut left = lock(&self.shared.catalog).missing().clone();
        left.retain(|name, _| Some(name) != deleted.as_ref());
        missing::store(&self.io, self.dir(), &left)
            .await
            .map_err(|failure| Error::Io(failure).or_no_space(self.dir()))?;
        deleted.inspect(|name| lock(&self.shared.catalog).forget_missing(name));
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        self.storage.volumes()[0].dir()
    }

    /// Copies this shard's logs as they are now.
    pub async fn copy_to(&self, target: &BackupTarget) -> Result<Vec<CopiedLog>, SnapshotError> {
        self.backups.run(PinnedLogs::take(&self.io, &self.storage, self.shared.options.shards), target).await
    }

    fn creation_lock(&self, id: PartitionId) -> &Semaphore {
        let number = (id.topic.as_u128() as usize).wrapping_add(id.index as usize / self.shared.queues.len());
        &self.creating[number % EMBEDDED_CREATIONS_MAX]
    }

    /// Frees the disk space of deleted records in the logs' newest segments, until the engine closes. `delete_before` leaves that to
    /// this task, because a queue may be drained many times a second.
    async fn free_deleted_records(self: Rc<Self>) {
        let interval = self.shared.options.retention_check_interval;
        while self.io.timeout(interval, self.closing.wait()).await.is_err() {
            let mut running = VecDeque::new();
            for log in self.storage.logs() {
                if self.closing.is_set() || self.check_not_fenced().is_err() {
                    break;
                }
                // An error is reported by the attempt.
                if has_deleted_records(&log).await.unwrap_or(true) {
                    running.push_back(self.io.spawn("purge", Rc::clone(&self).purge(log)));
                }
                // Those that run together share their checkpoints.
                if running.len() == EMBEDDED_PURGES_MAX
                    && let Some(oldest) = running.pop_front()
                {
                    oldest.await;
                }
            }
            for task in running {
                task.await;
            }
        }
    }

    async fn purge(self: Rc<Self>, log: Rc<Log>) {
        let lock = log.lock_appends().await;
        let Some(_removal) = self.backups.try_begin_removal() else { return };
        if let Err(error) = free_deleted_records(&log, &lock).await
            && log.is_open()
        {
            tracing::warn!("Failed to free the disk space of {}: {error}. Retrying", log.name());
        }
    }

    pub async fn offset_for_timestamp(
        &self,
        id: PartitionId,
        timestamp_ms: i64,
    ) -> Result<Option<u64>, Error> {
        loop {
            match self
                .readable_log(id)
                .await?
                .look_up_timestamp(Some(timestamp_ms), Isolation::Committed)
                .await
            {
                Ok(found) => return Ok(found.map(|found| found.offset.cast_unsigned())),
                // The records were deleted during the search.
                Err(ReadError::OutOfRange { .. }) => self.io.yield_now().await,
                Err(error) => return Err(error_at(0, error)),
            }
        }
    }

    pub async fn offsets(&self, id: PartitionId) -> Result<Range<u64>, Error> {
        self.readable_log(id).await.map(|log| self.queue().offsets.publish(&log))
    }

    /// Waits until the log ends after `offset`. It gives up when the engine closes or the caller drops its side of `reply`.
    pub async fn wait_for(&self, id: PartitionId, offset: u64, reply: &Reply<u64>) -> Result<u64, Error> {
        self.while_wanted(reply, self.wait_past(id, signed(offset).get())).await
    }

    async fn while_wanted<T>(
        &self,
        reply: &Reply<T>,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut work = pin!(work);
        let (mut closing, mut dropped) = (pin!(self.closing.wait()), pin!(reply.dropped()));
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Pending
                if closing.as_mut().poll(context).is_ready() || dropped.as_mut().poll(context).is_ready() =>
            {
                Poll::Ready(Err(Error::Closed))
            }
            polled => polled,
        })
        .await
    }

    async fn wait_past(&self, id: PartitionId, offset: i64) -> Result<u64, Error> {
        loop {
            let log = self.readable_log(id).await?;
            if log.last_stable_offset().get() > offset {
                return Ok(log.high_watermark().get().cast_unsigned());
            }
            check_no_open_transaction(&log)?;
            // A fenced directory gets no more records, and does not notify its logs.
            self.check_not_fenced()?;
            let appended = log.wait_past(Offset::new(offset), Isolation::Committed);
            let _elapsed = self.io.timeout(EMBEDDED_FAILURE_CHECK_INTERVAL, appended).await;
        }
    }

    pub fn set_retention(&self, id: PartitionId, retention: Retention) -> Result<(), Error> {
        self.log(id)?.set_options(Arc::new(self.shared.options.for_log(retention)));
        Ok(())
    }
}
