//! The state of one consumer group, and the one function that applies a record to it.
//!
//! ```text
//! group epoch  >=  assignment epoch  >=  member epoch
//!   rises with members,   follows when the target    follows when the member has
//!   subscriptions, topics   assignment is computed     revoked what its target lacks
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::Context;
use super::member::{Current, Member, MemberState, Profile};
use super::migration::Downgrade;
use super::multiset::Multiset;
use super::owned::Owners;
use super::record::Record;
use super::regex::Refresh;
use super::subscription::Subscriptions;
use super::target::AssignmentBackoff;
use crate::group::assignor::Assignment;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;

/// The memory usage of a partition: its entries in a target assignment, a current assignment and the owned partitions.
pub(super) const PARTITION_BYTES: usize = 128;

/// The state machine of one consumer group.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    pub(super) epoch: i32,
    /// The hash of the subscribed topics when the group epoch was last bumped.
    pub(super) metadata_hash: i64,
    pub(super) assignment_epoch: i32,
    /// When the target assignment was computed, in milliseconds since the Unix epoch, or 0.
    pub(super) assignment_ms: i64,
    /// The log has a subscribed-topics record from Kafka 4.0 (type 4).
    pub(super) has_topics_record: bool,
    pub(super) members: BTreeMap<StrBytes, Member>,
    pub(super) subscriptions: Subscriptions,
    pub(super) index: Index,

    // The remaining fields are not stored in the log.
    /// The earliest deadline of each member.
    pub(super) deadlines: BTreeSet<(Monotonic, StrBytes)>,
    /// The version of the metadata that `metadata_hash` was last compared with, or 0.
    pub(super) checked_version: u64,
    /// The target assignment is known to be wrong, so the next heartbeat raises the epoch.
    pub(super) needs_epoch: bool,
    pub(super) assignment_backoff: Option<AssignmentBackoff>,
    pub(super) refresh: Refresh,
    pub(super) downgrade: Option<Box<Downgrade>>,
}

/// Indexes derived from the members, so that no heartbeat has to visit them all.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    /// Member id by instance id.
    pub statics: BTreeMap<StrBytes, StrBytes>,
    /// The partitions that are assigned or being revoked.
    pub owned: Owners,
    /// The number of partitions in all target assignments.
    pub targeted: usize,
    /// The number of members in state Stable, by member epoch.
    pub stable: Multiset<i32>,
    pub assignors: Multiset<StrBytes>,
    pub classic_members: usize,
    /// The number of classic members that support each protocol.
    pub protocols: Multiset<StrBytes>,
    pub profile_bytes: usize,
}

