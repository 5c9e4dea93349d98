//! The state of a share group. Pure: it does no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::MetadataImage;
use uuid::Uuid;

use super::member::Member;
use super::state_partitions::StatePartitions;
use crate::group::assignor::order::{hash_map_order, string_hash};
use crate::group::assignor::simple;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{self, own};

pub(super) type Context<'a> = machine::Context<'a, Settings>;

/// The settings that apply to one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub members_max: usize,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
    pub initialize_retry_interval: Duration,
    /// The largest value that a record of this group may have.
    pub value_bytes_max: usize,
}

/// The size of a record besides the group id and the variable part of its value.
const RECORD_OVERHEAD_BYTES: usize = 256;

impl Settings {
    /// `record_set_bytes_max` is what the group's partition of the offsets topic accepts in one batch.
    pub(crate) fn of(image: &MetadataImage, group: &str, record_set_bytes_max: usize) -> Settings {
        let (broker, own) = (&image.config.groups.share, image.group_settings(group).share);
        Settings {
            members_max: broker.size_max,
            session_timeout: own.session_timeout,
            heartbeat_interval: own.heartbeat_interval,
            assignment_interval: own.assignment_interval,
            initialize_retry_interval: broker.initialize_retry_interval,
            value_bytes_max: record_set_bytes_max.saturating_sub(group.len() + RECORD_OVERHEAD_BYTES),
        }
    }
}

/// The state machine of one share group.
#[derive(Debug)]
pub(crate) struct ShareGroup {
    pub(super) epoch: i32,
    /// The hash of the subscribed topics when the group epoch was last bumped.
    pub(super) metadata_hash: i64,
    pub(super) target_epoch: i32,
    /// When the target was computed; 0 lets the next one be computed at once.
    pub(super) target_ms: i64,
    pub(super) members: BTreeMap<StrBytes, Member>,
    /// The state partition metadata. None until it is first stored.
    pub(super) state_partitions: Option<StatePartitions>,
    /// The version of the topics for which the hash and the target are known to be current; 0 after any change.
    pub(super) checked_version: u64,
    /// Whether a warning has been logged that the state partition metadata record is full.
    pub(super) is_state_partitions_full: bool,
    /// The topics that any member subscribes to.
    pub(super) subscribed: BTreeSet<StrBytes>,
    bytes: usize,
}

/// The response to ShareGroupDescribe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub state: &'static str,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<DescribedMember>,
    /// An estimate of the size of this description.
    pub bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub topics: Vec<StrBytes>,
    /// Topic id, topic name and partitions.
    pub assignment: Vec<(Uuid, StrBytes, Vec<i32>)>,
}

impl ShareGroup {
    pub(crate) fn new() -> ShareGroup {
        ShareGroup {
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_ms: 0,
            members: BTreeMap::new(),
            state_partitions: None,
            checked_version: 0,
            is_state_partitions_full: false,
            subscribed: BTreeSet::new(),
            bytes: 0,
        }
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn state_name(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// An estimate of the memory in use.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// When the first session expires.
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.members.values().map(|member| member.deadline).min()
    }

    pub(super) fn check_empty(&self) -> Result<(), Refusal> {
        if self.members.is_empty() { Ok(()) } else { Err(GroupError::NonEmpty.into()) }
    }

    /// Recomputes the subscribed topics. Call it after a subscription has changed.
    pub(super) fn collect_subscriptions(&mut self) {
        self.subscribed =
            self.members.values().flat_map(|member| &member.subscription.topics).cloned().collect();
    }

    /// Recomputes the memory usage and invalidates the topic check. Call it after any change that is stored.
    pub(super) fn changed(&mut self) {
        let state_partitions_bytes =
            4 * self.state_partitions.as_ref().map_or(0, StatePartitions::record_bytes);
        self.bytes = state_partitions_bytes + self.members.values().map(Member::bytes).sum::<usize>();
        self.checked_version = 0;
    }

    pub(super) fn describe(&self, context: &Context<'_>) -> Described {
        Described {
            state: self.state_name(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor: simple::NAME,
            members: self.members.iter().map(|(id, member)| describe_member(id, member, context)).collect(),
            bytes: self.bytes,
        }
    }
}

fn describe_member(id: &StrBytes, member: &Member, context: &Context<'_>) -> DescribedMember {
    let subscription = member.subscription.clone();
    let topics: Vec<StrBytes> = subscription.topics.into_iter().collect();
    // Kafka's tools print the topics in the order of the response.
    let order = hash_map_order(&topics.iter().map(|topic| string_hash(topic)).collect::<Vec<_>>());
    let named = |(topic, partitions): (&Uuid, &Vec<i32>)| {
        Some((*topic, own(context.topics.by_id(*topic)?.0), partitions.clone()))
    };
    DescribedMember {
        member_id: id.clone(),
        member_epoch: member.current.epoch,
        rack_id: subscription.rack_id,
        client_id: subscription.client_id,
        client_host: subscription.client_host,
        topics: order.into_iter().map(|index| topics[index].clone()).collect(),
        assignment: member.current.assigned.iter().filter_map(named).collect(),
    }
}
