//! Encodes the ShareFetch response by hand, with zero-copy slices of the log. The generated codec needs a
//! partition's records in one buffer.

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_messages::share_acknowledge_response::{LeaderIdAndEpoch, NodeEndpoint};
use thalweg_metadata::MetadataImage;
use thalweg_protocol::wire::{EncodeError, Writer};
use thalweg_share::{Delivery, Failure, Fetched};
use uuid::Uuid;

use crate::api::k79_share_acknowledge::{Acknowledged, Leaders, grouped, lock_timeout_ms};
use crate::api::{Frame, Reply, Request, RequestError};

/// One partition of the response.
#[derive(Default)]
struct Partition {
    index: i32,
    error: Option<ResponseError>,
    acknowledge_failure: Option<Failure>,
    leader: LeaderIdAndEpoch,
    delivery: Delivery,
}

struct Response {
    error: Option<ResponseError>,
    lock_timeout_ms: i32,
    topics: Vec<(Uuid, Vec<Partition>)>,
    endpoints: Vec<NodeEndpoint>,
}

/// The results of the fetch, or its error, joined with those of the acknowledgements.
pub(super) fn encode(
    image: &MetadataImage,
    request: &Request,
    group: &str,
    fetched: Result<Vec<Fetched>, ResponseError>,
    acknowledged: Vec<Acknowledged>,
) -> Result<Reply, RequestError> {
    let (error, mut leaders) = (fetched.as_ref().err().copied(), Leaders::default());
    let mut partitions: Vec<(PartitionId, Partition)> = Vec::new();
    for (id, result) in fetched.unwrap_or_default() {
        let error = result.as_ref().err().map(|failure| failure.error);
        let (leader, delivery) = (leaders.note(image, request, id, error), result.unwrap_or_default());
        partitions
            .push((id, Partition { index: id.index, error, leader, delivery, acknowledge_failure: None }));
    }
    let places: HashMap<_, _> = partitions.iter().enumerate().map(|(place, (id, _))| (*id, place)).collect();
    for (id, result) in acknowledged {
        let acknowledge_failure = result.err();
        match places.get(&id) {
            Some(place) => partitions[*place].1.acknowledge_failure = acknowledge_failure,
            None => partitions
                .push((id, Partition { index: id.index, acknowledge_failure, ..Partition::default() })),
        }
    }
    let topics = grouped(partitions.into_iter().map(|(id, partition)| (id.topic, [partition])));
    let response = Response {
        error,
        lock_timeout_ms: lock_timeout_ms(image, group),
        topics,
        endpoints: leaders.endpoints,
    };
    frame(request.correlation_id, response).map(Reply::Frame)
}

fn frame(correlation_id: i32, response: Response) -> Result<Frame, RequestError> {
    let (mut out, mut records) = (BytesMut::with_capacity(256), Vec::new());
    let mut writer = Writer::new(&mut out, true);
    writer.i32(0);
    writer.i32(correlation_id);
    writer.no_tags();
    write(&mut writer, response, &mut records).map_err(|error| RequestError::Encode(error.to_string()))?;
    let bytes = out.len() - 4 + records.iter().map(|(_, delivery)| delivery.bytes()).sum::<usize>();
    let length = i32::try_from(bytes).map_err(|error| RequestError::Encode(error.to_string()))?;
    out[..4].copy_from_slice(&length.to_be_bytes());
    let (encoded, mut pieces, mut start): (Bytes, Vec<Bytes>, _) = (out.freeze(), Vec::new(), 0);
    for (position, delivery) in records {
        pieces.push(encoded.slice(std::mem::replace(&mut start, position)..position));
        pieces.extend(delivery.records);
    }
    pieces.push(encoded.slice(start..));
    Ok(pieces.into())
}

/// Writes all but the record bytes, which go to `records` with their positions.
fn write(
    out: &mut Writer<'_>,
    response: Response,
    records: &mut Vec<(usize, Delivery)>,
) -> Result<(), EncodeError> {
    out.i32(0);
    write_error(out, response.error, None)?;
    out.i32(response.lock_timeout_ms);
    out.count(Some(response.topics.len()))?;
    for (topic, partitions) in response.topics {
        out.uuid(topic);
        out.count(Some(partitions.len()))?;
        for partition in partitions {
            let position = write_partition(out, &partition)?;
            records
                .extend((!partition.delivery.records.is_empty()).then_some((position, partition.delivery)));
        }
        out.no_tags();
    }
    out.count(Some(response.endpoints.len()))?;
    for endpoint in response.endpoints {
        out.i32(endpoint.node_id);
        out.string(&endpoint.host)?;
        out.i32(endpoint.port);
        out.nullable_string(endpoint.rack.as_deref())?;
        out.no_tags();
    }
    out.no_tags();
    Ok(())
}

/// Writes one partition, and returns the position of its records. As in Kafka, only the acknowledgement error
/// has a message.
fn write_partition(out: &mut Writer<'_>, partition: &Partition) -> Result<usize, EncodeError> {
    let failure = partition.acknowledge_failure.as_ref();
    out.i32(partition.index);
    write_error(out, partition.error, None)?;
    write_error(
        out,
        failure.map(|failure| failure.error),
        failure.and_then(|failure| failure.message.as_deref()),
    )?;
    out.i32(partition.leader.leader_id);
    out.i32(partition.leader.leader_epoch);
    out.no_tags();
    out.bytes_length(Some(partition.delivery.bytes()))?;
    let position = out.position();
    out.count(Some(partition.delivery.acquired.len()))?;
    for acquired in &partition.delivery.acquired {
        out.i64(acquired.first_offset);
        out.i64(acquired.last_offset);
        out.i16(acquired.delivery_count);
        out.no_tags();
    }
    out.no_tags();
    Ok(position)
}

fn write_error(
    out: &mut Writer<'_>,
    error: Option<ResponseError>,
    message: Option<&str>,
) -> Result<(), EncodeError> {
    out.i16(error.map_or(0, |error| error.code()));
    out.nullable_string(message)
}
