//! Reconciliation: moves one member a step towards its target assignment.
//!
//! A member first revokes the partitions that are not in its target, and keeps its epoch until it confirms
//! that. Then it moves to the target's epoch, and gets each partition of the target once no other member owns
//! it.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::Context;
use super::member::{Current, Member, MemberState};
use super::owned::{Owned, epoch_in};
use super::record::Record;
use super::session::millis;
use super::state::ConsumerGroup;
use crate::canary::Canary;
use crate::group::machine::Output;
use crate::group::topics::Topics;

/// The partitions that a member reports as owned. None if its request omits them.
#[derive(Clone, Copy)]
pub(super) struct Reported<'a>(pub Option<&'a [(Uuid, Vec<i32>)]>);

impl Reported<'_> {
    fn may_own_any(self, partitions: &Owned) -> bool {
        let is_listed = |(topic, indexes): &(Uuid, Vec<i32>)| {
            let held = partitions.of_topic(*topic);
            indexes.iter().any(|index| epoch_in(held, *index).is_some())
        };
        self.0.is_none_or(|topics| topics.iter().any(is_listed))
    }

    /// Whether the request lists nothing but topics and partitions of `assigned`.
    pub(super) fn is_within(self, assigned: &Owned) -> bool {
        let is_assigned = |(topic, indexes): &(Uuid, Vec<i32>)| {
            let held = assigned.of_topic(*topic);
            !held.is_empty() && indexes.iter().all(|index| epoch_in(held, *index).is_some())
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

    /// The member's target, without topics that it no longer subscribes to or that no longer exist.
    fn wanted<'a>(&self, member: &'a Member, cx: &Context) -> BTreeMap<Uuid, &'a [i32]> {
        let topics = member.target().iter().filter(|(topic, _)| self.subscribes(member, **topic, cx.topics));
        topics.map(|(topic, indexes)| (*topic, &indexes[..])).collect()
    }

    fn step_to_target(&self, member: &Member, reported: Reported, cx: &Context) -> Current {
        let current = &member.current;
        let previous_epoch = current.epoch;
        let wanted = self.wanted(member, cx);
        let (kept, revoking) = current.assigned.split(|topic| {
            let indexes = wanted.get(&topic).copied().unwrap_or_default();
            move |index| indexes.binary_search(&index).is_ok()
        });
        if !revoking.is_empty() && reported.may_own_any(&revoking) {
            return Current {
                epoch: current.epoch,
                previous_epoch,
                state: MemberState::Unrevoked,
                assigned: kept,
                revoking,
            };
        }
        let (mut state, mut assigned) = (MemberState::Stable, Owned::default());
        for (topic, indexes) in wanted {
            let (kept, revoked) = (kept.of_topic(topic), current.revoking.of_topic(topic));
            // A partition that this member itself has just revoked counts as free.
            let is_free = |index| {
                !self.index.owned.is_owned((topic, index))
                    || epoch_in(revoked, index).is_some()
                    || Canary::PartitionAssignedBeforeRevoked.is_active()
            };
            let epoch =
                |index| epoch_in(kept, index).or_else(|| is_free(index).then_some(self.assignment_epoch));
            let held = Vec::from_iter(indexes.iter().filter_map(|index| Some((*index, epoch(*index)?))));
            if held.len() < indexes.len() {
                state = MemberState::Unreleased;
            }
            assigned.push(topic, held);
        }
        Current { epoch: self.assignment_epoch, previous_epoch, state, assigned, revoking: Owned::default() }
    }

    /// Takes away the topics that the member has unsubscribed from, without waiting for a new target.
    fn step_to_subscription(&self, member: &Member, reported: Reported, cx: &Context) -> Option<Current> {
        let current = &member.current;
        let (assigned, revoking) = current.assigned.split(|topic| {
            let is_subscribed = self.subscribes(member, topic, cx.topics);
            move |_| is_subscribed
        });
        if revoking.is_empty() {
            return None;
        }
        let revoking = revoking.iter().chain(current.revoking.iter()).collect();
        let (state, revoking) = match reported.may_own_any(&revoking) {
            true => (MemberState::Unrevoked, revoking),
            false => (current.state, current.revoking.clone()),
        };
        Some(Current { epoch: current.epoch, previous_epoch: current.epoch, state, assigned, revoking })
    }
}
