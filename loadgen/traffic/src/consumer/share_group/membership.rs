//! Joins the group, sends the heartbeats of all members from one thread, and leaves.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use base64::Engine as _;

use super::control::{checked, unsupported};
use super::{Acceptances, ShareGroup, locked};

use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Placed, by_leader};
use crate::error::RunError;
use crate::payload::SplitMix;
use crate::plan::From;
use crate::wire::error;
use crate::wire::share::{Acceptance, FINAL_EPOCH, Sender, TopicPartition};

/// How long to wait for the join. A cluster's first share group makes it create two topics of 50 partitions.
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);
/// After this time, partitions that no member of this run has are assumed to belong to other members of the group.
const COVERAGE_TIMEOUT: Duration = Duration::from_secs(10);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(100);

type HeartbeatThread = JoinHandle<Result<(), ClusterError>>;

/// The share group that a run asks for.
pub struct ShareGroupOptions<'a> {
    pub name: &'a str,
    pub topics: &'a [String],
    pub from: From,
    pub consumers: usize,
    pub max_records: i32,
}

/// The membership of all of the run's share consumers. They leave the group when it is dropped.
pub struct Membership {
    pub group: Arc<ShareGroup>,
    thread: Option<(mpsc::Sender<()>, HeartbeatThread)>,
}

impl Membership {
    /// Returns once every member has its assignment, and the group's start offsets are initialized.
    pub fn join(
        options: &ShareGroupOptions<'_>,
        placed: &[Placed],
        cluster: &mut Cluster<'_>,
    ) -> Result<Self, RunError> {
        let ShareGroupOptions { name, topics, .. } = *options;
        let ids = with_retries(cluster, |cluster| cluster.topic_ids(topics))?;
        if options.from == From::Earliest {
            cluster.set_group_config(name, "share.auto.offset.reset", "earliest")?;
        }
        let partitions = placed.iter().map(|p| (ids[p.topic], p.partition)).collect();
        let group = Arc::new(new_group(options, partitions));
        let mut heartbeats = Heartbeats::new(cluster, group.clone(), topics.to_vec());
        heartbeats.await_assignments(cluster)?;
        let (stop, stopped) = mpsc::channel();
        let thread =
            thread::Builder::new().name("heartbeat".into()).spawn(move || heartbeats.serve(&stopped))?;
        let membership = Self { group, thread: Some((stop, thread)) };
        if options.from == From::Latest {
            with_retries(cluster, |cluster| settle_start(&membership.group, topics, placed, cluster))?;
        }
        Ok(membership)
    }

    /// Returns the error that ended the heartbeats early, if there was one.
    pub fn leave(&mut self) -> Option<String> {
        let (stop, thread) = self.thread.take()?;
        drop(stop);
        thread
            .join()
            .map_or(Some("the heartbeat thread panicked".into()), |end| end.err().map(|e| e.to_string()))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave();
    }
}

fn new_group(options: &ShareGroupOptions<'_>, partitions: Vec<TopicPartition>) -> ShareGroup {
    let mut random = SplitMix(Clock::start().unix_us(0) as u64 ^ (u64::from(std::process::id()) << 40));
    let mut member_id = || {
        let uuid = [random.next_u64().to_be_bytes(), random.next_u64().to_be_bytes()].concat();
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(uuid)
    };
    ShareGroup {
        name: options.name.to_string(),
        max_records: options.max_records,
        member_ids: (0..options.consumers).map(|_| member_id()).collect(),
        indices: partitions.iter().copied().zip(0..).collect(),
        assignments: (0..options.consumers).map(|_| Mutex::default()).collect(),
        acceptances: Mutex::new(Acceptances::new(partitions.len())),
        partitions,
        is_drained: false.into(),
    }
}

/// Fetches once before the run. A leader resolves `latest` at the first fetch, so the group would skip
/// records produced before that.
fn settle_start(
    group: &ShareGroup,
    topics: &[String],
    placed: &[Placed],
    cluster: &mut Cluster<'_>,
) -> Result<(), ClusterError> {
    let mut placed = placed.to_vec();
    cluster.relocate(topics, &mut placed)?;
    let sender = Sender { group: &group.name, member: &group.member_ids[0], epoch: 0 };
    for (leader, indices) in by_leader(&placed) {
        let partitions: Vec<Acceptance<'_>> =
            indices.iter().map(|index| (group.partitions[*index as usize], &[][..])).collect();
        cluster.share_fetch_once(leader, sender, &partitions)?;
    }
    Ok(())
}

fn is_transient(failure: &ClusterError) -> bool {
    matches!(failure, ClusterError::Refused { code, .. } if error::is_transient_for_share_group(*code))
}

