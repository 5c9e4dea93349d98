//! Reads the metadata log from the active KRaft controller (KIP-595, KIP-630). It needs ClusterAction on the cluster.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot};
use kafka_protocol::messages::{FetchRequest, FetchSnapshotRequest};
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_metadata::METADATA_TOPIC;
use thalweg_protocol::batch::BatchHeaderWalker;

use super::{check_error, quorum, topic_name};
use crate::bounds::{METADATA_BYTES_MAX, METADATA_FETCH_BYTES};
use crate::client::{Client, ClientError, Target};

/// A fetch position: the next offset, and the epoch of the record before it.
#[derive(Clone, Copy, Default)]
struct Position {
    offset: i64,
    epoch: i32,
}

/// The batches of the latest snapshot, if there is one, and of the log from there up to the high watermark.
///
/// # Errors
/// The error that the controller returns, or the last error if the leader keeps changing.
pub fn committed(client: &mut Client) -> Result<Vec<u8>, ClientError> {
    client.retry(|client| {
        let state = quorum::describe(client)?.state;
        if state.high_watermark <= 0 {
            return Err(ClientError::refused(ResponseError::LeaderNotAvailable.code(), None));
        }
        read(client, state.leader_epoch, state.high_watermark)
    })
}

fn read(client: &mut Client, leader_epoch: i32, end: i64) -> Result<Vec<u8>, ClientError> {
    let (mut batches, mut position) = (Vec::new(), Position::default());
    while position.offset < end {
        let (fetched, before) = (fetch(client, leader_epoch, position)?, position.offset);
        if fetched.snapshot_id.end_offset > position.offset {
            position = Position { offset: fetched.snapshot_id.end_offset, epoch: fetched.snapshot_id.epoch };
            batches = snapshot(client, leader_epoch, position)?;
        }
        let records = fetched.records.unwrap_or_default();
        // The last batch may be truncated, and batches may extend beyond the high watermark.
        for batch in BatchHeaderWalker::headers(&records)
            .map_while(Result::ok)
            .take_while(|batch| batch.base_offset < end)
        {
            extend(&mut batches, &records[batch.position..batch.end()])?;
            position = Position { offset: batch.last_offset.saturating_add(1), epoch: batch.leader_epoch };
        }
        if position.offset <= before {
            return Err(unusable(&format!("no records at offset {before}")));
        }
    }
    Ok(batches)
}

fn fetch(client: &mut Client, leader_epoch: i32, position: Position) -> Result<PartitionData, ClientError> {
    let partition = FetchPartition::default()
        .with_current_leader_epoch(leader_epoch)
        .with_fetch_offset(position.offset)
        .with_last_fetched_epoch(position.epoch)
        .with_partition_max_bytes(METADATA_FETCH_BYTES);
    let topic = FetchTopic::default().with_topic_id(METADATA_TOPIC_ID).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_bytes(METADATA_FETCH_BYTES).with_topics(vec![topic]);
    let response = client.call(&Target::Controller, |_| request.clone())?;
    check_error(response.error_code, None)?;
    let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.ok_or_else(|| unusable("no partition"))?;
    check_error(partition.error_code, None)?;
    Ok(partition)
}

fn snapshot(client: &mut Client, leader_epoch: i32, end: Position) -> Result<Vec<u8>, ClientError> {
    let mut bytes = Vec::new();
    loop {
        let partition = PartitionSnapshot::default()
            .with_current_leader_epoch(leader_epoch)
            .with_snapshot_id(SnapshotId::default().with_end_offset(end.offset).with_epoch(end.epoch))
            .with_position(bytes.len() as i64);
        let topic =
            TopicSnapshot::default().with_name(topic_name(METADATA_TOPIC)).with_partitions(vec![partition]);
        let request =
            FetchSnapshotRequest::default().with_max_bytes(METADATA_FETCH_BYTES).with_topics(vec![topic]);
        let response = client.call(&Target::Controller, |_| request.clone())?;
        check_error(response.error_code, None)?;
        let piece = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let piece = piece.ok_or_else(|| unusable("no partition"))?;
        check_error(piece.error_code, None)?;
        extend(&mut bytes, &piece.unaligned_records)?;
        if bytes.len() as i64 >= piece.size {
            return Ok(bytes);
        }
        if piece.unaligned_records.is_empty() {
            return Err(unusable("an incomplete snapshot"));
        }
    }
}

fn extend(bytes: &mut Vec<u8>, more: &[u8]) -> Result<(), ClientError> {
    if bytes.len() + more.len() > METADATA_BYTES_MAX {
        return Err(unusable(&format!("more than {METADATA_BYTES_MAX} bytes of metadata")));
    }
    bytes.extend_from_slice(more);
    Ok(())
}

fn unusable(what: &str) -> ClientError {
    ClientError::Unusable(format!("The controller has sent {what}."))
}
