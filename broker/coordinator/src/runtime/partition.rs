//! One partition of an internal topic: its slots, and the only path by which records get into its log.
//!
//! Records that arrive while a batch is being stored form the next batch, so a hundred concurrent commits cost one append.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_core::error::{AppendError, ProduceError, Rejection};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{AppendOptions, Log, Origin, VerificationGuard};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::record::compress_batch;
use thalweg_protocol::batch::{BatchBuilder, Codec, HEADER_BYTES};

use super::{CoordinatorRuntime, RecordSet, StateMachine, load};
use crate::bounds::{BATCH_BYTES, COMPRESSED_RECORD_SET_BYTES_MAX, DEFERRED_LINGER_MAX, RETRY_BACKOFF_MIN};
use crate::producer::Producer;

/// The state of a partition's load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadState {
    Loading,
    Ready,
    /// The log cannot be replayed. The cause has been logged.
    Failed,
}

/// Why records are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the records exceed max.message.bytes or segment.bytes of the internal topic")]
    TooLarge,
    #[error("the internal topic has been deleted")]
    Deleted,
    #[error("the records could not be written or replicated")]
    Storage,
    #[error("the log rejected the records: the producer's transaction has ended")]
    Rejected,
}

impl From<&AppendError> for StoreError {
    fn from(error: &AppendError) -> StoreError {
        match error {
            AppendError::Rejected(Rejection::TooLarge { .. }) => StoreError::TooLarge,
            AppendError::Removed => StoreError::Deleted,
            AppendError::Rejected(_) => StoreError::Rejected,
            _ => StoreError::Storage,
        }
    }
}

/// The producer in whose transaction records are written.
#[derive(Clone, Copy)]
pub(crate) struct TransactionalWriter {
    pub producer: Producer,
    /// The verification guard.
    pub guard: Option<VerificationGuard>,
}

/// One partition of an internal topic: its slots and its write queue.
pub struct Partition<S: StateMachine> {
    pub(crate) id: PartitionId,
    pub(crate) log: Rc<Log>,
    /// See [`AppendOptions::must_fit_segment`].
    must_fit_segment: bool,
    codec: Codec,
    pub(crate) load_state: Cell<LoadState>,
    /// The slots, by group id or transactional id.
    pub(crate) slots: RefCell<HashMap<String, Rc<S::Slot>>>,
    pub(crate) state: S::PartitionState,
    queue: RefCell<VecDeque<Batch<S::Effect>>>,
    /// Whether a task is draining the queue.
    is_writing: Cell<bool>,
    /// A write has failed, and the partition must be reloaded. See [`fail`](Self::fail).
    has_failed: Cell<bool>,
    /// The offset up to which the load has replayed the log.
    pub(super) loaded_end: Cell<i64>,
}

struct Batch<E> {
    records: BatchBuilder,
    effects: Vec<E>,
    /// A transactional batch holds a single record set.
    writer: Option<TransactionalWriter>,
    /// The batch has no records, only barriers.
    is_empty: bool,
}

impl<S: StateMachine> Partition<S> {
    pub(super) fn new(
        id: PartitionId,
        log: Rc<Log>,
        must_fit_segment: bool,
        codec: Codec,
        state: S::PartitionState,
    ) -> Partition<S> {
        let (slots, queue, is_writing, has_failed, loaded_end) = Default::default();
        let load_state = Cell::new(LoadState::Loading);
        Partition {
            id,
            log,
            must_fit_segment,
            codec,
            load_state,
            slots,
            state,
            queue,
            is_writing,
            has_failed,
            loaded_end,
        }
    }

    /// Call this from [`StateMachine::complete`] when a write has failed whose change is in memory already. The partition stops
    /// serving, all queued writes fail without reaching the log, and the runtime unloads it and loads it again.
    pub(crate) fn fail(&self) {
        self.abandon();
        self.load_state.set(LoadState::Loading);
    }