pub(super) fn with_retries<T>(
    cluster: &mut Cluster<'_>,
    mut ask: impl FnMut(&mut Cluster<'_>) -> Result<T, ClusterError>,
) -> Result<T, ClusterError> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        match ask(cluster) {
            Err(e) if is_transient(&e) && Instant::now() < deadline => cluster.pause(BACKOFF)?,
            outcome => return outcome,
        }
    }
}

struct Heartbeats {
    cluster: Cluster<'static>,
    group: Arc<ShareGroup>,
    topics: Vec<String>,
    coordinator: Option<SocketAddr>,
    /// The member epoch of each member; 0 until it has joined.
    epochs: Vec<i32>,
    interval: Duration,
}

impl Heartbeats {
    fn new(control: &Cluster<'_>, group: Arc<ShareGroup>, topics: Vec<String>) -> Self {
        let cluster = Cluster::new(control.bootstrap(), None, control.access().clone());
        let (cluster, epochs) = (cluster.with_timeout(HEARTBEAT_TIMEOUT), vec![0; group.member_ids.len()]);
        Self { cluster, group, topics, coordinator: None, epochs, interval: BACKOFF }
    }

    /// Sends heartbeats more often than the heartbeat interval, so that the run starts soon.
    fn await_assignments(&mut self, control: &mut Cluster<'_>) -> Result<(), ClusterError> {
        let (began, mut assigned_since) = (Instant::now(), None);
        while began.elapsed() < JOIN_TIMEOUT {
            with_retries(control, |_| self.round()).map_err(|e| match e {
                ClusterError::Refused { code: error::UNSUPPORTED_VERSION, .. } => unsupported(&e),
                e => e,
            })?;
            let assignments: Vec<Vec<u32>> =
                self.group.assignments.iter().map(|a| locked(a).clone()).collect();
            if !assignments.iter().any(Vec::is_empty) && self.epochs.iter().all(|e| *e == self.epochs[0]) {
                let covered = assignments.iter().flatten().collect::<HashSet<_>>().len();
                let waited = assigned_since.get_or_insert_with(Instant::now).elapsed();
                if covered == self.group.partitions.len() || waited > COVERAGE_TIMEOUT {
                    return Ok(());
                }
            }
            control.pause(BACKOFF)?;
        }
        let name = &self.group.name;
        Err(ClusterError::Topic(format!(
            "share group {name} has members without partitions after {JOIN_TIMEOUT:?}; check that the broker can \
             create __share_group_state (share.coordinator.state.topic.replication.factor)"
        )))
    }

    fn serve(mut self, stopped: &Receiver<()>) -> Result<(), ClusterError> {
        let mut pause = self.interval;
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            pause = match self.round() {
                Ok(()) if self.epochs.contains(&0) => BACKOFF,
                Ok(()) => self.interval,
                Err(ClusterError::Connect { .. } | ClusterError::Io { .. }) => BACKOFF,
                Err(e) if is_transient(&e) => BACKOFF,
                Err(e) => return Err(e),
            };
        }
        Ok(())
    }

    fn round(&mut self) -> Result<(), ClusterError> {
        (0..self.epochs.len()).try_for_each(|member| self.send(member, self.epochs[member]))
    }

    /// After an error, the coordinator is looked up again.
    fn send(&mut self, member: usize, epoch: i32) -> Result<(), ClusterError> {
        let group = &self.group;
        let coordinator =
            self.coordinator.take().map_or_else(|| self.cluster.group_coordinator(&group.name), Ok)?;
        let sender = Sender { group: &group.name, member: &group.member_ids[member], epoch };
        let response = self.cluster.share_heartbeat(coordinator, sender, &self.topics)?;
        if matches!(response.status.code, error::UNKNOWN_MEMBER_ID | error::FENCED_MEMBER_EPOCH) {
            self.epochs[member] = 0;
            locked(&group.assignments[member]).clear();
            return Ok(());
        }
        checked(&format!("ShareGroupHeartbeat of group {}", group.name), &response.status)?;
        (self.coordinator, self.epochs[member]) = (Some(coordinator), response.epoch);
        self.interval = Duration::from_millis(response.interval_ms.max(1) as u64);
        if let Some(assignment) = response.assignment {
            // Partitions that were added during the run are ignored.
            let mut indices: Vec<u32> =
                assignment.iter().filter_map(|p| group.indices.get(p).copied()).collect();
            indices.sort_unstable();
            *locked(&group.assignments[member]) = indices;
        }
        Ok(())
    }
}

impl Drop for Heartbeats {
    fn drop(&mut self) {
        let joined: Vec<usize> = (0..self.epochs.len()).filter(|member| self.epochs[*member] > 0).collect();
        // If leaving fails, the broker removes the member when its session times out.
        let _unreachable = joined.into_iter().try_for_each(|member| self.send(member, FINAL_EPOCH));
    }
}
