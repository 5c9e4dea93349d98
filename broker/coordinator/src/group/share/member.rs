//! One member of a share group.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use crate::group::assignor::Assignment;
use crate::group::error::{GroupError, Refusal};

/// The member's metadata from its heartbeats, including its subscribed topics.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Subscription {
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub topics: BTreeSet<StrBytes>,
}

/// The member's current epoch and assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Current {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: Assignment,
}

impl Default for Current {
    fn default() -> Current {
        Current { epoch: 0, previous_epoch: -1, assigned: Assignment::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub subscription: Subscription,
    pub current: Current,
    /// None until a target assignment includes the member.
    pub target: Option<Assignment>,
    /// When the member's session expires.
    pub deadline: Monotonic,
}

impl Subscription {
    /// An upper bound of the subscription's size in a record.
    pub(super) fn record_bytes(&self) -> usize {
        let texts = self.topics.iter().chain(&self.rack_id).chain([&self.client_id, &self.client_host]);
        texts.map(|text| text.len() + 3).sum()
    }

    /// An estimate of the memory of a member with this subscription, without its assignments.
    pub(super) fn bytes(&self) -> usize {
        512 + self.record_bytes() + 96 * self.topics.len()
    }
}

impl Member {
    /// Accepts a rejoin, the current epoch, and the previous one, which a member sends after a lost response.
    pub(super) fn check_epoch(&self, epoch: i32) -> Result<(), Refusal> {
        let Current { epoch: known, previous_epoch: previous, .. } = self.current;
        let problem = match epoch {
            0 => return Ok(()),
            _ if epoch > known => {
                format!(
                    "greater member epoch ({epoch}) than the one known by the group coordinator ({known})"
                )
            }
            _ if epoch < known && epoch != previous => format!(
                "smaller member epoch ({epoch}) than the one known by the group coordinator ({known}), and it does \
                 not match the previous member epoch ({previous})"
            ),
            _ => return Ok(()),
        };
        Err(GroupError::FencedMemberEpoch.with(format!(
            "The share group member has a {problem}. The member must abandon all its partitions and rejoin."
        )))
    }

    /// An estimate of the member's memory usage.
    pub(super) fn bytes(&self) -> usize {
        let lists = self.current.assigned.values().chain(self.target.iter().flat_map(Assignment::values));
        self.subscription.bytes() + lists.map(|partitions| 64 + 4 * partitions.len()).sum::<usize>()
    }
}
