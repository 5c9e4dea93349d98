//! Sends ISR proposals to the active controller: one AlterPartition request at a time, with the proposals of all shards.
//!
//! On the controller shard. Each proposal gets one outcome, and its leader decides whether to repeat it.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerId, alter_partition_response,
};
use thalweg_engine::id::PartitionId;
use thalweg_engine::reactor::Io;
use thalweg_engine::reactor::sync::{Notify, OneshotSender, oneshot};
use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_replication::Membership;

use crate::channel::{Api, Channel};

/// Version 3 names the broker epoch of each ISR member (KIP-903).
const ALTER_PARTITION: Api = Api { name: "AlterPartition", key: 56, min: 3, max: 3 };

/// The partitions of one request. The controller handles a request in one step, during which it answers no heartbeat.
const PARTITIONS_MAX: usize = 2_500;

/// How long one request is repeated before its proposals fail.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The backoff after a request that has failed as a whole.
const FAILURE_BACKOFF: Duration = Duration::from_millis(500);

/// The proposals that wait to be sent.
#[derive(Default)]
pub(crate) struct AlterPartitions {
    waiting: RefCell<Batch>,
    added: Notify,
}

/// A response has one entry for each partition, so a later proposal replaces one that is still waiting.
type Batch = BTreeMap<PartitionId, (IsrProposal, OneshotSender<IsrOutcome>)>;

impl AlterPartitions {
    /// Queues a proposal for partition `index` of its topic, and waits for the outcome.
    pub(crate) async fn propose(&self, index: i32, proposal: IsrProposal) -> IsrOutcome {
        let (sender, outcome) = oneshot();
        self.waiting.borrow_mut().insert(PartitionId { topic: proposal.topic_id, index }, (proposal, sender));
        self.added.notify_one();
        outcome.await.unwrap_or(IsrOutcome::Stale)
    }

    /// Sends the queued proposals, for as long as the shard runs.
    pub(crate) async fn run(&self, io: &Io, broker_id: i32, membership: &Membership, channel: Channel) {
        let mut is_failing = false;
        loop {
            let batch = self.next_batch().await;
            match send(&channel, request(broker_id, membership.broker_epoch(), &batch)).await {
                Ok(response) => {
                    is_failing = false;
                    deliver(batch, &response);
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(
                            "Failed to send AlterPartition to the controller: {error}. The ISRs of this broker's partitions cannot change \
                             until it succeeds. Retrying."
                        );
                    }
                    io.sleep(FAILURE_BACKOFF).await;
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

async fn send(channel: &Channel, request: AlterPartitionRequest) -> Result<AlterPartitionResponse, String> {
    let response = channel.call(ALTER_PARTITION, REQUEST_TIMEOUT, |_| request.clone(), error_code).await;
    let response = response.map_err(|error| error.to_string())?;
    match ResponseError::try_from_code(response.error_code) {
        None => Ok(response),
        Some(error) => Err(format!("it responded with {error}")),
    }
}

/// A controller that is behind the leader has been replaced, and says so only for the partition (KAFKA-14154).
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
        // The recovery state stays 0, "recovered": a leader has nothing to recover (KIP-704).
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

fn deliver(batch: Batch, response: &AlterPartitionResponse) {
    let outcomes = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (PartitionId { topic: topic.topic_id, index: partition.partition_index }, outcome(partition))
        })
    });
    let mut outcomes: HashMap<PartitionId, IsrOutcome> = outcomes.collect();
    for (id, (_, sender)) in batch {
        sender.send(outcomes.remove(&id).unwrap_or(IsrOutcome::Failed));
    }
}

fn outcome(response: &alter_partition_response::PartitionData) -> IsrOutcome {
    use ResponseError as E;
    match ResponseError::try_from_code(response.error_code) {
        None => IsrOutcome::Current(response.isr.iter().map(|id| id.0).collect(), response.partition_epoch),
        // The controller checks the members after the epochs, so no earlier attempt has succeeded either.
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
