//! The requests about a single partition that a broker sends to its leader, as a client does.

use std::io;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest, ProduceResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::pool::{BrokerDirectory, PeerPool};

/// Produce in its first flexible version, which Kafka 3.2.0 has too.
const PRODUCE: (i16, i16) = (0, 9);

/// A partition, as requests name it.
#[derive(Clone, Copy)]
pub struct NamedPartition<'a> {
    pub topic: &'a str,
    pub index: i32,
}

impl NamedPartition<'_> {
    /// Asks the leader of `leader_epoch` for the offset that `timestamp` selects.
    pub fn list_offsets(self, replica: BrokerId, leader_epoch: i32, timestamp: i64) -> ListOffsetsRequest {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(self.index)
            .with_current_leader_epoch(leader_epoch)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(self.topic_name()).with_partitions(vec![partition]);
        ListOffsetsRequest::default().with_replica_id(replica).with_topics(vec![topic])
    }

    fn topic_name(self) -> TopicName {
        TopicName(StrBytes::from_string(self.topic.to_owned()))
    }
}

/// The offset in the response to [`NamedPartition::list_offsets`].
///
/// # Errors
/// The leader's error, or OFFSET_NOT_AVAILABLE if it knows no such offset.
pub fn listed_offset(response: &ListOffsetsResponse) -> Result<i64, ResponseError> {
    let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let found = found.ok_or(ResponseError::UnknownServerError)?;
    check(found.error_code)?;
    if found.offset < 0 { Err(ResponseError::OffsetNotAvailable) } else { Ok(found.offset) }
}

impl PeerPool {
    /// Appends `batch` on the broker `leader` with `acks=all`, and returns its verdict. The batch may be stored twice.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request).
    pub async fn produce(
        &self,
        directory: &impl BrokerDirectory,
        leader: i32,
        to: NamedPartition<'_>,
        batch: Bytes,
        timeout_ms: i32,
    ) -> io::Result<Result<(), ResponseError>> {
        let partition = PartitionProduceData::default().with_index(to.index).with_records(Some(batch));
        let topic =
            TopicProduceData::default().with_name(to.topic_name()).with_partition_data(vec![partition]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(timeout_ms).with_topic_data(vec![topic]);
        let response: ProduceResponse = self.request(directory, leader, PRODUCE, &request).await?;
        let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        Ok(result.map_or(Err(ResponseError::UnknownServerError), |result| check(result.error_code)))
    }
}

fn check(code: i16) -> Result<(), ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}
