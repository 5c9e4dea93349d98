//! One share partition in memory, and how it is closed or fenced.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::share_state::ShareKey;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{Isolation, Log};
use thalweg_engine_core::reactor::sync::{Latch, Semaphore, WaitGroup};

use super::SharePartitions;
use super::waiter::Waiter;
use crate::failure::Failure;
use crate::window::Window;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Loading,
    Active,
    /// The share partition accepts acknowledgements, but delivers nothing until a read confirms that its
    /// stored state has not been reset.
    Verifying,
    /// The share partition serves no requests, and is removed once its writes have completed. Holds the
    /// failure if it could not be loaded.
    Closed(Option<Failure>),
}

/// The in-memory state of one group in one partition.
pub(super) struct SharePartition {
    pub group: Arc<str>,
    pub key: ShareKey,
    pub log: Rc<Log>,
    pub phase: RefCell<Phase>,
    /// None until the state is loaded.
    pub window: RefCell<Option<Window>>,
    /// The epochs with which the state was loaded. The share coordinator uses them to fence stale updates.
    pub leader_epoch: i32,
    pub state_epoch: Cell<i32>,
    /// The last leader epoch up to which this broker has led continuously since the load.
    led_until: Cell<i32>,
    /// A lower bound of the start offset that the share coordinator has stored.
    pub stored_start: Cell<i64>,
    /// The generation of the newest session that has fetched from this share partition.
    pub generation: Cell<u64>,
    pub last_fetched: Cell<Monotonic>,
    /// Held from choosing an offset until the records are acquired, so that two fetches do not read the same
    /// records from disk.
    pub fetch_lock: Semaphore,
    /// Bytes per offset in the last read.
    pub record_bytes: Cell<usize>,
    pub waiters: RefCell<VecDeque<Waiter>>,
    /// The isolation level of the task that watches the log for waiting fetches, if one runs.
    pub watched: Cell<Option<Isolation>>,
    /// The offset of the remote read that a task watches for the waiting fetches, if one does.
    pub watched_remote: Cell<Option<i64>>,
    pub writes_dead_letters: Cell<bool>,
    /// The tasks that may still write to the stored state.
    pub writers: WaitGroup,
    pub closed: Latch,
    /// Whether a sweep has found the share partition closed and without writers. The next sweep removes it.
    pub was_swept: Cell<bool>,
    /// Set when this instance must also stop writing dead letters, because it has been fenced or replaced.
    pub superseded: Latch,
}

impl SharePartition {
    pub(super) fn new(group: &Arc<str>, log: Rc<Log>, generation: u64, now: Monotonic) -> SharePartition {
        let (id, leader_epoch) = (log.id(), log.leader_epoch());
        SharePartition {
            group: Arc::clone(group),
            key: ShareKey {
                group: StrBytes::from_string(group.to_string()),
                topic: id.topic,
                partition: id.index,
            },
            log,
            phase: RefCell::new(Phase::Loading),
            window: RefCell::new(None),
            leader_epoch: leader_epoch.max(0),
            state_epoch: Cell::new(0),
            led_until: Cell::new(leader_epoch),
            stored_start: Cell::new(-1),
            generation: Cell::new(generation),
            last_fetched: Cell::new(now),
            fetch_lock: Semaphore::new(1),
            record_bytes: Cell::new(0),
            waiters: RefCell::default(),
            watched: Cell::new(None),
            watched_remote: Cell::new(None),
            writes_dead_letters: Cell::new(false),
            writers: WaitGroup::new(),
            closed: Latch::new(),
            was_swept: Cell::new(false),
            superseded: Latch::new(),
        }
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Active | Phase::Verifying)
    }

    pub(super) fn delivers(&self) -> bool {
        *self.phase.borrow() == Phase::Active
    }

    /// Runs `work` on the window if it is loaded, even after the share partition has been closed.
    pub(super) fn if_loaded<T>(&self, work: impl FnOnce(&mut Window) -> T) -> Option<T> {
        self.window.borrow_mut().as_mut().map(work)
    }

    pub(super) fn if_active<T>(&self, work: impl FnOnce(&mut Window) -> T) -> Option<T> {
        if self.is_active() { self.if_loaded(work) } else { None }
    }
}

impl SharePartitions {
    /// The log of a partition that this broker leads. The metadata is checked too: a replica that was
    /// reassigned away while its broker had no session keeps its old role, and a ShareFetch has no leader
    /// epoch that would reveal that.
    pub(super) fn leader_log(&self, id: PartitionId) -> Result<Rc<Log>, ResponseError> {
        let (log, image) = (self.replicas.leader_log(id)?, self.metadata.image());
        let state = image.partition_state(id);
        let is_replaced = state
            .is_some_and(|state| state.leader != image.broker.id && state.leader_epoch > log.leader_epoch());
        if is_replaced { Err(ResponseError::NotLeaderOrFollower) } else { Ok(log) }
    }

    /// Fences `partition` unless this broker has led it continuously since it was loaded. Returns false if it
    /// was fenced.
    pub(super) fn check_leadership(self: &Rc<Self>, partition: &SharePartition) -> bool {
        let log = self.leader_log(partition.log.id());
        let is_same_log = log.is_ok_and(|log| Rc::ptr_eq(&log, &partition.log));
        // If the leader epoch has advanced by at most one, no other broker can have led in between.
        let epoch = partition.log.leader_epoch();
        let leads = is_same_log && epoch <= partition.led_until.get().saturating_add(1);
        if leads {
            partition.led_until.set(epoch);
        } else {
            self.fence(partition);
        }
        leads
    }

    /// Stops serving from `partition`. The next fetch loads it again.
    pub(super) fn close(self: &Rc<Self>, partition: &SharePartition, failure: Option<Failure>) {
        if !partition.closed.is_set() {
            partition.phase.replace(Phase::Closed(failure));
            partition.closed.set();
            partition.wake_all();
        }
    }

    /// Closes `partition` because its in-memory state is stale.
    pub(super) fn fence(self: &Rc<Self>, partition: &SharePartition) {
        partition.superseded.set();
        self.close(partition, None);
    }
}
