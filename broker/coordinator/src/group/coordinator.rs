//! The group coordinator of one shard: its slots, their memory accounting and timers, and the execution of the actions that the
//! state machines return. It makes no decisions about membership.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;

use thalweg_engine::id::PartitionId;
use thalweg_metadata::InternalTopic;
use thalweg_net::LogLimiter;
use thalweg_protocol::batch::BatchView;
use thalweg_protocol::coordinator::STRING_BYTES_MAX;
use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;
use thalweg_runtime::budget::{Charge, Claimant};
use thalweg_runtime::occupancy;

use super::classic::{Action, Clock, Group, Limits, Phase};
use super::error::GroupError;
use super::expiry;
use super::load::{self, Replay};
use super::response::{Response, Waiters, respond};
use super::transactional::PendingOffsets;
use super::write::{self, Effect};
use crate::bounds::{
    GROUP_MEMBER_BYTES_MAX, GROUP_MEMBERS_MAX, GROUPS_PER_SHARD_MAX, GROUPS_PER_YIELD, LOGGED_BYTES_MAX,
    REMOVED_MEMBERS_LOGGED_MAX,
};
use crate::offset::Offsets;
use crate::runtime::{
    CoordinatorRuntime, Dependencies, Partition, RecordSet, StateMachine, StoreError, Timer, Timers,
};

/// The service that coordinates groups.
pub type GroupCoordinator = CoordinatorRuntime<Groups>;

pub(super) type GroupPartition = Partition<Groups>;

/// The state that all partitions of a shard share.
pub struct Groups {
    timers: Timers<Slot>,
    pub(super) count: Cell<usize>,
    /// The memory of all groups and their offsets, including offsets that are being written.
    pub(super) offset_bytes: Charge,
    member_bytes: Charge,
    /// The bytes of all [long](occupancy) group ids.
    long_name_bytes: Cell<usize>,
    pub(super) waiters: Waiters,
}

/// The state of a partition besides its groups.
pub struct PartitionState {
    /// Topics that were deleted while the partition was loading.
    pub(super) deleted_topics: RefCell<HashSet<String>>,
    pub(super) pending: PendingOffsets,
}

/// One group: its membership and, independent of the type of group, its committed offsets.
pub struct Slot {
    pub(super) name: String,
    pub(super) group: RefCell<Group>,
    pub(super) offsets: RefCell<Offsets>,
    partition: PartitionId,
    timer: Timer,
}

impl AsRef<Timer> for Slot {
    fn as_ref(&self) -> &Timer {
        &self.timer
    }
}

impl Slot {
    /// Whether nothing is left of the group once `removed` of its offsets are gone.
    pub(super) fn is_empty_without(&self, removed: usize) -> bool {
        self.group.borrow().is_idle() && self.offsets.borrow().len() == removed
    }

    /// The memory that it takes, apart from its members.
    fn bytes(&self) -> usize {
        empty_group_bytes(&self.name) + self.offsets.borrow().bytes()
    }
}

fn empty_group_bytes(name: &str) -> usize {
    1536 + 2 * name.len()
}

impl StateMachine for Groups {
    const TOPIC: InternalTopic = InternalTopic::Offsets;
    const CONTENTS: &'static str = "offsets and group metadata";
    const CHECKS_MIN_ISR: bool = false;

    type Error = GroupError;
    type Slot = Slot;
    type PartitionState = PartitionState;
    type Replay = Replay;
    type Effect = Effect;

    fn partition_state(groups: &GroupCoordinator) -> PartitionState {
        PartitionState { deleted_topics: RefCell::default(), pending: PendingOffsets::new(&groups.budget) }
    }

    fn replay(replay: &mut Replay, batch: &BatchView<'_>, body: Option<&[u8]>) -> Result<(), String> {
        replay.apply(batch, body);
        Ok(())
    }

    async fn install(
        groups: &Rc<GroupCoordinator>,
        partition: &Rc<GroupPartition>,
        replay: Replay,
    ) -> String {
        load::install(groups, partition, replay).await
    }

    async fn unload(groups: &Rc<GroupCoordinator>, removed: Vec<Rc<GroupPartition>>) {
        for partition in removed {
            for slots in partition.all_slots().chunks(GROUPS_PER_YIELD) {
                for slot in slots {
                    groups.apply(&partition, slot, |group, clock, out| group.unload(clock, out));
                    groups.remove(&partition, slot);
                }
                groups.io.yield_now().await;
            }
        }
    }

