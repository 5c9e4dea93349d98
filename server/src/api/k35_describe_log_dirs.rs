//! DescribeLogDirs (key 35), versions 0 to 5: the partitions in each log directory, and their sizes.
//!
//! Sizes count segments only, not data that is still in a journal. A partition that is being moved also appears in its
//! new directory as a future replica, with its offset lag. An offline directory returns KAFKA_STORAGE_ERROR. Version 4
//! adds the total and free space of the file system (KIP-827), and version 5 whether a directory is cordoned (KIP-1066).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, ShardId};
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::Io;
use thalweg_messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use thalweg_messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use thalweg_runtime::{InTurns, scatter};

use super::{Api, DataServices, Handler, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 35,
    name: "DescribeLogDirs",
    versions: (0, 5),
    flexible: 2,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// The requested partitions; None for all.
type Wanted = Option<Arc<HashMap<String, HashSet<i32>>>>;

/// One shard's part of one directory.
#[derive(Debug, Default)]
struct Found {
    failed: bool,
    /// The last measured free and total bytes of the file system. They are cached, since a hung disk must not
    /// block the shard.
    space: Option<(u64, u64)>,
    /// The partitions, each with its topic name.
    partitions: Vec<(String, DescribeLogDirsPartition)>,
}

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut DescribeLogDirsRequest) -> &mut Vec<_> = |body| body.topics.get_or_insert_default();
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let mut wanted: Wanted = None;
    if let Some(topics) = requested.topics {
        let mut named: HashMap<String, HashSet<i32>> = HashMap::with_capacity(topics.len());
        topics
            .into_iter()
            .for_each_in_turns(&services.io, |topic| {
                named.entry(topic.topic.to_string()).or_default().extend(topic.partitions)
            })
            .await;
        wanted = Some(Arc::new(named));
    }
    let queries = (0..services.shards).map(|owner| (ShardId(owner), wanted.clone())).collect();
    let outcomes = scatter(&services, queries, inspect_all).await;
    let mut dirs: BTreeMap<PathBuf, Found> = BTreeMap::new();
    for (dir, part) in outcomes.into_iter().flatten().flatten() {
        let found = dirs.entry(dir).or_default();
        found.failed |= part.failed;
        found.space = found.space.or(part.space);
        found.partitions.extend(part.partitions);
    }
    let (image, mut results) = (services.metadata.snapshot(), Vec::new());
    for dir in &services.config.log_dirs {
        results.push(result(&services.io, dir, dirs.remove(dir), image.config.is_cordoned(dir)).await);
    }
    let reply = |results| request.reply(&DescribeLogDirsResponse { results, ..Default::default() });
    request.reply_nested_in_turns(&services.io, results, |result| &mut result.topics, reply).await
}

async fn inspect_all(services: Rc<DataServices>, queries: Vec<Wanted>) -> Vec<Vec<(PathBuf, Found)>> {
    let mut found = Vec::new();
    for wanted in queries {
        found.push(inspect(&services, &wanted).await);
    }
    found
}

async fn inspect(services: &DataServices, wanted: &Wanted) -> Vec<(PathBuf, Found)> {
    let is_wanted = |topic: &str, index: i32| match wanted {
        None => true,
        Some(wanted) => wanted.get(topic).is_some_and(|indexes| indexes.contains(&index)),
    };
    let mut dirs: BTreeMap<PathBuf, Found> = BTreeMap::new();
    for volume in services.storage.volumes() {
        let found = Found {
            failed: volume.failure().is_some(),
            space: volume.disk_space.space(),
            partitions: Vec::new(),
        };
        dirs.insert(volume.dir().to_path_buf(), found);
    }
    let add = |log: Rc<Log>| {
        let name = log.name();
        if log.id().topic == METADATA_TOPIC_ID || !is_wanted(&name.topic, name.partition) {
            return;
        }
        let mut report = |dir: &Path, size_bytes: u64, offset_lag: i64, is_future_key: bool| {
            let (partition_index, partition_size) = (name.partition, signed(size_bytes));
            let described =
                DescribeLogDirsPartition { partition_index, partition_size, offset_lag, is_future_key };
            if let Some(found) = dirs.get_mut(dir) {
                found.partitions.push((name.topic.clone(), described));
            }
        };
        report(log.volume().dir(), log.size_bytes(), 0, false);
        if let Some(future) = log.relocation() {
            report(future.dir(), future.size_bytes(), (log.end().get() - future.end()).max(0), true);
        }
    };
    services.storage.logs().into_iter().for_each_in_turns(&services.io, add).await;
    dirs.into_iter().collect()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

async fn result(io: &Io, dir: &Path, found: Option<Found>, is_cordoned: bool) -> DescribeLogDirsResult {
    let path = std::path::absolute(dir).unwrap_or_else(|_unknown| dir.to_path_buf());
    let log_dir = StrBytes::from_string(path.display().to_string());
    let Some(found) = found.filter(|found| !found.failed) else {
        let error_code = ResponseError::KafkaStorageError.code();
        return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
    };
    let (usable_bytes, total_bytes) =
        found.space.map_or((-1, -1), |(free, total)| (signed(free), signed(total)));
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let add = |(topic, partition)| topics.entry(topic).or_default().push(partition);
    found.partitions.into_iter().for_each_in_turns(io, add).await;
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: StrBytes::from_string(name), partitions }
    });
    let topics = topics.collect_in_turns(io).await;
    DescribeLogDirsResult { log_dir, topics, total_bytes, usable_bytes, is_cordoned, ..Default::default() }
}
