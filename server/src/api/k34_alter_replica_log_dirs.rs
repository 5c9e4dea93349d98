//! AlterReplicaLogDirs (key 34), versions 0 to 2: moves partitions to another log directory while they are in use.
//!
//! The response means that the move has started; DescribeLogDirs shows its progress. Naming a partition's current
//! directory cancels a move. A path outside `log.dirs` returns LOG_DIR_NOT_FOUND, an offline directory
//! KAFKA_STORAGE_ERROR, and a cordoned one INVALID_REPLICA_ASSIGNMENT. A partition without a replica here returns
//! REPLICA_NOT_AVAILABLE, which the reassignment tool retries until the new replica exists. Versions 0 and 1 have the same encoding.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_runtime::scatter;

use super::{Api, DataServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 34,
    name: "AlterReplicaLogDirs",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// A partition and its target log directory.
type Query = (PartitionId, PathBuf);

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let requested: AlterReplicaLogDirsRequest = request.decode_as(version)?;
    let is_allowed = request.access(&services.authorizer).allows_cluster(Operation::Alter);
    let (mut places, mut queries) = (Vec::new(), Vec::new());
    for dir in requested.dirs {
        let path = Path::new(dir.path.as_str());
        for topic in dir.topics {
            for index in topic.partitions {
                let checked = match is_allowed {
                    true => checked(&services, path, &topic.name, index),
                    false => Err(ResponseError::ClusterAuthorizationFailed),
                };
                places.push((topic.name.clone(), index, checked.as_ref().err().copied()));
                queries.extend(checked.ok());
            }
        }
    }
    let mut outcomes = scatter(&services, queries, run_queries).await.into_iter();
    let mut topics: BTreeMap<TopicName, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for (name, index, refusal) in places {
        let next_outcome = || outcomes.next().flatten().unwrap_or(Some(ResponseError::ReplicaNotAvailable));
        let error = refusal.map_or_else(next_outcome, Some);
        let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
        let code = error.map_or(errors::NONE, |error| error.code());
        topics.entry(name).or_default().push(result.with_error_code(code));
    }
    let results = topics.into_iter().map(|(name, partitions)| {
        AlterReplicaLogDirTopicResult::default().with_topic_name(name).with_partitions(partitions)
    });
    let response = AlterReplicaLogDirsResponse::default().with_results(results.collect());
    request.reply_as(&response, version, API.is_flexible(request.version))
}

/// Validates one move. As in Kafka, an invalid path is reported before an invalid partition, and a relative
/// path is invalid.
fn checked(
    services: &DataServices,
    path: &Path,
    topic: &str,
    index: i32,
) -> Result<(ShardId, Query), ResponseError> {
    let is_path = |dir: &&PathBuf| std::path::absolute(dir).is_ok_and(|dir| dir == path);
    let dir = services.config.log_dirs.iter().find(is_path).ok_or(ResponseError::LogDirNotFound)?;
    let image = services.metadata.image();
    if image.config.is_cordoned(dir) {
        return Err(ResponseError::InvalidReplicaAssignment);
    }
    let id = image.partition(topic, index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    Ok((services.owning_shard(id), (id, dir.clone())))
}

async fn run_queries(services: Rc<DataServices>, queries: Vec<Query>) -> Vec<Option<ResponseError>> {
    let mut outcomes = Vec::with_capacity(queries.len());
    for (id, dir) in queries {
        if services.storage.log(id).is_none() {
            outcomes.push(Some(ResponseError::ReplicaNotAvailable));
            continue;
        }
        let begun = services.storage.relocate(id, &dir).await;
        outcomes.push(begun.err().map(|error| {
            tracing::warn!(partition = %id, %error, "Failed to move the partition to log directory {}", dir.display());
            ResponseError::KafkaStorageError
        }));
    }
    outcomes
}
