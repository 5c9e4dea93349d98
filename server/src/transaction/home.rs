//! One partition of the state topic, the transactional ids whose home it is, and the one way by which their records get into it.
//!
//! What arrives while a batch is being stored forms the next one, so that a hundred transactions at once cost one append.
//! Records are stored in the order in which they were given.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine::id::PartitionId;
use thalweg_engine::log::Log;
use thalweg_engine::reactor::sync::{OneshotReceiver, OneshotSender, OwnedPermit, Semaphore, oneshot};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::occupancy;

use super::{TRANSACTIONS_TOPIC, Transaction, TransactionError, load, overdue, record};
use crate::bounds::{
    GROUP_BATCH_BYTES, LOGGED_BYTES_MAX, TRANSACTION_WAIT_MAX, TRANSACTIONAL_IDS_PER_SHARD_MAX,
    USUAL_NAME_BYTES_MAX,
};
use crate::budget::{Charge, Claimant, MemoryBudget};
use crate::peers::Peers;
use crate::shard::ServerShard;
use thalweg_runtime::LogLimiter;

/// What one shard knows of transactions.
#[derive(Default)]
pub struct Transactions {
    homes: RefCell<HashMap<PartitionId, Rc<Home>>>,
    /// Ids of all homes.
    count: Cell<usize>,
    /// What their [long names](occupancy) take, bytes.
    long_id_bytes: Cell<usize>,
    /// Other brokers, which write markers.
    pub(super) leaders: Peers,
}

/// Whether the ids of a home are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Loading,
    Ready,
    /// The partition cannot be read; a line said why.
    Failed,
}

/// One transactional id in its home.
pub(super) struct Slot {
    pub id: String,
    pub state: RefCell<Transaction>,
    turn: Semaphore,
    _id_charge: Charge,
    partitions_charge: Charge,
}

/// What a transactional id takes in memory between its transactions.
fn id_bytes(id: &str) -> usize {
    512 + 2 * id.len()
}

/// What the partitions of a transaction take.
fn partition_bytes(transaction: &Transaction) -> usize {
    transaction.partitions.iter().map(|(topic, _)| 128 + topic.len()).sum()
}

/// Of the log lines about ids that are not created.
static REFUSALS: LogLimiter = LogLimiter::new();

impl Slot {
    pub fn new(id: &str, state: Transaction, budget: &MemoryBudget) -> Rc<Slot> {
        let (id_charge, partitions_charge) =
            (Charge::new(&budget.transactional_ids), Charge::new(&budget.open_transactions));
        id_charge.set(id_bytes(id));
        partitions_charge.set(partition_bytes(&state));
        let (id, state) = (id.to_owned(), RefCell::new(state));
        Rc::new(Slot { id, state, turn: Semaphore::new(1), _id_charge: id_charge, partitions_charge })
    }

    /// Replaces its state with one that is stored.
    pub fn set(&self, next: Transaction) {
        self.partitions_charge.set(partition_bytes(&next));
        self.state.replace(next);
    }

    /// Whether there is memory for the partitions of `next`. Transactions that have begun come first: their end frees memory.
    pub fn has_room_for(&self, shard: &ServerShard, next: &Transaction) -> bool {
        let held = self.partitions_charge.get();
        let claimant = if held == 0 { Claimant::New } else { Claimant::Established };
        let growth = partition_bytes(next).saturating_sub(held);
        shard.budget.open_transactions.admits(claimant, growth, &self.id, shard.io.recent())
    }

    /// Waits until whoever came before is done, which includes the end of a transaction.
    ///
    /// # Errors
    /// [`TransactionError::Concurrent`] when that takes too long: the client comes back.
    pub async fn turn(&self, shard: &ServerShard) -> Result<OwnedPermit, TransactionError> {
        if let Some(turn) = self.turn.try_acquire(1) {
            return Ok(turn);
        }
        let waited = shard.io.timeout(TRANSACTION_WAIT_MAX, self.turn.acquire(1)).await;
        waited.map_err(|_elapsed| TransactionError::Concurrent)
    }

    /// The turn, if nobody has it.
    pub fn free_turn(&self) -> Option<OwnedPermit> {
        self.turn.try_acquire(1)
    }
}

/// See the module.
pub(super) struct Home {
    pub log: Rc<Log>,
    pub readiness: Cell<Readiness>,
    slots: RefCell<HashMap<String, Rc<Slot>>>,
    queue: RefCell<VecDeque<Batch>>,
    writing: Cell<bool>,
}

