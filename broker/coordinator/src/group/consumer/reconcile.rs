//! Moves one member a step towards its target.
//!
//! A member first revokes what its target lacks, and keeps its epoch until it confirms that. Then it moves to the target's epoch,
//! and gets each partition of the target once no other member owns it.

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::canary::Canary;
use uuid::Uuid;

use super::Context;
use super::member::{Current, Member, MemberState, Owned, Partition};
use super::record::Record;
use super::session::millis;
use super::state::ConsumerGroup;
use crate::group::machine::Output;
use crate::group::topics::Topics;

/// The partitions that a member says it owns. None: its request does not say.
#[derive(Clone, Copy)]
pub(super) struct Reported<'a>(pub Option<&'a [(Uuid, Vec<i32>)]>);

impl Reported<'_> {
    fn may_own_any(self, partitions: &Owned) -> bool {
        let is_listed = |(topic, indexes): &(Uuid, Vec<i32>)| {
            indexes.iter().any(|index| partitions.contains_key(&(*topic, *index)))
        };
        self.0.is_none_or(|topics| topics.iter().any(is_listed))
    }

    /// Whether the request lists nothing but topics and partitions of `assigned`.
    pub(super) fn is_within(self, assigned: &Owned) -> bool {
        let is_assigned = |(topic, indexes): &(Uuid, Vec<i32>)| {
            assigned.range((*topic, i32::MIN)..=(*topic, i32::MAX)).next().is_some()
                && indexes.iter().all(|index| assigned.contains_key(&(*topic, *index)))
        };
        self.0.is_some_and(|topics| topics.iter().all(is_assigned))
    }
}

impl ConsumerGroup {
    /// Stores the member's next step, if it has one. Returns whether its assigned partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        id: &StrBytes,
        subscription_changed: bool,
        reported: Reported,
        cx: &Context,
        out: &mut Output,
    ) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        let current = &member.current;
        let stays = current.is_reconciled_to(self.assignment_epoch)
            || current.state == MemberState::Unrevoked && reported.may_own_any(&current.revoking);
        let next = match stays {
            false => Some(self.step_to_target(member, reported, cx)),
            true if subscription_changed => self.step_to_subscription(member, reported, cx),
            true => None,
        };
        let Some(next) = next.filter(|next| next != current) else { return false };
        let changed = next.assigned != current.assigned;
        // A classic member has deadlines for its JoinGroup and SyncGroup requests instead.
        let revokes = next.state == MemberState::Unrevoked && !member.is_classic();
        let due = revokes.then(|| cx.clock.now.after(millis(member.profile.rebalance_timeout_ms)));
        self.write(Record::Current(id.clone(), Some(next)), cx, out);
        self.set_deadlines(id, |deadlines| deadlines.revoke = due);
        changed
    }

    pub(super) fn subscribes(&self, member: &Member, topic: Uuid, topics: &dyn Topics) -> bool {
        topics.by_id(topic).is_some_and(|(name, _)| self.subscriptions.includes(&member.profile, name))
    }

    /// The member's target in ascending order, without topics that it no longer subscribes to or that no longer exist.
    fn wanted(&self, member: &Member, cx: &Context) -> Vec<Partition> {
        let topics = member.target().iter().filter(|(topic, _)| self.subscribes(member, **topic, cx.topics));
        topics.flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index))).collect()
    }

    fn step_to_target(&self, member: &Member, reported: Reported, cx: &Context) -> Current {
        let current = &member.current;
        let previous_epoch = current.epoch;
        let wanted = self.wanted(member, cx);
        let (kept, revoking) = split(&current.assigned, |partition| wanted.binary_search(&partition).is_ok());
        if !revoking.is_empty() && reported.may_own_any(&revoking) {
            return Current {
                epoch: current.epoch,
                previous_epoch,
                state: MemberState::Unrevoked,
                assigned: kept,
                revoking,
            };
        }
        let (mut state, mut assigned) = (MemberState::Stable, Vec::from_iter(kept));
        for partition in wanted.iter().filter(|partition| !current.assigned.contains_key(partition)) {
            // What the member itself has just revoked is free for it.
            let is_free = !self.index.owned.is_owned(partition) || current.revoking.contains_key(partition);
            if is_free || Canary::PartitionAssignedBeforeRevoked.is_active() {
                assigned.push((*partition, self.assignment_epoch));
            } else {
                state = MemberState::Unreleased;
            }
        }
        let assigned = Owned::from_iter(assigned);
        Current { epoch: self.assignment_epoch, previous_epoch, state, assigned, revoking: Owned::new() }
    }

    /// Takes away the topics that the member has unsubscribed from, without waiting for a new target.
    fn step_to_subscription(&self, member: &Member, reported: Reported, cx: &Context) -> Option<Current> {
        let current = &member.current;
        let (assigned, mut revoking) =
            split(&current.assigned, |(topic, _)| self.subscribes(member, topic, cx.topics));
        if revoking.is_empty() {
            return None;
        }
        revoking.extend(&current.revoking);
        let (state, revoking) = match reported.may_own_any(&revoking) {
            true => (MemberState::Unrevoked, revoking),
            false => (current.state, current.revoking.clone()),
        };
        Some(Current { epoch: current.epoch, previous_epoch: current.epoch, state, assigned, revoking })
    }
}

/// The partitions that are kept, and the others. A map is built much faster from a sorted list than by insertion.
fn split(owned: &Owned, keeps: impl Fn(Partition) -> bool) -> (Owned, Owned) {
    let entries = owned.iter().map(|(partition, epoch)| (*partition, *epoch));
    let (kept, others): (Vec<_>, Vec<_>) = entries.partition(|(partition, _)| keeps(*partition));
    (Owned::from_iter(kept), Owned::from_iter(others))
}
