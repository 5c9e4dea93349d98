//! Encodes the Fetch response, with zero-copy slices of the log between the encoded fields.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::transaction_index;
use thalweg_engine_core::log::{FileRange, Isolation};
use thalweg_protocol::CurrentLeader;
use thalweg_protocol::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, PartitionFetchResponse, Piece, TopicFetchResponse,
};

use super::entry::Entry;
use super::found::{Bounds, Found, Records};
use super::remote::Tier;
use super::session::{Context, Visible};
use crate::api::{DataServices, Frame, Reply, Request, RequestError, leader_hint};
use crate::bounds::MERGED_PIECE_BYTES_MAX;
use crate::errors;

const READ_COMMITTED: i8 = 1;

/// Decodes the request's isolation level.
pub(crate) fn isolation(level: i8) -> Isolation {
    if level == READ_COMMITTED { Isolation::Committed } else { Isolation::Uncommitted }
}

/// First version that supports KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 6;

/// A response with a top-level error: the client's fetch session is invalid.
pub(super) fn refused(request: &Request, error: ResponseError) -> Result<Reply, RequestError> {
    frame(request, FetchResponse { error_code: error.code(), session_id: 0, ..empty() })
}

/// The response to a throttled client. It contains no partitions.
pub(super) fn without_records(request: &Request, session_id: i32) -> Result<Reply, RequestError> {
    frame(request, FetchResponse { session_id, ..empty() })
}

/// Encodes the response for every visible entry, in the order in which they were served. `leaders` is empty,
/// or has one element for each entry.
pub(super) fn encode(
    services: &DataServices,
    request: &Request,
    fetch: &FetchRequest,
    context: &Context,
    found: Vec<Found>,
    visible: &Visible,
    leaders: &[Option<CurrentLeader>],
) -> Result<Reply, RequestError> {
    let mut topics: Vec<TopicFetchResponse<'_, Records>> = Vec::new();
    for (at, (entry, found)) in context.entries.iter().zip(found).enumerate() {
        if !visible.shows(at) {
            continue;
        }
        let mut partition = partition(entry, found, fetch.isolation_level, request.version);
        partition.current_leader = leaders.get(at).copied().flatten();
        match topics.last_mut() {
            Some(topic) if topic.topic == entry.topic.as_ref() => topic.partitions.push(partition),
            _ => topics.push(TopicFetchResponse { topic: entry.topic.as_ref(), partitions: vec![partition] }),
        }
    }
    let response = FetchResponse { session_id: context.session_id, topics, ..empty() };
    if leaders.is_empty() {
        return frame(request, response);
    }
    let image = services.metadata.image();
    let node_endpoints = leader_hint::endpoints(&image, &request.client.listener.name, leaders);
    frame(request, FetchResponse { node_endpoints, ..response })
}

fn empty<'a>() -> FetchResponse<'a, Records> {
    FetchResponse {
        throttle_time_ms: 0,
        error_code: errors::NONE,
        session_id: 0,
        topics: Vec::new(),
        node_endpoints: Vec::new(),
    }
}

fn partition(
    entry: &Entry,
    found: Found,
    isolation_level: i8,
    version: i16,
) -> PartitionFetchResponse<Records> {
    let code = match found.error() {
        // As in Kafka, old clients get NOT_LEADER_OR_FOLLOWER, because they may not know KAFKA_STORAGE_ERROR.
        Some(ResponseError::KafkaStorageError) if version < STORAGE_ERROR_FROM => {
            ResponseError::NotLeaderOrFollower.code()
        }
        Some(error) => error.code(),
        None => errors::NONE,
    };
    let refused = PartitionFetchResponse::refused(entry.index, code);
    let records = Some(found.records);
    let name = |aborted: &transaction_index::AbortedTransaction| AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
    };
    let aborted = found.aborted.iter().map(name).collect();
    match found.bounds {
        // Kafka sends an empty list, and not null, for a partition that it rejects before reading.
        Err(
            ResponseError::UnknownTopicOrPartition
            | ResponseError::UnknownTopicId
            | ResponseError::TopicAuthorizationFailed,
        ) => PartitionFetchResponse { records, aborted_transactions: Some(aborted), ..refused },
        Err(_) => PartitionFetchResponse { records, ..refused },
        // The follower starts its log again with this log start offset.
        Ok(Bounds { tier: Tier::Moved, high_watermark, log_start, .. }) => {
            PartitionFetchResponse { high_watermark, log_start_offset: log_start, records, ..refused }
        }
        Ok(_) if code != errors::NONE => PartitionFetchResponse { records, ..refused },
        Ok(bounds) => PartitionFetchResponse {
            high_watermark: bounds.high_watermark,
            last_stable_offset: bounds.last_stable,
            log_start_offset: bounds.log_start,
            diverging_epoch: bounds.diverging,
            preferred_read_replica: bounds.preferred_replica.unwrap_or(-1),
            aborted_transactions: (isolation_level == READ_COMMITTED).then_some(aborted),
            records,
            ..refused
        },
    }
}

fn frame(request: &Request, response: FetchResponse<'_, Records>) -> Result<Reply, RequestError> {
    let encoded = response.encode(request.correlation_id, request.version);
    let encoded = encoded.map_err(|error| RequestError::Encode(error.to_string()))?;
    let mut frame = FrameBuilder::default();
    for piece in encoded.pieces {
        match piece {
            Piece::Encoded(bytes) => frame.push(bytes),
            Piece::Payload(Records { in_memory, in_file }) => {
                in_memory.into_iter().for_each(|bytes| frame.push(bytes));
                in_file.into_iter().for_each(|range| frame.push_file(range));
            }
        }
    }
    frame.merge();
    Ok(Reply::Frame(frame.frame))
}

/// Builds a frame in which neighbouring short pieces are one buffer. A send takes only a few dozen buffers, and each costs the
/// kernel more than the copy of a small batch.
#[derive(Default)]
struct FrameBuilder {
    frame: Frame,
    /// The number of short pieces at the frame's end.
    short: usize,
}

impl FrameBuilder {
    fn push(&mut self, bytes: Bytes) {
        if bytes.len() <= MERGED_PIECE_BYTES_MAX {
            self.short += 1;
        } else {
            self.merge();
        }
        self.frame.pieces.push(bytes);
    }

    fn push_file(&mut self, range: FileRange) {
        self.merge();
        self.frame.files.push((self.frame.pieces.len(), range));
    }

    fn merge(&mut self) {
        let pieces = &mut self.frame.pieces;
        let first = pieces.len() - std::mem::take(&mut self.short);
        if pieces.len() > first + 1 {
            let merged = pieces[first..].concat();
            pieces.truncate(first);
            pieces.push(merged.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_pieces_are_merged_and_long_ones_are_not_copied() {
        let long = Bytes::from(vec![7; MERGED_PIECE_BYTES_MAX + 1]);
        let mut builder = FrameBuilder::default();
        for bytes in ["a".into(), "b".into(), long.clone(), "c".into(), long.clone(), "d".into(), "e".into()]
        {
            builder.push(bytes);
        }
        builder.merge();
        assert_eq!(builder.frame.pieces, [b"ab", &long[..], b"c", &long[..], b"de"]);
        assert_eq!(builder.frame.pieces[1].as_ptr(), long.as_ptr());
    }
}
