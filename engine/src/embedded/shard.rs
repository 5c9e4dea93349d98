//! One shard of an embedded engine. It runs each operation of its queue as a task, and shuts its storage down when the
//! queue is closed. It reaches the disk only through its reactor, so tests run it on the simulated driver.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;

use super::catalog::Catalog;
use super::pending::Reply;
use super::queue::{Operation, Queue};
use super::read::{self, check_no_open_transaction, error_at, signed};
use super::{Error, Options, Records, Retention, lock};
use crate::bounds::{EMBEDDED_CREATIONS_MAX, EMBEDDED_FAILURE_CHECK_INTERVAL};
use crate::id::{PartitionId, TopicPartition};
use crate::log::{Isolation, Log};
use crate::reactor::Io;
use crate::reactor::sync::{Latch, Semaphore, WaitGroup};
use crate::runtime::ShardContext;
use crate::storage::Storage;

/// What the shards share with each other and with the handles.
pub(super) struct Shared {
    pub options: Options,
    /// The queue of each shard.
    pub queues: Vec<Queue>,
    pub catalog: Mutex<Catalog>,
    /// The first error of a shard's shutdown.
    pub shutdown_error: Mutex<Option<Error>>,
}

impl Shared {
    pub fn new(options: Options) -> Shared {
        let queues = (0..options.shards).map(|_| Queue::new(options.buffer_bytes)).collect();
        Shared { options, queues, catalog: Mutex::default(), shutdown_error: Mutex::default() }
    }

    pub fn queue_of(&self, id: PartitionId) -> &Queue {
        &self.queues[usize::from(id.owning_shard(self.options.shards).0)]
    }
}

pub(super) struct Shard {
    io: Io,
    storage: Rc<Storage>,
    shared: Arc<Shared>,
    index: usize,
    running: WaitGroup,
    closing: Latch,
    /// Striped locks: they bound the concurrent creations, and serialize those of one log.
    creating: [Semaphore; EMBEDDED_CREATIONS_MAX],
}

impl Shard {
    /// Adds the shard's logs to the catalog, and starts its maintenance.
    pub fn new(context: &ShardContext, shared: Arc<Shared>) -> Rc<Shard> {
        for log in context.storage.logs() {
            lock(&shared.catalog).insert(log.name(), log.id());
        }
        context.storage.start_maintenance();
        Rc::new(Shard {
            io: context.io.clone(),
            storage: Rc::clone(&context.storage),
            shared,
            index: usize::from(context.id.0),
            running: WaitGroup::new(),
            closing: Latch::new(),
            creating: std::array::from_fn(|_| Semaphore::new(1)),
        })
    }

    /// Serves the queue until it is closed, completes the operations that have started, and shuts down.
    pub async fn serve(self: Rc<Self>) {
        let mut operations = Vec::new();
        while self.queue().take(&mut operations).await {
            for operation in operations.drain(..) {
                match operation {
                    Operation::Append { id, batch, reply } => self.start_append(id, batch, reply),
                    Operation::Other(start) => start(&self),
                }
            }
        }
        self.closing.set();
        self.running.wait().await;
        if let Err(error) = self.storage.shutdown().await {
            let error = self.check_not_fenced().err().unwrap_or_else(|| Error::of_storage(error));
            lock(&self.shared.shutdown_error).get_or_insert(error);
        }
    }

    fn queue(&self) -> &Queue {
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

    fn log(&self, id: PartitionId) -> Result<Rc<Log>, Error> {
        let Some(log) = self.storage.log(id) else { unreachable!("a log with a handle is never removed") };
        log.corruption().map_or(Ok(log), |corruption| Err(Error::Corrupt(corruption)))
    }

    fn check_not_fenced(&self) -> Result<(), Error> {
        let failure = self.storage.volumes().iter().find_map(|volume| volume.failure());
        failure.map_or(Ok(()), |failure| Err(Error::Fenced(failure)))
    }

    /// Creates the log unless it exists.
    pub async fn open(&self, name: &TopicPartition, id: PartitionId) -> Result<(), Error> {
        let number = (id.topic.as_u128() as usize).wrapping_add(id.index as usize / self.shared.queues.len());
        let _creating = match self.storage.log(id) {
            Some(_) => None,
            None => Some(self.creating[number % EMBEDDED_CREATIONS_MAX].acquire(1).await),
        };
        // `create` would reset the retention of an existing log.
        if self.storage.log(id).is_none() {
            self.check_not_fenced()?;
            let options = Arc::new(self.shared.options.for_log(Retention::default()));
            self.storage.create(name, id, options).await.map_err(Error::of_storage)?;
            lock(&self.shared.catalog).insert(name, id);
        }
        self.log(id).map(drop)
    }

    /// Like [`spawn`](Self::spawn) for a durable append. Its future is large, and each layer around it would copy it.
    fn start_append(self: &Rc<Self>, id: PartitionId, batch: Bytes, reply: Reply<u64>) {
        let (shard, running, bytes) = (Rc::clone(self), self.running.enter(), batch.len());
        let task = async move {
            let appended = match shard.log(id).and_then(|log| check_no_open_transaction(&log).map(|()| log)) {
                Ok(log) => match log.append(batch).await {
                    Ok(appended) => Ok(appended.base_offset.cast_unsigned()),
                    // The append that meets the failure reports it like all later ones.
                    Err(error) => shard.check_not_fenced().and(Err(Error::of_append(error))),
                },
                Err(error) => Err(error),
            };
            shard.queue().release(bytes);
            reply.send(appended);
            drop(running);
        };
        self.io.spawn("append", task).detach();
    }

    pub async fn read(&self, id: PartitionId, offset: u64, max_bytes: usize) -> Result<Records, Error> {
        read::read(&self.log(id)?, offset, max_bytes).await
    }

    pub fn offsets(&self, id: PartitionId) -> Result<Range<u64>, Error> {
        let log = self.log(id)?;
        Ok(log.log_start().cast_unsigned()..log.high_watermark().cast_unsigned())
    }

    /// Waits until the log ends after `offset`. It gives up when the engine closes or the caller drops its side of `reply`.
    pub async fn wait_for(&self, id: PartitionId, offset: u64, reply: &Reply<u64>) -> Result<u64, Error> {
        let mut reached = pin!(self.wait_past(id, signed(offset)));
        let (mut closing, mut dropped) = (pin!(self.closing.wait()), pin!(reply.dropped()));
        poll_fn(|context| match reached.as_mut().poll(context) {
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
            let log = self.log(id)?;
            if log.last_stable_offset() > offset {
                return Ok(log.high_watermark().cast_unsigned());
            }
            check_no_open_transaction(&log)?;
            // A fenced directory gets no more records, and does not notify its logs.
            self.check_not_fenced()?;
            let appended = log.wait_past(offset, Isolation::Committed);
            let _elapsed = self.io.timeout(EMBEDDED_FAILURE_CHECK_INTERVAL, appended).await;
        }
    }

    pub fn set_retention(&self, id: PartitionId, retention: Retention) -> Result<(), Error> {
        self.log(id)?.set_options(Arc::new(self.shared.options.for_log(retention)));
        Ok(())
    }

    /// Advances the log start offset, and makes that durable.
    pub async fn delete_before(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        let log = self.log(id)?;
        self.check_not_fenced()?;
        let start = log.delete_records(signed(offset)).await.map_err(|error| error_at(offset, error))?;
        if log.durable_log_start() < start {
            log.volume().try_checkpointed().await?;
        }
        Ok(())
    }
}
