//! One member of a consumer group. Each of its three stored parts has a record of its own.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

use super::owned::{Owned, Partition};
use super::session::Deadlines;
use crate::group::assignor::Assignment;

/// The memory of a member without its strings and partitions.
const FIXED_BYTES: usize = 768;

/// The memory of a classic member's protocol, without its name and metadata.
const PROTOCOL_BYTES: usize = 192;

/// Sorted, distinct topic names. Members with the same subscription share one list.
pub(super) type TopicNames = Rc<Vec<StrBytes>>;

/// One member of a consumer group.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub profile: Profile,
    /// None until a target assignment includes the member.
    pub target: Option<Assignment>,
    pub current: Current,
    pub deadlines: Deadlines,
}

/// The member's metadata from its requests, such as its subscription (record type 5).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Profile {
    pub instance_id: Option<StrBytes>,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub topics: TopicNames,
    /// The subscribed regular expression. Empty if the member has none.
    pub regex: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<StrBytes>,
    pub classic: Option<Classic>,
}

/// The metadata that only a member with the classic protocol has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Classic {
    pub session_timeout_ms: i32,
    /// Each protocol's name and metadata, in order of preference. Never empty.
    pub protocols: Vec<(StrBytes, Bytes)>,
}

/// The member's current assignment: its progress towards its target assignment (record type 8).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Current {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Owned,
    /// The partitions pending revocation: the member has not confirmed releasing them yet.
    pub revoking: Owned,
}

/// A member's reconciliation state. The values are those in Kafka's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has its whole target assignment for its epoch.
    Stable = 0,
    /// The member must revoke partitions before it can move to the next epoch.
    Unrevoked = 1,
    /// Another member still owns a part of this member's target assignment.
    Unreleased = 2,
    /// A newer broker stored the state. The member has to rejoin.
    Unknown = 127,
}

impl Default for Profile {
    fn default() -> Profile {
        Profile {
            instance_id: None,
            rack_id: None,
            client_id: StrBytes::new(),
            client_host: StrBytes::new(),
            topics: TopicNames::default(),
            regex: StrBytes::new(),
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

impl Default for Current {
    fn default() -> Current {
        let (assigned, revoking) = Default::default();
        Current { epoch: 0, previous_epoch: -1, state: MemberState::Stable, assigned, revoking }
    }
}

impl Member {
    pub(super) fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }

    pub(super) fn target(&self) -> &Assignment {
        static EMPTY: Assignment = Assignment::new();
        self.target.as_ref().unwrap_or(&EMPTY)
    }
}

impl Profile {
    /// The approximate memory usage of a member with this metadata, without its shared topic names and its partitions.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.assignor].into_iter().flatten();
        let texts = optional.chain([&self.client_id, &self.client_host, &self.regex]);
        let protocols = self.protocols().iter().map(|(name, data)| PROTOCOL_BYTES + name.len() + data.len());
        FIXED_BYTES + id.len() + texts.map(|text| text.len()).sum::<usize>() + protocols.sum::<usize>()
    }

    /// The member's classic protocols. Empty unless it uses the classic protocol.
    pub(super) fn protocols(&self) -> &[(StrBytes, Bytes)] {
        self.classic.as_ref().map_or(&[], |classic| &classic.protocols)
    }

    pub(super) fn protocol_names(&self) -> BTreeSet<&StrBytes> {
        self.protocols().iter().map(|(name, _)| name).collect()
    }
}

impl Current {
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The assigned partitions, by topic.
    pub(super) fn assignment(&self) -> Assignment {
        self.assigned.to_assignment()
    }

    /// The partitions that no other member may get.
    pub(super) fn owned(&self) -> impl Iterator<Item = Partition> {
        self.assigned.partitions().chain(self.revoking.partitions())
    }
}

/// The partitions of an assignment, in ascending order.
pub(super) fn partitions_of(assignment: &Assignment) -> impl Iterator<Item = Partition> {
    assignment.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)))
}

/// Groups partitions by topic. Those of one topic keep their order.
pub(super) fn by_topic(partitions: impl Iterator<Item = Partition>) -> Assignment {
    let mut assignment = Assignment::new();
    for run in Vec::from_iter(partitions).chunk_by(|one, next| one.0 == next.0) {
        assignment.entry(run[0].0).or_default().extend(run.iter().map(|(_, index)| *index));
    }
    assignment
}
