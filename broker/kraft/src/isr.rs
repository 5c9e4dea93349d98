//! Sends ISR proposals to the active controller: one AlterPartition request at a time, with the proposals of all shards.
//!
//! Runs on the controller shard. Each proposal gets one outcome, and the partition's leader decides whether
//! to retry it.
//!
//! A request that got no response may still reach the controller, even after its retry was rejected. It could
//! then admit a follower that was fenced in between, and that has fallen behind the high watermark. So such a
//! rejection does not end the proposal: its members count for the high watermark until the partition has a
//! later epoch, which [`Directories::raise_partition_epoch`] forces. A partition with eligible leader
//! replicas needs none of this, because its high watermark cannot advance.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerId, alter_partition_response,
};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::{Notify, OneshotSender, oneshot};
use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_replication::Membership;

use crate::bounds::isr::{FAILURE_BACKOFF, PARTITIONS_MAX, REQUEST_TIMEOUT};
use crate::channel::{Api, Channel};
use crate::directory::{Directories, has_elr_in, partition_epoch};
use crate::member::Member;

/// Version 3 names the broker epoch of each ISR member (KIP-903).
const ALTER_PARTITION: Api = Api { name: "AlterPartition", key: 56, min: 3, max: 3 };

/// The proposals that wait to be sent.
#[derive(Default)]
pub(crate) struct AlterPartitions {
    waiting: RefCell<Batch>,
    added: Notify,
}

/// A response has one entry for each partition, so a later proposal replaces one that is still waiting.
type Batch = BTreeMap<PartitionId, (IsrProposal, OneshotSender<IsrOutcome>)>;

/// For each partition, the partition epoch of a proposal that may still be on its way to the controller.
type InDoubt = HashMap<PartitionId, i32>;

impl AlterPartitions {
    /// Queues a proposal for partition `index` of its topic, and waits for the outcome.
    pub(crate) async fn propose(&self, index: i32, proposal: IsrProposal) -> IsrOutcome {
        let (sender, outcome) = oneshot();
        self.waiting.borrow_mut().insert(PartitionId { topic: proposal.topic_id, index }, (proposal, sender));
        self.added.notify_one();
        outcome.await.unwrap_or(IsrOutcome::Stale)
    }

    /// Sends the queued proposals, for as long as the shard runs.
    pub(crate) async fn run(&self, member: &Member, membership: &Membership, directories: &Directories) {
        let (channel, mut is_failing) = (member.channel("alter partition"), false);
        let mut unanswered = InDoubt::new();
        loop {
            let batch = self.next_batch().await;
            unanswered.retain(|id, epoch| partition_epoch(&member.metadata.image(), *id) == Some(*epoch));
            let request = request(member.broker_id(), membership.broker_epoch(), &batch);
            let (response, copies) = send(&channel, request).await;
            if copies > usize::from(response.is_ok()) {
                unanswered.extend(batch.iter().map(|(id, (proposal, _))| (*id, proposal.partition_epoch)));
            }
            unanswered.retain(|id, epoch| !has_elr_in(&member.metadata.image(), *id, *epoch));
            match response {
                Ok(response) => {
                    is_failing = false;
                    deliver(batch, &response, &unanswered, directories);
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(
                            "Failed to send AlterPartition to the controller: {error}. The ISRs of this broker's partitions cannot change \
                             until it succeeds. Retrying."
                        );
                    }
                    member.io.sleep(FAILURE_BACKOFF).await;
                    batch.into_values().for_each(|(_, sender)| sender.send(IsrOutcome::Failed));
                }
            }
        }
    }

    async fn next_batch(&self) -> Batch {
        loop {
            let added = self.added.notified();
            let batch: Batch =
                std::iter::from_fn(|| self.waiting.borrow_mut().pop_first()).take(PARTITIONS_MAX).collect();
            if !batch.is_empty() {
                return batch;
            }
            added.await;
        }
    }
}

/// Sends one AlterPartition request, with retries. Also returns how many copies of it were sent.
async fn send(
    channel: &Channel,
    request: AlterPartitionRequest,
) -> (Result<AlterPartitionResponse, String>, usize) {
    let copies = Cell::new(0);
    let copy = |_| {
        copies.set(copies.get() + 1);
        request.clone()
    };
    let response = match channel.call(ALTER_PARTITION, REQUEST_TIMEOUT, copy, error_code).await {
        Ok(response) => match ResponseError::try_from_code(response.error_code) {
            None => Ok(response),
            Some(error) => Err(format!("it responded with {error}")),
        },
        Err(error) => Err(error.to_string()),
    };
    (response, copies.get())
}

/// The response's error code. A stale controller that is behind the partition's leader returns NOT_CONTROLLER
/// only for that partition (KAFKA-14154).
fn error_code(response: &AlterPartitionResponse) -> i16 {
    let not_controller = ResponseError::NotController.code();
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|partition| partition.error_code == not_controller) {
        not_controller
    } else {
        response.error_code
    }
}

