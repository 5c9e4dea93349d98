//! A sample of shard-local state (sizes, disks, caches, groups), collected on request by a task on that shard.
//!
//! The task yields after every few hundred partitions or groups.

use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_coordinator::GroupCoordinator;
use thalweg_coordinator::group::{self, Positions};
use thalweg_engine::id::{METADATA_TOPIC_ID, PartitionId};
use thalweg_engine::io::ZeroCopyStats;
use thalweg_engine::log::{ColdTotals, Log, Traffic};
use thalweg_engine::meter::HistogramSnapshot;
use thalweg_engine::reactor::Stalls;
use thalweg_engine::volume::Volume;
use thalweg_metadata::Metadata;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{InTurns, Shard, first_of};
use thalweg_share::{SharePartitions, ShareStatistics};
use thalweg_statistics::refused_writes::{Refused, RefusedWrites};
use thalweg_tiered::service::{RemoteLogs, TopicStatistics};
use uuid::Uuid;

use super::ShardMetrics;
use super::kafka::{KafkaSample, KafkaSampler, ReplicaSample};
use super::survey::{Findings, Surveyor};
use crate::bounds::TOPICS_PER_TURN;
use crate::connection::Connections;
use crate::security::Encryption;

/// One shard's state at the time of a scrape.
#[derive(Default)]
pub(super) struct Sample {
    pub connections: usize,
    /// The TLS connections, by whether the kernel or user space encrypts them.
    pub encrypted: Vec<(Encryption, usize)>,
    /// The bytes of unsent responses.
    pub unsent_bytes: usize,
    pub zero_copy: ZeroCopyStats,
    pub stalls: Stalls,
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
    /// Present only with tiered storage. The entry without a name has the counts of deleted topics.
    pub tiered: Option<Vec<TopicStatistics>>,
    /// Why the object store cannot be read.
    pub store_error: Option<String>,
    /// The broker runs on a copy, and deletes no object.
    pub is_store_unclaimed: bool,
    /// Each with the time since it last happened.
    pub refused_writes: Vec<(Duration, Refused)>,
    /// The values for Kafka's metric names. Present only with `metrics.kafka.names.enable`.
    pub kafka: Option<KafkaSample>,
}

/// The produce and fetch traffic since startup.
#[derive(Clone, Default)]
pub(super) struct TrafficSums {
    pub all: Traffic,
    /// The traffic of each existing topic.
    pub by_topic: HashMap<Uuid, Traffic>,
}

/// The shard's part of a log directory.
pub(super) struct Directory {
    pub path: PathBuf,
    /// Why the directory accepts no more records, if it has failed.
    pub failure: Option<String>,
    pub awaited_writes: HistogramSnapshot,
    /// Free and total bytes at the last measurement.
    pub space: Option<(u64, u64)>,
}

/// The sampled state of one log.
#[derive(Clone, Copy)]
pub(super) struct Partition {
    pub id: PartitionId,
    pub size_bytes: u64,
    pub high_watermark: i64,
    /// This broker leads it, and its high watermark has reached that of the previous leader.
    pub is_settled_leader: bool,
}

/// The parts of a shard that are sampled.
pub(crate) struct Sampler {
    pub shard: Rc<Shard>,
    pub metadata: Arc<Metadata>,
    pub metrics: Arc<ShardMetrics>,
    pub connections: Rc<Connections>,
    pub groups: Rc<GroupCoordinator>,
    pub share_partitions: Rc<SharePartitions>,
    pub replicas: Rc<ReplicaManager>,
    pub kafka: Option<KafkaSampler>,
    pub surveyor: Surveyor,
    pub tiered: Option<Rc<RemoteLogs>>,
    pub refused_writes: Rc<RefusedWrites>,
}

/// Serves sample requests, and polls other brokers, until the shard stops.
pub(crate) async fn serve_samples(sampler: Rc<Sampler>) {
    first_of(respond_to_requests(&sampler), sampler.surveyor.run()).await;
}