    /// Fails all writes that have not begun.
    pub(super) fn abandon(&self) {
        self.has_failed.set(true);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Whether the load has replayed records that a failover could still lose. A barrier waits for them.
    pub(crate) fn has_unreplicated_load(&self) -> bool {
        self.log.high_watermark().get() < self.loaded_end.get()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.load_state.get() == LoadState::Ready
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.load_state.get() == LoadState::Loading
    }

    pub(crate) fn slot(&self, key: &str) -> Option<Rc<S::Slot>> {
        self.slots.borrow().get(key).cloned()
    }

    /// A snapshot of the slots, which the caller may hold across an await.
    pub(crate) fn all_slots(&self) -> Vec<Rc<S::Slot>> {
        self.slots.borrow().values().cloned().collect()
    }

    /// The largest batch that the log accepts.
    pub(crate) fn message_bytes_max(&self) -> usize {
        let options = self.log.options();
        let segment_bytes = if self.must_fit_segment { options.segment_bytes } else { u32::MAX };
        options.message_bytes_max.min(segment_bytes) as usize
    }

    /// The largest [`RecordSet::batch_bytes`] that the log is sure to accept.
    pub(crate) fn record_set_bytes_max(&self) -> usize {
        self.message_bytes_max().saturating_sub(HEADER_BYTES)
    }

    /// The largest [`RecordSet::batch_bytes`] that the log may accept, if they compress well enough.
    pub(crate) fn compressible_bytes_max(&self) -> usize {
        match self.codec {
            Codec::None => self.record_set_bytes_max(),
            _ => self.record_set_bytes_max().max(COMPRESSED_RECORD_SET_BYTES_MAX),
        }
    }

    /// Queues `records` behind all earlier ones. [`StateMachine::complete`] gets `effect` when they are stored or have failed.
    ///
    /// A write without records is a barrier: it completes after all earlier ones, and needs no append of its own.
    pub(crate) fn write(
        self: &Rc<Self>,
        runtime: &Rc<CoordinatorRuntime<S>>,
        writer: Option<TransactionalWriter>,
        records: &RecordSet,
        effect: S::Effect,
    ) {
        let batch_bytes_max = self.message_bytes_max().min(BATCH_BYTES);
        let fits = |batch: &Batch<S::Effect>| {
            let is_shared = batch.writer.is_none() && writer.is_none();
            is_shared && batch.records.total_bytes() + records.batch_bytes() <= batch_bytes_max
        };
        let mut queue = self.queue.borrow_mut();
        if !queue.back().is_some_and(fits) {
            queue.push_back(Batch::new(writer));
        }
        if let Some(batch) = queue.back_mut() {
            records.append_to(&mut batch.records, runtime.io.wall_clock_ms());
            batch.is_empty &= records.is_empty();
            batch.effects.push(effect);
        }
        drop(queue);
        if !self.is_writing.replace(true) {
            runtime.io.spawn("coordinator writer", Rc::clone(self).drain(Rc::clone(runtime))).detach();
        }
    }

    async fn drain(self: Rc<Self>, runtime: Rc<CoordinatorRuntime<S>>) {
        let had_failed = self.has_failed();
        while let Some(Batch { records, effects, writer, is_empty }) = self.next_batch(&runtime).await {
            let stored = if self.has_failed() {
                Err(StoreError::Storage)
            } else if is_empty {
                self.confirm_load(&runtime).await
            } else {
                self.store(&runtime, records, writer).await
            };
            for effect in effects {
                S::complete(&runtime, &self, effect, stored);
            }
        }
        if self.has_failed() && !had_failed {
            load::reload(&runtime, self).await;
        }
    }

    /// Waits until the in-sync replicas have all records that the load has replayed. There is no batch, so
    /// the base offset is -1.
    async fn confirm_load(&self, runtime: &CoordinatorRuntime<S>) -> Result<i64, StoreError> {
        if self.has_unreplicated_load() {
            let replicated = runtime.replicas.wait_for_followers(self.id, self.loaded_end.get() - 1).await;
            replicated.map_err(|_timed_out_or_deposed| StoreError::Storage)?;
        }
        Ok(-1)
    }

    /// Takes the next batch to write. It lingers while heartbeats are deferred: a burst of them runs one at a
    /// time, and would otherwise cause a durable write for every few.
    async fn next_batch(&self, runtime: &CoordinatorRuntime<S>) -> Option<Batch<S::Effect>> {
        let is_filling = self.queue.borrow().len() == 1;
        if S::HAS_DEFERRED_REQUESTS && is_filling && runtime.io.has_deferred() {
            let _elapsed = runtime.io.timeout(DEFERRED_LINGER_MAX, runtime.io.defer()).await;
        }
        let batch = self.queue.borrow_mut().pop_front();
        self.is_writing.set(batch.is_some());
        batch
    }

    /// Appends a batch and waits until the in-sync replicas have it. Returns its base offset.
    async fn store(
        &self,
        runtime: &CoordinatorRuntime<S>,
        records: BatchBuilder,
        writer: Option<TransactionalWriter>,
    ) -> Result<i64, StoreError> {
        let contents = S::CONTENTS;
        if S::CHECKS_MIN_ISR
            && let Err((in_sync, minimum)) = runtime.replicas.check_min_isr(self.id)
        {
            if let Some(suppressed) = runtime.failure_due("min ISR") {
                tracing::warn!(
                    partition = %self.log.name(),
                    suppressed,
                    "Failed to write {contents}: the ISR has {in_sync} replicas, fewer than min.insync.replicas={minimum}. Bring the \
                     other replicas back."
                );
            }
            return Err(StoreError::Storage);
        }
        let origin = writer.map_or(Origin::Producer(None), |writer| Origin::Group(writer.guard));
        let mut options = AppendOptions::DEFAULT;
        options.must_fit_segment = self.must_fit_segment;
        let batch = self.encode(&runtime.io, records).await?;
        let append = self.log.append_with(origin, Bytes::from(batch), &options);
        let appended = match runtime
            .replicas
            .while_leading(self.id, append)
            .await
            .map_err(|_deposed| StoreError::Storage)?
        {
            Ok(appended) => appended,
            Err(ProduceError { error, .. }) => return Err(self.append_failed(runtime, &error).await),
        };
        if let Err(error) = runtime.replicas.wait_for_followers(self.id, appended.last_offset).await {
            if let Some(suppressed) = runtime.failure_due("replication") {
                tracing::warn!(partition = %self.log.name(), suppressed, "Failed to replicate {contents} to the in-sync replicas: {error}");
            }
            return Err(StoreError::Storage);
        }
        Ok(appended.base_offset)
    }

    /// Reports a failed append. A failure of the disk is held back for a moment, because some clients join their group again
    /// without a backoff.
    async fn append_failed(&self, runtime: &CoordinatorRuntime<S>, error: &AppendError) -> StoreError {
        let failure = StoreError::from(error);
        if let Some(suppressed) = runtime.failure_due(&failure.to_string()) {
            tracing::error!(event = "coordinator_write_failed", partition = %self.log.name(), suppressed, "Failed to write {}: {error}", S::CONTENTS);
        }
        // Only the last batch waits, so that the delays of a long queue do not add up.
        if failure == StoreError::Storage && self.queue.borrow().is_empty() {
            runtime.io.sleep(RETRY_BACKOFF_MIN).await;
        }
        failure
    }

    /// The batch in the topic's codec. One that only fits uncompressed stays so, because its writer has relied on that size.
    async fn encode(&self, io: &Io, records: BatchBuilder) -> Result<Vec<u8>, StoreError> {
        let plain = records.build();
        if self.codec == Codec::None {
            return Ok(plain);
        }
        let compressed = compress_batch(io, &plain, self.codec).await.map_err(|error| {
            tracing::error!(event = "coordinator_write_failed", partition = %self.log.name(), "Failed to write {}: {error}", S::CONTENTS);
            StoreError::Storage
        })?;
        let fits = |batch: &Vec<u8>| batch.len() <= self.message_bytes_max();
        [compressed, plain].into_iter().find(fits).ok_or(StoreError::TooLarge)
    }
}

impl<E> Batch<E> {
    fn new(writer: Option<TransactionalWriter>) -> Batch<E> {
        let records = match writer {
            Some(TransactionalWriter { producer, .. }) => {
                BatchBuilder::new().producer(producer.id, producer.epoch, 0).transactional()
            }
            None => BatchBuilder::new(),
        };
        Batch { records, effects: Vec::new(), writer, is_empty: true }
    }
}
