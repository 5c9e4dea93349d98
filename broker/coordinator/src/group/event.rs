//! Applies events to consumer groups and share groups, stores the records that they emit, and holds responses back until then.
//!
//! Invariant: no crash or failover undoes an epoch, an assignment or a commit that a client has been granted.
//! The group's in-memory state runs ahead of the log, so such a response waits for all of the group's records
//! so far, and a failed write reloads the whole partition. ListGroups, metrics, a classic member's Heartbeat
//! and rejected deletions grant nothing, and may show state that is not stored yet.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::Features;
use thalweg_runtime::budget::Claimant;
use thalweg_runtime::call_on;

use super::classic;
use super::consumer;
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::{GroupError, Refusal};
use super::machine::{Clock, Context, Output};
use super::share::{self, ShareGroup};
use super::slot::{Group, Kind, Slot};
use super::topics::ImageTopics;
use super::write::{self, Effect, Stored, wait_for};
use crate::bounds::{DISABLED_GROUP_CHECK_INTERVAL, NOTICE_BYTES_MAX, REMOVED_MEMBERS_LOGGED_MAX};
use crate::runtime::RecordSet;

/// The inputs from which the [`Context`] of either kind of group is built.
pub(super) struct Environment<'a> {
    pub name: &'a str,
    pub clock: Clock,
    topics: ImageTopics,
    room: usize,
    record_set_bytes_max: usize,
}

impl Environment<'_> {
    pub(super) fn features(&self) -> Features {
        self.topics.image.features()
    }

    pub(super) fn consumer(&self) -> Context<'_, consumer::Settings> {
        self.context(consumer::Settings::of(&self.topics.image, self.name, self.record_set_bytes_max))
    }

    pub(super) fn share(&self) -> Context<'_, share::Settings> {
        self.context(share::Settings::of(&self.topics.image, self.name, self.record_set_bytes_max))
    }

    fn context<S>(&self, settings: S) -> Context<'_, S> {
        Context { name: self.name, clock: self.clock, topics: &self.topics, settings, room: self.room }
    }
}

/// The state of a group before an event, for detecting changes.
struct Before {
    kind: Kind,
    state: &'static str,
    held_bytes: usize,
}

