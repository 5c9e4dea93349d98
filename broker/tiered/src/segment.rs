//! The description of a remote segment, as the list and the manifest hold it.

use std::sync::Arc;

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::EpochStart;
use uuid::Uuid;

/// Identifies one attempt to upload a segment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SegmentId {
    /// The topic's name, which is part of the objects' keys.
    pub topic: Arc<str>,
    pub partition: PartitionId,
    pub uuid: Uuid,
}

/// Kafka's `RemoteLogSegmentState`. Only `CopyFinished` is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    CopyStarted,
    CopyFinished,
    DeleteStarted,
    DeleteFinished,
}

/// Kafka's `RemoteLogSegmentMetadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    pub id: SegmentId,
    pub start_offset: i64,
    /// The base offset of the next segment minus one.
    pub end_offset: i64,
    pub max_timestamp_ms: i64,
    /// The broker that wrote the latest record about this segment.
    pub broker_id: i32,
    pub event_timestamp_ms: i64,
    /// The leader epochs of the segment's records in ascending order, each with its first offset in the segment.
    pub epochs: Vec<EpochStart>,
    /// The size of the records, before compression and encryption.
    pub size_bytes: u32,
    /// The plugin's custom metadata, which may override the objects' keys.
    pub custom: Option<Bytes>,
    pub state: SegmentState,
    /// Whether the segment is known to have no abort marker.
    pub is_transaction_index_empty: bool,
}
