//! A sample of shard-local state (sizes, disks, caches, groups), as a shard hands it to the HTTP threads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thalweg_coordinator::group::Positions;
use thalweg_engine_core::disk::DelayTotals;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::ZeroCopyStats;
use thalweg_engine_core::log::ColdTotals;
use thalweg_engine_core::meter::HistogramSnapshot;
use thalweg_engine_core::reactor::Stalls;
use thalweg_metadata::{BalancerStatistics, ControllerStatistics};
use thalweg_net::Encryption;
use thalweg_replication::{ReplicaStatus, ReplicationTotals};
use thalweg_share::ShareStatistics;
use thalweg_statistics::refused_writes::Refused;
use thalweg_statistics::{RequestTable, TopicTable};
use thalweg_tiered::service::TopicStatistics;

use crate::ApiName;
use crate::findings::Findings;
use crate::traffic::TrafficSums;

/// One shard's state at the time of a scrape.
#[derive(Default)]
pub(crate) struct Sample {
    pub connections: usize,
    /// The TLS connections, by whether the kernel or user space encrypts them.
    pub encrypted: Vec<(Encryption, usize)>,
    /// See [`ServedCertificates`](crate::ServedCertificates).
    pub certificates: Vec<(String, std::ops::Range<i64>)>,
    /// The bytes of unsent responses.
    pub unsent_bytes: usize,
    /// The record bytes that followers have fetched.
    pub replicated_bytes: u64,
    pub zero_copy: ZeroCopyStats,
    pub stalls: Stalls,
    pub cross_shard_calls: u64,
    pub cache_bytes: usize,
    pub cache_hits_and_misses: (u64, u64),
    pub cold: ColdTotals,
    pub directories: Vec<Directory>,
    pub partitions: Vec<Partition>,
    pub traffic: TrafficSums,
    pub groups: Positions,
    pub share: ShareStatistics,
    /// The number of share sessions of the whole broker.
    pub share_sessions: usize,
    pub survey: Findings,
    /// Only on the controller shard of the active controller.
    pub balancer: Option<BalancerStatistics>,
    /// Present only with tiered storage. The entry without a name has the counts of deleted topics.
    pub tiered: Option<Vec<TopicStatistics>>,
    /// Why the object store cannot be read.
    pub store_error: Option<String>,
    /// The broker runs on a copy, and deletes no object.
    pub is_store_unclaimed: bool,
    /// Why the broker refuses the data in its etcd.
    pub etcd_refusal: Option<String>,
    /// Each with the time since it last happened.
    pub refused_writes: Vec<(Duration, Refused)>,
    /// The values for Kafka's metric names. Present only with `metrics.kafka.names.enable`.
    pub kafka: Option<KafkaSample>,
}

/// The shard's part of a log directory.
pub(crate) struct Directory {
    pub path: PathBuf,
    /// Why the directory accepts no more records, if it has failed.
    pub failure: Option<String>,
    pub write_latency: HistogramSnapshot,
    pub delays: DelayTotals,
    /// Free and total bytes at the last measurement.
    pub space: Option<(u64, u64)>,
    /// It refuses records for lack of space.
    pub is_full: bool,
}

/// The sampled state of one log.
#[derive(Clone, Copy)]
pub(crate) struct Partition {
    pub id: PartitionId,
    pub size_bytes: u64,
    pub high_watermark: i64,
    /// This broker leads it, and its high watermark has reached that of the previous leader.
    pub is_settled_leader: bool,
    /// On the leader of a partition that is being reassigned: the number of replicas, without those that are being added.
    pub factor_during_move: Option<usize>,
    /// On a follower: the records that it lacks of what the leader has committed.
    pub lag: u64,
}

/// One shard's values for Kafka's metric names.
pub(crate) struct KafkaSample {
    /// Present only on the controller shard of a broker that can be a controller.
    pub controller: Option<ControllerStatistics>,
    pub is_standalone: bool,
    pub offered_apis: Arc<[ApiName]>,
    pub replicas: Vec<ReplicaSample>,
    /// Replicas that are offline and have no log.
    pub missing_logs: usize,
    pub replication: ReplicationTotals,
    pub topics: TopicTable,
    pub requests: RequestTable,
    /// The open connections by listener name.
    pub connections: BTreeMap<String, usize>,
    /// The fraction of the time in which the shard ran no task.
    pub idle_since_start: f64,
    pub idle_recently: f64,
}

/// A replica that has a log.
#[derive(Clone, Copy)]
pub(crate) struct ReplicaSample {
    pub id: PartitionId,
    pub status: ReplicaStatus,
    pub size_bytes: u64,
    pub segments: usize,
    pub start_offset: i64,
    pub end_offset: i64,
    /// Offsets between the last stable offset and the high watermark.
    pub unstable: i64,
}
