//! Tells the operator of the partitions that a Produce request was refused for.

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::RecordError;
use thalweg_engine_core::format::topic_id;
use thalweg_protocol::TopicRef;
use thalweg_protocol::produce::ProduceRequest;
use thalweg_statistics::refused_writes::{Write, is_routine};

use super::{DataServices, Request};

/// The error of a partition, with its message and its first invalid record.
pub(super) type Cause<'a> = (ResponseError, Option<&'a str>, Option<&'a RecordError>);

/// `causes` has an entry for each partition of `produce`. `unverified` has the places of those that the transaction coordinator
/// has refused, in ascending order.
#[cold]
pub(super) fn report<'a>(
    services: &DataServices,
    request: &Request,
    produce: &ProduceRequest,
    causes: impl Iterator<Item = Option<Cause<'a>>>,
    unverified: &[usize],
) {
    let (image, now) = (services.metadata.image(), services.io.cached_now());
    let partitions =
        produce.topics().flat_map(|topic| topic.indexes().map(move |index| (topic.topic, index)));
    for (place, ((topic, partition), cause)) in partitions.zip(causes).enumerate() {
        let Some((error, message, record)) = cause else { continue };
        // For older clients, this code also stands for a coordinator that is still ending the previous transaction.
        let waits = error == ResponseError::NotEnoughReplicas && unverified.binary_search(&place).is_ok();
        if is_routine(error) || waits {
            continue;
        }
        let topic = match topic {
            TopicRef::Name(name) => name.to_owned(),
            TopicRef::Id(id) => {
                image.topic_by_id(id).map_or_else(|| topic_id::format(id), |known| known.name.clone())
            }
        };
        let cause = record.map(|record| &*record.message).or(message).unwrap_or_else(|| explain(error));
        let (client_id, address) = (&request.client_id[..], request.client.peer);
        services
            .refused_writes
            .note(Write { topic: &topic, partition, client_id, address, error, cause }, now);
    }
}

/// The cause of an error that has no message.
fn explain(error: ResponseError) -> &'static str {
    match error {
        ResponseError::TopicAuthorizationFailed => "no ACL allows the client to write to the topic",
        ResponseError::TransactionalIdAuthorizationFailed => {
            "the transactional id is missing, or no ACL allows it"
        }
        ResponseError::InvalidTopicException => "clients may not write to an internal topic",
        ResponseError::InvalidRequiredAcks => "acks must be 0, 1 or all",
        ResponseError::KafkaStorageError => "the partition or its log directory is offline",
        ResponseError::RequestTimedOut => {
            "the records did not reach this broker's disk, or another in-sync replica, within the request's timeout"
        }
        ResponseError::NotEnoughReplicasAfterAppend => {
            "the ISR fell below min.insync.replicas after the append"
        }
        ResponseError::InvalidProducerEpoch => "the producer was fenced, or its transaction has timed out",
        ResponseError::InvalidTxnState
        | ResponseError::TransactionAbortable
        | ResponseError::InvalidProducerIdMapping => {
            "the partition is not part of an open transaction of this producer"
        }
        _ => "no further details",
    }
}
