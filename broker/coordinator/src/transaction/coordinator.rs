//! The transaction coordinator of one shard: its transactional ids, their locks and their memory accounting.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{OneshotReceiver, OneshotSender, OwnedPermit, Semaphore, oneshot};
use thalweg_metadata::InternalTopic;
use thalweg_net::{BrokerDirectory, Connector, Endpoint, LogLimiter, PeerPool};
use thalweg_protocol::batch::BatchView;
use thalweg_protocol::coordinator::transaction::encode_key;
use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;
use thalweg_runtime::budget::{Charge, Claimant, MemoryBudget};
use thalweg_runtime::occupancy;

use super::load::{self, Replay};
use super::state::{Transaction, TransactionError};
use super::verification::Verifications;
use super::{completion, expiry, record};
use crate::bounds::{
    LOGGED_BYTES_MAX, MARKERS_LATE_AFTER, TRANSACTION_LOCK_TIMEOUT, TRANSACTIONAL_IDS_PER_SHARD_MAX,
};
use crate::group::GroupCoordinator;
use crate::runtime::{
    CoordinatorRuntime, Dependencies, Partition, RecordSet, StateMachine, StoreError, Unavailable,
};

/// The service that coordinates transactions.
pub type TransactionCoordinator = CoordinatorRuntime<Transactions>;

pub(super) type TransactionPartition = Partition<Transactions>;

/// The state that all partitions of a shard share.
pub struct Transactions {
    /// The group coordinator, which is notified of markers in the offsets topic.
    pub(super) groups: Rc<GroupCoordinator>,
    connector: Arc<Connector>,
    /// Connections for WriteTxnMarkers.
    pub(super) leaders: PeerPool,
    /// Connections for AddPartitionsToTxn. They are separate so that slow markers do not delay producers.
    pub(super) coordinators: PeerPool,
    pub(super) verifications: Verifications,
    /// See [`pause_completions`](TransactionCoordinator::pause_completions).
    pub(super) completions: Semaphore,
    /// See [`leave_to_cluster`](TransactionCoordinator::leave_to_cluster).
    pub(super) left_cluster_ms: Cell<i64>,
    count: Cell<usize>,
    /// The bytes of all [long](occupancy) transactional ids.
    long_id_bytes: Cell<usize>,
}

/// One transactional id.
pub struct Slot {
    pub(super) id: String,
    pub(super) state: RefCell<Transaction>,
    lock: Semaphore,
    _id_charge: Charge,
    partitions_charge: Charge,
}

/// The memory of a transactional id between its transactions.
fn id_bytes(id: &str) -> usize {
    512 + 2 * id.len()
}

/// The memory of a transaction's partitions.
fn partition_bytes(transaction: &Transaction) -> usize {
    transaction.partitions.iter().map(|(topic, _)| 128 + topic.len()).sum()
}

impl Slot {
    fn new(id: &str, state: Transaction, budget: &MemoryBudget) -> Slot {
        let (id_charge, partitions_charge) =
            (Charge::new(&budget.transactional_ids), Charge::new(&budget.open_transactions));
        id_charge.set(id_bytes(id));
        partitions_charge.set(partition_bytes(&state));
        let (id, state) = (id.to_owned(), RefCell::new(state));
        Slot { id, state, lock: Semaphore::new(1), _id_charge: id_charge, partitions_charge }
    }

    /// Replaces the in-memory state with `next`, which has been stored in the log.
    pub(super) fn set(&self, next: Transaction) {
        self.partitions_charge.set(partition_bytes(&next));
        self.state.replace(next);
    }

    /// Whether the budget admits the partitions of `next`. Ongoing transactions have priority, because their end frees memory.
    pub(super) fn has_room_for(&self, transactions: &TransactionCoordinator, next: &Transaction) -> bool {
        let held = self.partitions_charge.get();
        let claimant = if held == 0 { Claimant::New } else { Claimant::Established };
        let growth = partition_bytes(next).saturating_sub(held);
        transactions.budget.open_transactions.admits(claimant, growth, &self.id, transactions.io.cached_now())
    }

    /// Waits for earlier requests, and for the markers of the previous transaction.
    ///
    /// # Errors
    /// [`TransactionError::Concurrent`] after a timeout. The client retries.
    pub(super) async fn lock(&self, io: &Io) -> Result<OwnedPermit, TransactionError> {
        self.lock_within(io, TRANSACTION_LOCK_TIMEOUT).await
    }

