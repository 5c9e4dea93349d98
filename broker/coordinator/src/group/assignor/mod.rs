//! The server-side assignors: pure functions from subscriptions and the previous target assignment to the next.
//!
//! They run on the group's shard, which also serves producers, so their cost must stay close to linear in
//! members and partitions. Ties are broken in the same [`order`] as in Kafka's assignors, so that both give a
//! small group the same assignment.

mod heterogeneous;
mod homogeneous;
pub(crate) mod order;
mod range;
pub(crate) mod simple;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use uuid::Uuid;

use super::topics::TopicInfo;

/// Partitions by topic id. Each list is ascending and not empty.
pub(crate) type Assignment = BTreeMap<Uuid, Vec<i32>>;

/// A member, as input to an assignor.
pub(crate) struct MemberSpec<'a> {
    pub id: &'a str,
    pub instance_id: Option<&'a str>,
    /// An index into [`GroupSpec::subscriptions`].
    pub subscription: usize,
    /// The member's previous target assignment.
    pub target: &'a Assignment,
}

/// The input of an assignor.
pub(crate) struct GroupSpec<'a> {
    /// The members, in any order.
    pub members: Vec<MemberSpec<'a>>,
    /// The distinct subscriptions of the members, without topics that do not exist. A group with only one is homogeneous.
    pub subscriptions: Vec<Vec<TopicInfo>>,
}

/// An assignor of consumer groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Assignor {
    /// Balances the partition counts, and moves as few partitions as it can.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that equally large topics are co-partitioned.
    Range,
}

impl Assignor {
    pub(crate) fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The new target of each member, in the order of [`GroupSpec::members`]. Each partition of a subscribed topic goes to exactly
    /// one subscriber, whatever the previous targets are.
    pub(crate) fn assign(self, spec: &GroupSpec<'_>) -> Vec<Assignment> {
        match (self, &spec.subscriptions[..]) {
            _ if spec.members.is_empty() => Vec::new(),
            (Assignor::Uniform, [_]) => homogeneous::assign(spec),
            (Assignor::Uniform, _) => heterogeneous::assign(spec),
            (Assignor::Range, _) => range::assign(spec),
        }
    }
}
