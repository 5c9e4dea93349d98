//! The working state of the assignors: the owner of each partition, in one flat table.

use std::collections::HashMap;
use std::ops::Range;

use uuid::Uuid;

use super::order::{hash_map_order, string_hash, uuid_hash};
use super::{Assignment, GroupSpec, MemberSpec};
use crate::group::topics::TopicInfo;

/// A topic with its subscribers.
pub(super) struct Topic {
    pub id: Uuid,
    /// The range of the topic's partitions in [`Table::owners`].
    pub cells: Range<usize>,
    /// The indices of the subscriptions that include the topic, ascending.
    pub subscriptions: Vec<usize>,
}

/// The owner of each subscribed partition, with one cell per partition.
pub(super) struct Table {
    pub topics: Vec<Topic>,
    by_id: HashMap<Uuid, usize>,
    /// For each partition, an index into [`GroupSpec::members`].
    pub owners: Vec<Option<usize>>,
}

impl Table {
    /// All subscribed partitions, without owners.
    pub(super) fn new(spec: &GroupSpec<'_>) -> Table {
        let mut distinct: Vec<&TopicInfo> = spec.subscriptions.iter().flatten().collect();
        distinct.sort_unstable_by_key(|topic| topic.id);
        distinct.dedup_by_key(|topic| topic.id);
        let hashes: Vec<_> = distinct.iter().map(|topic| uuid_hash(topic.id)).collect();
        let mut table = Table { topics: Vec::new(), by_id: HashMap::new(), owners: Vec::new() };
        hash_map_order(&hashes).into_iter().for_each(|index| table.add(*distinct[index]));
        for (subscription, topics) in spec.subscriptions.iter().enumerate() {
            for topic in topics {
                table.topics[table.by_id[&topic.id]].subscriptions.push(subscription);
            }
        }
        table
    }

    fn add(&mut self, TopicInfo { id, partitions }: TopicInfo) {
        let start = self.owners.len();
        self.owners.resize(start + usize::try_from(partitions).unwrap_or(0), None);
        self.by_id.insert(id, self.topics.len());
        self.topics.push(Topic { id, cells: start..self.owners.len(), subscriptions: Vec::new() });
    }

    /// Assigns to a member the partitions of its previous target that still exist, that it still subscribes
    /// to, and that no other member has claimed. Returns their cells, one list per topic, in the order of the
    /// table.
    pub(super) fn claim(&mut self, index: usize, member: &MemberSpec<'_>) -> Vec<Vec<usize>> {
        let mut claimed = Vec::new();
        for (id, partitions) in member.target {
            let Some(topic) = self.by_id.get(id).map(|at| &self.topics[*at]) else { continue };
            if topic.subscriptions.binary_search(&member.subscription).is_err() {
                continue;
            }
            let cell = |partition: &i32| topic.cells.clone().nth(usize::try_from(*partition).ok()?);
            let mut cells: Vec<usize> = partitions.iter().filter_map(cell).collect();
            cells.retain(|cell| *self.owners[*cell].get_or_insert(index) == index);
            claimed.push(cells);
        }
        claimed.sort_unstable_by_key(|cells| cells.first().copied());
        claimed
    }

    /// The partition number of a cell.
    pub(super) fn partition(&self, cell: usize) -> i32 {
        let topic = &self.topics[self.topics.partition_point(|topic| topic.cells.end <= cell)];
        i32::try_from(cell - topic.cells.start).unwrap_or(i32::MAX)
    }

    pub(super) fn into_assignments(self, members: usize) -> Vec<Assignment> {
        let mut assignments = vec![Assignment::new(); members];
        for topic in self.topics {
            for (partition, owner) in (0..).zip(&self.owners[topic.cells]) {
                if let Some(owner) = owner {
                    assignments[*owner].entry(topic.id).or_default().push(partition);
                }
            }
        }
        assignments
    }
}

/// The indices of the members in the order in which Kafka's `uniform` assignor visits them.
pub(super) fn visiting_order(members: &[MemberSpec<'_>]) -> Vec<usize> {
    let hashes: Vec<_> = members.iter().map(|member| string_hash(member.id)).collect();
    hash_map_order(&hashes)
}

/// For each subscription, the positions in `order` of its members, ascending.
pub(super) fn positions_by_subscription(spec: &GroupSpec<'_>, order: &[usize]) -> Vec<Vec<usize>> {
    let mut positions = vec![Vec::new(); spec.subscriptions.len()];
    for (position, member) in order.iter().enumerate() {
        positions[spec.members[*member].subscription].push(position);
    }
    positions
}
