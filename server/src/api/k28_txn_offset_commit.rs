//! TxnOffsetCommit (key 28), versions 0 to 5: group offsets that take effect when the producer's transaction commits.
//!
//! They are stored before the response is sent. From version 3 the member and its generation are validated against the
//! group (KIP-447). Version 5 adds the group to the transaction implicitly (`transaction.version` 2).

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, CommittedOffset, Identity};
use thalweg_coordinator::transaction::{self, OffsetCommitError, Producer, TransactionalProducer};
use thalweg_metadata::MetadataImage;
use thalweg_protocol::coordinator::STRING_BYTES_MAX;

use super::shape::{Shape, array, fixed, string};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};
use crate::authorizer::Operation;
use crate::errors;

pub(crate) const API: Api = Api {
    key: 28,
    name: "TxnOffsetCommit",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

const PARTITION: &Shape = &[fixed(4), fixed(8), fixed(4).since(2), string()];
const TOPIC: &Shape = &[string(), array(PARTITION)];
pub(crate) const SHAPE: &Shape = &[
    string(),
    string(),
    fixed(8),
    fixed(2),
    fixed(4).since(3),
    string().since(3),
    string().since(3),
    array(TOPIC),
];

/// First version that announces nothing before.
const RAISES_EPOCH_FROM: i16 = 5;

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: TxnOffsetCommitRequest = request.decode(SHAPE)?;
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
            let may_read = || access.allows_topic(Operation::Read, &topic.name);
            let denied = of_all.or_else(|| (!may_read()).then_some(ResponseError::TopicAuthorizationFailed));
            for partition in &topic.partitions {
                let metadata_max = services.config.groups.offset_metadata_max;
                let refusal = denied.or_else(|| refusal(&image, &topic.name, partition, metadata_max));
                codes.push(refusal.map(|refusal| refusal.code()));
                if refusal.is_none() {
                    commits.push((
                        topic.name.0.clone(),
                        partition.partition_index,
                        committed(partition, now_ms),
                    ));
                }
            }
        }
    }
    if !commits.is_empty() {
        let code = commit(&services, &requested, commits, request.version >= RAISES_EPOCH_FROM).await;
        codes.iter_mut().for_each(|planned| *planned = Some(planned.unwrap_or(code)));
    }
    let mut codes = codes.into_iter();
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(codes.by_ref()).map(|(partition, code)| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code.unwrap_or(errors::NONE))
        });
        TxnOffsetCommitResponseTopic::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    request.reply(&TxnOffsetCommitResponse::default().with_topics(topics.collect()))
}

async fn commit(
    services: &Rc<TransactionServices>,
    requested: &TxnOffsetCommitRequest,
    commits: Vec<group::Commit>,
    bumps_epoch: bool,
) -> i16 {
    let who = Identity {
        member_id: requested.member_id.clone(),
        instance_id: requested.group_instance_id.clone(),
        generation: requested.generation_id,
    };
    let writer = TransactionalProducer {
        id: requested.transactional_id.0.clone(),
        producer: Producer { id: requested.producer_id.0, epoch: requested.producer_epoch },
        bumps_epoch,
    };
    match transaction::commit_offsets(
        &services.transactions,
        requested.group_id.0.clone(),
        who,
        writer,
        commits,
    )
    .await
    {
        Ok(()) => errors::NONE,
        Err(OffsetCommitError::Group(error)) => errors::group_code(Some(error)),
        Err(OffsetCommitError::Transaction(error)) => errors::in_produce(error, bumps_epoch).code(),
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

fn committed(partition: &TxnOffsetCommitRequestPartition, now_ms: i64) -> CommittedOffset {
    // Copied, so that the stored offset does not keep the request frame alive.
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default().to_owned();
    CommittedOffset {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: StrBytes::from_string(metadata),
        commit_ms: now_ms,
        expire_ms: None,
    }
}
