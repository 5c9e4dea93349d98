//! Several fake brokers that share their logs, and the leader changes that a script asks for.
//!
//! Changes are tied to the number of a Produce request and not to time, so a test sees them on any machine.

use std::net::SocketAddr;

use crate::wire::error;

/// Brokers are numbered from 0, and at first broker `n % brokers` leads partition `n`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The partition has no leader for `after` Metadata responses, and then broker `to` leads it.
    Elect { partition: usize, to: usize, after: u32 },
    /// A further broker joins, with the next number.
    Add,
    /// The broker closes its connections and its port.
    Kill(usize),
    /// The broker keeps its connections open, and responds to nothing.
    Freeze(usize),
    /// The next `count` batches fail with `code`.
    Refuse { code: i16, count: u32 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Absent,
    Up,
    Killed,
    Frozen,
}

#[derive(Debug)]
pub(super) struct Topology {
    brokers: Vec<(SocketAddr, State)>,
    /// The leader of each partition, and the Metadata responses until it takes over.
    leaders: Vec<(usize, u32)>,
    refusals: (i16, u32),
}

impl Topology {
    /// The first `up` of `addresses` are in the cluster.
    pub fn new(addresses: &[SocketAddr], up: usize, partitions: usize) -> Self {
        let state = |broker| if broker < up { State::Up } else { State::Absent };
        Self {
            brokers: addresses
                .iter()
                .enumerate()
                .map(|(broker, address)| (*address, state(broker)))
                .collect(),
            leaders: (0..partitions).map(|partition| (partition % up, 0)).collect(),
            refusals: (error::NONE, 0),
        }
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Elect { partition, to, after } => self.leaders[partition] = (to, after),
            Change::Add => {
                if let Some(broker) = self.brokers.iter_mut().find(|broker| broker.1 == State::Absent) {
                    broker.1 = State::Up;
                }
            }
            Change::Kill(broker) => self.brokers[broker].1 = State::Killed,
            Change::Freeze(broker) => self.brokers[broker].1 = State::Frozen,
            Change::Refuse { code, count } => self.refusals = (code, count),
        }
    }

    pub fn state(&self, broker: usize) -> State {
        self.brokers[broker].1
    }

    /// Number and address of each broker that Metadata lists.
    pub fn listed(&self) -> Vec<(usize, SocketAddr)> {
        self.brokers.iter().enumerate().filter(|(_, b)| b.1 == State::Up).map(|(n, b)| (n, b.0)).collect()
    }

    pub fn leader(&self, partition: i32) -> Option<usize> {
        self.leaders.get(partition as usize).filter(|(_, wait)| *wait == 0).map(|(broker, _)| *broker)
    }

    /// Counts a Metadata response.
    pub fn advance_elections(&mut self) {
        self.leaders.iter_mut().for_each(|(_, wait)| *wait = wait.saturating_sub(1));
    }

    /// The error code for a read of `partition` from `broker`.
    pub fn read_error(&self, broker: usize, partition: i32) -> i16 {
        if self.leader(partition) == Some(broker) { error::NONE } else { error::NOT_LEADER_OR_FOLLOWER }
    }

    /// The error code for a write of `partition` to `broker`.
    pub fn write_error(&mut self, broker: usize, partition: i32) -> i16 {
        let Some(left) = self.refusals.1.checked_sub(1) else { return self.read_error(broker, partition) };
        self.refusals.1 = left;
        self.refusals.0
    }
}
