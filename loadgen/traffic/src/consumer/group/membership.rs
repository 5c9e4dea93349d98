//! Forms the consumer groups of one repeat, and dissolves them afterwards.
//!
//! A group that the user names is joined only if no other program has members or offsets in it, because commits
//! would make that program skip records. A group with a generated name is deleted at the end.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::coordinator::{Coordinator, is_transient};
use super::heartbeat::{Heartbeats, Partitions};
use super::{ConsumerGroup, locked};

use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Placed};
use crate::consumer::Assignor;
use crate::error::RunError;
use crate::measured::{Code, Measured, Warning};
use crate::stats::Stats;
use crate::wire::{self, Api};

pub const APIS: [Api; 10] = [
    wire::FIND_COORDINATOR,
    wire::JOIN_GROUP,
    wire::SYNC_GROUP,
    wire::HEARTBEAT,
    wire::LEAVE_GROUP,
    wire::OFFSET_COMMIT,
    wire::OFFSET_FETCH,
    wire::DESCRIBE_GROUPS,
    wire::LIST_GROUPS,
    wire::DELETE_GROUPS,
];
/// How long to wait for the coordinator. A cluster's first group makes it create a topic of 50 partitions.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Duration = Duration::from_millis(50);

type MemberThread = JoinHandle<(Stats, Result<(), ClusterError>)>;

/// The consumer groups that a run asks for.
pub struct GroupOptions {
    /// None for a generated name.
    pub name: Option<String>,
    pub groups: u32,
    /// The members of each group.
    pub consumers: usize,
    pub topics: Vec<String>,
    pub commit_interval: Duration,
    pub assignor: Assignor,
}

/// The members of all of a repeat's groups. They leave when it is dropped.
#[derive(Default)]
pub struct GroupMembership {
    pub groups: Vec<Arc<ConsumerGroup>>,
    /// A thread stops when its sender is dropped.
    threads: Vec<(mpsc::Sender<()>, MemberThread)>,
    /// The coordinators of the groups that are deleted at the end.
    temporary: Vec<Coordinator>,
    generations_at_start: i32,
}

impl GroupMembership {
    /// Returns once each group is stable. `begin` has the offset of each partition before which nothing is read.
    pub fn join(
        o: &GroupOptions,
        placed: &[Placed],
        begin: &[i64],
        cluster: &Cluster<'_>,
    ) -> Result<Self, RunError> {
        let partitions =
            Arc::new(Partitions { topics: o.topics.clone(), placed: placed.to_vec(), assignor: o.assignor });
        let mut membership = Self::default();
        for name in names(o) {
            let mut coordinator = Coordinator::new(cluster, &name);
            check_unused(&mut coordinator, &name, cluster)?;
            membership.temporary.extend(o.name.is_none().then_some(coordinator));
            let group = Arc::new(ConsumerGroup {
                name,
                slots: (0..o.consumers).map(|_| Mutex::default()).collect(),
                positions: begin.iter().copied().map(AtomicI64::new).collect(),
                is_left: false.into(),
            });
            for member in 0..o.consumers {
                let coordinator = Coordinator::new(cluster, &group.name);
                let heartbeats = Heartbeats::new(
                    coordinator,
                    group.clone(),
                    member,
                    partitions.clone(),
                    o.commit_interval,
                );
                let (stop, stopped) = mpsc::channel();
                let thread = thread::Builder::new()
                    .name("heartbeat".into())
                    .spawn(move || heartbeats.serve(&stopped))?;
                membership.threads.push((stop, thread));
            }
            membership.groups.push(group);
        }
        membership.await_assignments(cluster)?;
        Ok(membership)
    }

    fn await_assignments(&mut self, cluster: &Cluster<'_>) -> Result<(), RunError> {
        let deadline = Instant::now() + JOIN_TIMEOUT;
        while let Some(group) = self.groups.iter().find(|group| !is_stable(group)) {
            if Instant::now() > deadline || self.threads.iter().any(|(_, thread)| thread.is_finished()) {
                let timed_out =
                    format!("group {} has not finished its rebalance after {JOIN_TIMEOUT:?}", group.name);
                return Err(RunError::Options(self.stop().1.into_iter().next().unwrap_or(timed_out)));
            }
            cluster.pause(BACKOFF)?;
        }
        Ok(())
    }

