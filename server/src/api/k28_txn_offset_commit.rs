//! TxnOffsetCommit (key 28), versions 0 to 6: group offsets that take effect when the producer's transaction commits.
//!
//! They are stored before the response is sent. From version 3 the member and its generation are validated against the
//! group (KIP-447). Version 5 adds the group to the transaction implicitly (`transaction.version` 2). Version 6 names topics
//! by id, and has GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH where earlier versions say ILLEGAL_GENERATION.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, CommittedOffset, GroupError, Identity};
use thalweg_coordinator::transaction::{self, OffsetCommitError, Producer, TransactionalProducer};
use thalweg_messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use thalweg_messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use thalweg_messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use thalweg_metadata::MetadataImage;
use thalweg_protocol::coordinator::STRING_BYTES_MAX;

use super::k08_offset_commit::{apply_outcome, reaches_coordinator, readable_topic};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) static API: Api = Api {
    key: 28,
    name: "TxnOffsetCommit",
    versions: (0, 6),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

/// First version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// First version whose producers send no AddOffsetsToTxn beforehand.
const RAISES_EPOCH_FROM: i16 = 5;
/// First version with topic ids, and with the error codes of consumer groups.
const TOPIC_IDS_FROM: i16 = 6;
/// First version whose clients retry on COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: TxnOffsetCommitRequest = request.decode()?;
    let (mut codes, mut commits) = (Vec::new(), Vec::new());
    let access = request.access(&services.authorizer);
    let of_all = if !access.allows_transaction(Operation::Write, &requested.transactional_id) {
        Some(ResponseError::TransactionalIdAuthorizationFailed)
    } else if !access.allows_group(Operation::Read, &requested.group_id) {
        Some(ResponseError::GroupAuthorizationFailed)
    } else {
        None
    };
    {
        let (image, now_ms) = (services.metadata.image(), services.io.wall_clock_ms());
        for topic in &requested.topics {
            let id = (request.version >= TOPIC_IDS_FROM).then_some(topic.topic_id);
            let name = of_all.map_or_else(|| readable_topic(&image, &access, topic.name.clone(), id), Err);
            for partition in &topic.partitions {
                let metadata_max = services.config.groups.offset_metadata_max;
                let checked = name
                    .clone()
                    .and_then(|name| refusal(&image, &name, partition, metadata_max).map_or(Ok(name), Err));
                codes.push(checked.as_ref().err().map(ResponseError::code));
                commits.extend(checked.map(|name| {
                    let topic_id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
                    (name, partition.partition_index, committed(partition, topic_id, now_ms))
                }));
            }
        }
    }
    if of_all.is_none() && reaches_coordinator(&codes) {
        let code = commit(&services, &requested, commits, request.version).await;
        apply_outcome(&mut codes, code);
    }
    let mut codes = codes.into_iter();
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(codes.by_ref()).map(|(partition, code)| {
            TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.unwrap_or(errors::NONE),
            }
        });
        TxnOffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        }
    });
    request.reply(&TxnOffsetCommitResponse { topics: topics.collect(), throttle_time_ms: 0 })
}

fn code_of(error: OffsetCommitError, version: i16) -> ResponseError {
    let code = match error {
        OffsetCommitError::Group(GroupError::NotFound | GroupError::StaleMemberEpoch)
            if version < TOPIC_IDS_FROM =>
        {
            ResponseError::IllegalGeneration
        }
        OffsetCommitError::Group(error) => errors::of_group(error),
        OffsetCommitError::Transaction(error) => errors::of_verification(error, version >= ABORTABLE_FROM),
    };
    match code {
        ResponseError::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ResponseError::CoordinatorNotAvailable
        }
        code => code,
    }
}

async fn commit(
    services: &Rc<TransactionServices>,
    requested: &TxnOffsetCommitRequest,
    commits: Vec<group::Commit>,
    version: i16,
) -> i16 {
    let bumps_epoch = version >= RAISES_EPOCH_FROM;
    let who = Identity {
        member_id: requested.member_id.clone(),
        instance_id: requested.group_instance_id.clone(),
        generation: requested.generation_id_or_member_epoch,
    };
    let writer = TransactionalProducer {
        id: requested.transactional_id.clone(),
        producer: Producer { id: requested.producer_id, epoch: requested.producer_epoch },
        bumps_epoch,
    };
    match transaction::commit_offsets(
        &services.transactions,
        requested.group_id.clone(),
        who,
        writer,
        commits,
    )
    .await
    {
        Ok(()) => errors::NONE,
        Err(error) => code_of(error, version).code(),
    }
}

fn refusal(
    image: &MetadataImage,
    topic: &str,
    partition: &TxnOffsetCommitRequestPartition,
    metadata_max: usize,
) -> Option<ResponseError> {
    if image.partition(topic, partition.partition_index).is_none() {
        return Some(ResponseError::UnknownTopicOrPartition);
    }
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
    let too_large = metadata.len() > metadata_max && metadata.encode_utf16().count() > metadata_max;
    (too_large || metadata.len() > STRING_BYTES_MAX).then_some(ResponseError::OffsetMetadataTooLarge)
}

fn committed(
    partition: &TxnOffsetCommitRequestPartition,
    topic_id: uuid::Uuid,
    now_ms: i64,
) -> CommittedOffset {
    // Copied, so that the stored offset does not keep the request frame alive.
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default().to_owned();
    CommittedOffset {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: StrBytes::from_string(metadata),
        commit_ms: now_ms,
        expire_ms: None,
        topic_id,
    }
}

#[cfg(test)]
mod tests {
    use thalweg_coordinator::transaction::TransactionError;

    use super::*;

    /// Produce returns NOT_ENOUGH_REPLICAS in these cases, but here that error is fatal for the Java producer.
    #[test]
    fn an_unavailable_transaction_coordinator_results_in_coordinator_errors() {
        for (error, version, expected) in [
            (TransactionError::NotAvailable, 3, ResponseError::CoordinatorNotAvailable),
            (TransactionError::NotCoordinator, 3, ResponseError::NotCoordinator),
            (TransactionError::Loading, 2, ResponseError::CoordinatorLoadInProgress),
            (TransactionError::Loading, 1, ResponseError::CoordinatorNotAvailable),
            (TransactionError::Concurrent, 5, ResponseError::ConcurrentTransactions),
        ] {
            assert_eq!(code_of(error.into(), version), expected, "{error:?} in version {version}");
        }
    }
}
