//! Carries deletions over to the replica that succeeds a lost log.
//!
//! The most complete log may have missed a DeleteRecords that other replicas have applied, because it was outside the ISR.
//! So before it leads, it adopts the highest log start offset of the others. Kafka has no request for that: it is a
//! DeleteRecords to a follower, with a tagged field that Kafka ignores.

use std::io;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::canary::Canary;
use thalweg_engine::id::{PartitionId, TopicPartition};
use thalweg_engine::log::Log;
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;

use crate::bounds::DISK_CHECK_INTERVAL;
use crate::replica_manager::ReplicaManager;

/// The first flexible version.
const DELETE_RECORDS: (i16, i16) = (21, 2);

/// The tag of the partition's field that holds [`LogStart::leader_epoch`]. Kafka numbers its own tags from 0.
const EPOCH_TAG: i32 = 10_000;

/// Where a replica's log starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    pub(super) offset: i64,
    /// The epoch at that offset, or -1 if it is unknown. No deleted record has a later one.
    pub(super) leader_epoch: i32,
}

impl LogStart {
    pub(super) fn of(log: &Log) -> LogStart {
        let offset = log.log_start();
        let leader_epoch = if offset < log.end() { log.epoch_of(offset) } else { log.last_epoch() };
        LogStart { offset, leader_epoch }
    }

    /// The log start that another broker passes on in a DeleteRecords. None in a client's request.
    pub fn of_request(partition: &DeleteRecordsPartition) -> Option<LogStart> {
        let epoch = partition.unknown_tagged_fields.get(&EPOCH_TAG)?.first_chunk()?;
        Some(LogStart { offset: partition.offset, leader_epoch: i32::from_be_bytes(*epoch) })
    }

    fn request(self, name: &TopicPartition) -> DeleteRecordsRequest {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(name.partition)
            .with_offset(self.offset)
            .with_unknown_tagged_field(EPOCH_TAG, Bytes::copy_from_slice(&self.leader_epoch.to_be_bytes()));
        let topic = TopicName(StrBytes::from_string(name.topic.clone()));
        let topic = DeleteRecordsTopic::default().with_name(topic).with_partitions(vec![partition]);
        DeleteRecordsRequest::default().with_topics(vec![topic])
    }
}

impl ReplicaManager {
    /// Durably deletes the records that another replica, whose log starts at `start`, has deleted. Records of later epochs stay:
    /// after an unclean election they may have the same offsets. Returns the log start offset.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if this broker leads the partition or has no log of it, POLICY_VIOLATION if
    /// the topic takes no DeleteRecords, and otherwise KAFKA_STORAGE_ERROR.
    pub async fn adopt_log_start(&self, id: PartitionId, start: LogStart) -> Result<i64, ResponseError> {
        if !takes_deletions(self, id) {
            return Err(ResponseError::PolicyViolation);
        }
        let _role_lock = self.role_locks.lock(id).await;
        let log = self.storage.log(id).filter(|_| !self.is_leader(id));
        let log = log.ok_or(ResponseError::NotLeaderOrFollower)?;
        let failed = |cause: &dyn std::fmt::Display| {
            tracing::warn!(
                "Failed to delete the records of {} that other replicas have deleted: {cause}",
                log.name()
            );
            ResponseError::KafkaStorageError
        };
        let replica = self.table.get(id);
        let lock =
            replica.as_ref().map(|replica| self.io.timeout(DISK_CHECK_INTERVAL, replica.lock.acquire(1)));
        let _lock = match lock {
            Some(lock) => Some(lock.await.map_err(|_elapsed| failed(&"the log is being truncated"))?),
            None => None,
        };
        let end = match start.leader_epoch {
            ..0 => log.end(),
            epoch => log.end_offset_for_epoch(epoch).end_offset,
        };
        let offset = start.offset.min(end).min(log.committed());
        if offset > log.log_start() {
            tracing::warn!(
                "Deleting the records of {} below offset {offset}, as another replica has",
                log.name()
            );
            // A replica deletes only committed records.
            log.advance_high_watermark(offset);
            log.delete_records(offset).await.map_err(|error| failed(&error))?;
        }
        if log.durable_log_start() < log.log_start() {
            log.volume().try_checkpointed().await.map_err(|error| failed(&error))?;
        }
        Ok(log.log_start())
    }
}

/// Whether clients may delete the partition's records. Otherwise a higher log start offset is not the result of a DeleteRecords.
fn takes_deletions(replicas: &ReplicaManager, id: PartitionId) -> bool {
    let image = replicas.metadata.image();
    let Some(topic) = image.topic_by_id(id.topic) else { return false };
    topic.config.deletes() && !topic.is_internal() && topic.name != REMOTE_LOG_METADATA_TOPIC
}

/// Makes the replica on `successor` adopt the highest of `starts`, which has each replica's. Returns false if that must be retried.
pub(super) async fn pass_on(
    replicas: &ReplicaManager,
    (id, name): (PartitionId, &TopicPartition),
    starts: &[(i32, LogStart)],
    successor: i32,
) -> bool {
    let current = starts.iter().find(|(broker, _)| *broker == successor).map(|(_, start)| start.offset);
    // This broker's log is incomplete, so its first segments may be missing without a deletion.
    let others = starts.iter().filter(|(broker, _)| *broker != replicas.broker_id());
    let highest = others.map(|(_, start)| *start).max_by_key(|start| start.offset);
    let Some(highest) = highest.filter(|highest| current.is_some_and(|current| current < highest.offset))
    else {
        return true;
    };
    if !takes_deletions(replicas, id) || Canary::SuccessorKeepsDeletedRecords.is_active() {
        return true;
    }
    let outcome = match successor == replicas.broker_id() {
        true => Ok(replicas.adopt_log_start(id, highest).await.err()),
        false => send(replicas, successor, &highest.request(name)).await,
    };
    match outcome {
        Ok(None) => true,
        Ok(Some(ResponseError::KafkaStorageError)) | Err(_) => false,
        // Kafka and older versions of Thalweg take it for a client's request.
        Ok(Some(error)) => {
            tracing::warn!(
                "Broker {successor} does not delete the records of {name} below offset {} ({error}), which another replica has \
                 deleted. Once it leads, delete them again with kafka-delete-records.sh.",
                highest.offset
            );
            true
        }
    }
}

/// Returns the partition's error.
async fn send(
    replicas: &ReplicaManager,
    broker: i32,
    request: &DeleteRecordsRequest,
) -> io::Result<Option<ResponseError>> {
    let mut peer = super::connect(replicas, broker).await?;
    let response: DeleteRecordsResponse =
        peer.client_request(DELETE_RECORDS.0, DELETE_RECORDS.1, request).await?;
    let result = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let result = result.ok_or_else(|| io::Error::other("the response lacks the partition"))?;
    Ok(ResponseError::try_from_code(result.error_code))
}
