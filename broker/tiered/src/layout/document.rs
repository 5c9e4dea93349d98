//! The JSON of a manifest, field by field. The plugin refuses a field that it does not know, so none may be added,
//! except to the [`Description`], which it never reads.
//!
//! An unknown field that could change the meaning of the objects is refused here too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::EpochStart;

use super::checksums::Checksums;
use crate::segment::{RemoteSegment, SegmentId, SegmentState};

pub(super) const VERSION: &str = "1";
pub(super) const FIXED: &str = "fixed";
pub(super) const VARIABLE: &str = "variable";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Document {
    pub(super) version: String,
    pub(super) chunk_index: ChunkIndex,
    pub(super) segment_indexes: Indexes,
    pub(super) compression: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) encryption: Option<Encryption>,
    /// Early versions of the plugin do not write it.
    pub(super) remote_log_segment_metadata: Option<Description>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ChunkIndex {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) original_chunk_size: u32,
    pub(super) original_file_size: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) final_transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) transformed_chunks: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Indexes {
    pub(super) offset: Extent,
    pub(super) timestamp: Extent,
    pub(super) producer_snapshot: Extent,
    pub(super) leader_epoch: Extent,
    /// The plugin requires the field, also if it is null. So does this, or a lost field would hide aborted transactions.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) transaction: Option<Extent>,
}

/// Where an index is stored in the object of the indexes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Extent {
    pub(super) position: u32,
    pub(super) size: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Encryption {
    /// The id of a key pair, a colon, and the wrapped key in Base64.
    pub(super) data_key: String,
    pub(super) aad: String,
}

/// Kafka's `RemoteLogSegmentMetadata`, whose fields depend on Kafka's version.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Description {
    remote_log_segment_id: Id,
    start_offset: i64,
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
    #[serde(default)]
    txn_idx_empty: bool,
    #[serde(rename = "thalwegChecksums", skip_serializing_if = "Option::is_none")]
    pub(super) checksums: Option<Checksums>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Id {
    topic_id_partition: TopicIdPartition,
    id: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicIdPartition {
    topic_id: String,
    topic_partition: TopicPartition,
}

#[derive(Debug, Serialize, Deserialize)]
struct TopicPartition {
    topic: String,
    partition: i32,
}

impl Description {
    pub(super) fn of(segment: &RemoteSegment, checksums: Option<Checksums>) -> Description {
        let id = &segment.id;
        let topic_partition = TopicPartition { topic: id.topic.to_string(), partition: id.partition.index };
        let topic_id = topic_id::format(id.partition.topic);
        Description {
            remote_log_segment_id: Id {
                topic_id_partition: TopicIdPartition { topic_id, topic_partition },
                id: topic_id::format(id.uuid),
            },
            start_offset: segment.start_offset,
            end_offset: segment.end_offset,
            max_timestamp_ms: segment.max_timestamp_ms,
            broker_id: segment.broker_id,
            event_timestamp_ms: segment.event_timestamp_ms,
            segment_leader_epochs: segment.epochs.iter().map(|one| (one.epoch, one.start_offset)).collect(),
            txn_idx_empty: segment.is_transaction_index_empty,
            checksums,
        }
    }

    /// The finished segment that this describes.
    pub(super) fn segment(&self, size_bytes: u32) -> Result<RemoteSegment, String> {
        let parse = |text| topic_id::parse(text).map_err(|error| format!("it has an invalid id: {error}"));
        let Id { topic_id_partition: TopicIdPartition { topic_id, topic_partition }, id } =
            &self.remote_log_segment_id;
        let partition = PartitionId { topic: parse(topic_id)?, index: topic_partition.partition };
        if partition.index < 0
            || !(0..=self.end_offset).contains(&self.start_offset)
            || self.end_offset == i64::MAX
        {
            return Err("it has an invalid partition or invalid offsets".to_owned());
        }
        let epochs = self.segment_leader_epochs.iter();
        Ok(RemoteSegment {
            id: SegmentId { topic: topic_partition.topic.as_str().into(), partition, uuid: parse(id)? },
            start_offset: self.start_offset,
            end_offset: self.end_offset,
            max_timestamp_ms: self.max_timestamp_ms,
            broker_id: self.broker_id,
            event_timestamp_ms: self.event_timestamp_ms,
            epochs: epochs.map(|(&epoch, &start_offset)| EpochStart { epoch, start_offset }).collect(),
            size_bytes,
            custom: None,
            state: SegmentState::CopyFinished,
            is_transaction_index_empty: self.txn_idx_empty,
        })
    }
}
