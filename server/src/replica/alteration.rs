//! Asking the controller for other in-sync replicas: one request at a time, with all that the leaders of all shards want.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::TopicPartition;
use thalweg_engine::reactor::sync::{Notify, OneshotSender, oneshot};
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, PartitionAlteration, TopicAlteration,
};
use thalweg_runtime::detached_call_on;

use super::{Alteration, Replica, Role, broker_epoch_on, eligibility};
use crate::bounds::{CONTROLLER_PAUSE, STALE_PROPOSAL_PAUSE};
use crate::cluster::plane::ToController;
use crate::errors;
use crate::metadata::CONTROLLER_SHARD;
use crate::shard::ServerShard;

/// What the controller says to a proposal.
pub(super) enum Answer {
    /// The ISR as it is now, and its partition epoch.
    Current(Vec<i32>, i32),
    NotAttempted,
    /// Leader and controller disagree about the partition's state.
    Stale,
    /// An error that may pass.
    Failed,
}

/// What waits to be asked. Used on one shard.
#[derive(Default)]
pub struct Alterations {
    waiting: RefCell<Vec<Wanted>>,
    added: Notify,
}

struct Wanted {
    partition: TopicPartition,
    alteration: Alteration,
    answer: OneshotSender<Answer>,
}

/// Asks for `alteration`. Until that is answered, who is to come counts, and who is to go still does.
pub(super) fn ask(shard: &Rc<ServerShard>, replica: &Rc<Replica>, alteration: Alteration) {
    if let Role::Leads(leadership) = &mut *replica.role.borrow_mut() {
        leadership.ask(&alteration);
    }
    replica.show(shard.io.recent());
    let (here, replica) = (Rc::clone(shard), Rc::clone(replica));
    shard.io.spawn("in-sync replicas", wait_for_answer(here, replica, alteration)).detach();
}

/// Sends one proposal to the controller, until it answers.
pub(super) async fn propose(
    shard: &Rc<ServerShard>,
    partition: TopicPartition,
    alteration: Alteration,
) -> Answer {
    let asked = detached_call_on(shard, CONTROLLER_SHARD, |there| async move {
        let (answer, answered) = oneshot();
        there.alterations.waiting.borrow_mut().push(Wanted { partition, alteration, answer });
        there.alterations.added.notify_one();
        answered.await.unwrap_or(Answer::Stale)
    });
    asked.await.unwrap_or(Answer::Stale)
}

async fn wait_for_answer(shard: Rc<ServerShard>, replica: Rc<Replica>, alteration: Alteration) {
    let assignment = || match &*replica.role.borrow() {
        Role::Leads(leadership) => {
            Some(leadership.assignment().clone()).filter(|now| now.leader_epoch == alteration.leader_epoch)
        }
        Role::Follows { .. } => None,
    };
    let answer = loop {
        match propose(&shard, replica.name.clone(), alteration.clone()).await {
            Answer::Current(isr, partition_epoch) => break Some((isr, partition_epoch)),
            Answer::NotAttempted => break None,
            // An earlier attempt may have succeeded, and the new member may lead by now: it goes on counting until the
            // controller says what is true (KAFKA-14144). Or the controller is the one that is behind (KAFKA-14154).
            Answer::Stale => shard.io.sleep(STALE_PROPOSAL_PAUSE).await,
            Answer::Failed => shard.io.sleep(CONTROLLER_PAUSE).await,
        }
        let Some(told) = assignment() else { return };
        let known = eligibility::latest(&shard, replica.id, &told)
            .filter(|now| now.leader_epoch == told.leader_epoch);
        if let Some(now) = known.filter(|now| now.partition_epoch > told.partition_epoch) {
            break Some((now.isr, now.partition_epoch));
        }
    };
    if answer.as_ref().is_none_or(|(isr, _)| *isr != alteration.isr) {
        // A broker that is stopping does not join, however often it is proposed.
        shard.io.sleep(CONTROLLER_PAUSE).await;
    }
    let Some(before) = assignment() else { return };
    if let Role::Leads(leadership) = &mut *replica.role.borrow_mut() {
        leadership.answered(answer);
        let now = &leadership.assignment().isr;
        if now.len() > before.isr.len() {
            tracing::info!("ISR of {} expanded to {now:?}", replica.name);
        }
    }
    replica.changed.notify_all();
    replica.show(shard.io.recent());
    replica.let_join(&shard);
}

/// Asks for all that waits, again and again. For as long as the shard runs.
pub async fn run(shard: Rc<ServerShard>) {
    let mut controller = ToController::default();
    // A response has one entry for each partition, so a later proposal replaces an earlier one, which ends as stale.
    let mut left: BTreeMap<TopicPartition, Wanted> = BTreeMap::new();
    loop {
        let added = shard.alterations.added.notified();
        left.extend(shard.alterations.waiting.take().into_iter().map(|one| (one.partition.clone(), one)));
        if left.is_empty() {
            added.await;
            continue;
        }
        match ask_controller(&shard, &mut controller, &left).await {
            Ok(response) if response.error_code == errors::NONE => tell(std::mem::take(&mut left), &response),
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
            shard.io.sleep(CONTROLLER_PAUSE).await;
        }
    }
}

async fn ask_controller(
    shard: &ServerShard,
    controller: &mut ToController,
    wanted: &BTreeMap<TopicPartition, Wanted>,
) -> std::io::Result<AlterPartitionResponse> {
    let question = question(shard.metadata.image().broker.id, broker_epoch_on(shard), wanted);
    controller.peer(shard).await?.ask(&question).await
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
        one.answer.send(partition.map_or(Answer::Stale, answer));
    }
}

fn answer(answered: &AlteredPartition) -> Answer {
    match ResponseError::try_from_code(answered.error_code) {
        None => Answer::Current(answered.isr.clone(), answered.partition_epoch),
        Some(ResponseError::OperationNotAttempted) => Answer::NotAttempted,
        Some(
            ResponseError::FencedLeaderEpoch
            | ResponseError::InvalidUpdateVersion
            | ResponseError::UnknownTopicOrPartition
            | ResponseError::InvalidRequest,
        ) => Answer::Stale,
        Some(_) => Answer::Failed,
    }
}