impl GroupCoordinator {
    /// Runs `work` on the shard of `group`, and returns its result once the group's records so far are stored.
    pub(super) async fn with_group<R: Send + 'static>(
        self: &Rc<Self>,
        group: StrBytes,
        work: impl FnOnce(&Rc<GroupCoordinator>, &Rc<GroupPartition>, &str) -> Result<R, Refusal> + Send + 'static,
    ) -> Result<R, Refusal> {
        let id = self.locate_group(&group)?;
        let _long = self.mesh().long_call(self.owning_shard(id)).await;
        let stored = self.with_partition(id, move |owner, partition| async move {
            let result = work(&owner, &partition, &group);
            owner.wait_until_stored(&partition, &group).await.map(|()| result)
        });
        stored.await?
    }

    /// Like [`with_group`](Self::with_group), for a request that this shard has deferred behind other tasks.
    /// If another shard owns the group, it defers the request too, because the bursts from all shards
    /// converge there.
    pub(super) async fn with_group_deferred<R: Send + 'static>(
        self: &Rc<Self>,
        group: StrBytes,
        work: impl FnOnce(&Rc<GroupCoordinator>, &Rc<GroupPartition>, &str) -> Result<R, Refusal> + Send + 'static,
    ) -> Result<R, Refusal> {
        let (caller, shard) = (self.id, self.owning_shard(self.locate_group(&group)?));
        let _long = self.mesh().long_call(shard).await;
        let call = call_on(self, shard, move |owner| async move {
            if owner.id != caller {
                owner.io.defer().await;
            }
            owner.with_group(group, work).await
        });
        call.await.unwrap_or_else(|_gone| Err(GroupError::NotAvailable.into()))
    }

    /// Waits until the group's in-memory state is durable and replicated. That costs nothing for a classic group.
    pub(super) async fn wait_until_stored(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        name: &str,
    ) -> Result<(), GroupError> {
        match self.barrier(partition, name)? {
            Some(stored) => wait_for(stored).await,
            None => Ok(()),
        }
    }

    /// Queues the barrier that [`wait_until_stored`](Self::wait_until_stored) waits for, if one is needed.
    pub(super) fn barrier(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        name: &str,
    ) -> Result<Option<Stored>, GroupError> {
        let is_ahead = |slot: Rc<Slot>| {
            slot.unstored.get() > 0 || (slot.kind() != Kind::Classic && partition.has_unreplicated_load())
        };
        if !partition.slot(name).is_some_and(is_ahead) {
            return if partition.has_failed() { Err(GroupError::NotCoordinator) } else { Ok(None) };
        }
        let (done, stored) = oneshot();
        partition.write(self, None, &RecordSet::default(), Effect::Barrier { done });
        Ok(Some(stored))
    }

    pub(super) fn environment<'a>(
        &self,
        partition: &GroupPartition,
        name: &'a str,
        claimant: Claimant,
    ) -> Environment<'a> {
        Environment {
            name,
            clock: self.clock(),
            topics: self.state.images.view(self.metadata.snapshot()),
            room: self.budget.members.room(claimant),
            record_set_bytes_max: partition.record_set_bytes_max(),
        }
    }

    /// Applies an event, which may replace the group by one of another kind, and executes its [`Output`].
    pub(super) fn change<R>(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        slot: &Rc<Slot>,
        event: impl FnOnce(&mut Group, &Environment<'_>, &mut Output) -> R,
    ) -> R {
        let (mut group, mut out) = (slot.group.borrow_mut(), Output::default());
        let before = Before { kind: group.kind(), state: group.state_name(), held_bytes: group.held_bytes() };
        let claimant = if group.member_count() > 0 { Claimant::Established } else { Claimant::New };
        let outcome = event(&mut group, &self.environment(partition, &slot.name, claimant), &mut out);
        drop(group);
        self.execute_output(partition, slot, &before, &out);
        outcome
    }

    fn execute_output(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        slot: &Rc<Slot>,
        before: &Before,
        out: &Output,
    ) {
        let mut group = slot.group.borrow_mut();
        self.count_rebalances(
            if before.kind == Kind::Classic { group.kind() } else { before.kind },
            out.rebalances,
        );
        if let Group::Consumer(consumer) = &mut *group
            && let Some(downgrade) = consumer.take_downgrade()
        {
            *group = Group::Classic(classic::Group::downgraded(self.limits(), downgrade, self.clock()));
        }
        slot.conversions.set(slot.conversions.get() + u64::from(group.kind() != before.kind));
        self.state.member_bytes.replace_part(before.held_bytes, group.held_bytes());
        self.state.timers.set(slot, group.due());
        let has_news =
            !out.notices.is_empty() || (group.kind(), group.state_name()) != (before.kind, before.state);
        if has_news && self.may_log(partition, "group state") {
            log_changes(&slot.name, &group, before, &out.notices);
        }
        drop(group);
        if !out.records.is_empty() {
            slot.changed_ms.set(self.io.wall_clock_ms());
        }
        write::submit_change(self, partition, slot, &out.records);
    }

    /// Applies the first event of a group that does not exist. The group is created only if the event emits records.
    pub(super) fn create<R>(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        name: &str,
        event: impl FnOnce(&Environment<'_>, &mut Output) -> (Group, Result<R, Refusal>),
    ) -> Result<R, Refusal> {
        let slot = self.get_or_create(partition, name)?;
        let result = self.change(partition, &slot, |group, environment, out| {
            let (created, result) = event(environment, out);
            if !out.records.is_empty() {
                *group = created;
            }
            result
        });
        if slot.kind() == Kind::Classic {
            self.remove(partition, &slot);
        }
        result
    }

    /// Applies an event to a share group. `create`: the group need not exist yet.
    pub(super) fn apply_share<R>(
        self: &Rc<Self>,
        partition: &Rc<GroupPartition>,
        name: &str,
        create: bool,
        event: impl FnOnce(&mut ShareGroup, &Context<'_, share::Settings>, &mut Output) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        if !self.metadata.image().features().share_groups {
            return Err(GroupError::UnsupportedVersion.into());
        }
        let event = |group: &mut _, context: &Context<'_, _>, out: &mut _| {
            event(group, context, out).inspect_err(|refusal| self.log_if_out_of_memory(name, refusal.error))
        };
        let other_kind = || GroupError::NotFound.with(format!("Group {name} is not a share group."));
        match partition.slot(name) {
            Some(slot) => self.change(partition, &slot, |group, environment, out| match group {
                Group::Share(group) => event(group, &environment.share(), out),
                _ if create && group.is_dead() => Err(GroupError::NotAvailable.into()),
                _ => Err(other_kind()),
            }),
            None if partition.state.has_unknown_records(name) => Err(other_kind()),
            None if create => self.create(partition, name, |environment, out| {
                let mut group = ShareGroup::new();
                let result = event(&mut group, &environment.share(), out);
                (Group::Share(group), result)
            }),
            None => Err(GroupError::NotFound.with(format!("Share group {name} not found."))),
        }
    }

    /// Logs a failure that is due to the memory budget. A state machine returns [`GroupError::NotAvailable`]
    /// only when it has no [room](Context::room) to grow.
    pub(super) fn log_if_out_of_memory(&self, name: &str, error: GroupError) {
        if error == GroupError::NotAvailable {
            self.budget.members.log_refusal(name, self.io.cached_now());
        }
    }

    /// Writes the tombstones of a consumer group or a share group. An empty classic group with its offsets takes its place.
    pub(super) fn replace_with_empty_group(self: &Rc<Self>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
        self.change(partition, slot, |group, _, out| {
            match group {
                Group::Classic(_) => return,
                Group::Consumer(group) => group.tombstones(&slot.name, out),
                Group::Share(group) => group.tombstones(&slot.name, out),
            }
            *group = Group::Classic(classic::Group::new(self.limits()));
        });
    }

    /// Handles the deadlines of a group. While its feature is disabled, a group must write nothing but tombstones.
    pub(super) fn tick(self: &Rc<Self>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
        let features = self.metadata.image().features();
        match slot.kind() {
            Kind::Classic => drop(self.apply(partition, slot, classic::Group::tick)),
            Kind::Consumer if !features.consumer_groups => self.tick_disabled(partition, slot),
            Kind::Share if !features.share_groups => {
                self.change(partition, slot, |group, environment, out| {
                    if let Group::Share(group) = group {
                        group.tick_disabled(&environment.share(), out);
                    }
                });
            }
            Kind::Consumer | Kind::Share => {
                self.change(partition, slot, |group, environment, out| match group {
                    Group::Classic(_) => (),
                    Group::Consumer(group) => group.tick(&environment.consumer(), out),
                    Group::Share(group) => group.tick(&environment.share(), out),
                })
            }
        }
    }

    /// While consumer groups are disabled, removes a group once its last session has expired. Until then a
    /// member may be consuming, and the feature may be enabled again.
    fn tick_disabled(self: &Rc<Self>, partition: &Rc<GroupPartition>, slot: &Rc<Slot>) {
        let now = self.io.now();
        let last_end = match &*slot.group.borrow() {
            Group::Consumer(group) => group.last_session_end(),
            Group::Classic(_) | Group::Share(_) => None,
        };
        if let Some(end) = last_end.filter(|end| *end > now) {
            return self.state.timers.set(slot, Some(end.min(now.after(DISABLED_GROUP_CHECK_INTERVAL))));
        }
        tracing::warn!(
            group = slot.name,
            "Removing all members of a consumer group, because group.version is disabled. Its offsets stay, and consumers can \
             join it with group.protocol=classic."
        );
        self.replace_with_empty_group(partition, slot);
    }
}

fn log_changes(name: &str, group: &Group, before: &Before, notices: &[String]) {
    for notice in notices.iter().take(REMOVED_MEMBERS_LOGGED_MAX) {
        // The message may contain strings from a client, so replace control characters.
        let printable = |char: char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char };
        let line: String = notice.chars().take(NOTICE_BYTES_MAX).map(printable).collect();
        tracing::info!(group = name, "{line}");
    }
    if let Some(more @ 1..) = notices.len().checked_sub(REMOVED_MEMBERS_LOGGED_MAX) {
        tracing::info!(group = name, more, "More members have changed at the same time");
    }
    if (group.kind(), group.state_name()) != (before.kind, before.state) {
        let (kind, epoch, members) = (group.kind().name(), group.epoch(), group.member_count());
        let (before, after) = (before.state, group.state_name());
        tracing::info!(group = name, kind, epoch, members, "Group state changed: {before} -> {after}");
    }
}
