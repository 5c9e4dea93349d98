//! The DeleteRecords and DescribeLogDirs requests.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_messages::DescribeLogDirsRequest;

use super::leader::leaders;
use super::{TopicPartition, topic_name};
use crate::client::{Client, ClientError, KafkaError, Target};

/// Deletes the records before an offset of each partition (-1: all), and returns the new log start offsets.
///
/// # Errors
/// If the request times out. Errors of individual partitions are in the result.
pub fn delete_before(
    client: &mut Client,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeMap<TopicPartition, Result<i64, KafkaError>>, ClientError> {
    client.retry(|client| {
        let deleted = delete_once(client, offsets)?;
        let moving = deleted.values().find_map(|result| match result {
            Err(error) if error.code == ResponseError::NotLeaderOrFollower => Some(error.clone()),
            _ => None,
        });
        moving.map_or(Ok(deleted), |error| Err(ClientError::Refused(error)))
    })
}

fn delete_once(
    client: &mut Client,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeMap<TopicPartition, Result<i64, KafkaError>>, ClientError> {
    let timeout = client.settings().request_timeout_ms();
    let topic_partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let (leaders, leaderless) = leaders(client, &topic_partitions)?;
    let mut results: BTreeMap<_, _> =
        leaderless.into_iter().map(|(topic_partition, error)| (topic_partition, Err(error))).collect();
    for (leader, topic_partitions) in leaders {
        let mut topics: BTreeMap<&str, Vec<DeleteRecordsPartition>> = BTreeMap::new();
        for topic_partition in &topic_partitions {
            let partition = DeleteRecordsPartition::default()
                .with_partition_index(topic_partition.partition)
                .with_offset(offsets[topic_partition]);
            topics.entry(&topic_partition.topic).or_default().push(partition);
        }
        let topics: Vec<DeleteRecordsTopic> = topics
            .into_iter()
            .map(|(topic, partitions)| {
                DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
            })
            .collect();
        let request =
            |_| DeleteRecordsRequest::default().with_timeout_ms(timeout).with_topics(topics.clone());
        let response = client.call(&Target::Broker(leader), request)?;
        for topic in &response.topics {
            for one in &topic.partitions {
                let error = KafkaError::of(one.error_code, None);
                let topic_partition = TopicPartition::new(&topic.name, one.partition_index);
                results.insert(topic_partition, error.map_or(Ok(one.low_watermark), Err));
            }
        }
    }
    Ok(results)
}

/// A partition's replica in a log directory.
#[derive(Debug, Clone)]
pub struct Replica {
    pub topic_partition: TopicPartition,
    pub size: i64,
    pub lag: i64,
    pub future: bool,
}

/// A log directory and its replicas.
#[derive(Debug, Clone)]
pub struct LogDir {
    pub path: String,
    pub error: Option<KafkaError>,
    pub replicas: Vec<Replica>,
    /// The free and the total bytes of its file system. Kafka reports them from 3.3 on.
    pub space: Option<(u64, u64)>,
    pub is_cordoned: bool,
}

/// The log directories of a broker.
///
/// # Errors
/// The error that the broker returns.
pub fn log_dirs(client: &mut Client, broker: i32) -> Result<Vec<LogDir>, ClientError> {
    let request = |_| DescribeLogDirsRequest { topics: None };
    let response = client.call_checked(&Target::Broker(broker), request, |response| {
        KafkaError::of(response.error_code, None).map_or(Ok(()), |error| Err(ClientError::Refused(error)))
    })?;
    Ok(response
        .results
        .iter()
        .map(|dir| {
            let replicas = dir.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|one| Replica {
                    topic_partition: TopicPartition::new(&topic.name, one.partition_index),
                    size: one.partition_size,
                    lag: one.offset_lag,
                    future: one.is_future_key,
                })
            });
            LogDir {
                path: dir.log_dir.to_string(),
                error: KafkaError::of(dir.error_code, None),
                replicas: replicas.collect(),
                space: u64::try_from(dir.usable_bytes).ok().zip(u64::try_from(dir.total_bytes).ok()),
                is_cordoned: dir.is_cordoned,
            }
        })
        .collect())
}
