//! What a replica tells the others about its log, and the request for it.
//!
//! The request is a ListOffsets of the debugging replica for the log end offset, with a tagged field. Kafka ignores that, and answers
//! with the offset alone. Thalweg repeats the field, and adds a [`LogReport`] to each partition, as JSON in a tagged field.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde::{Deserialize, Serialize};
use thalweg_engine_core::id::TopicPartition;
use thalweg_net::Peer;

/// The replica id with which ListOffsets queries the local log of any replica, leader or not.
pub const DEBUGGING_REPLICA: i32 = -2;

/// The tag of the fields that only Thalweg brokers exchange. Kafka numbers its own tags from 0.
pub const PEER_TAG: i32 = 10_000;

pub(crate) const LIST_OFFSETS: (i16, i16) = (2, 7);
/// The ListOffsets timestamps that select the log end offset and the log start offset.
pub(crate) const LATEST_TIMESTAMP: i64 = -1;
pub(crate) const EARLIEST_TIMESTAMP: i64 = -2;

/// Whether a log has every record that its broker has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Trust {
    /// Nothing is known against it. That is also all that a Kafka broker can tell.
    #[default]
    Complete,
    /// The broker has crashed, which it cannot tell from the restore of a snapshot that was taken just before.
    Unverified,
    /// The log is missing, an older copy, or not fully copied.
    Incomplete,
    /// As `Incomplete`, but the records may return: they are on a disk that is not mounted, or in a log that was set aside.
    Displaced,
}

/// Where a log starts, after a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStart {
    pub offset: i64,
    /// The epoch at that offset, or -1 if it is unknown. No deleted record has a later one.
    pub leader_epoch: i32,
}

/// One replica's log. The default is that of an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogReport {
    pub(crate) trust: Trust,
    /// A read has failed in it.
    pub(crate) is_damaged: bool,
    /// It starts after records that nobody has deleted.
    pub(crate) is_trimmed: bool,
    /// A former log of the partition is set aside on its broker.
    pub(crate) has_aside: bool,
    pub(crate) start: i64,
    /// None if its start is no evidence of a deletion.
    pub(crate) deleted: Option<LogStart>,
    pub(crate) high_watermark: i64,
    pub(crate) end: i64,
    /// The epoch of its last batch. A Kafka broker responds with the partition's current one.
    pub(crate) last_epoch: Option<i32>,
    /// The leader epochs from that of the last committed record on, each with its first offset.
    pub(crate) epochs: Vec<(i32, i64)>,
    /// Compaction has removed tombstones or transaction markers below this offset.
    pub(crate) purged_below: i64,
    pub(crate) bytes: u64,
    /// On the leader: the ISR, including the members that it has proposed.
    pub(crate) leads: Option<Vec<i32>>,
    /// Who reports, and on which topic id. An address or a name may have passed to another.
    pub(crate) subject: Option<(i32, u128)>,
}

impl LogReport {
    /// The partition's part of a response.
    pub fn response(&self, index: i32) -> ListOffsetsPartitionResponse {
        ListOffsetsPartitionResponse::default()
            .with_partition_index(index)
            .with_offset(self.end)
            .with_leader_epoch(self.last_epoch.unwrap_or(-1))
            .with_unknown_tagged_field(PEER_TAG, serde_json::to_vec(self).unwrap_or_default().into())
    }

    /// None if the broker cannot read the log, or its report is not understood.
    fn of_response(found: &ListOffsetsPartitionResponse) -> Option<LogReport> {
        let last_epoch = Some(found.leader_epoch).filter(|epoch| *epoch >= 0);
        match found.unknown_tagged_fields.get(&PEER_TAG) {
            _ if found.error_code != 0 => None,
            Some(json) => serde_json::from_slice(json).ok(),
            None => Some(LogReport { end: found.offset, last_epoch, ..LogReport::default() }),
        }
    }

    /// Whether the log has the record at `offset` that was written in `epoch`, or has deleted it. An unknown epoch matches any.
    pub(crate) fn has(&self, offset: i64, epoch: Option<i32>) -> bool {
        offset < self.end && self.epoch_at(offset).zip(epoch).is_none_or(|(own, other)| own == other)
    }

    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.epochs.iter().rfind(|(_, first)| *first <= offset).map(|(epoch, _)| *epoch)
    }
}

type Reports = BTreeMap<TopicPartition, LogReport>;

/// The reports of the broker at `peer`. None if it gives none, like Kafka.
pub(crate) async fn ask(peer: &mut Peer, names: &[&TopicPartition]) -> io::Result<Option<Reports>> {
    let (reports, is_understood) = list_offsets(peer, names, LATEST_TIMESTAMP).await?;
    Ok(is_understood.then_some(reports))
}

/// As [`ask`]. Of a Kafka broker's logs, the reports have only where they start and end.
pub(crate) async fn ask_any_broker(peer: &mut Peer, names: &[&TopicPartition]) -> io::Result<Reports> {
    let (mut reports, is_understood) = list_offsets(peer, names, LATEST_TIMESTAMP).await?;
    if !is_understood {
        let (starts, _) = list_offsets(peer, names, EARLIEST_TIMESTAMP).await?;
        reports.retain(|name, report| starts.get(name).map(|listed| report.start = listed.end).is_some());
    }
    Ok(reports)
}

fn request(names: &[&TopicPartition], timestamp: i64) -> ListOffsetsRequest {
    let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for name in names {
        let partition =
            ListOffsetsPartition::default().with_partition_index(name.partition).with_timestamp(timestamp);
        by_topic.entry(&name.topic).or_default().push(partition.with_current_leader_epoch(-1));
    }
    let topics = by_topic.into_iter().map(|(topic, partitions)| {
        let name = TopicName(StrBytes::from_string(topic.to_owned()));
        ListOffsetsTopic::default().with_name(name).with_partitions(partitions)
    });
    ListOffsetsRequest::default().with_replica_id(BrokerId(DEBUGGING_REPLICA)).with_topics(topics.collect())
}

/// Also returns whether the response repeats the tagged field.
async fn list_offsets(
    peer: &mut Peer,
    names: &[&TopicPartition],
    timestamp: i64,
) -> io::Result<(Reports, bool)> {
    let request = request(names, timestamp).with_unknown_tagged_field(PEER_TAG, Bytes::new());
    let response: ListOffsetsResponse = peer.client_request(LIST_OFFSETS.0, LIST_OFFSETS.1, &request).await?;
    let reports = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|found| {
            let name = TopicPartition { topic: topic.name.to_string(), partition: found.partition_index };
            Some((name, LogReport::of_response(found)?))
        })
    });
    Ok((reports.collect(), response.unknown_tagged_fields.contains_key(&PEER_TAG)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_reads_as_a_plain_offset_to_whoever_ignores_the_tagged_field() {
        let (epochs, subject) = (vec![(3, 0), (4, 80)], Some((2, u128::MAX)));
        let report = LogReport { end: 90, last_epoch: Some(4), epochs, subject, ..LogReport::default() };
        let mut response = report.response(7);
        assert_eq!(LogReport::of_response(&response), Some(report));
        response.unknown_tagged_fields.clear();
        let plain = LogReport { end: 90, last_epoch: Some(4), ..LogReport::default() };
        assert_eq!(LogReport::of_response(&response), Some(plain));
    }

    #[test]
    fn a_report_that_is_not_understood_counts_as_none() {
        let response = ListOffsetsPartitionResponse::default();
        let later = response.with_unknown_tagged_field(PEER_TAG, r#"{"trust":"forked"}"#.into());
        assert_eq!(LogReport::of_response(&later), None);
    }
}
