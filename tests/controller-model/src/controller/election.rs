//! ElectLeaders.

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::partition::Election;
use super::{Controller, Records, Refusal, outcome, refuse};
use crate::state::NO_LEADER;
use crate::wire::topic_name;

impl Controller {
    /// A request for all partitions does not list those that need no election.
    pub fn elect_leaders(&self, request: &ElectLeadersRequest, out: &mut Records) -> ElectLeadersResponse {
        let election = if request.election_type == 0 { Election::Preferred } else { Election::Unclean };
        let all = self.state.topics.iter();
        let wanted: Vec<(&str, Vec<i32>)> = match &request.topic_partitions {
            Some(topics) => {
                topics.iter().map(|topic| (topic.topic.as_str(), topic.partitions.clone())).collect()
            }
            None => all
                .map(|(name, topic)| (name.as_str(), (0..topic.partitions.len() as i32).collect()))
                .collect(),
        };
        let mut response = ElectLeadersResponse::default();
        for (name, partitions) in wanted {
            let mut topic = ReplicaElectionResult::default().with_topic(topic_name(name));
            for index in partitions {
                let (code, message) = outcome(&self.elect_leader(name, index, election, out));
                if request.topic_partitions.is_some() || code != ElectionNotNeeded.code() {
                    let result = PartitionResult::default().with_partition_id(index);
                    topic.partition_result.push(result.with_error_code(code).with_error_message(message));
                }
            }
            response.replica_election_results.push(topic);
        }
        response
    }

    fn elect_leader(
        &self,
        name: &str,
        index: i32,
        election: Election,
        out: &mut Records,
    ) -> Result<(), Refusal> {
        let Some(topic) = self.state.topics.get(name) else {
            return refuse(UnknownTopicOrPartition, format!("No such topic as {name}"));
        };
        let Some(partition) = topic.partition(index) else {
            return refuse(UnknownTopicOrPartition, format!("No such partition as {name}-{index}"));
        };
        let is_preferred = election == Election::Preferred;
        if if is_preferred {
            partition.leader == partition.replicas[0]
        } else {
            partition.leader != NO_LEADER
        } {
            return refuse(ElectionNotNeeded, "Leader election not needed for topic partition.");
        }
        let mut change = self.change(name, index);
        change.election = election;
        match change.build() {
            Some(record) => out.push(record.into()),
            None if is_preferred => {
                return refuse(PreferredLeaderNotAvailable, "The preferred leader was not available.");
            }
            None => {
                return refuse(
                    EligibleLeadersNotAvailable,
                    "Eligible topic partition leaders are not available.",
                );
            }
        }
        Ok(())
    }
}
