//! Asks a leader whether its log continues another one.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::TopicPartition;

/// The end of a log or of a segment. A log that has the last record, with the same leader epoch, also has all before it.
#[derive(Debug, Clone, Copy)]
pub struct HistoryEnd {
    pub last_epoch: i32,
    pub next_offset: i64,
}

impl HistoryEnd {
    /// The API key and version of [`request`](Self::request).
    pub const API: (i16, i16) = (23, 4);

    /// Asks the leader of `leader_epoch` where the last epoch ends in its log.
    pub fn request(
        self,
        asker: BrokerId,
        name: &TopicPartition,
        leader_epoch: i32,
    ) -> OffsetForLeaderEpochRequest {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(name.partition)
            .with_current_leader_epoch(leader_epoch)
            .with_leader_epoch(self.last_epoch);
        let name = TopicName(StrBytes::from_string(name.topic.clone()));
        let topic = OffsetForLeaderTopic::default().with_topic(name).with_partitions(vec![partition]);
        OffsetForLeaderEpochRequest::default().with_replica_id(asker).with_topics(vec![topic])
    }

    /// Whether the leader has the last record. One that lacks its epoch responds with the end of an earlier one, which proves nothing.
    ///
    /// # Errors
    /// Why the leader cannot tell.
    pub fn is_in(self, response: &OffsetForLeaderEpochResponse) -> Result<bool, String> {
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or("the response lacks the partition")?;
        match ResponseError::try_from_code(found.error_code) {
            Some(error) => Err(error.to_string()),
            None => Ok(found.leader_epoch == self.last_epoch && found.end_offset >= self.next_offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_for_leader_epoch_response::{
        EpochEndOffset, OffsetForLeaderTopicResult,
    };

    use super::*;

    #[test]
    fn a_leader_with_fewer_records_or_without_the_epoch_lacks_the_history() {
        let is_in = |epoch, end| {
            let found = EpochEndOffset::default().with_leader_epoch(epoch).with_end_offset(end);
            let topic = OffsetForLeaderTopicResult::default().with_partitions(vec![found]);
            HistoryEnd { last_epoch: 5, next_offset: 70 }
                .is_in(&OffsetForLeaderEpochResponse::default().with_topics(vec![topic]))
        };
        assert_eq!(
            [is_in(5, 70), is_in(5, 90), is_in(5, 69), is_in(4, 90)].map(Result::unwrap),
            [true, true, false, false]
        );
    }
}
