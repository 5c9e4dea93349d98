//! One share partition in memory, and the end of its life.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::share_state::ShareKey;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::{Isolation, Log};
use thalweg_engine::reactor::sync::{Latch, Semaphore, WaitGroup};

use super::SharePartitions;
use super::waiter::Waiter;
use crate::failure::Failure;
use crate::window::Window;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Loading,
    Active,
    /// It takes acknowledgements, but delivers nothing until the stored state is known to be its own still.
    Verifying,
    /// It serves no request, and leaves the table when its writes have ended. With a failure if it could not be loaded.
    Closed(Option<Failure>),
}

/// See the module.
pub(super) struct SharePartition {
    pub group: Arc<str>,
    pub key: ShareKey,
    pub log: Rc<Log>,
    pub phase: RefCell<Phase>,
    /// None until it is loaded.
    pub window: RefCell<Option<Window>>,
    /// The epochs with which it was loaded. They fence its updates.
    pub leader_epoch: i32,
    pub state_epoch: Cell<i32>,
    /// The last of the consecutive leader epochs in which this broker has led since then.
    led_until: Cell<i32>,
    /// The share coordinator has at least this start offset.
    pub stored_start: Cell<i64>,
    /// Of the newest session that has fetched from it.
    pub generation: Cell<u64>,
    pub last_fetched: Cell<Monotonic>,
    /// Held from the choice of an offset until the acquisition, so that two fetches do not wait for the disk for the same records.
    pub fetch_lock: Semaphore,
    /// Bytes per offset in the last read.
    pub record_bytes: Cell<usize>,
    pub waiters: RefCell<VecDeque<Waiter>>,
    /// The isolation with which a task watches the log for the waiters.
    pub watched: Cell<Option<Isolation>>,
    pub writes_dead_letters: Cell<bool>,
    /// The tasks that may still write its state.
    pub writers: WaitGroup,
    pub closed: Latch,
    /// Whether a sweep has found it closed and without writers. The next one removes it.
    pub was_swept: Cell<bool>,
    /// Set when it must also give up its dead letters: they are somebody else's now.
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

    /// Runs `work` on the window, also after it has been closed.
    pub(super) fn if_loaded<T>(&self, work: impl FnOnce(&mut Window) -> T) -> Option<T> {
        self.window.borrow_mut().as_mut().map(work)
    }

    pub(super) fn if_active<T>(&self, work: impl FnOnce(&mut Window) -> T) -> Option<T> {
        if self.is_active() { self.if_loaded(work) } else { None }
    }
}

impl SharePartitions {
    /// The log of a partition that this broker leads. A replica that was reassigned away while its broker had no session keeps
    /// its old role, and a ShareFetch has no leader epoch that would show that. The metadata does.
    pub(super) fn leader_log(&self, id: PartitionId) -> Result<Rc<Log>, ResponseError> {
        let (log, image) = (self.replicas.leader_log(id)?, self.metadata.image());
        let state = image.topic_by_id(id.topic).and_then(|topic| topic.state(id.index));
        let is_replaced = state
            .is_some_and(|state| state.leader != image.broker.id && state.leader_epoch > log.leader_epoch());
        if is_replaced { Err(ResponseError::NotLeaderOrFollower) } else { Ok(log) }
    }

    /// Fences `partition` unless this broker has led it without interruption since it was loaded. Returns whether it has.
    pub(super) fn check_leadership(self: &Rc<Self>, partition: &SharePartition) -> bool {
        let log = self.leader_log(partition.log.id());
        let is_same_log = log.is_ok_and(|log| Rc::ptr_eq(&log, &partition.log));
        // Between two consecutive epochs there is none in which another broker could have led.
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
            self.wake_all(partition);
        }
    }

    /// Closes `partition`, whose state in memory is void.
    pub(super) fn fence(self: &Rc<Self>, partition: &SharePartition) {
        partition.superseded.set();
        self.close(partition, None);
    }
}
