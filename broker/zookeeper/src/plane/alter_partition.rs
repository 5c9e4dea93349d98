//! Sends ISR proposals to the controller: one AlterPartition request at a time, with the proposals of all shards.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::TopicPartition;
use thalweg_engine::reactor::sync::{Notify, OneshotSender, oneshot};
use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, PartitionAlteration, TopicAlteration,
};
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use super::fencing::broker_epoch_on;
use super::member::ClusterMember;
use super::to_controller::{NO_ERROR, ToController};
use crate::bounds::CONTROLLER_PAUSE;

/// What waits to be asked. Used on one shard.
#[derive(Default)]
pub struct Alterations {
    waiting: RefCell<Vec<Wanted>>,
    added: Notify,
}

struct Wanted {
    partition: TopicPartition,
    alteration: IsrProposal,
    answer: OneshotSender<IsrOutcome>,
}

/// Sends one proposal to the controller, until it answers.
pub(super) async fn propose(
    member: &Rc<ClusterMember>,
    partition: TopicPartition,
    alteration: IsrProposal,
) -> IsrOutcome {
    let asked = detached_call_on(member, CONTROLLER_SHARD, |there| async move {
        let (answer, answered) = oneshot();
        there.alterations.waiting.borrow_mut().push(Wanted { partition, alteration, answer });
        there.alterations.added.notify_one();
        answered.await.unwrap_or(IsrOutcome::Stale)
    });
    asked.await.unwrap_or(IsrOutcome::Stale)
}

/// Asks for all that waits, again and again. For as long as the shard runs.
pub async fn run(member: Rc<ClusterMember>) {
    let mut controller = ToController::default();
    // A response has one entry for each partition, so a later proposal replaces an earlier one, which ends as stale.
    let mut left: BTreeMap<TopicPartition, Wanted> = BTreeMap::new();
    loop {
        let added = member.alterations.added.notified();
        left.extend(member.alterations.waiting.take().into_iter().map(|one| (one.partition.clone(), one)));
        if left.is_empty() {
            added.await;
            continue;
        }
        match ask_controller(&member, &mut controller, &left).await {
            Ok(response) if response.error_code == NO_ERROR => tell(std::mem::take(&mut left), &response),
            Ok(response) => {
                tracing::debug!("The controller answers AlterPartition with {}", response.error_code);
                controller.forget();
            }
            Err(error) => {
                tracing::debug!("The controller cannot be asked for other in-sync replicas: {error}");
                controller.forget();
            }
        }
        if !left.is_empty() {
            member.io.sleep(CONTROLLER_PAUSE).await;
        }
    }
}

async fn ask_controller(
    member: &ClusterMember,
    controller: &mut ToController,
    wanted: &BTreeMap<TopicPartition, Wanted>,
) -> std::io::Result<AlterPartitionResponse> {
    let question = question(member.metadata.image().broker.id, broker_epoch_on(member), wanted);
    controller.peer(member).await?.ask(&question).await
}

fn question(
    broker_id: i32,
    broker_epoch: i64,
    wanted: &BTreeMap<TopicPartition, Wanted>,
) -> AlterPartitionRequest {
    let mut topics: Vec<TopicAlteration> = Vec::new();
    for Wanted { partition, alteration, .. } in wanted.values() {
        let altered = PartitionAlteration {
            index: partition.partition,
            leader_epoch: alteration.leader_epoch,
            new_isr: alteration.isr.clone(),
            leader_recovery_state: 0,
            partition_epoch: alteration.partition_epoch,
        };
        match topics.iter_mut().find(|topic| topic.name == partition.topic) {
            Some(topic) => topic.partitions.push(altered),
            None => {
                topics.push(TopicAlteration { name: partition.topic.clone(), partitions: vec![altered] });
            }
        }
    }
    AlterPartitionRequest { broker_id, broker_epoch, topics }
}

fn tell(wanted: BTreeMap<TopicPartition, Wanted>, response: &AlterPartitionResponse) {
    for one in wanted.into_values() {
        let topic = response.topics.iter().find(|topic| topic.name == one.partition.topic);
        let partition = topic.and_then(|t| t.partitions.iter().find(|p| p.index == one.partition.partition));
        one.answer.send(partition.map_or(IsrOutcome::Stale, answer));
    }
}

fn answer(answered: &AlteredPartition) -> IsrOutcome {
    match ResponseError::try_from_code(answered.error_code) {
        None => IsrOutcome::Current(answered.isr.clone(), answered.partition_epoch),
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
