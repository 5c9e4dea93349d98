//! DescribeLogDirs (key 35), versions 0 to 4: the partitions in each log directory, and their sizes.
//!
//! Sizes count segments only, not data that is still in a journal. A partition that is being moved also appears in its
//! new directory as a future replica, with its offset lag. An offline directory returns KAFKA_STORAGE_ERROR. Version 4
//! adds the total and free space of the file system (KIP-827). Versions 0 and 1 have the same encoding.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{METADATA_TOPIC_ID, ShardId};
use thalweg_runtime::scatter;

use super::shape::{Shape, array, fixed, plain_array, string};
use super::{Api, DataServices, Handler, Reply, Request, RequestError};
use crate::errors;

pub(crate) const API: Api = Api {
    key: 35,
    name: "DescribeLogDirs",
    versions: (0, 4),
    flexible: 2,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

const TOPIC: &Shape = &[string(), plain_array(&fixed(4))];
pub(crate) const SHAPE: &Shape = &[array(TOPIC)];

/// The partitions that are asked for; None for all.
type Wanted = Option<Arc<HashMap<String, HashSet<i32>>>>;

/// One shard's part of one directory.
#[derive(Debug, Default)]
struct Found {
    failed: bool,
    /// The free and total bytes of its file system as last measured, since a disk that hangs must not block the shard.
    space: Option<(u64, u64)>,
    /// By topic.
    partitions: Vec<(String, DescribeLogDirsPartition)>,
}

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let requested: DescribeLogDirsRequest = request.decode_as(SHAPE, version)?;
    let wanted: Wanted = requested.topics.map(|topics| {
        let mut wanted: HashMap<String, HashSet<i32>> = HashMap::new();
        for topic in topics {
            wanted.entry(topic.topic.to_string()).or_default().extend(topic.partitions);
        }
        Arc::new(wanted)
    });
    let queries = (0..services.shards).map(|owner| (ShardId(owner), wanted.clone())).collect();
    let outcomes = scatter(&services, queries, inspect_all).await;
    let mut dirs: BTreeMap<PathBuf, Found> = BTreeMap::new();
    for (dir, part) in outcomes.into_iter().flatten().flatten() {
        let found = dirs.entry(dir).or_default();
        found.failed |= part.failed;
        found.space = found.space.or(part.space);
        found.partitions.extend(part.partitions);
    }
    let results = services.config.log_dirs.iter().map(|dir| result(dir, dirs.remove(dir)));
    let response = DescribeLogDirsResponse::default().with_results(results.collect());
    request.reply_as(&response, version, API.is_flexible(request.version))
}

async fn inspect_all(services: Rc<DataServices>, queries: Vec<Wanted>) -> Vec<Vec<(PathBuf, Found)>> {
    queries.into_iter().map(|wanted| inspect(&services, &wanted)).collect()
}

fn inspect(services: &DataServices, wanted: &Wanted) -> Vec<(PathBuf, Found)> {
    let is_wanted = |topic: &str, index: i32| match wanted {
        None => true,
        Some(wanted) => wanted.get(topic).is_some_and(|indexes| indexes.contains(&index)),
    };
    let mut dirs: BTreeMap<PathBuf, Found> = BTreeMap::new();
    for volume in services.storage.volumes() {
        let found =
            Found { failed: volume.failure().is_some(), space: volume.room.space(), partitions: Vec::new() };
        dirs.insert(volume.dir().to_path_buf(), found);
    }
    for log in services.storage.logs() {
        let name = log.name();
        if log.id().topic == METADATA_TOPIC_ID || !is_wanted(&name.topic, name.partition) {
            continue;
        }
        let mut report = |dir: &Path, described: DescribeLogDirsPartition| {
            if let Some(found) = dirs.get_mut(dir) {
                found.partitions.push((name.topic.clone(), described.with_partition_index(name.partition)));
            }
        };
        report(log.volume().dir(), described(log.size_bytes()));
        if let Some(future) = log.relocation() {
            let lag = (log.end() - future.end()).max(0);
            report(
                future.dir(),
                described(future.size_bytes()).with_offset_lag(lag).with_is_future_key(true),
            );
        }
    }
    dirs.into_iter().collect()
}

fn described(size_bytes: u64) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_size(signed(size_bytes))
        .with_offset_lag(0)
        .with_is_future_key(false)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn result(dir: &Path, found: Option<Found>) -> DescribeLogDirsResult {
    let path = std::path::absolute(dir).unwrap_or_else(|_unknown| dir.to_path_buf());
    let result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(path.display().to_string()))
        .with_total_bytes(-1)
        .with_usable_bytes(-1);
    let Some(found) = found.filter(|found| !found.failed) else {
        return result.with_error_code(ResponseError::KafkaStorageError.code());
    };
    let result = match found.space {
        Some((free, total)) => result.with_usable_bytes(signed(free)).with_total_bytes(signed(total)),
        None => result,
    };
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (topic, partition) in found.partitions {
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partitions(partitions)
    });
    result.with_error_code(errors::NONE).with_topics(topics.collect())
}