    fn complete(
        groups: &Rc<GroupCoordinator>,
        partition: &Rc<GroupPartition>,
        effect: Effect,
        stored: Result<i64, StoreError>,
    ) {
        write::complete(groups, partition, effect, stored);
    }

    fn spawn_tasks(groups: &Rc<GroupCoordinator>) {
        groups.io.spawn("group timers", run_timers(Rc::clone(groups))).detach();
        groups.spawn_periodic(
            "group expiry",
            groups.config.groups.retention_check_interval,
            expiry::expire_all,
        );
    }
}

async fn run_timers(groups: Rc<GroupCoordinator>) {
    let tick = |slot: &Rc<Slot>| {
        if let Some(partition) = groups.known_partition(slot.partition) {
            groups.apply(&partition, slot, Group::tick);
        }
    };
    groups.state.timers.run(&groups.io, tick).await;
}

/// Rate-limits the log lines about groups that are not created.
static REFUSALS: LogLimiter = LogLimiter::new();

impl GroupCoordinator {
    /// Builds one shard's group coordinator. It loads nothing until [`start`](Self::start).
    pub fn new(dependencies: Dependencies) -> Rc<GroupCoordinator> {
        let groups = Groups {
            timers: Timers::new(),
            count: Cell::new(0),
            offset_bytes: Charge::new(&dependencies.budget.offsets),
            member_bytes: Charge::new(&dependencies.budget.members),
            long_name_bytes: Cell::new(0),
            waiters: Waiters::default(),
        };
        CoordinatorRuntime::register(dependencies, groups)
    }

    /// The partition of the offsets topic that stores `group`.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`] until FindCoordinator has created the topic.
    pub(crate) fn locate_group(&self, group: &str) -> Result<PartitionId, GroupError> {
        if group.len() > STRING_BYTES_MAX {
            return Err(GroupError::InvalidGroupId);
        }
        self.locate(group).ok_or(GroupError::NotCoordinator)
    }

    pub(super) fn limits(&self) -> Limits {
        let config = &self.config.groups;
        Limits {
            members_max: config.size_max.min(GROUP_MEMBERS_MAX),
            member_bytes_max: GROUP_MEMBER_BYTES_MAX,
            initial_delay: config.initial_rebalance_delay,
        }
    }

    pub(super) fn clock(&self) -> Clock {
        Clock { now: self.io.now(), wall_ms: self.io.wall_clock_ms() }
    }

    /// The group, which is created if it does not exist.
    ///
    /// # Errors
    /// [`GroupError::NotAvailable`] if the shard has reached a limit.
    pub(super) fn get_or_create(
        &self,
        partition: &GroupPartition,
        name: &str,
    ) -> Result<Rc<Slot>, GroupError> {
        if let Some(slot) = partition.slot(name) {
            return Ok(slot);
        }
        let now = self.io.recent();
        let cause = if self.state.count.get() >= GROUPS_PER_SHARD_MAX {
            format!("the shard has reached its limit of {GROUPS_PER_SHARD_MAX} groups. Delete unused groups.")
        } else if !occupancy::fits(self.state.long_name_bytes.get(), name.len()) {
            format!(
                "the shard has too many group ids longer than {USUAL_NAME_BYTES_MAX} bytes. Use a shorter group id."
            )
        } else if self.budget.offsets.admits(
            Claimant::New.with_name(name),
            empty_group_bytes(name),
            name,
            now,
        ) {
            return Ok(self.insert(partition, name, Group::new(self.limits()), Offsets::default()));
        } else {
            return Err(GroupError::NotAvailable);
        };
        if let Some(suppressed) = REFUSALS.due(cause.clone(), now) {
            tracing::error!(suppressed, "Failed to create group {name:.LOGGED_BYTES_MAX$}: {cause}");
        }
        Err(GroupError::NotAvailable)
    }