struct Batch {
    records: BatchBuilder,
    waiting: Vec<OneshotSender<bool>>,
}

/// Says whether a record is stored.
pub(super) struct Stored(OneshotReceiver<bool>);

impl Stored {
    /// # Errors
    /// [`TransactionError::NotAvailable`]: a line said why.
    pub async fn done(self) -> Result<(), TransactionError> {
        match self.0.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(TransactionError::NotAvailable),
            // The server is ending.
            Err(_) => Err(TransactionError::NotCoordinator),
        }
    }
}

impl Transactions {
    /// The home of `partition`, which is this shard's; its ids begin to be read when it is first asked for.
    ///
    /// # Errors
    /// [`TransactionError::Loading`] until they are.
    pub(super) fn home(
        &self,
        shard: &Rc<ServerShard>,
        partition: PartitionId,
    ) -> Result<Rc<Home>, TransactionError> {
        let known = self.homes.borrow().get(&partition).cloned();
        let home = match known {
            Some(home) => home,
            None => {
                let log = shard
                    .replicas
                    .leader_log(partition)
                    .map_err(|_elsewhere| TransactionError::NotCoordinator)?;
                let home = Rc::new(Home {
                    log,
                    readiness: Cell::new(Readiness::Loading),
                    slots: RefCell::default(),
                    queue: RefCell::default(),
                    writing: Cell::new(false),
                });
                self.homes.borrow_mut().insert(partition, Rc::clone(&home));
                load::begin(shard, &home);
                home
            }
        };
        match home.readiness.get() {
            Readiness::Ready => Ok(home),
            Readiness::Loading => Err(TransactionError::Loading),
            Readiness::Failed => Err(TransactionError::NotCoordinator),
        }
    }

    pub(super) fn homes(&self) -> Vec<Rc<Home>> {
        self.homes.borrow().values().cloned().collect()
    }

    /// Whether this is still how the shard knows the home.
    pub(super) fn is_current(&self, home: &Rc<Home>) -> bool {
        let homes = self.homes.borrow();
        homes.get(&home.log.id()).is_some_and(|current| Rc::ptr_eq(current, home))
    }

    /// Forgets the homes of a state topic that has been deleted.
    pub(super) fn forget_stale(&self, shard: &ServerShard) {
        let topic = shard.metadata.image().topic(TRANSACTIONS_TOPIC).map(|topic| topic.id);
        self.homes.borrow_mut().retain(|partition, _| shard.replicas.is_coordinator(*partition, topic));
        let count = self.homes.borrow().values().map(|home| home.slots.borrow().len()).sum();
        self.count.set(count);
        let bytes = |home: &Rc<Home>| {
            home.slots.borrow().keys().map(|id| occupancy::long_bytes(id.len())).sum::<usize>()
        };
        self.long_id_bytes.set(self.homes.borrow().values().map(bytes).sum());
    }

    /// Whether a client may create this id.
    ///
    /// # Errors
    /// [`TransactionError::NotAvailable`] if not.
    pub(super) fn check_room(&self, shard: &ServerShard, id: &str) -> Result<(), TransactionError> {
        let now = shard.io.recent();
        let why = if self.count.get() >= TRANSACTIONAL_IDS_PER_SHARD_MAX {
            format!(
                "{TRANSACTIONAL_IDS_PER_SHARD_MAX} ids. A shorter transactional.id.expiration.ms makes room"
            )
        } else if !occupancy::fits(self.long_id_bytes.get(), id.len()) {
            format!("too many ids longer than {USUAL_NAME_BYTES_MAX} bytes. Use a shorter one")
        } else {
            let fits = shard.budget.transactional_ids.admits(
                Claimant::Established.with_name(id),
                id_bytes(id),
                id,
                now,
            );
            return if fits { Ok(()) } else { Err(TransactionError::NotAvailable) };
        };
        if let Some(suppressed) = REFUSALS.due(why.clone(), now) {
            tracing::error!(
                suppressed,
                "Transactional id {id:.LOGGED_BYTES_MAX$} is not created: this shard has {why}"
            );
        }
        Err(TransactionError::NotAvailable)
    }