    /// As [`lock`](Self::lock), but it waits for markers only until [`MARKERS_LATE_AFTER`] has passed since the decision.
    pub(super) async fn lock_unless_markers_are_late(
        &self,
        io: &Io,
    ) -> Result<OwnedPermit, TransactionError> {
        let Transaction { phase, updated_ms, .. } = *self.state.borrow();
        let age =
            Duration::from_millis(io.wall_clock_ms().saturating_sub(updated_ms).try_into().unwrap_or(0));
        let timeout = if phase.is_prepared() {
            MARKERS_LATE_AFTER.saturating_sub(age)
        } else {
            TRANSACTION_LOCK_TIMEOUT
        };
        self.lock_within(io, timeout).await
    }

    async fn lock_within(&self, io: &Io, timeout: Duration) -> Result<OwnedPermit, TransactionError> {
        if let Some(lock) = self.try_lock() {
            return Ok(lock);
        }
        let waited = io.timeout(timeout, self.lock.acquire(1)).await;
        waited.map_err(|_elapsed| TransactionError::Concurrent)
    }

    pub(super) fn try_lock(&self) -> Option<OwnedPermit> {
        self.lock.try_acquire(1)
    }
}

/// A write that has been queued.
pub(super) struct Stored(OneshotReceiver<Result<i64, StoreError>>);

impl Stored {
    /// Waits until the write is stored.
    ///
    /// # Errors
    /// [`TransactionError::NotAvailable`] if the write failed. The cause has been logged.
    pub(super) async fn wait(self) -> Result<(), TransactionError> {
        match self.0.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(TransactionError::NotAvailable),
            // The broker is shutting down.
            Err(_) => Err(TransactionError::NotCoordinator),
        }
    }
}

impl From<Unavailable> for TransactionError {
    fn from(error: Unavailable) -> TransactionError {
        match error {
            Unavailable::Loading => TransactionError::Loading,
            Unavailable::NotCoordinator => TransactionError::NotCoordinator,
            Unavailable::NotAvailable => TransactionError::NotAvailable,
        }
    }
}

impl StateMachine for Transactions {
    const TOPIC: InternalTopic = InternalTopic::Transactions;
    const CONTENTS: &'static str = "transaction metadata";
    const CHECKS_MIN_ISR: bool = true;

    type Error = TransactionError;
    type Slot = Slot;
    type PartitionState = ();
    type Replay = Replay;
    type Effect = OneshotSender<Result<i64, StoreError>>;

    fn partition_state(_: &TransactionCoordinator) {}

    fn replay(replay: &mut Replay, batch: &BatchView<'_>, body: Option<&[u8]>) -> Result<(), String> {
        replay.apply(batch, body)
    }

    async fn install(
        transactions: &Rc<TransactionCoordinator>,
        partition: &Rc<TransactionPartition>,
        replay: Replay,
    ) -> String {
        load::install(transactions, partition, replay).await
    }

    /// Recomputes the counters from the remaining partitions, because a request in flight may still add an id
    /// to one that has been unloaded.
    async fn unload(transactions: &Rc<TransactionCoordinator>, _removed: Vec<Rc<TransactionPartition>>) {
        let (mut count, mut long_id_bytes) = (0, 0);
        for partition in transactions.partitions() {
            let slots = partition.slots.borrow();
            count += slots.len();
            long_id_bytes += slots.keys().map(|id| occupancy::long_bytes(id.len())).sum::<usize>();
        }
        transactions.state.count.set(count);
        transactions.state.long_id_bytes.set(long_id_bytes);
    }

    fn complete(
        _: &Rc<TransactionCoordinator>,
        _: &Rc<TransactionPartition>,
        done: Self::Effect,
        stored: Result<i64, StoreError>,
    ) {
        done.send(stored);
    }

    fn spawn_tasks(transactions: &Rc<TransactionCoordinator>) {
        let config = &transactions.config.transactions;
        transactions.spawn_periodic("transaction timeouts", config.abort_interval, expiry::abort_timed_out);
        transactions.spawn_periodic("transaction expiry", config.expiry_interval, expiry::remove_expired);
    }
}

impl BrokerDirectory for TransactionCoordinator {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.state.connector
    }

    fn local_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.metadata.image().endpoint(broker, self.config.inter_broker_listener).cloned()
    }
}

