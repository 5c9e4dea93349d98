//! Sends ISR proposals to the controller: one AlterPartition request at a time, with the proposals of all shards.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::reactor::sync::{Notify, OneshotSender, oneshot};
use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, PartitionAlteration, TopicAlteration,
};
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use super::fencing::broker_epoch_on;
use super::member::ClusterMember;
use super::to_controller::{ControllerChannel, NO_ERROR, unless_replaced};
use crate::bounds::{CONTROLLER_BACKOFF, PARTITIONS_PER_BATCH_MAX};

/// The ISR proposals that are waiting to be sent. Lives on the controller shard.
#[derive(Default)]
pub(super) struct ProposalQueue {
    waiting: RefCell<Vec<QueuedProposal>>,
    added: Notify,
}

struct QueuedProposal {
    partition: TopicPartition,
    proposal: IsrProposal,
    outcome: OneshotSender<IsrOutcome>,
}

/// Queues one proposal, and waits for the controller's response.
pub(super) async fn propose(
    member: &Rc<ClusterMember>,
    partition: TopicPartition,
    proposal: IsrProposal,
) -> IsrOutcome {
    let submitted = detached_call_on(member, CONTROLLER_SHARD, |there| async move {
        let (outcome, response) = oneshot();
        there.proposals.waiting.borrow_mut().push(QueuedProposal { partition, proposal, outcome });
        there.proposals.added.notify_one();
        response.await.unwrap_or(IsrOutcome::Stale)
    });
    submitted.await.unwrap_or(IsrOutcome::Stale)
}

/// Sends the queued proposals, with retries, for as long as the shard runs.
pub(super) async fn run(member: Rc<ClusterMember>) {
    let mut controller = ControllerChannel::default();
    // A response has one entry for each partition, so a later proposal replaces an earlier one, which ends as stale.
    let mut left: BTreeMap<TopicPartition, QueuedProposal> = BTreeMap::new();
    loop {
        let added = member.proposals.added.notified();
        left.extend(member.proposals.waiting.take().into_iter().map(|one| (one.partition.clone(), one)));
        if left.is_empty() {
            added.await;
            continue;
        }
        match send(&member, &mut controller, &left).await {
            Ok(response) if response.error_code == NO_ERROR => {
                deliver(&mut left, &response);
                continue;
            }
            Ok(response) => {
                tracing::debug!(
                    "The controller rejected AlterPartition with error code {}. Retrying.",
                    response.error_code
                );
                controller.forget();
            }
            Err(error) => {
                tracing::debug!("Failed to send AlterPartition to the controller: {error}. Retrying.");
                controller.forget();
            }
        }
        member.io.sleep(CONTROLLER_BACKOFF).await;
    }
}

async fn send(
    member: &ClusterMember,
    controller: &mut ControllerChannel,
    queued: &BTreeMap<TopicPartition, QueuedProposal>,
) -> std::io::Result<AlterPartitionResponse> {
    let request = request(member.metadata.image().broker.id, broker_epoch_on(member), queued);
    unless_replaced(member, async { controller.peer(member).await?.request(&request).await }).await
}

/// The request for the first batch of `queued`.
fn request(
    broker_id: i32,
    broker_epoch: i64,
    queued: &BTreeMap<TopicPartition, QueuedProposal>,
) -> AlterPartitionRequest {
    let mut topics: Vec<TopicAlteration> = Vec::new();
    for QueuedProposal { partition, proposal, .. } in queued.values().take(PARTITIONS_PER_BATCH_MAX) {
        let altered = PartitionAlteration {
            index: partition.partition,
            leader_epoch: proposal.leader_epoch,
            new_isr: proposal.isr.clone(),
            leader_recovery_state: 0,
            partition_epoch: proposal.partition_epoch,
        };
        match topics.last_mut().filter(|topic| topic.name == partition.topic) {
            Some(topic) => topic.partitions.push(altered),
            None => {
                topics.push(TopicAlteration { name: partition.topic.clone(), partitions: vec![altered] });
            }
        }
    }
    AlterPartitionRequest { broker_id, broker_epoch, topics }
}

/// Ends the first batch of `queued`.
fn deliver(queued: &mut BTreeMap<TopicPartition, QueuedProposal>, response: &AlterPartitionResponse) {
    let altered = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| ((topic.name.as_str(), partition.index), partition))
    });
    let altered: HashMap<_, _> = altered.collect();
    for (name, one) in std::iter::from_fn(|| queued.pop_first()).take(PARTITIONS_PER_BATCH_MAX) {
        let partition = altered.get(&(name.topic.as_str(), name.partition)).copied();
        one.outcome.send(partition.map_or(IsrOutcome::Stale, outcome));
    }
}

fn outcome(response: &AlteredPartition) -> IsrOutcome {
    match ResponseError::try_from_code(response.error_code) {
        None => IsrOutcome::Current(response.isr.clone(), response.partition_epoch),
        Some(ResponseError::OperationNotAttempted) => IsrOutcome::NotAttempted,
        Some(
            ResponseError::FencedLeaderEpoch
            | ResponseError::InvalidUpdateVersion
            | ResponseError::UnknownTopicOrPartition
            | ResponseError::InvalidRequest,
        ) => IsrOutcome::Stale,
        Some(_) => IsrOutcome::Failed,
    }
}
