//! Carries deletions over to the replica that succeeds a lost log.
//!
//! The most complete log may have missed a DeleteRecords that other replicas have applied, because it was outside the ISR.
//! So before it leads, it deletes what any of them has deleted. A higher log start offset alone is no proof of that, since
//! segments may have been removed by hand.
//!
//! Kafka has no request for this. The order is a DeleteRecords to a follower, whose offset is in a tagged field, so a broker that does
//! not know the field deletes nothing.

use std::io;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;

use crate::bounds::DISK_CHECK_INTERVAL;
use crate::replica_manager::ReplicaManager;
use crate::report::{LogStart, PEER_TAG};

/// The first flexible version.
const DELETE_RECORDS: (i16, i16) = (21, 2);

impl LogStart {
    /// The log start that another broker passes on in a DeleteRecords. None in a client's request.
    pub fn of_request(partition: &DeleteRecordsPartition) -> Option<LogStart> {
        let (offset, rest) = partition.unknown_tagged_fields.get(&PEER_TAG)?.split_first_chunk()?;
        let leader_epoch = i32::from_be_bytes(*rest.first_chunk()?);
        Some(LogStart { offset: i64::from_be_bytes(*offset), leader_epoch })
    }

    fn request(self, name: &TopicPartition) -> DeleteRecordsRequest {
        let field = [&self.offset.to_be_bytes()[..], &self.leader_epoch.to_be_bytes()].concat();
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(name.partition)
            .with_offset(0)
            .with_unknown_tagged_field(PEER_TAG, Bytes::from(field));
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
        let lock = replica.as_ref().map(|replica| self.io.timeout(DISK_CHECK_INTERVAL, replica.lock()));
        let _lock = match lock {
            Some(lock) => Some(lock.await.map_err(|_elapsed| failed(&"the log is being truncated"))?),
            None => None,
        };
        let end = match start.leader_epoch {
            ..0 => log.end(),
            epoch => Offset::new(log.end_offset_for_epoch(epoch).end_offset),
        };
        let offset = Offset::new(start.offset).min(end).min(log.committed());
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
        Ok(log.log_start().get())
    }
}

/// Whether clients may delete the partition's records. Otherwise a higher log start offset is not the result of a DeleteRecords.
fn takes_deletions(replicas: &ReplicaManager, id: PartitionId) -> bool {
    let image = replicas.metadata.image();
    let Some(topic) = image.topic_by_id(id.topic) else { return false };
    topic.config.deletes() && !topic.is_internal() && topic.name != REMOTE_LOG_METADATA_TOPIC
}

/// Makes the replica on `successor`, whose log starts at `current`, delete the records below `deleted`. Returns false if that
/// must be retried.
pub(super) async fn pass_on(
    replicas: &ReplicaManager,
    (id, name): (PartitionId, &TopicPartition),
    deleted: Option<LogStart>,
    (successor, current): (i32, Option<i64>),
) -> bool {
    let Some(highest) = deleted.filter(|highest| current.is_some_and(|current| current < highest.offset))
    else {
        return true;
    };
    if !takes_deletions(replicas, id) {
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
    let mut peer = super::peers::connect(replicas, broker).await?;
    let response: DeleteRecordsResponse =
        peer.client_request(DELETE_RECORDS.0, DELETE_RECORDS.1, request).await?;
    let result = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let result = result.ok_or_else(|| io::Error::other("the response lacks the partition"))?;
    Ok(ResponseError::try_from_code(result.error_code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_ignores_the_tagged_field_is_asked_to_delete_nothing() {
        let start = LogStart { offset: 1 << 40, leader_epoch: 7 };
        let request = start.request(&TopicPartition { topic: "orders".to_owned(), partition: 3 });
        let partition = &request.topics[0].partitions[0];
        assert_eq!((partition.partition_index, partition.offset), (3, 0));
        assert_eq!(LogStart::of_request(partition), Some(start));
        assert_eq!(LogStart::of_request(&DeleteRecordsPartition::default().with_offset(9)), None);
    }
}
