//! What only a shard knows, gathered by its own task when it is asked: sizes, disks, caches, groups.
//!
//! Between a few hundred partitions or groups others of the shard have their turn.

use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine::id::{METADATA_TOPIC_ID, PartitionId};
use thalweg_engine::log::{Log, Traffic};
use thalweg_engine::meter::Durations;
use thalweg_engine::reactor::Stalls;
use thalweg_engine::volume::Volume;
use uuid::Uuid;

use crate::bounds::TOPICS_PER_TURN;
use crate::group::{self, Positions};
use crate::security::Encryption;
use crate::shard::ServerShard;

/// See the module.
#[derive(Default)]
pub(super) struct Sample {
    pub connections: usize,
    /// Those with TLS, by who encrypts.
    pub encrypted: Vec<(Encryption, usize)>,
    /// Replies that clients have not taken, bytes.
    pub unsent_bytes: usize,
    pub stalls: Stalls,
    pub cache_bytes: usize,
    pub cache_hits_and_misses: (u64, u64),
    pub directories: Vec<Directory>,
    pub partitions: Vec<Partition>,
    pub traffic: TrafficSums,
    pub groups: Positions,
}

/// What producers and consumers did since the start.
#[derive(Clone, Default)]
pub(super) struct TrafficSums {
    pub all: Traffic,
    /// Of the topics that there are.
    pub by_topic: HashMap<Uuid, Traffic>,
}

/// The shard's part of a log directory.
pub(super) struct Directory {
    pub path: PathBuf,
    /// Why it takes no more records.
    pub failure: Option<String>,
    pub awaited_writes: Durations,
    /// Free and total bytes at the last measurement.
    pub space: Option<(u64, u64)>,
}

/// A log.
#[derive(Clone, Copy)]
pub(super) struct Partition {
    pub id: PartitionId,
    pub size_bytes: u64,
    pub high_watermark: i64,
}

/// Answers whoever looks at this shard, for as long as it runs.
pub async fn answer(shard: Rc<ServerShard>) {
    let mut traffic = TrafficSums::default();
    loop {
        shard.metrics.sample_request.requested().await;
        let sample = look(&shard, &mut traffic).await;
        shard.metrics.sample_request.respond(sample);
    }
}

/// `traffic` is what there was before, and takes up what came since.
pub(super) async fn look(shard: &Rc<ServerShard>, traffic: &mut TrafficSums) -> Sample {
    let mut partitions = Vec::new();
    for some in shard.storage.logs().chunks(TOPICS_PER_TURN) {
        let users = some.iter().filter(|log| log.id().topic != METADATA_TOPIC_ID);
        partitions.extend(users.map(|log| {
            traffic.add(log);
            partition(log)
        }));
        shard.io.yield_now().await;
    }
    {
        let image = shard.metadata.image();
        traffic.by_topic.retain(|topic, _| image.topic_by_id(*topic).is_some());
    }
    Sample {
        connections: shard.connections.open(),
        encrypted: shard.connections.encrypted().into(),
        unsent_bytes: shard.connections.response_memory().used_bytes(),
        stalls: shard.io.stalls(),
        cache_bytes: shard.storage.cache_bytes(),
        cache_hits_and_misses: shard.storage.cache_hits_and_misses(),
        directories: directories(shard),
        partitions,
        traffic: traffic.clone(),
        groups: group::positions(&shard.groups).await,
    }
}

fn partition(log: &Rc<Log>) -> Partition {
    Partition { id: log.id(), size_bytes: log.size_bytes(), high_watermark: log.high_watermark() }
}

impl TrafficSums {
    fn add(&mut self, log: &Log) {
        let more = log.take_traffic();
        self.all += more;
        *self.by_topic.entry(log.id().topic).or_default() += more;
    }
}

fn directories(shard: &ServerShard) -> Vec<Directory> {
    let directory = |volume: &Rc<Volume>| Directory {
        path: volume.dir().to_path_buf(),
        failure: volume.failure().map(|failure| failure.to_string()),
        awaited_writes: volume.room.awaited_writes.read(),
        space: volume.room.space(),
    };
    shard.storage.volumes().iter().map(directory).collect()
}
