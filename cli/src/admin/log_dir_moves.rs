//! Moves of replicas between the log directories of a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kafka_protocol::messages::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};

use super::{TopicPartition, by_topic, records, str_bytes, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// A partition's replica on a broker. Shown as Kafka shows it, `topic-partition-broker`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    pub broker: i32,
    pub topic_partition: TopicPartition,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic_partition, self.broker)
    }
}

/// The log directory that each replica should be in.
pub type Targets = BTreeMap<ReplicaId, String>;

/// The online log directories that have a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    pub current: Option<String>,
    /// The destination of a move in progress.
    pub future: Option<String>,
}

/// The brokers of these replicas.
pub fn brokers(targets: &Targets) -> BTreeSet<i32> {
    targets.keys().map(|replica| replica.broker).collect()
}

/// Finds the log directories of these replicas.
///
/// # Errors
/// If one of their brokers is down or returns an error.
pub fn locate(client: &mut Client, targets: &Targets) -> Result<BTreeMap<ReplicaId, Location>, ClientError> {
    let mut found: BTreeMap<_, _> =
        targets.keys().map(|replica| (replica.clone(), Location::default())).collect();
    for broker in brokers(targets) {
        for dir in records::log_dirs(client, broker)? {
            for replica in dir.replicas {
                let Some(location) =
                    found.get_mut(&ReplicaId { broker, topic_partition: replica.topic_partition })
                else {
                    continue;
                };
                let field = if replica.future { &mut location.future } else { &mut location.current };
                *field = Some(dir.path.clone());
            }
        }
    }
    Ok(found)
}

/// The directory of each replica on a broker. For a replica that is moving, this is the source directory.
///
/// # Errors
/// If the broker is down or returns an error.
pub fn current_dirs(client: &mut Client, broker: i32) -> Result<Targets, ClientError> {
    let mut found = Targets::new();
    for dir in records::log_dirs(client, broker)? {
        let current = dir.replicas.into_iter().filter(|replica| !replica.future);
        found.extend(current.map(|replica| {
            (ReplicaId { broker, topic_partition: replica.topic_partition }, dir.path.clone())
        }));
    }
    Ok(found)
}

/// Starts the moves, and returns each replica's error, if any. A move to the current directory cancels one in progress.
///
/// # Errors
/// If one of the brokers is down.
pub fn start(
    client: &mut Client,
    targets: &Targets,
) -> Result<BTreeMap<ReplicaId, Option<KafkaError>>, ClientError> {
    let mut results = BTreeMap::new();
    for broker in brokers(targets) {
        let request = request(broker, targets);
        for topic in client.call(&Target::Broker(broker), |_| request.clone())?.results {
            for partition in &topic.partitions {
                let topic_partition = TopicPartition::new(&topic.topic_name, partition.partition_index);
                results.insert(
                    ReplicaId { broker, topic_partition },
                    KafkaError::of(partition.error_code, None),
                );
            }
        }
    }
    Ok(results)
}

fn request(broker: i32, targets: &Targets) -> AlterReplicaLogDirsRequest {
    let mut dirs: BTreeMap<&str, Vec<TopicPartition>> = BTreeMap::new();
    for (replica, dir) in targets.iter().filter(|(replica, _)| replica.broker == broker) {
        dirs.entry(dir).or_default().push(replica.topic_partition.clone());
    }
    let dirs = dirs.iter().map(|(path, topic_partitions)| {
        let topics = by_topic(topic_partitions).into_iter().map(|(name, partitions)| {
            AlterReplicaLogDirTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        AlterReplicaLogDir::default().with_path(str_bytes(path)).with_topics(topics.collect())
    });
    AlterReplicaLogDirsRequest::default().with_dirs(dirs.collect())
}
