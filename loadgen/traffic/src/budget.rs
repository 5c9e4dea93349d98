//! The bytes that a run may write: at most `--max-bytes`, and no more than the brokers' disks have room for.
//!
//! A thread asks the brokers for their free space, and sets the limit ahead of the producers. They check it themselves, because a small
//! disk can fill between two requests.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use crate::cluster::{Cluster, ClusterError, Placed};
use crate::units::decimal_size;
use crate::wire;
use crate::wire::log_dirs::LogDir;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Only one request in this many names the partitions, because its response is large.
const POLLS_PER_LOCATION: u64 = 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Thalweg writes a record to its journal, and then to its segment.
const COPIES_PER_REPLICA: u64 = 2;
/// Part of the message of each run that has stopped for a disk.
pub const ALMOST_FULL: &str = "is almost full";

/// What a load leaves free on a disk: a tenth of it, or half of what was free at the start if that is less.
pub fn reserve(total_bytes: u64, free_bytes: u64) -> u64 {
    (total_bytes / 10).min(free_bytes / 2)
}

/// All amounts are bytes of batches, without their replicas, over all repeats.
#[derive(Debug)]
pub struct Budget {
    written: AtomicU64,
    limit: AtomicU64,
    bytes_max: u64,
    is_spent: AtomicBool,
    /// The broker and the log directory that set `limit`.
    fullest: Mutex<Option<(i32, LogDir)>>,
}

impl Budget {
    pub fn new(bytes_max: Option<u64>) -> Self {
        let bytes_max = bytes_max.unwrap_or(u64::MAX);
        let (written, is_spent, fullest) = Default::default();
        Self { written, limit: bytes_max.into(), bytes_max, is_spent, fullest }
    }

    /// Counts an acknowledged batch. Returns true if the producers must stop.
    #[inline]
    pub fn spend(&self, bytes: u64) -> bool {
        let is_spent =
            self.written.fetch_add(bytes, Ordering::Relaxed) + bytes >= self.limit.load(Ordering::Relaxed);
        if is_spent {
            self.is_spent.store(true, Ordering::Relaxed);
        }
        is_spent
    }

    #[inline]
    pub fn is_spent(&self) -> bool {
        self.is_spent.load(Ordering::Relaxed)
    }

    /// Why the load was stopped, if it was.
    pub fn failure(&self) -> Option<String> {
        const FIX: &str = "shorten --duration or lower --rate";
        let written = self.written.load(Ordering::Relaxed);
        let stopped = format!("the load was stopped after {}", decimal_size(written as f64));
        self.is_spent().then(|| match &*self.fullest.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((broker, dir)) if written < self.bytes_max => {
                format!("{stopped}, because the disk of {} on broker {broker} {ALMOST_FULL}; {FIX}, or free some space", dir.path)
            }
            _ => format!("{stopped}, because it has reached --max-bytes; raise that, {FIX}"),
        })
    }
}

/// Keeps a budget within the brokers' free space until it is dropped.
#[derive(Debug)]
pub struct DiskWatch {
    _stop: mpsc::Sender<()>,
}

impl DiskWatch {
    /// `None` if the brokers do not report their free space: before Kafka 3.3, or to a user who may not describe the cluster.
    pub fn start(
        budget: &Arc<Budget>,
        control: &mut Cluster<'_>,
        topics: &[String],
        placed: &[Placed],
    ) -> io::Result<Option<Self>> {
        if control.check_versions(&[wire::DESCRIBE_LOG_DIRS]).is_err() {
            return Ok(None);
        }
        let cluster =
            Cluster::new(control.bootstrap(), None, control.access().clone()).with_timeout(RESPONSE_TIMEOUT);
        let mut partitions = Vec::from_iter(topics.iter().map(|name| (name.clone(), Vec::new())));
        placed.iter().for_each(|one| partitions[one.topic].1.push(one.partition));
        let mut watcher = Watcher {
            budget: budget.clone(),
            cluster,
            partitions,
            replicas: placed.iter().map(|one| one.replicas).sum(),
            replication_factor: placed.iter().map(|one| one.replicas as u64).fold(1, u64::max),
            reserves: HashMap::new(),
            unused: HashSet::new(),
            polls: 0,
        };
        if watcher.update().is_ok_and(|is_known| !is_known) {
            return Ok(None);
        }
        let (stop, stopped) = mpsc::channel();
        std::thread::Builder::new().name("disks".into()).spawn(move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                // The last limit holds while no broker responds.
                let _unreachable = watcher.update();
            }
        })?;
        Ok(Some(Self { _stop: stop }))
    }
}