impl ConsumerGroup {
    /// An empty group.
    pub(crate) fn new() -> ConsumerGroup {
        ConsumerGroup { epoch: 1, assignment_epoch: 1, ..ConsumerGroup::default() }
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Kafka's name for the state of the group.
    pub(crate) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.is_reconciled() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether every member has its part of the target assignment.
    pub(super) fn is_reconciled(&self) -> bool {
        self.index.stable.count(&self.assignment_epoch) == self.members.len()
    }

    /// The memory usage of the group's members. A partition counts as soon as it is in a target assignment.
    pub(crate) fn held_bytes(&self) -> usize {
        self.index.profile_bytes + self.subscriptions.bytes() + self.held_partitions() * PARTITION_BYTES
    }

    pub(super) fn held_partitions(&self) -> usize {
        self.index.targeted.max(self.index.owned.len())
    }

    /// Checks the group's own memory limit and the broker's budget.
    pub(super) fn check_growth(&self, bytes: usize, cx: &Context) -> Result<(), Refusal> {
        let limit = cx.settings.member_bytes_max;
        if bytes > 0 && self.held_bytes() + bytes > limit {
            let message = format!("The consumer group has reached its maximum capacity of {limit} bytes.");
            return Err(GroupError::Full.with(message));
        }
        if bytes > cx.room { Err(GroupError::NotAvailable.into()) } else { Ok(()) }
    }

    /// Adds the tombstones of all records of the group. Kafka checks their order when it loads them.
    pub(crate) fn tombstones(&self, name: &str, out: &mut Output) {
        let ids = || self.members.keys().cloned();
        let regexes = self.subscriptions.resolved().keys().map(|regex| Record::Regex(regex.clone(), None));
        ids()
            .map(|id| Record::Current(id, None))
            .chain(ids().map(|id| Record::Target(id, None)))
            .chain([Record::TargetEpoch(None)])
            .chain(ids().map(|id| Record::Profile(id, None)))
            .chain(regexes)
            .chain([Record::Topics(None), Record::Epoch(None)])
            .for_each(|record| record.encode(name, &mut out.records));
    }

    /// Emits a record and applies it.
    pub(super) fn write(&mut self, record: Record, cx: &Context, out: &mut Output) {
        record.encode(cx.name, &mut out.records);
        self.apply(record);
    }

    /// Applies a record, whether it is new or replayed. Any record of a member creates that member.
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Epoch(value) => {
                (self.epoch, self.metadata_hash) = value.map_or((1, 0), |it| (it.epoch, it.metadata_hash));
            }
            Record::TargetEpoch(value) => {
                (self.assignment_epoch, self.assignment_ms) =
                    value.map_or((1, 0), |it| (it.assignment_epoch, it.assignment_timestamp));
            }
            Record::Topics(value) => self.has_topics_record = value.is_some(),
            Record::Regex(regex, value) => {
                self.subscriptions
                    .set_resolved(regex, value.map(|it| super::subscription::sorted(it.topics)));
            }
            Record::Profile(id, Some(profile)) => self.set_profile(&id, profile),
            Record::Profile(id, None) => self.forget(&id),
            Record::Target(id, target) => self.set_target(&id, target),
            Record::Current(id, current) => self.set_current(&id, current.unwrap_or_default()),
        }
    }

    fn member_or_new(&mut self, id: &StrBytes) -> &mut Member {
        self.members.entry(id.clone()).or_insert_with(|| {
            let mut member = Member::default();
            self.subscriptions.add(&mut member.profile);
            self.index.add_profile(id, &member.profile);
            self.index.add_current(&member.current);
            member
        })
    }

    fn set_profile(&mut self, id: &StrBytes, mut profile: Profile) {
        // Add the new subscription before removing the old one, so that entries common to both are kept.
        self.subscriptions.add(&mut profile);
        let old = mem::replace(&mut self.member_or_new(id).profile, profile.clone());
        self.subscriptions.remove(&old);
        self.index.remove_profile(id, &old);
        self.index.add_profile(id, &profile);
    }

    fn set_target(&mut self, id: &StrBytes, target: Option<Assignment>) {
        let size =
            |target: &Option<Assignment>| target.iter().flatten().map(|(_, it)| it.len()).sum::<usize>();
        self.index.targeted += size(&target);
        let old = mem::replace(&mut self.member_or_new(id).target, target);
        self.index.targeted -= size(&old);
    }

    fn set_current(&mut self, id: &StrBytes, current: Current) {
        let old = mem::take(&mut self.member_or_new(id).current);
        self.index.add_current(&current);
        self.member_or_new(id).current = current;
        self.index.remove_current(&old);
    }

    fn forget(&mut self, id: &StrBytes) {
        self.set_target(id, None);
        self.set_deadlines(id, |deadlines| *deadlines = Default::default());
        if let Some(member) = self.members.remove(id) {
            self.subscriptions.remove(&member.profile);
            self.index.remove_profile(id, &member.profile);
            self.index.remove_current(&member.current);
        }
    }
}

impl Index {
    fn add_profile(&mut self, id: &StrBytes, profile: &Profile) {
        if let Some(instance) = &profile.instance_id {
            self.statics.insert(instance.clone(), id.clone());
        }
        if let Some(assignor) = &profile.assignor {
            self.assignors.add(assignor.clone());
        }
        for name in profile.protocol_names() {
            self.protocols.add(name.clone());
        }
        self.classic_members += usize::from(profile.classic.is_some());
        self.profile_bytes += profile.bytes(id);
    }

    fn remove_profile(&mut self, id: &StrBytes, profile: &Profile) {
        if let Some(instance) = &profile.instance_id
            && self.statics.get(instance) == Some(id)
        {
            self.statics.remove(instance);
        }
        if let Some(assignor) = &profile.assignor {
            self.assignors.remove(assignor);
        }
        for name in profile.protocol_names() {
            self.protocols.remove(name);
        }
        self.classic_members -= usize::from(profile.classic.is_some());
        self.profile_bytes -= profile.bytes(id);
    }

    fn add_current(&mut self, current: &Current) {
        self.owned.add(&current.assigned);
        self.owned.add(&current.revoking);
        if current.state == MemberState::Stable {
            self.stable.add(current.epoch);
        }
    }

    fn remove_current(&mut self, current: &Current) {
        self.owned.remove(&current.assigned);
        self.owned.remove(&current.revoking);
        if current.state == MemberState::Stable {
            self.stable.remove(&current.epoch);
        }
    }
}