async fn respond_to_requests(sampler: &Sampler) {
    let mut traffic = TrafficSums::default();
    loop {
        sampler.metrics.sample_request.requested().await;
        let sample = take_sample(sampler, &mut traffic).await;
        sampler.metrics.sample_request.respond(sample);
    }
}

/// Takes a sample of this shard, and adds the traffic since the last sample to `traffic`.
pub(super) async fn take_sample(sampler: &Sampler, traffic: &mut TrafficSums) -> Sample {
    // Read the committed offsets before the high watermarks, because a commit that is newer than they are
    // would hide lag.
    let groups = group::positions(&sampler.groups).await;
    let (mut partitions, mut replicas) = (Vec::new(), Vec::new());
    for some in sampler.shard.storage.logs().chunks(TOPICS_PER_TURN) {
        let users = some.iter().filter(|log| log.id().topic != METADATA_TOPIC_ID);
        if sampler.kafka.is_some() {
            replicas.extend(users.clone().map(|log| ReplicaSample::of(log, &sampler.replicas)));
        }
        partitions.extend(users.map(|log| {
            traffic.add(log);
            partition(log, &sampler.replicas)
        }));
        sampler.shard.io.yield_now().await;
    }
    traffic.all += sampler.shard.storage.take_removed_traffic();
    let image = sampler.metadata.snapshot();
    let is_deleted = |topic: &Uuid| image.topic_by_id(*topic).is_none();
    for topic in traffic.by_topic.keys().copied().filter_in_turns(&sampler.shard.io, is_deleted).await {
        traffic.by_topic.remove(&topic);
    }
    Sample {
        connections: sampler.connections.open(),
        encrypted: sampler.connections.encrypted().into(),
        unsent_bytes: sampler.connections.response_memory().queued_bytes(),
        zero_copy: sampler.shard.io.zero_copy_stats(),
        stalls: sampler.shard.io.stalls(),
        cache_bytes: sampler.shard.storage.cache_bytes(),
        cache_hits_and_misses: sampler.shard.storage.cache_hits_and_misses(),
        cold: sampler.shard.storage.cold_totals(),
        directories: directories(sampler),
        partitions,
        traffic: traffic.clone(),
        groups,
        share: sampler.share_partitions.statistics(),
        share_sessions: sampler.share_partitions.sessions().count(),
        survey: sampler.surveyor.findings(),
        tiered: sampler
            .tiered
            .as_ref()
            .map(|logs| [logs.statistics(), vec![logs.retired_statistics()]].concat()),
        store_error: sampler.tiered.as_ref().and_then(|logs| logs.store_error()),
        is_store_unclaimed: sampler.tiered.as_ref().is_some_and(|logs| logs.is_unclaimed()),
        refused_writes: sampler.refused_writes.recent(sampler.shard.io.now()),
        kafka: sampler.kafka.as_ref().map(|kafka| kafka.sample(sampler, replicas)),
    }
}

fn partition(log: &Log, replicas: &ReplicaManager) -> Partition {
    let id = log.id();
    let is_settled_leader = replicas.is_leader(id) && !replicas.is_catching_up(id);
    Partition { id, size_bytes: log.size_bytes(), high_watermark: log.high_watermark(), is_settled_leader }
}

impl TrafficSums {
    fn add(&mut self, log: &Log) {
        let more = log.take_traffic();
        self.all += more;
        *self.by_topic.entry(log.id().topic).or_default() += more;
    }
}

fn directories(sampler: &Sampler) -> Vec<Directory> {
    let directory = |volume: &Rc<Volume>| Directory {
        path: volume.dir().to_path_buf(),
        failure: volume.failure().map(|failure| failure.to_string()),
        awaited_writes: volume.disk_space().write_latency().read(),
        space: volume.disk_space().space(),
    };
    sampler.shard.storage.volumes().iter().map(directory).collect()
}
