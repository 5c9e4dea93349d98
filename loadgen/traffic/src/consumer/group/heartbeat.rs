//! The thread of one member: it joins, sends heartbeats, commits, and joins again when the group rebalances.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::coordinator::{Coordinator, is_transient};
use super::{ConsumerGroup, locked};
use crate::cluster::{ClusterError, Placed, refused};
use crate::consumer::assignor::{Assignor, assign};
use crate::stats::Stats;
use crate::wire::decode::Decoder;
use crate::wire::group::{self, Assignment, Identity, Offset};
use crate::wire::{self, error, response};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval just after a join, when the arrival of more members is likely, and after an error.
const BACKOFF: Duration = Duration::from_millis(100);
const SETTLING_TIME: Duration = Duration::from_secs(5);
/// How long the last commit is retried.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The run's partitions, as the group's requests name them.
pub struct Partitions {
    pub topics: Vec<String>,
    pub placed: Vec<Placed>,
    pub assignor: Assignor,
}

impl Partitions {
    fn indices(&self) -> HashMap<(&str, i32), u32> {
        self.placed.iter().map(|p| (self.topics[p.topic].as_str(), p.partition)).zip(0..).collect()
    }
}

pub struct Heartbeats {
    coordinator: Coordinator,
    group: Arc<ConsumerGroup>,
    member: usize,
    partitions: Arc<Partitions>,
    commit_interval: Duration,
    identity: Identity,
    /// The partition indices of the latest assignment, and the offsets last committed for them.
    assigned: Vec<u32>,
    committed: Vec<i64>,
    joined_at: Option<Instant>,
    next_heartbeat: Instant,
    next_commit: Instant,
    stats: Stats,
}

impl Heartbeats {
    pub fn new(
        coordinator: Coordinator,
        group: Arc<ConsumerGroup>,
        member: usize,
        partitions: Arc<Partitions>,
        commit_interval: Duration,
    ) -> Self {
        Self {
            identity: Identity { group: group.name.clone(), ..Identity::default() },
            coordinator,
            group,
            member,
            partitions,
            commit_interval: commit_interval.max(Duration::from_millis(1)),
            assigned: Vec::new(),
            committed: Vec::new(),
            joined_at: None,
            next_heartbeat: Instant::now(),
            next_commit: Instant::now(),
            stats: Stats::default(),
        }
    }