    /// The load begins: rebalances count from now on.
    pub fn start_counting(&mut self) {
        self.generations_at_start = self.generations();
    }

    fn generations(&self) -> i32 {
        self.groups.iter().filter_map(|group| generations(group).flatten().max()).sum()
    }

    /// Commits for the last time and leaves. Returns the members' statistics and errors.
    fn stop(&mut self) -> (Stats, Vec<String>) {
        let (mut total, mut errors) = (Stats::default(), Vec::new());
        // All are told before any is waited for, or the others would rebalance.
        for thread in Vec::from_iter(self.threads.drain(..).map(|(_stop, thread)| thread)) {
            match thread.join() {
                Ok((stats, outcome)) => {
                    total.merge(&stats);
                    errors.extend(outcome.err().map(|e| e.to_string()));
                }
                Err(_panic) => errors.push("a heartbeat thread panicked".into()),
            }
        }
        errors.dedup();
        (total, errors)
    }

    fn delete_temporary(&mut self) -> Vec<Warning> {
        let delete = |coordinator: Coordinator| {
            let name = coordinator.group.clone();
            let e = delete_with_retries(coordinator).err()?;
            Some(Warning::new(
                Code::CleanupFailed,
                format!("the temporary group {name} could not be deleted: {e}"),
            ))
        };
        self.temporary.drain(..).filter_map(delete).collect()
    }

    /// Dissolves the groups, and adds what they did to the measurement.
    pub fn leave(mut self, measured: &mut Measured) {
        let rebalances = (self.generations() - self.generations_at_start).max(0) as u64;
        let (mut stats, errors) = self.stop();
        stats.group.get_or_insert_default().rebalances = rebalances;
        measured.stats.merge(&stats);
        measured.errors.extend(errors);
        measured.notes.extend(self.delete_temporary());
    }
}

impl Drop for GroupMembership {
    fn drop(&mut self) {
        self.stop();
        self.delete_temporary().iter().for_each(|warning| try_eprintln!("thalweg-loadgen: {}", warning.text));
    }
}

fn names(o: &GroupOptions) -> Vec<String> {
    let generated = || format!("thalweg-loadgen-{:x}-{}", Clock::start().unix_us(0), std::process::id());
    numbered(&o.name.clone().unwrap_or_else(generated), o.groups)
}

/// The names of the groups of `--group name --groups count`.
pub fn numbered(name: &str, count: u32) -> Vec<String> {
    if count == 1 { vec![name.into()] } else { (0..count).map(|number| format!("{name}-{number}")).collect() }
}

/// Deletes a group of any type. One that does not exist is not an error.
pub fn delete(cluster: &mut Cluster<'_>, name: &str) -> Result<(), ClusterError> {
    cluster.check_versions(&[wire::DELETE_GROUPS])?;
    delete_with_retries(Coordinator::new(cluster, name))
}

fn delete_with_retries(mut coordinator: Coordinator) -> Result<(), ClusterError> {
    let deadline = Instant::now() + DELETE_TIMEOUT;
    loop {
        match coordinator.delete_group() {
            Err(e) if is_transient(&e) && Instant::now() < deadline => thread::sleep(BACKOFF),
            outcome => return outcome,
        }
    }
}

fn check_unused(coordinator: &mut Coordinator, name: &str, cluster: &Cluster<'_>) -> Result<(), RunError> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let refusal = loop {
        match coordinator.foreign_use() {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => {
                break format!(
                    "group {name} {reason}, and the run would disturb it; use a new --group, with --from earliest for existing records"
                );
            }
            Err(e) if !is_transient(&e) => return Err(e.into()),
            Err(_) if Instant::now() < deadline => cluster.pause(BACKOFF)?,
            Err(e) => {
                break format!(
                    "group {name} has no coordinator after {JOIN_TIMEOUT:?} ({e}); check that the cluster has as many \
                     brokers as offsets.topic.replication.factor"
                );
            }
        }
    };
    Err(RunError::Options(refusal))
}

/// The generation of each member; `None` for one without an assignment.
fn generations(group: &ConsumerGroup) -> impl Iterator<Item = Option<i32>> {
    group.slots.iter().map(|slot| locked(slot).assignment.as_ref().map(|(generation, _)| *generation))
}

fn is_stable(group: &ConsumerGroup) -> bool {
    let first = generations(group).next().flatten();
    first.is_some() && generations(group).all(|generation| generation == first)
}