    /// Adds a group regardless of the limits.
    pub(super) fn insert(
        &self,
        partition: &GroupPartition,
        name: &str,
        group: Group,
        mut offsets: Offsets,
    ) -> Rc<Slot> {
        let state = &self.state;
        offsets.set_group_name_bytes(name.len());
        let (member_bytes, due) = (group.held_bytes(), group.due());
        let slot = Rc::new(Slot {
            name: name.to_owned(),
            group: RefCell::new(group),
            offsets: RefCell::new(offsets),
            partition: partition.id,
            timer: state.timers.create(),
        });
        state.long_name_bytes.set(state.long_name_bytes.get() + occupancy::long_bytes(name.len()));
        state.count.set(state.count.get() + 1);
        state.offset_bytes.replace_part(0, slot.bytes());
        state.member_bytes.replace_part(0, member_bytes);
        partition.slots.borrow_mut().insert(name.to_owned(), Rc::clone(&slot));
        state.timers.set(&slot, due);
        slot
    }

    /// Drops a group from memory.
    pub(super) fn remove(&self, partition: &GroupPartition, slot: &Rc<Slot>) {
        let state = &self.state;
        let mut slots = partition.slots.borrow_mut();
        if slots.get(&slot.name).is_some_and(|current| Rc::ptr_eq(current, slot)) {
            slots.remove(&slot.name);
            state.count.set(state.count.get() - 1);
            state.long_name_bytes.set(state.long_name_bytes.get() - occupancy::long_bytes(slot.name.len()));
            state.offset_bytes.replace_part(slot.bytes(), 0);
            state.member_bytes.replace_part(slot.group.borrow().held_bytes(), 0);
        }
        state.timers.set(slot, None);
    }

    /// Changes the offsets of a group and accounts for their memory.
    pub(super) fn update_offsets(&self, slot: &Slot, update: impl FnOnce(&mut Offsets)) {
        let mut offsets = slot.offsets.borrow_mut();
        let before = offsets.bytes();
        update(&mut offsets);
        self.state.offset_bytes.replace_part(before, offsets.bytes());
    }

    /// Applies an event to a group's state machine and executes the actions that it returns.
    pub(super) fn apply<R>(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        slot: &Rc<Slot>,
        event: impl FnOnce(&mut Group, Clock, &mut Vec<Action>) -> R,
    ) -> R {
        let mut actions = Vec::new();
        let (before, outcome) = {
            let mut group = slot.group.borrow_mut();
            let (phase, held) = (group.phase(), group.held_bytes());
            let outcome = event(&mut group, self.clock(), &mut actions);
            self.state.member_bytes.replace_part(held, group.held_bytes());
            (phase, outcome)
        };
        log_changes(slot, before, &actions);
        for action in actions {
            match action {
                Action::RespondToJoin(ticket, joined) => respond(self, ticket, Response::Join(joined)),
                Action::RespondToSync(ticket, synced) => respond(self, ticket, Response::Sync(synced)),
                Action::TimedOut(..) => (),
                Action::Store(id, metadata) => {
                    let mut records = RecordSet::default();
                    records.push_group(&slot.name, &metadata);
                    write::submit(
                        self,
                        partition,
                        None,
                        &records,
                        Effect::Group { slot: Rc::clone(slot), id },
                    );
                }
            }
        }
        let due = slot.group.borrow().due();
        self.state.timers.set(slot, due);
        outcome
    }
}

/// Logs what an operator needs to explain a rebalance: the members that timed out, and the new state.
fn log_changes(slot: &Slot, before: Phase, actions: &[Action]) {
    let mut removed = actions.iter().filter_map(|action| match action {
        Action::TimedOut(member, timeout) => Some((member, timeout)),
        _ => None,
    });
    for (member, timeout) in removed.by_ref().take(REMOVED_MEMBERS_LOGGED_MAX) {
        let member: String = member.chars().take(LOGGED_BYTES_MAX).collect();
        tracing::info!(group = slot.name, member, "Member has failed, removing it from the group: {timeout}");
    }
    let more = removed.count();
    if more > 0 {
        tracing::info!(group = slot.name, more, "More members have failed at the same time and are removed");
    }
    let group = slot.group.borrow();
    if group.phase() != before {
        let (before, after) = (before.name(), group.phase().name());
        let (generation, members) = (group.generation(), group.member_count());
        tracing::info!(group = slot.name, generation, members, "Group state changed: {before} -> {after}");
    }
}