struct Watcher {
    budget: Arc<Budget>,
    cluster: Cluster<'static>,
    partitions: Vec<(String, Vec<i32>)>,
    /// Of all partitions.
    replicas: usize,
    /// All copies of a record count against each disk, because brokers may share one.
    replication_factor: u64,
    /// By broker and path.
    reserves: HashMap<(i32, String), u64>,
    /// The directories that have none of the replicas. It is empty unless every replica was found elsewhere.
    unused: HashSet<(i32, String)>,
    polls: u64,
}

impl Watcher {
    /// Returns false if every broker refuses to tell.
    fn update(&mut self) -> Result<bool, ClusterError> {
        let written = self.budget.written.load(Ordering::Relaxed);
        let (mut rooms, mut outcome) = (Vec::new(), Ok(false));
        let is_locating = self.polls.is_multiple_of(POLLS_PER_LOCATION);
        let named = if is_locating { &self.partitions[..] } else { &[] };
        for (broker, address) in self.cluster.running_brokers()? {
            let dirs = self.cluster.log_dirs(address, named).unwrap_or_else(|error| {
                outcome = Err(error);
                Vec::new()
            });
            for dir in dirs {
                let kept = self.reserves.entry((broker, dir.path.clone()));
                let kept = *kept.or_insert(reserve(dir.total_bytes, dir.free_bytes));
                rooms.push((dir.free_bytes.saturating_sub(kept), broker, dir));
            }
        }
        self.polls += 1;
        if is_locating {
            let are_all_found =
                rooms.iter().map(|(.., dir)| dir.replicas).sum::<usize>() >= self.replicas.max(1);
            let unused = rooms.iter().filter(|(.., dir)| are_all_found && dir.replicas == 0);
            self.unused = unused.map(|(_, broker, dir)| (*broker, dir.path.clone())).collect();
        }
        rooms.retain(|(_, broker, dir)| !self.unused.contains(&(*broker, dir.path.clone())));
        let Some((room, broker, dir)) = rooms.into_iter().min_by_key(|(room, ..)| *room) else {
            return outcome;
        };
        let limit = written.saturating_add(room / self.replication_factor / COPIES_PER_REPLICA);
        *self.budget.fullest.lock().unwrap_or_else(PoisonError::into_inner) = Some((broker, dir));
        self.budget.limit.store(limit.min(self.budget.bytes_max), Ordering::Relaxed);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_keeps_a_tenth_and_a_fuller_one_half_of_what_it_had() {
        assert_eq!([reserve(1000, 900), reserve(1000, 120)], [100, 60]);
    }

    #[test]
    fn a_spent_budget_names_what_has_limited_it() {
        let budget = Budget::new(Some(1000));
        assert!(!budget.spend(999) && budget.failure().is_none());
        *budget.fullest.lock().unwrap() =
            Some((7, LogDir { path: "/data".into(), total_bytes: 9, free_bytes: 1, replicas: 0 }));
        budget.limit.store(999, Ordering::Relaxed);
        assert!(budget.spend(0) && budget.failure().unwrap().contains("/data on broker 7 is almost full"));
        assert!(budget.spend(1) && budget.failure().unwrap().contains("--max-bytes"));
    }
}