    /// Puts an id into its home, unless it is there. No limit applies: a stored transaction that is left out would never end.
    pub(super) fn insert(&self, home: &Home, slot: Rc<Slot>) -> Rc<Slot> {
        if let Some(known) = home.slot(&slot.id) {
            return known;
        }
        self.count.set(self.count.get() + 1);
        self.long_id_bytes.set(self.long_id_bytes.get() + occupancy::long_bytes(slot.id.len()));
        home.slots.borrow_mut().insert(slot.id.clone(), Rc::clone(&slot));
        slot
    }

    pub(super) fn remove(&self, home: &Home, id: &str) {
        if home.slots.borrow_mut().remove(id).is_some() {
            self.count.set(self.count.get().saturating_sub(1));
            self.long_id_bytes.set(self.long_id_bytes.get().saturating_sub(occupancy::long_bytes(id.len())));
        }
    }
}

impl Home {
    pub fn slot(&self, id: &str) -> Option<Rc<Slot>> {
        self.slots.borrow().get(id).cloned()
    }

    pub fn slots(&self) -> Vec<Rc<Slot>> {
        self.slots.borrow().values().cloned().collect()
    }

    /// Gives a record to be stored behind all that were given before; without a state the id is forgotten.
    pub fn store(self: &Rc<Self>, shard: &Rc<ServerShard>, id: &str, state: Option<&Transaction>) -> Stored {
        let (key, value) = (record::encode_key(id), state.map(record::encode_value));
        let bytes = key.len() + value.as_ref().map_or(0, Vec::len);
        let (done, stored) = oneshot();
        let mut queue = self.queue.borrow_mut();
        if queue.back().is_none_or(|batch| batch.records.total_bytes() + bytes > GROUP_BATCH_BYTES) {
            queue.push_back(Batch { records: BatchBuilder::new(), waiting: Vec::new() });
        }
        if let Some(batch) = queue.back_mut() {
            batch.records.push(shard.io.wall_clock_ms(), Some(&key), value.as_deref(), &[]);
            batch.waiting.push(done);
        }
        drop(queue);
        if !self.writing.replace(true) {
            shard.io.spawn("transaction writer", Rc::clone(self).write_all(Rc::clone(shard))).detach();
        }
        Stored(stored)
    }

    async fn write_all(self: Rc<Self>, shard: Rc<ServerShard>) {
        loop {
            let next = self.queue.borrow_mut().pop_front();
            self.writing.set(next.is_some());
            let Some(Batch { records, waiting }) = next else { return };
            if let Err((in_sync, minimum)) = shard.replicas.check_min_isr(self.log.id()) {
                tracing::warn!(
                    partition = %self.log.name(),
                    "No transaction goes on: {in_sync} replicas are in sync, and min.insync.replicas={minimum}"
                );
                waiting.into_iter().for_each(|done| done.send(false));
                continue;
            }
            let stored = self.log.append(Bytes::from(records.build())).await;
            if let Err(error) = &stored {
                tracing::error!(partition = %self.log.name(), "Transactions cannot be stored: {error}");
            }
            let is_stored = match stored {
                Ok(appended) => {
                    let all = shard.replicas.wait_for_followers(self.log.id(), appended.last_offset).await;
                    all.inspect_err(|error| {
                        let partition = self.log.name();
                        tracing::warn!(%partition, "Other brokers do not have what transactions stored: {error}");
                    })
                    .is_ok()
                }
                Err(_) => false,
            };
            waiting.into_iter().for_each(|done| done.send(is_stored));
        }
    }
}

/// The leader of a partition of transactions' state is another broker, or this one, since now.
pub fn coordinate(shard: &Rc<ServerShard>, partition: PartitionId) {
    shard.transactions.forget_stale(shard);
    if shard.replicas.is_leader(partition) {
        // Asking is what starts it: transactions that are open have to end.
        let _loading = shard.transactions.home(shard, partition);
    }
}

/// Starts what a shard does for its transactions: reads those that are stored, and watches their time.
pub fn start(shard: &Rc<ServerShard>) {
    let partitions: Vec<_> = {
        let image = shard.metadata.image();
        let topic = image.topic(TRANSACTIONS_TOPIC);
        topic.map(|topic| topic.partition_ids().collect()).unwrap_or_default()
    };
    for partition in partitions.into_iter().filter(|partition| shard.owning_shard(*partition) == shard.id) {
        // Asking is what starts it.
        let _loading = shard.transactions.home(shard, partition);
    }
    shard.io.spawn("transaction timeouts", overdue::abort(Rc::clone(shard))).detach();
    shard.io.spawn("transaction expiry", overdue::expire(Rc::clone(shard))).detach();
}
