//! The group coordinator of one shard: its slots, their memory accounting and timers, and the execution of the actions that
//! classic groups return. It makes no decisions about membership.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::InternalTopic;
use thalweg_net::LogLimiter;
use thalweg_protocol::batch::BatchView;
use thalweg_protocol::coordinator::STRING_BYTES_MAX;
use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;
use thalweg_runtime::budget::{Charge, Claimant};
use thalweg_runtime::occupancy;

use super::classic::{self, Action, Clock, Limits, Phase};
use super::error::GroupError;
use super::expiry;
use super::load::{self, Replay};
use super::response::{Response, Waiters, respond};
use super::slot::{Group, Kind, Slot, empty_group_bytes};
use super::topics::ImageVersions;
use super::transactional::PendingOffsets;
use super::unsupported::UnsupportedGroup;
use super::write::{self, Effect};
use crate::ShareCoordinator;
use crate::bounds::{
    GROUP_MEMBER_BYTES_MAX, GROUP_MEMBERS_MAX, GROUPS_PER_SHARD_MAX, GROUPS_PER_YIELD, LOGGED_BYTES_MAX,
    REMOVED_MEMBERS_LOGGED_MAX,
};
use crate::offset::Offsets;
use crate::runtime::{
    CoordinatorRuntime, Dependencies, Partition, RecordSet, StateMachine, StoreError, Timers,
};

/// The service that coordinates groups.
pub type GroupCoordinator = CoordinatorRuntime<Groups>;

pub(super) type GroupPartition = Partition<Groups>;

/// The state that all partitions of a shard share.
pub struct Groups {
    pub(super) timers: Timers<Slot>,
    pub(super) count: Cell<usize>,
    /// The memory of all groups and their offsets, including offsets that are being written.
    pub(super) offset_bytes: Charge,
    pub(super) member_bytes: Charge,
    /// The bytes of all [long](occupancy) group ids.
    long_name_bytes: Cell<usize>,
    pub(super) waiters: Waiters,
    pub(super) images: ImageVersions,
    /// The number of new generations and group epochs since startup, by [`Kind`].
    pub(super) rebalances: [Cell<u64>; Kind::ALL.len()],
    pub(super) share_state: Rc<ShareCoordinator>,
    /// The topics of each deletion that has not queued all its tombstones yet.
    pub(super) deletions: RefCell<Vec<Weak<Arc<HashSet<String>>>>>,
}

/// The state of a partition besides its groups.
pub struct PartitionState {
    /// Topics that were deleted while the partition was loading.
    pub(super) deleted_topics: RefCell<HashSet<String>>,
    pub(super) pending: PendingOffsets,
    pub(super) unsupported: RefCell<BTreeMap<String, UnsupportedGroup>>,
}

impl PartitionState {
    /// Whether the log has records about the group that this broker does not understand, such as those of a streams group.
    pub(super) fn has_unknown_records(&self, group: &str) -> bool {
        self.unsupported.borrow().contains_key(group)
    }
}

impl StateMachine for Groups {
    const TOPIC: InternalTopic = InternalTopic::Offsets;
    const CONTENTS: &'static str = "offsets and group metadata";
    const CHECKS_MIN_ISR: bool = false;
    const HAS_DEFERRED_REQUESTS: bool = true;

    type Error = GroupError;
    type Slot = Slot;
    type PartitionState = PartitionState;
    type Replay = Replay;
    type Effect = Effect;

    fn partition_state(groups: &GroupCoordinator) -> PartitionState {
        PartitionState {
            deleted_topics: RefCell::default(),
            unsupported: RefCell::default(),
            pending: PendingOffsets::new(&groups.budget),
        }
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
                    groups.unload_group(&partition, slot);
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
        if let Some(partition) = groups.known_partition(slot.partition)
            // The slot may belong to an earlier load of the partition, which is still being unloaded.
            && partition.slot(&slot.name).is_some_and(|current| Rc::ptr_eq(&current, slot))
        {
            groups.tick(&partition, slot);
        }
    };
    groups.state.timers.run(&groups.io, tick).await;
}

/// Rate-limits the log lines about groups that are not created.
static REFUSALS: LogLimiter = LogLimiter::new();

