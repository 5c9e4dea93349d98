//! Collects a [`Sample`] on request, in a task on its shard. The task yields after every few hundred partitions or groups.

mod kafka;

use std::rc::Rc;
use std::sync::Arc;

use thalweg_coordinator::{GroupCoordinator, group};
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::volume::Volume;
use thalweg_metadata::Metadata;
use thalweg_replication::{ReplicaManager, ReplicaStatus};
use thalweg_runtime::{Shard, first_of};
use thalweg_share::SharePartitions;
use thalweg_statistics::refused_writes::RefusedWrites;
use thalweg_tiered::service::RemoteLogs;

pub use kafka::KafkaSampler;

use crate::bounds::TOPICS_PER_TURN;
use crate::sample::{Directory, Partition, ReplicaSample, Sample};
use crate::survey::Surveyor;
use crate::{ApiName, ConnectionCounts, ServedCertificates, ShardMetrics};

/// The parts of a shard that are sampled.
pub struct Sampler {
    pub shard: Rc<Shard>,
    pub metadata: Arc<Metadata>,
    pub metrics: Arc<ShardMetrics>,
    pub connections: Rc<dyn ConnectionCounts>,
    pub certificates: Rc<dyn ServedCertificates>,
    /// The supported APIs that this broker offers with its control plane.
    pub offered_apis: Arc<[ApiName]>,
    pub groups: Rc<GroupCoordinator>,
    pub share_partitions: Rc<SharePartitions>,
    pub replicas: Rc<ReplicaManager>,
    pub kafka: Option<KafkaSampler>,
    pub surveyor: Surveyor,
    pub tiered: Option<Rc<RemoteLogs>>,
    pub refused_writes: Rc<RefusedWrites>,
}

/// Serves sample requests, and polls other brokers, until the shard stops.
pub async fn serve_samples(sampler: Rc<Sampler>) {
    let disk =
        |volume: &Rc<Volume>| (volume.dir().to_path_buf(), Arc::clone(volume.disk_space.delays().pulse()));
    sampler.metrics.disks.get_or_init(|| sampler.shard.storage.volumes().iter().map(disk).collect());
    first_of(respond_to_requests(&sampler), sampler.surveyor.run()).await;
}

async fn respond_to_requests(sampler: &Sampler) {
    loop {
        sampler.metrics.sample_request.requested().await;
        let sample = take_sample(sampler).await;
        sampler.metrics.sample_request.respond(sample);
    }
}

pub(crate) async fn take_sample(sampler: &Sampler) -> Sample {
    let traffic = &sampler.surveyor.inquiries.traffic;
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
            traffic.update(log);
            partition(log, &sampler.replicas)
        }));
        sampler.shard.io.yield_now().await;
    }
    traffic.prune(&sampler.shard, &sampler.metadata.snapshot()).await;
    Sample {
        connections: sampler.connections.open(),
        encrypted: sampler.connections.encrypted().into(),
        certificates: sampler.certificates.validities(),
        unsent_bytes: sampler.connections.unsent_bytes(),
        zero_copy: sampler.shard.io.zero_copy_stats(),
        stalls: sampler.shard.io.stalls(),
        cross_shard_calls: sampler.shard.mesh().sent_calls(),
        cache_bytes: sampler.shard.storage.cache_bytes(),
        cache_hits_and_misses: sampler.shard.storage.cache_hits_and_misses(),
        cold: sampler.shard.storage.cold_totals(),
        replicated_bytes: sampler.replicas.totals().fetched_bytes,
        directories: directories(sampler),
        partitions,
        traffic: traffic.sums(),
        groups,
        share: sampler.share_partitions.statistics(),
        share_sessions: sampler.share_partitions.sessions().count(),
        survey: sampler.surveyor.findings(),
        balancer: sampler.surveyor.control_plane.balancer_statistics(),
        tiered: sampler
            .tiered
            .as_ref()
            .map(|logs| [logs.statistics(), vec![logs.retired_statistics()]].concat()),
        store_error: sampler.tiered.as_ref().and_then(|logs| logs.store_error()),
        is_store_unclaimed: sampler.tiered.as_ref().is_some_and(|logs| logs.is_unclaimed()),
        etcd_refusal: sampler.surveyor.control_plane.store_refusal(),
        refused_writes: sampler.refused_writes.recent(sampler.shard.io.now()),
        kafka: sampler.kafka.as_ref().map(|kafka| kafka.sample(sampler, replicas)),
    }
}

fn partition(log: &Log, replicas: &ReplicaManager) -> Partition {
    let id = log.id();
    let is_settled_leader = replicas.is_leader(id) && !replicas.is_catching_up(id);
    let (factor_during_move, lag) = match replicas.status(log) {
        ReplicaStatus::Leader(leader) if leader.is_reassigning => (Some(leader.replication_factor), 0),
        ReplicaStatus::Follower { lag } => (None, lag),
        _ => (None, 0),
    };
    let (size_bytes, high_watermark) = (log.size_bytes(), log.high_watermark().get());
    Partition { id, size_bytes, high_watermark, is_settled_leader, factor_during_move, lag }
}

fn directories(sampler: &Sampler) -> Vec<Directory> {
    let directory = |volume: &Rc<Volume>| Directory {
        path: volume.dir().to_path_buf(),
        failure: volume.failure().map(|failure| failure.to_string()),
        write_latency: volume.disk_space.write_latency.read(),
        delays: volume.disk_space.delays().totals(),
        space: sampler.metrics.space_of(volume),
        is_full: volume.disk_space.check().is_err(),
    };
    sampler.shard.storage.volumes().iter().map(directory).collect()
}