    /// Runs until the sender of `stopped` is dropped, or an error that no retry can fix. Then it leaves the group.
    pub fn serve(mut self, stopped: &Receiver<()>) -> (Stats, Result<(), ClusterError>) {
        let (mut pause, mut outcome) = (Duration::ZERO, Ok(()));
        while outcome.is_ok() && stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            match self.step() {
                Ok(()) => {
                    pause =
                        self.next_heartbeat.min(self.next_commit).saturating_duration_since(Instant::now())
                }
                Err(failure) => (pause, outcome) = (BACKOFF, self.recover(failure)),
            }
        }
        self.leave();
        self.group.is_left.fetch_or(outcome.is_err(), Ordering::Relaxed);
        (self.stats, outcome)
    }

    fn step(&mut self) -> Result<(), ClusterError> {
        let (now, joined_at) = (Instant::now(), self.joined_at);
        let Some(joined_at) = joined_at else { return self.join() };
        if now >= self.next_heartbeat {
            self.coordinator.call(wire::HEARTBEAT, |c| group::heartbeat(c, &self.identity), error_code)?;
            self.next_heartbeat =
                now + if now - joined_at < SETTLING_TIME { BACKOFF } else { HEARTBEAT_INTERVAL };
        }
        if now >= self.next_commit {
            self.commit()?;
            self.next_commit = now + self.commit_interval;
        }
        Ok(())
    }

    fn recover(&mut self, failure: ClusterError) -> Result<(), ClusterError> {
        let code = if let ClusterError::Refused { code, .. } = failure { code } else { error::NONE };
        match code {
            error::REBALANCE_IN_PROGRESS | error::ILLEGAL_GENERATION | error::UNKNOWN_MEMBER_ID => {
                let was_assigned = self.revoke();
                if was_assigned && code == error::REBALANCE_IN_PROGRESS {
                    // The next owner begins at this commit. If it fails, that is counted, and records are read twice.
                    let _counted = self.commit();
                }
                if code == error::UNKNOWN_MEMBER_ID {
                    self.identity.member.clear();
                }
                Ok(())
            }
            _ if is_transient(&failure) => Ok(()),
            _ => Err(failure),
        }
    }

    /// Stops the member's task from reading. Returns whether it had an assignment.
    fn revoke(&mut self) -> bool {
        let mut slot = locked(&self.group.slots[self.member]);
        (slot.epoch, slot.assignment) = (slot.epoch + 1, None);
        self.joined_at.take().is_some()
    }

    fn join(&mut self) -> Result<(), ClusterError> {
        let encode = |c| group::join(c, &self.identity, &self.partitions.topics);
        let joined = self.coordinator.call(wire::JOIN_GROUP, encode, |d| {
            let joined = group::joined(d)?;
            Ok((if joined.error == error::MEMBER_ID_REQUIRED { error::NONE } else { joined.error }, joined))
        })?;
        (self.identity.member, self.identity.generation) = (joined.member, joined.generation);
        if joined.error == error::MEMBER_ID_REQUIRED {
            (self.next_heartbeat, self.next_commit) = (Instant::now(), Instant::now());
            return Ok(());
        }
        if joined.has_foreign_member {
            // A member that stayed would take the application's partitions, and commit offsets for them.
            let name = &self.group.name;
            return Err(ClusterError::Topic(format!(
                "another program has joined group {name}, so the run has left it; use another --group"
            )));
        }
        let assignments = self.assign(&joined.members)?;
        let encode = |c| group::sync(c, &self.identity, &assignments);
        let assignment = self.coordinator.call(wire::SYNC_GROUP, encode, group::synced)?;
        self.take(&assignment)
    }

    /// As the group's leader, divides the topics of all `members`, some of which may belong to other instances.
    fn assign(
        &mut self,
        members: &[(String, Vec<String>)],
    ) -> Result<Vec<(String, Assignment)>, ClusterError> {
        if members.is_empty() {
            return Ok(Vec::new());
        }
        let topics = Vec::from_iter(BTreeSet::from_iter(
            members.iter().flat_map(|(_, topics)| topics.iter().cloned()),
        ));
        let found = self.coordinator.cluster.metadata(&topics)?.topics;
        if let Some(topic) =
            found.iter().find(|t| t.partitions.is_empty() && self.partitions.topics.contains(&t.name))
        {
            return Err(refused(format!("topic {}", topic.name), error::UNKNOWN_TOPIC_OR_PARTITION, ""));
        }
        Ok(assign(
            self.partitions.assignor,
            members,
            &found.into_iter().map(|topic| (topic.name, topic.partitions.len())).collect(),
        ))
    }

    /// Lets the task read `assignment`, from the committed offsets or from where this run is, whichever is later.
    fn take(&mut self, assignment: &Assignment) -> Result<(), ClusterError> {
        let indices = self.partitions.indices();
        // Partitions that were added during the run are ignored.
        let named = assignment
            .iter()
            .flat_map(|(topic, all)| all.iter().map(move |partition| (topic.as_str(), *partition)));
        let assigned = BTreeSet::from_iter(named.filter_map(|partition| indices.get(&partition).copied()));
        for (Offset { topic, partition, offset }, _) in self.coordinator.committed()? {
            if let Some(index) =
                indices.get(&(topic.as_str(), partition)).filter(|index| assigned.contains(index))
            {
                self.group.positions[*index as usize].fetch_max(offset, Ordering::Relaxed);
            }
        }
        self.assigned = Vec::from_iter(assigned);
        self.committed = self.positions();
        locked(&self.group.slots[self.member]).assignment =
            Some((self.identity.generation, self.assigned.clone()));
        let now = Instant::now();
        (self.joined_at, self.next_heartbeat, self.next_commit) =
            (Some(now), now + BACKOFF, now + self.commit_interval);
        Ok(())
    }

    fn positions(&self) -> Vec<i64> {
        self.assigned
            .iter()
            .map(|index| self.group.positions[*index as usize].load(Ordering::Relaxed))
            .collect()
    }

    /// Commits the positions of all assigned partitions, as Kafka's consumer does, if any has advanced.
    fn commit(&mut self) -> Result<(), ClusterError> {
        let positions = self.positions();
        if positions == self.committed {
            return Ok(());
        }
        let offsets = Vec::from_iter(self.assigned.iter().zip(&positions).map(|(index, offset)| {
            let placed = &self.partitions.placed[*index as usize];
            Offset {
                topic: self.partitions.topics[placed.topic].clone(),
                partition: placed.partition,
                offset: *offset,
            }
        }));
        let (encode, began) = (|c| group::commit(c, &self.identity, &offsets), Instant::now());
        let outcome =
            self.coordinator.call(wire::OFFSET_COMMIT, encode, |d| Ok((response::partition_error(d)?, ())));
        let counts = self.stats.group.get_or_insert_default();
        match &outcome {
            Ok(()) => {
                counts.commits += 1;
                self.stats.offset_commit.record(began.elapsed().as_nanos() as u64, 1);
                self.committed = positions;
            }
            Err(ClusterError::Refused { code, .. }) => *counts.commit_errors.entry(*code).or_default() += 1,
            Err(_) => *counts.commit_errors.entry(error::NETWORK_EXCEPTION).or_default() += 1,
        }
        outcome
    }

    fn leave(&mut self) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        if self.revoke() {
            while self.commit().is_err_and(|failure| is_transient(&failure)) && Instant::now() < deadline {
                std::thread::sleep(BACKOFF);
            }
        }
        if !self.identity.member.is_empty() {
            // If this fails, the coordinator removes the member when its session times out.
            let _unreachable =
                self.coordinator.call(wire::LEAVE_GROUP, |c| group::leave(c, &self.identity), error_code);
        }
    }
}

fn error_code(d: &mut Decoder<'_>) -> Result<(i16, ()), wire::WireError> {
    Ok((response::error_code(d)?, ()))
}
