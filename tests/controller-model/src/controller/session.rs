//! The active controller's heartbeat state. It is not in the log, so a failover restarts every session.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::state::State;

/// The heartbeat sessions of all brokers.
#[derive(Clone)]
pub(super) struct Sessions {
    timeout: Duration,
    /// The time of the last heartbeat for each broker and broker epoch, even if it was refused.
    contacts: BTreeMap<(i32, i64), Duration>,
    reported_offsets: BTreeMap<i32, i64>,
    /// For brokers in controlled shutdown: the offset at which they lost their partitions.
    shutdown_offsets: BTreeMap<i32, i64>,
}

impl Sessions {
    pub fn activate(state: &State, timeout: Duration, now: Duration) -> Sessions {
        let unfenced = state.brokers.values().filter(|broker| !broker.fenced);
        let contacts = unfenced.map(|broker| ((broker.broker_id, broker.broker_epoch), now)).collect();
        Sessions { timeout, contacts, reported_offsets: BTreeMap::new(), shutdown_offsets: BTreeMap::new() }
    }

    pub fn contact(&mut self, broker: i32, epoch: i64, now: Duration) {
        self.contacts.insert((broker, epoch), now);
    }

    pub fn is_alive(&self, broker: i32, epoch: i64, now: Duration) -> bool {
        self.contacts.get(&(broker, epoch)).is_some_and(|last| now <= *last + self.timeout)
    }

    /// Removes one expired session, and returns its broker and broker epoch.
    pub fn take_expired(&mut self, now: Duration) -> Option<(i32, i64)> {
        let expired = *self.contacts.keys().find(|(broker, epoch)| !self.is_alive(*broker, *epoch, now))?;
        self.contacts.remove(&expired);
        Some(expired)
    }

    pub fn end(&mut self, broker: i32) {
        self.contacts.retain(|(id, _), _| *id != broker);
    }

    pub fn report(&mut self, broker: i32, offset: i64, is_fenced: bool) {
        self.reported_offsets.insert(broker, offset);
        if is_fenced {
            self.shutdown_offsets.remove(&broker);
        }
    }

    pub fn forget(&mut self, broker: i32) {
        self.report(broker, -1, true);
    }

    pub fn begin_shutdown(&mut self, broker: i32, offset: i64) {
        self.shutdown_offsets.entry(broker).or_insert(offset);
    }

    pub fn is_shutting_down(&self, broker: i32) -> bool {
        self.shutdown_offsets.contains_key(&broker)
    }

    /// Whether all active brokers have seen the records that moved this broker's partitions away.
    pub fn all_know_of_shutdown(&self, broker: i32, state: &State) -> bool {
        let mut active =
            state.brokers.iter().filter(|(id, other)| !other.fenced && !self.is_shutting_down(**id));
        active.all(|(id, _)| self.reported_offsets.get(id) >= self.shutdown_offsets.get(&broker))
    }
}