/// Rate-limits the log lines about ids that are not created.
static REFUSALS: LogLimiter = LogLimiter::new();

impl TransactionCoordinator {
    /// Builds one shard's transaction coordinator. It loads nothing until [`start`](Self::start).
    pub fn new(
        dependencies: Dependencies,
        groups: Rc<GroupCoordinator>,
        connector: Arc<Connector>,
    ) -> Rc<TransactionCoordinator> {
        let transactions = Transactions {
            groups,
            connector,
            leaders: PeerPool::default(),
            coordinators: PeerPool::default(),
            verifications: Verifications::default(),
            completions: Semaphore::new(completion::PERMITS),
            left_cluster_ms: Cell::new(i64::MIN),
            count: Cell::new(0),
            long_id_bytes: Cell::new(0),
        };
        CoordinatorRuntime::register(dependencies, transactions)
    }

    /// Checks that a client may create the transactional id.
    ///
    /// # Errors
    /// [`TransactionError::NotAvailable`] if the shard has reached a limit.
    pub(super) fn check_room(&self, id: &str) -> Result<(), TransactionError> {
        let now = self.io.cached_now();
        let cause = if self.state.count.get() >= TRANSACTIONAL_IDS_PER_SHARD_MAX {
            format!(
                "the shard has reached its limit of {TRANSACTIONAL_IDS_PER_SHARD_MAX} ids. Lower transactional.id.expiration.ms."
            )
        } else if !occupancy::fits(self.state.long_id_bytes.get(), id.len()) {
            format!(
                "the shard has too many ids longer than {USUAL_NAME_BYTES_MAX} bytes. Use a shorter transactional.id."
            )
        } else {
            let claimant = Claimant::Established.with_name(id);
            let fits = self.budget.transactional_ids.admits(claimant, id_bytes(id), id, now);
            return if fits { Ok(()) } else { Err(TransactionError::NotAvailable) };
        };
        if let Some(suppressed) = REFUSALS.due(cause.clone(), now) {
            tracing::error!(
                event = "transactional_id_creation_failed",
                suppressed,
                "Failed to create transactional id {id:.LOGGED_BYTES_MAX$}: {cause}"
            );
        }
        Err(TransactionError::NotAvailable)
    }

    /// Adds an id unless it exists. No limit applies: a stored transaction that is skipped would never end.
    pub(super) fn insert(
        &self,
        partition: &TransactionPartition,
        id: &str,
        transaction: Transaction,
    ) -> Rc<Slot> {
        if let Some(existing) = partition.slot(id) {
            return existing;
        }
        let (state, slot) = (&self.state, Rc::new(Slot::new(id, transaction, &self.budget)));
        state.count.set(state.count.get() + 1);
        state.long_id_bytes.set(state.long_id_bytes.get() + occupancy::long_bytes(id.len()));
        partition.slots.borrow_mut().insert(id.to_owned(), Rc::clone(&slot));
        slot
    }

    pub(super) fn remove(&self, partition: &TransactionPartition, id: &str) {
        let state = &self.state;
        if partition.slots.borrow_mut().remove(id).is_some() {
            state.count.set(state.count.get().saturating_sub(1));
            state
                .long_id_bytes
                .set(state.long_id_bytes.get().saturating_sub(occupancy::long_bytes(id.len())));
        }
    }

    /// Queues a write without records, which completes once the in-sync replicas have all that the load has replayed.
    pub(super) fn barrier(self: &Rc<Self>, partition: &Rc<TransactionPartition>) -> Stored {
        let (done, stored) = oneshot();
        partition.write(self, None, &RecordSet::default(), done);
        Stored(stored)
    }

    /// Queues the record of a transactional id behind all earlier ones. Without a state it is a tombstone.
    pub(super) fn store(
        self: &Rc<Self>,
        partition: &Rc<TransactionPartition>,
        id: &str,
        state: Option<&Transaction>,
    ) -> Stored {
        let mut records = RecordSet::default();
        let key = |out: &mut Vec<u8>| encode_key(out, id);
        let is_flexible = self.metadata.image().feature_level(thalweg_metadata::feature::TRANSACTION) >= 1;
        match state {
            Some(state) => records.push(key, |out| record::encode_value(out, state, is_flexible)),
            None => records.push_tombstone(key),
        }
        let (done, stored) = oneshot();
        partition.write(self, None, &records, done);
        Stored(stored)
    }
}
