//! A snapshot of a shard's groups and their committed offsets, for metrics and the status page.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::MetadataImage;
use thalweg_runtime::Turns;

use super::coordinator::GroupCoordinator;
use super::slot::{Kind, Slot};
use crate::bounds::GROUP_POSITIONS_MAX;

/// A snapshot of one shard's groups and their committed offsets.
#[derive(Debug, Default)]
pub struct Positions {
    /// The number of groups of each kind in each state, by Kafka's name for it.
    pub kinds: BTreeMap<(Kind, &'static str), usize>,
    /// For each kind of group, the number of new generations or group epochs since startup.
    pub rebalances: BTreeMap<Kind, u64>,
    pub groups: Vec<Position>,
    /// The number of groups omitted from `groups` because of the size limit.
    pub omitted: usize,
    /// The number of groups that are stored but not served, such as streams groups.
    pub unsupported: usize,
}

/// One group in the snapshot, with its committed offsets.
#[derive(Debug)]
pub struct Position {
    pub group: String,
    pub kind: Kind,
    pub state: &'static str,
    pub members: usize,
    /// Topic, partition index and committed offset, sorted by topic.
    pub offsets: Vec<(StrBytes, i32, i64)>,
}

/// The loaded groups of this shard, up to a fixed number of offsets.
pub async fn positions(groups: &GroupCoordinator) -> Positions {
    let rebalances = Kind::ALL.map(|kind| (kind, groups.state.rebalances[kind as usize].get()));
    let mut found = Positions { rebalances: rebalances.into(), ..Positions::default() };
    let (mut room, mut turns) = (GROUP_POSITIONS_MAX, Turns::for_long_steps(&groups.io));
    for partition in groups.ready_partitions() {
        found.unsupported += partition.state.unsupported.borrow().len();
        for slot in partition.all_slots() {
            turns.step().await;
            found.add(&slot, &groups.metadata.image(), &mut room);
        }
    }
    found
}

impl Positions {
    fn add(&mut self, slot: &Slot, image: &MetadataImage, room: &mut usize) {
        let (group, offsets) = (slot.group.borrow(), slot.offsets.borrow());
        let (kind, state) = (group.kind(), group.state_name());
        *self.kinds.entry((kind, state)).or_default() += 1;
        let Some(left) = room.checked_sub(1 + offsets.len()) else {
            self.omitted += 1;
            return;
        };
        *room = left;
        let offsets = offsets
            .iter()
            .filter(|(topic, _, committed)| !committed.is_orphaned(topic, image))
            .map(|(topic, index, committed)| (topic.clone(), index, committed.offset));
        self.groups.push(Position {
            group: slot.name.clone(),
            kind,
            state,
            members: group.member_count(),
            offsets: offsets.collect(),
        });
    }
}
