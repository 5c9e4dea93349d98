//! Which of a fetcher's three connections fetches which partition.
//!
//! Separate connections keep thousands of idle partitions from slowing an active one down, and let a broker catch up without
//! delaying producers much. Every partition is fetched on at least one connection. It may be on two for a moment, and then only the
//! first response is applied.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::reactor::sync::Notify;

use super::Context;
use crate::bounds::ACTIVE_PARTITION_WINDOW;
use crate::replica::Replica;

/// The partitions of one connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Partitions that have received records recently.
    Active,
    /// Partitions that are behind the leader's high watermark. They catch up in small fetches with pauses in between.
    Lagging,
    /// Partitions that are neither active nor lagging.
    Idle,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// Notified when a partition is added or changes its class, or the leader's endpoint changes.
    pub changed: Notify,
    /// When each active partition last received records.
    active: RefCell<HashMap<PartitionId, Monotonic>>,
    /// The active partitions that the connection for active partitions already fetches. The others are still
    /// fetched as idle ones.
    claimed: RefCell<HashSet<PartitionId>>,
    lagging: RefCell<HashSet<PartitionId>>,
}

impl Schedule {
    /// The replicas that the connection of `class` fetches from `leader` next, with their leader epochs.
    pub(super) fn replicas(&self, context: &Context, leader: i32, class: Class) -> Vec<(Rc<Replica>, i32)> {
        let now = context.io.now();
        let window = ACTIVE_PARTITION_WINDOW.max(2 * context.config.follower.wait_max);
        let follower = |id: &PartitionId| context.table.follower_of(leader, *id);
        match class {
            Class::Lagging => {
                let mut lagging = self.lagging.borrow_mut();
                lagging.retain(|id| follower(id).is_some());
                self.in_fair_order(lagging.iter().filter_map(follower).collect())
            }
            Class::Active => {
                let (active, lagging) = (self.active.borrow(), self.lagging.borrow());
                let replicas: Vec<_> =
                    active.keys().filter(|id| !lagging.contains(id)).filter_map(follower).collect();
                self.claimed.replace(replicas.iter().map(|(replica, _)| replica.id).collect());
                self.in_fair_order(replicas)
            }
            Class::Idle => {
                let (mut active, mut claimed) = (self.active.borrow_mut(), self.claimed.borrow_mut());
                active.retain(|id, last| {
                    let stays = now.since(*last) < window;
                    if !stays {
                        claimed.remove(id);
                    }
                    stays
                });
                let lagging = self.lagging.borrow();
                let mut replicas = context.table.followers_of(leader);
                replicas
                    .retain(|(replica, _)| !claimed.contains(&replica.id) && !lagging.contains(&replica.id));
                replicas
            }
        }
    }

    /// A leader fills its response in the order of the request, so the partition that has waited longest comes first.
    fn in_fair_order(&self, mut replicas: Vec<(Rc<Replica>, i32)>) -> Vec<(Rc<Replica>, i32)> {
        let active = self.active.borrow();
        replicas.sort_by_cached_key(|(replica, _)| (active.get(&replica.id).copied(), replica.id));
        replicas
    }

    /// Notes that a partition has received records.
    pub(super) fn mark_active(&self, id: PartitionId, now: Monotonic) {
        if self.active.borrow_mut().insert(id, now).is_none() {
            self.changed.notify_all();
        }
    }

    pub(super) fn set_lagging(&self, id: PartitionId, is_lagging: bool) {
        let mut lagging = self.lagging.borrow_mut();
        let has_changed = if is_lagging { lagging.insert(id) } else { lagging.remove(&id) };
        if has_changed {
            self.changed.notify_all();
        }
    }
}
