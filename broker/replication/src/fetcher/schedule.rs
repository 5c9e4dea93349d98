//! Which of a fetcher's three connections fetches which partition.
//!
//! Separate connections keep thousands of idle partitions from slowing an active one down, and let a broker catch up without
//! delaying producers much. Every partition is fetched on at least one connection. It may be on two for a moment, and then only the
//! first response is applied. While another connection fails, the one for idle partitions stands in for it: that one may outlast a
//! change of the password or certificate, and would then keep the follower in the ISR although it fetches no active partition.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use thalweg_engine_core::id::{ByPartition, PartitionId};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::Notify;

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

impl Class {
    pub(super) const ALL: [Class; 3] = [Class::Active, Class::Lagging, Class::Idle];
}

#[derive(Default)]
pub(super) struct Schedule {
    /// Notified when a partition is added or changes its class, or the leader's endpoint changes.
    pub changed: Notify,
    /// The partitions that are active or lagging.
    busy: RefCell<ByPartition<Activity>>,
    /// By class, the partitions that may have entered or left it since its connection last looked.
    touched: [RefCell<BTreeSet<PartitionId>>; 3],
    /// By class, whether the connection's last request has failed.
    failing: [Cell<bool>; 3],
}

#[derive(Clone, Copy, Default)]
struct Activity {
    /// When the partition last received records.
    served_at: Option<Monotonic>,
    /// The connection for active partitions fetches it already. Until then it is still fetched as an idle one.
    is_claimed: bool,
    is_lagging: bool,
}

impl Schedule {
    /// Whether the connection of `class` fetches a partition in its next request.
    pub(super) fn claim(&self, class: Class, id: PartitionId) -> bool {
        let mut busy = self.busy.borrow_mut();
        let Some(activity) = busy.get_mut(&id) else { return class == Class::Idle };
        match class {
            Class::Lagging => activity.is_lagging,
            Class::Idle if activity.is_lagging => self.failing[Class::Lagging as usize].get(),
            Class::Idle => !activity.is_claimed || self.failing[Class::Active as usize].get(),
            Class::Active => {
                let is_active = activity.served_at.is_some() && !activity.is_lagging;
                if std::mem::replace(&mut activity.is_claimed, is_active) != is_active {
                    self.touched[Class::Idle as usize].borrow_mut().insert(id);
                }
                is_active
            }
        }
    }

    pub(super) fn set_failing(&self, class: Class, is_failing: bool) {
        if self.failing[class as usize].replace(is_failing) != is_failing && class != Class::Idle {
            self.touched[Class::Idle as usize].borrow_mut().extend(self.busy.borrow().keys());
            self.changed.notify_all();
        }
    }

    pub(super) fn is_any_failing(&self) -> bool {
        self.failing.iter().any(Cell::get)
    }

    /// The partitions that are active or lagging.
    pub(super) fn busy(&self) -> Vec<PartitionId> {
        self.busy.borrow().keys().copied().collect()
    }

    pub(super) fn lagging(&self) -> Vec<PartitionId> {
        self.busy.borrow().iter().filter(|(_, activity)| activity.is_lagging).map(|(id, _)| *id).collect()
    }

    /// Makes the partitions idle that have received no records within `window`, unless they lag. The connection for idle
    /// partitions calls this, so that it has them before the other one drops them.
    pub(super) fn expire(&self, window: Duration, now: Monotonic) {
        self.busy.borrow_mut().retain(|id, activity| {
            let stays = activity.is_lagging || activity.served_at.is_some_and(|at| now.since(at) < window);
            if !stays {
                self.touched[Class::Active as usize].borrow_mut().insert(*id);
                self.touched[Class::Idle as usize].borrow_mut().insert(*id);
            }
            stays
        });
    }

    /// Forgets a partition that no longer follows this leader.
    pub(super) fn remove(&self, id: PartitionId) {
        self.busy.borrow_mut().remove(&id);
    }

    pub(super) fn served_at(&self, id: PartitionId) -> Option<Monotonic> {
        self.busy.borrow().get(&id)?.served_at
    }

    /// Notes that a partition has received records.
    pub(super) fn mark_active(&self, id: PartitionId, now: Monotonic) {
        if self.busy.borrow_mut().entry(id).or_default().served_at.replace(now).is_none() {
            self.touch(id);
        }
    }

    pub(super) fn set_lagging(&self, id: PartitionId, is_lagging: bool) {
        let mut busy = self.busy.borrow_mut();
        if busy.get(&id).is_some_and(|activity| activity.is_lagging) != is_lagging {
            busy.entry(id).or_default().is_lagging = is_lagging;
            self.touch(id);
        }
    }

    /// Makes all connections look at a partition again.
    pub(super) fn touch(&self, id: PartitionId) {
        for touched in &self.touched {
            touched.borrow_mut().insert(id);
        }
        self.changed.notify_all();
    }

    pub(super) fn take_touched(&self, class: Class) -> BTreeSet<PartitionId> {
        self.touched[class as usize].take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After the brokers' password had changed, `acks=all` waited for up to 40 s, and the ISR never shrank.
    #[test]
    fn the_connection_for_idle_partitions_stands_in_for_one_that_fails() {
        let id = PartitionId { topic: uuid::Uuid::from_u128(1), index: 0 };
        for class in [Class::Active, Class::Lagging] {
            let schedule = Schedule::default();
            schedule.mark_active(id, Monotonic(0));
            schedule.set_lagging(id, class == Class::Lagging);
            assert!(schedule.claim(class, id) && !schedule.claim(Class::Idle, id));
            for is_failing in [true, false] {
                schedule.take_touched(Class::Idle);
                schedule.set_failing(class, is_failing);
                assert!(schedule.take_touched(Class::Idle).contains(&id));
                assert_eq!(schedule.claim(Class::Idle, id), is_failing);
            }
        }
    }
}
