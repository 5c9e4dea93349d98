//! The replication state of a cluster member that all of its shards share.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;

use crate::suspicion::{HealthReport, Verdict};
use crate::throttle::Throttles;

/// How a broker receives its roles from the controller. The replication rules depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleSource {
    /// LeaderAndIsr and StopReplica requests, as with ZooKeeper. Each change that the controller makes bumps
    /// the leader epoch, and a replica refuses a role with an error in the response.
    Requests,
    /// KRaft's metadata log. The ISR and the replicas change within a leader epoch, the high watermark needs the minimum ISR, and
    /// followers are identified by their broker epochs. A replica refuses a role by reporting its directory as lost.
    MetadataLog,
}

/// What the control plane has found out about this broker's log directories at its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskState {
    /// The directories are those of a running broker, which a recent snapshot of them would be too.
    pub has_crashed: bool,
    /// A directory that the broker has had is missing, and its replicas have not all been copied again.
    pub is_missing: bool,
    /// The directory in place of the missing one has been used before, so its logs are no substitute for the missing ones.
    pub has_foreign_logs: bool,
    /// Each missing directory has only stood in for one that is back, so an empty log there is the replica's own.
    pub has_returned: bool,
    /// Kafka's controller may be active, which holds no election for a replica that takes back its refusal.
    pub is_refusal_final: bool,
}

/// The broker-wide replication state of a cluster member, shared by all shards.
#[derive(Debug)]
pub struct Membership {
    lag_max: Duration,
    source: RoleSource,
    broker_epoch: AtomicI64,
    pub(crate) throttles: Throttles,
    /// The [version](crate::replica::ReplicaTable::version) of the shards' replica tables.
    pub(crate) roles_version: Arc<AtomicU64>,
    is_stopping: AtomicBool,
    /// The broker has lost its session, and no controller has sent it its roles since.
    is_cut_off: AtomicBool,
    /// A leader that has fenced this broker's fetches while it was cut off, or -1.
    fenced_by: AtomicI32,
    /// Whether its peers show that the cluster would go on without it, and whether it does so even while its session lasts.
    is_left_behind: AtomicBool,
    is_isolated: AtomicBool,
    health: Mutex<Option<HealthReport>>,
    disks: Mutex<DiskState>,
}

impl Membership {
    pub fn new(lag_max: Duration) -> Membership {
        Membership {
            lag_max,
            source: RoleSource::Requests,
            broker_epoch: AtomicI64::new(-1),
            throttles: Throttles::default(),
            roles_version: Arc::default(),
            is_stopping: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            fenced_by: AtomicI32::new(-1),
            is_left_behind: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
            health: Mutex::default(),
            disks: Mutex::default(),
        }
    }

    /// Sets the source of the roles. The default is [`RoleSource::Requests`].
    #[must_use]
    pub fn with_source(self, source: RoleSource) -> Membership {
        Membership { source, ..self }
    }

    #[inline]
    pub(crate) fn follows_metadata_log(&self) -> bool {
        self.source == RoleSource::MetadataLog
    }

    /// Sets the broker epoch that this broker's fetches carry (KIP-903). Call it before the first role is applied.
    pub fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }

    /// This broker's epoch, or -1 until it is set.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// Limits the bytes per second that this broker sends, and those that it receives, for the replicas that the balancer is adding: each
    /// partition with the broker that receives it.
    pub fn set_balancer_throttle(&self, rate: u64, copies: HashSet<(PartitionId, i32)>) {
        self.throttles.set_copies(rate, copies);
    }

    /// Controlled shutdown has begun: the broker follows no new leader.
    pub fn begin_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Sets whether the broker has lost its session, and has not had its roles from a controller since.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        if !is_cut_off {
            self.fenced_by.store(-1, Ordering::Relaxed);
        }
    }

    /// Notes that `leader` is in a later leader epoch than this broker's replica. Returns true for the first sign that the cluster
    /// has gone on without this broker.
    pub(crate) fn note_fenced_fetch(&self, leader: i32) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
            && self.fenced_by.compare_exchange(-1, leader, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// While this broker is cut off, another one that a controller has reached meanwhile.
    #[inline]
    pub(crate) fn fenced_by(&self) -> Option<i32> {
        let leader = self.fenced_by.load(Ordering::Relaxed);
        (leader >= 0 && self.is_cut_off.load(Ordering::Relaxed)).then_some(leader)
    }

    pub(crate) fn set_verdict(&self, verdict: &Verdict) {
        let flags = [
            (&self.is_left_behind, verdict.is_in_minority || verdict.is_dropped),
            (&self.is_isolated, verdict.is_isolated),
        ];
        // Every request reads them, so their cache line is written only for a change.
        for (flag, value) in flags.into_iter().filter(|(flag, value)| flag.load(Ordering::Relaxed) != *value)
        {
            flag.store(value, Ordering::Relaxed);
        }
    }

    /// Whether the broker has no session, and others may have changed leaders, ACLs and credentials since.
    #[inline]
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed) && self.is_left_behind.load(Ordering::Relaxed)
    }

    /// Whether the broker's metadata may be wrong without its hearing of it.
    #[inline]
    pub fn cannot_vouch(&self) -> bool {
        self.is_isolated.load(Ordering::Relaxed) || self.is_outdated()
    }

    /// Whether there is any sign that other brokers lead its partitions.
    #[inline]
    pub(crate) fn may_be_replaced(&self) -> bool {
        self.cannot_vouch() || self.fenced_by().is_some()
    }

    pub(crate) fn set_health_report(&self, report: HealthReport) {
        *self.health.lock().unwrap_or_else(PoisonError::into_inner) = Some(report);
    }

    pub(crate) fn health_report(&self) -> Option<Bytes> {
        let report = self.health.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        serde_json::to_vec(&report).ok().map(Bytes::from)
    }

    pub(crate) fn disk_state(&self) -> DiskState {
        *self.disks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_disk_state(&self, state: DiskState) {
        *self.disks.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }

    /// `replica.lag.time.max.ms`: a follower that has not caught up for this long leaves the ISR.
    pub(crate) fn lag_max(&self) -> Duration {
        self.lag_max
    }
}