fn request(broker_id: i32, broker_epoch: i64, batch: &Batch) -> AlterPartitionRequest {
    let mut topics: Vec<TopicData> = Vec::new();
    for (id, (proposal, _)) in batch {
        let members = proposal.isr.iter().zip(&proposal.broker_epochs).map(|(member, epoch)| {
            let epoch = if *member == broker_id { broker_epoch } else { *epoch };
            BrokerState::default().with_broker_id(BrokerId(*member)).with_broker_epoch(epoch)
        });
        // The leader recovery state stays 0 (RECOVERED), because a leader has nothing to recover (KIP-704).
        let partition = PartitionData::default()
            .with_partition_index(id.index)
            .with_leader_epoch(proposal.leader_epoch)
            .with_partition_epoch(proposal.partition_epoch)
            .with_new_isr_with_epochs(members.collect());
        match topics.last_mut().filter(|topic| topic.topic_id == id.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                topics.push(TopicData::default().with_topic_id(id.topic).with_partitions(vec![partition]))
            }
        }
    }
    AlterPartitionRequest::default()
        .with_broker_id(BrokerId(broker_id))
        .with_broker_epoch(broker_epoch)
        .with_topics(topics)
}

fn deliver(batch: Batch, response: &AlterPartitionResponse, unanswered: &InDoubt, directories: &Directories) {
    let outcomes = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (PartitionId { topic: topic.topic_id, index: partition.partition_index }, outcome(partition))
        })
    });
    let mut outcomes: HashMap<PartitionId, IsrOutcome> = outcomes.collect();
    for (id, (proposal, sender)) in batch {
        let mut outcome = outcomes.remove(&id).unwrap_or(IsrOutcome::Failed);
        if outcome == IsrOutcome::NotAttempted && unanswered.get(&id) == Some(&proposal.partition_epoch) {
            directories.raise_partition_epoch(id, proposal.partition_epoch);
            outcome = IsrOutcome::Stale;
        }
        sender.send(outcome);
    }
}

fn outcome(response: &alter_partition_response::PartitionData) -> IsrOutcome {
    use ResponseError as E;
    match ResponseError::try_from_code(response.error_code) {
        None => IsrOutcome::Current(response.isr.iter().map(|id| id.0).collect(), response.partition_epoch),
        // The controller checks the members after the epochs, so these errors prove that no earlier attempt
        // has succeeded yet.
        Some(E::IneligibleReplica | E::OperationNotAttempted) => IsrOutcome::NotAttempted,
        Some(
            E::FencedLeaderEpoch
            | E::InvalidUpdateVersion
            | E::NewLeaderElected
            | E::UnknownTopicId
            | E::UnknownTopicOrPartition
            | E::InvalidRequest,
        ) => IsrOutcome::Stale,
        Some(_) => IsrOutcome::Failed,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn queued(topic: u128, index: i32) -> (PartitionId, (IsrProposal, OneshotSender<IsrOutcome>)) {
        let (topic_id, isr, broker_epochs) = (Uuid::from_u128(topic), vec![1, 2, 3], vec![-1, 20, -1]);
        let proposal = IsrProposal { topic_id, leader_epoch: 4, partition_epoch: 7, isr, broker_epochs };
        (PartitionId { topic: topic_id, index }, (proposal, oneshot().0))
    }

    fn answer(error_code: i16) -> alter_partition_response::PartitionData {
        alter_partition_response::PartitionData::default().with_error_code(error_code)
    }

    #[test]
    fn a_request_names_each_topic_once_and_each_member_with_its_broker_epoch() {
        let request = request(1, 10, &Batch::from([queued(5, 0), queued(6, 0), queued(5, 1)]));
        assert_eq!(request.topics.iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>(), [2, 1]);
        let partition = &request.topics[0].partitions[1];
        let members =
            partition.new_isr_with_epochs.iter().map(|member| (member.broker_id.0, member.broker_epoch));
        assert_eq!(members.collect::<Vec<_>>(), [(1, 10), (2, 20), (3, -1)]);
        assert_eq!(
            (partition.leader_epoch, partition.partition_epoch, partition.leader_recovery_state),
            (4, 7, 0)
        );
    }

    #[test]
    fn only_a_rejection_of_the_isr_members_proves_that_nothing_has_changed() {
        let expected = [
            (&[107, 55][..], IsrOutcome::NotAttempted),
            (&[95, 74, 108, 100, 3, 42], IsrOutcome::Stale),
            (&[41, 7, -1, 9_999], IsrOutcome::Failed),
        ];
        for (codes, expected) in expected {
            codes.iter().for_each(|code| assert_eq!(outcome(&answer(*code)), expected, "error {code}"));
        }
        let accepted = answer(0).with_isr(vec![BrokerId(1)]).with_partition_epoch(8);
        assert_eq!(outcome(&accepted), IsrOutcome::Current(vec![1], 8));
    }

    /// See KAFKA-14154.
    #[test]
    fn a_controller_that_is_behind_on_one_partition_counts_as_replaced() {
        let response = |code| {
            let topic =
                alter_partition_response::TopicData::default().with_partitions(vec![answer(0), answer(code)]);
            AlterPartitionResponse::default().with_topics(vec![topic])
        };
        assert_eq!([41, 95].map(|code| error_code(&response(code))), [41, 0]);
    }
}