impl GroupCoordinator {
    /// Builds one shard's group coordinator. It loads nothing until [`start`](Self::start).
    pub fn new(dependencies: Dependencies, share_state: Rc<ShareCoordinator>) -> Rc<GroupCoordinator> {
        let groups = Groups {
            timers: Timers::new(),
            count: Cell::new(0),
            offset_bytes: Charge::new(&dependencies.budget.offsets),
            member_bytes: Charge::new(&dependencies.budget.members),
            long_name_bytes: Cell::new(0),
            waiters: Waiters::default(),
            images: ImageVersions::default(),
            rebalances: Default::default(),
            share_state,
            deletions: RefCell::default(),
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
        let now = self.io.cached_now();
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
            let group = Group::Classic(classic::Group::new(self.limits()));
            return Ok(self.insert(partition, name, group, Offsets::default()));
        } else {
            return Err(GroupError::NotAvailable);
        };
        if let Some(suppressed) = REFUSALS.due(cause.clone(), now) {
            tracing::error!(
                event = "group_creation_failed",
                suppressed,
                "Failed to create group {name:.LOGGED_BYTES_MAX$}: {cause}"
            );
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
            offsets_version: Cell::new(0),
            partition: partition.id,
            timer: state.timers.create(),
            unstored: Cell::new(0),
            conversions: Cell::new(0),
            changed_ms: Cell::new(0),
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

    /// Removes a group from memory. A task that still holds its slot finds a dead classic group.
    fn unload_group(self: &Rc<Self>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
        if slot.kind() == Kind::Classic {
            let _classic = self.apply(partition, slot, classic::Group::unload);
        } else {
            let mut dead = classic::Group::new(self.limits());
            dead.unload(self.clock(), &mut Vec::new());
            let group = slot.group.replace(Group::Classic(dead));
            self.state.member_bytes.replace_part(group.held_bytes(), 0);
            let (kind, epoch, members) = (group.kind().name(), group.epoch(), group.member_count());
            tracing::info!(group = slot.name, kind, epoch, members, "Unloading group metadata");
        }
        self.remove(partition, slot);
    }

    /// Changes the offsets of a group and accounts for their memory.
    pub(super) fn update_offsets(&self, slot: &Slot, update: impl FnOnce(&mut Offsets)) {
        let mut offsets = slot.offsets.borrow_mut();
        let before = offsets.bytes();
        update(&mut offsets);
        slot.offsets_version.set(slot.offsets_version.get() + 1);
        self.state.offset_bytes.replace_part(before, offsets.bytes());
    }

    pub(super) fn count_rebalances(&self, kind: Kind, rebalances: u64) {
        let counter = &self.state.rebalances[kind as usize];
        counter.set(counter.get() + rebalances);
    }

    /// Applies an event to a classic group and executes the actions that it returns.
    ///
    /// # Errors
    /// [`GroupError::NotFound`] if the group is of another kind.
    pub(super) fn apply<R>(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        slot: &Rc<Slot>,
        event: impl FnOnce(&mut classic::Group, Clock, &mut Vec<Action>) -> R,
    ) -> Result<R, GroupError> {
        let mut actions = Vec::new();
        let outcome = {
            let Group::Classic(group) = &mut *slot.group.borrow_mut() else {
                return Err(GroupError::NotFound);
            };
            let (phase, held, generation) = (group.phase(), group.held_bytes(), group.generation());
            let outcome = event(group, self.clock(), &mut actions);
            self.state.member_bytes.replace_part(held, group.held_bytes());
            self.count_rebalances(Kind::Classic, u64::from(group.generation() != generation));
            log_removals(slot, &actions);
            if group.phase() != phase && self.may_log(partition, "group state") {
                log_phase(slot, group, phase);
            }
            outcome
        };
        self.execute(partition, slot, actions);
        let due = slot.group.borrow().due();
        self.state.timers.set(slot, due);
        Ok(outcome)
    }

    pub(super) fn execute(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        slot: &Rc<Slot>,
        actions: Vec<Action>,
    ) {
        for action in actions {
            match action {
                Action::RespondToJoin(ticket, joined) => respond(self, ticket, Response::Join(joined)),
                Action::RespondToSync(ticket, synced) => respond(self, ticket, Response::Sync(synced)),
                Action::TimedOut(..) => (),
                Action::Store(id, metadata) => {
                    let mut records = RecordSet::default();
                    records.push_group(&slot.name, &metadata);
                    let (conversions, bytes) = (slot.conversions.get(), records.batch_bytes());
                    let effect = Effect::Group { slot: Rc::clone(slot), conversions, id, bytes };
                    write::submit(self, partition, None, &records, effect);
                }
            }
        }
    }
}

/// Logs the members that timed out, which explains a rebalance to an operator.
fn log_removals(slot: &Slot, actions: &[Action]) {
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
}

fn log_phase(slot: &Slot, group: &classic::Group, before: Phase) {
    let (before, after) = (before.name(), group.phase().name());
    let (generation, members) = (group.generation(), group.member_count());
    tracing::info!(group = slot.name, generation, members, "Group state changed: {before} -> {after}");
}
