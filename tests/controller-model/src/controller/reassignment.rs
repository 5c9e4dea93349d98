//! Starts, cancels and lists reassignments. [`Change`](super::partition::Change) completes them.

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::*;
use thalweg_messages::metadata::Record;

use super::{Controller, Records, Refusal, outcome, refuse, without};
use crate::state::Partition;
use crate::wire::{broker_ids, plain_ids, topic_name};

impl Controller {
    pub fn reassign(
        &self,
        request: &AlterPartitionReassignmentsRequest,
        out: &mut Records,
    ) -> AlterPartitionReassignmentsResponse {
        assert!(
            request.allow_replication_factor_change,
            "the model always allows another replication factor"
        );
        let mut response = AlterPartitionReassignmentsResponse::default().with_error_message(None);
        for topic in &request.topics {
            let results = topic.partitions.iter().map(|wanted| {
                let (code, message) = outcome(&self.reassign_partition(&topic.name, wanted, out));
                let result =
                    ReassignablePartitionResponse::default().with_partition_index(wanted.partition_index);
                result.with_error_code(code).with_error_message(message)
            });
            let named = ReassignableTopicResponse::default().with_name(topic.name.clone());
            response.responses.push(named.with_partitions(results.collect()));
        }
        response
    }

    fn reassign_partition(
        &self,
        name: &str,
        wanted: &ReassignablePartition,
        out: &mut Records,
    ) -> Result<(), Refusal> {
        let index = wanted.partition_index;
        let Some(topic) = self.state.topics.get(name) else {
            return refuse(UnknownTopicOrPartition, format!("Unable to find a topic named {name}."));
        };
        if topic.partition(index).is_none() {
            return refuse(UnknownTopicOrPartition, format!("Unable to find partition {name}:{index}."));
        }
        let mut change = self.change(name, index);
        match wanted.replicas.as_deref().map(plain_ids) {
            Some(replicas) => {
                self.check_assignment(&replicas, None)?;
                start(&mut change.target, &replicas);
            }
            None => cancel(&mut change.target, &format!("{name}:{index}"))?,
        }
        out.extend(change.build().map(Record::from));
        Ok(())
    }

    pub fn list_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let is_wanted = |name: &str, index: &i32| {
            let Some(topics) = &request.topics else { return true };
            topics.iter().any(|topic| topic.name.as_str() == name && topic.partition_indexes.contains(index))
        };
        let mut response = ListPartitionReassignmentsResponse::default().with_error_message(None);
        for (name, topic) in &self.state.topics {
            let moving = (0..)
                .zip(&topic.partitions)
                .filter(|(index, found)| found.is_moving() && is_wanted(name, index));
            let listed = OngoingTopicReassignment::default().with_name(topic_name(name));
            response.topics.push(listed.with_partitions(moving.map(ongoing).collect()));
        }
        response.topics.retain(|topic| !topic.partitions.is_empty());
        response
    }
}

/// A reassignment that replaces another keeps that one's list of added or removed replicas if its own is empty.
fn start(partition: &mut Partition, replicas: &[i32]) {
    let (mut adding, mut removing) =
        (without(replicas, &partition.replicas), without(&partition.replicas, replicas));
    adding.sort_unstable();
    removing.sort_unstable();
    partition.replicas = [replicas, &removing].concat();
    if !adding.is_empty() {
        partition.adding = adding;
    }
    if !removing.is_empty() {
        partition.removing = removing;
    }
}

fn cancel(partition: &mut Partition, name: &str) -> Result<(), Refusal> {
    if !partition.is_moving() {
        return refuse(NoReassignmentInProgress, "");
    }
    let adding = std::mem::take(&mut partition.adding);
    (partition.isr, partition.replicas) =
        (without(&partition.isr, &adding), without(&partition.replicas, &adding));
    partition.removing.clear();
    if partition.isr.is_empty() {
        let why = "because it would require an unclean leader election.";
        return refuse(
            InvalidReplicaAssignment,
            format!("Unable to revert partition assignment for {name} {why}"),
        );
    }
    Ok(())
}

fn ongoing((index, partition): (i32, &Partition)) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(broker_ids(&partition.replicas))
        .with_adding_replicas(broker_ids(&partition.adding))
        .with_removing_replicas(broker_ids(&partition.removing))
}
