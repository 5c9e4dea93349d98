//! When the group epoch is bumped and the target assignment recomputed, and the input for the assignor.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::Context;
use super::admission::too_large;
use super::member::partitions_of;
use super::record::{Record, assignment_bytes, record_bytes};
use super::state::{ConsumerGroup, PARTITION_BYTES};
use crate::bounds::ASSIGNMENT_RETRY_INTERVAL;
use crate::group::assignor::{Assignment, Assignor, GroupSpec, MemberSpec};
use crate::group::error::Refusal;
use crate::group::machine::Output;
use crate::group::topics::Topics;

/// Why the target assignment of an epoch exceeds a limit, and when it is tried again.
#[derive(Debug)]
pub(super) struct AssignmentBackoff {
    epoch: i32,
    until: Monotonic,
    refusal: Refusal,
}

/// The message of an error, for the log.
pub(super) fn reason(refusal: &Refusal) -> &str {
    refusal.message.as_deref().unwrap_or("The memory for group members is used up.")
}

impl ConsumerGroup {
    /// The assignor that most members name. The default wins a tie.
    pub(super) fn assignor(&self, cx: &Context) -> Assignor {
        let default = cx.settings.default_assignor;
        let votes = |assignor: &Assignor| self.index.assignors.count(assignor.name().as_bytes());
        let named = self.index.assignors.keys().filter_map(|name| Assignor::named(name));
        named.max_by_key(|assignor| (votes(assignor), *assignor == default)).unwrap_or(default)
    }

    /// Raises the group epoch if a member's change `needs` it, or if a subscribed topic has changed.
    pub(super) fn update_epoch(&mut self, needs: bool, cx: &Context, out: &mut Output) {
        if needs || self.is_epoch_outdated(cx.topics) {
            self.raise_epoch(1, cx, out);
        }
        if self.has_topics_record {
            self.write(Record::Topics(None), cx, out);
        }
    }

    pub(super) fn is_epoch_outdated(&mut self, topics: &dyn Topics) -> bool {
        if !self.needs_epoch && self.checked_version != topics.version() {
            self.checked_version = topics.version();
            self.needs_epoch = self.subscriptions.hash(topics) != self.metadata_hash;
        }
        self.needs_epoch
    }

    pub(super) fn raise_epoch(&mut self, by: u32, cx: &Context, out: &mut Output) {
        self.delete_unused_regexes(cx, out);
        let hash = self.subscriptions.hash(cx.topics);
        self.write(Record::epoch(self.epoch.saturating_add_unsigned(by), hash), cx, out);
        (self.needs_epoch, self.checked_version) = (false, cx.topics.version());
        out.rebalances += u64::from(by);
    }

    /// Whether the target assignment is behind the group epoch, and may be computed now.
    pub(super) fn is_target_due(&self, cx: &Context) -> bool {
        // A timestamp in the future comes from another broker's clock. Waiting for it would delay the assignment.
        let age_ms = u128::try_from(cx.clock.wall_ms.saturating_sub(self.assignment_ms)).ok();
        let waits = self.assignment_ms != 0
            && age_ms.is_some_and(|ms| ms < cx.settings.assignment_interval.as_millis());
        let is_stalled = self
            .assignment_backoff
            .as_ref()
            .is_some_and(|it| it.epoch == self.epoch && cx.clock.now < it.until);
        self.epoch > self.assignment_epoch && !waits && !is_stalled
    }

    /// Computes the target assignment if it is due, during a request of member `id`.
    ///
    /// # Errors
    /// If the assignment exceeds a limit and the member has no partitions. A member with partitions keeps its
    /// old target.
    pub(super) fn update_target(
        &mut self,
        id: &StrBytes,
        cx: &Context,
        out: &mut Output,
    ) -> Result<(), Refusal> {
        if self.is_target_due(cx) {
            self.assignment_backoff = self.assign(cx, out).err().map(|refusal| {
                out.notice(format!("Failed to compute the target assignment. {}", reason(&refusal)));
                AssignmentBackoff {
                    epoch: self.epoch,
                    until: cx.clock.now.after(ASSIGNMENT_RETRY_INTERVAL),
                    refusal,
                }
            });
        }
        let is_idle = || self.members.get(id).is_some_and(|member| member.current.owned().next().is_none());
        match &self.assignment_backoff {
            Some(assignment_backoff) if assignment_backoff.epoch == self.epoch && is_idle() => {
                Err(assignment_backoff.refusal.clone())
            }
            _ => Ok(()),
        }
    }

    fn assign(&mut self, cx: &Context, out: &mut Output) -> Result<(), Refusal> {
        let added = self.subscribed_partitions(cx.topics).saturating_sub(self.held_partitions());
        self.check_growth(added * PARTITION_BYTES, cx)?;
        let targets = self.members.iter().zip(self.assignor(cx).assign(&self.spec(cx.topics)));
        let changed: Vec<(StrBytes, Assignment)> = targets
            .filter(|((_, member), target)| member.target.as_ref() != Some(target))
            .map(|((id, _), target)| (id.clone(), target))
            .collect();
        let bytes = changed.iter().map(|(id, target)| record_bytes(cx.name, id, assignment_bytes(target)));
        if bytes.max().is_some_and(|bytes| bytes > cx.settings.record_set_bytes_max) {
            return Err(too_large("The assignment of a member"));
        }
        for (id, target) in changed {
            self.write(Record::Target(id, Some(target)), cx, out);
        }
        self.write(Record::target_epoch(self.epoch, cx.clock.wall_ms), cx, out);
        Ok(())
    }

    /// Builds the assignor's input. Topics are looked up once per distinct subscription.
    fn spec(&self, topics: &dyn Topics) -> GroupSpec<'_> {
        let mut subscriptions = Vec::new();
        let mut seen = HashMap::new();
        let members = self.members.iter().map(|(id, member)| {
            let profile = &member.profile;
            let subscription =
                *seen.entry((Rc::as_ptr(&profile.topics), profile.regex.as_str())).or_insert_with(|| {
                    subscriptions.push(
                        self.subscriptions.names_of(profile).filter_map(|name| topics.get(name)).collect(),
                    );
                    subscriptions.len() - 1
                });
            MemberSpec {
                id,
                instance_id: profile.instance_id.as_deref(),
                subscription,
                target: member.target(),
            }
        });
        let members = members.collect();
        GroupSpec { members, subscriptions }
    }

    fn subscribed_partitions(&self, topics: &dyn Topics) -> usize {
        let found = self.subscriptions.names().keys().filter_map(|name| topics.get(name));
        found.map(|topic| usize::try_from(topic.partitions).unwrap_or(0)).sum()
    }

    /// Whether the target assignment has the current epoch, and yet omits a subscriber or does not give each
    /// subscribed partition to exactly one member.
    pub(super) fn has_incomplete_target(&self, topics: &dyn Topics) -> bool {
        if self.epoch > self.assignment_epoch {
            return false;
        }
        let mut seen = HashSet::new();
        let is_valid = self.members.values().all(|member| match &member.target {
            None => self.subscriptions.names_of(&member.profile).next().is_none(),
            Some(target) => {
                target.keys().all(|topic| self.subscribes(member, *topic, topics))
                    && partitions_of(target).all(|partition| seen.insert(partition))
            }
        });
        !is_valid || seen.len() != self.subscribed_partitions(topics)
    }
}
