//! ElectLeaders (key 43), versions 0 to 2: the controller runs preferred or unclean leader elections.
//!
//! A standalone broker never elects, because it already leads every partition that it can. It returns
//! ELECTION_NOT_NEEDED or, for a partition without the requested leader, the error that this leader is not available.
//! For a request about all partitions, the response lists only those that needed an election.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use kafka_protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{Dialect, Election, ElectionResult, MetadataImage, Partition};
use thalweg_runtime::InTurns;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;

pub(crate) static API: Api = Api {
    key: 43,
    name: "ElectLeaders",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

fn election(kind: i8) -> Option<Election> {
    match kind {
        PREFERRED => Some(Election::Preferred),
        UNCLEAN => Some(Election::Unclean),
        _ => None,
    }
}

/// First version with a top-level error code.
const CODE_FROM: i16 = 1;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut ElectLeadersRequest) -> &mut Vec<_> =
        |body| body.topic_partitions.get_or_insert_default();
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    if !request.access(&services.authorizer).allows_cluster(Operation::Alter) {
        return request.reply(&refused(
            &requested,
            request.version,
            ResponseError::ClusterAuthorizationFailed,
        ));
    }
    let election = election(requested.election_type);
    let unknown_kind = election.is_none();
    let mut controls = services.control_plane.is_controller();
    let mut has_timed_out = false;
    if let Some(election) = election.filter(|_| controls) {
        let partitions = match &requested.topic_partitions {
            Some(topics) => Some(named(topics).collect_in_turns(&services.io).await),
            None => None,
        };
        match services.control_plane.elect_leaders(election, partitions).await {
            Some(Ok(elected)) => return reply(&services, &request, reported(elected)),
            Some(Err(ResponseError::RequestTimedOut)) => has_timed_out = true,
            // The controller has moved to another broker.
            Some(Err(_)) => controls = false,
            None => (),
        }
    }
    let image = services.metadata.snapshot();
    let outcome = |index: i32, topic: &str| match unknown_kind {
        _ if has_timed_out => (ResponseError::RequestTimedOut, None),
        _ if !controls => (ResponseError::NotController, None),
        true => (ResponseError::InvalidRequest, Some("Unknown election type.")),
        false => {
            let error = elect(&image, topic, index, requested.election_type);
            (error, Some(message(error)))
        }
    };
    let topic = |topic: TopicPartitions| {
        let results = topic.partitions.iter().map(|index| {
            let (error, message) = outcome(*index, &topic.topic);
            PartitionResult::default()
                .with_partition_id(*index)
                .with_error_code(error.code())
                .with_error_message(message.map(StrBytes::from_static_str))
        });
        let results = results.collect();
        ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(results)
    };
    let results = requested.topic_partitions.unwrap_or_default().into_iter().map(topic);
    let mut response = ElectLeadersResponse::default();
    if controls && unknown_kind && request.version >= CODE_FROM {
        response.error_code = ResponseError::InvalidRequest.code();
    }
    // A request about all partitions has no other place for the error.
    if has_timed_out && request.version >= CODE_FROM {
        response.error_code = ResponseError::RequestTimedOut.code();
    }
    let reply = |results| reply(&services, &request, response.clone().with_replica_election_results(results));
    request.reply_in_turns(&services.io, results.map(Some), reply).await
}

/// Encodes the response. Kafka 4 distinguishes an unknown topic from an unknown partition.
fn reply(
    services: &AdminServices,
    request: &Request,
    mut response: ElectLeadersResponse,
) -> Result<Reply, RequestError> {
    if request.dialect() == Dialect::Kafka4 {
        let (image, unknown) = (services.metadata.image(), ResponseError::UnknownTopicOrPartition.code());
        for results in &mut response.replica_election_results {
            let topic = results.topic.as_str();
            for result in results.partition_result.iter_mut().filter(|result| result.error_code == unknown) {
                result.error_message = Some(StrBytes::from_string(match image.topic(topic) {
                    Some(_) => format!("No such partition as {topic}-{}", result.partition_id),
                    None => format!("No such topic as {topic}"),
                }));
            }
        }
    }
    request.reply(&response)
}

pub(crate) fn refused(
    requested: &ElectLeadersRequest,
    version: i16,
    error: ResponseError,
) -> ElectLeadersResponse {
    let code = error.code();
    let of = |topic: &TopicPartitions| {
        let result = |index: &i32| PartitionResult::default().with_partition_id(*index).with_error_code(code);
        let results = topic.partitions.iter().map(result).collect();
        ReplicaElectionResult::default().with_topic(topic.topic.clone()).with_partition_result(results)
    };
    let results = requested.topic_partitions.iter().flatten().map(of).collect();
    let mut response = ElectLeadersResponse::default().with_replica_election_results(results);
    if version >= CODE_FROM {
        response.error_code = code;
    }
    response
}

fn named(topics: &[TopicPartitions]) -> impl Iterator<Item = (String, i32)> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic.to_string(), *index)))
}

/// Groups the controller's results by topic.
fn reported(elected: Vec<ElectionResult>) -> ElectLeadersResponse {
    let mut results: Vec<ReplicaElectionResult> = Vec::new();
    for ((topic, index), done) in elected {
        let result = PartitionResult::default().with_partition_id(index);
        let result = match done {
            Ok(()) => result.with_error_message(None),
            Err(error) => {
                let message = Some(StrBytes::from_static_str(message(error)));
                result.with_error_code(error.code()).with_error_message(message)
            }
        };
        match results.last_mut().filter(|last| last.topic.as_str() == topic) {
            Some(last) => last.partition_result.push(result),
            None => {
                let topic = TopicName(StrBytes::from_string(topic));
                results.push(
                    ReplicaElectionResult::default().with_topic(topic).with_partition_result(vec![result]),
                );
            }
        }
    }
    ElectLeadersResponse::default().with_replica_election_results(results)
}

/// Kafka's message for an error code.
fn message(error: ResponseError) -> &'static str {
    match error {
        ResponseError::UnknownTopicOrPartition => "The partition does not exist.",
        ResponseError::InvalidTopicException => "The topic is being deleted",
        ResponseError::ElectionNotNeeded => "Leader election not needed for topic partition.",
        ResponseError::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        _ => "Eligible topic partition leaders are not available.",
    }
}

fn elect(image: &MetadataImage, topic: &str, index: i32, kind: i8) -> ResponseError {
    match image.topic(topic).and_then(|topic| topic.state(index)) {
        None => ResponseError::UnknownTopicOrPartition,
        Some(partition) if is_led(partition, kind) => ResponseError::ElectionNotNeeded,
        Some(_) if kind == PREFERRED => ResponseError::PreferredLeaderNotAvailable,
        Some(_) => ResponseError::EligibleLeadersNotAvailable,
    }
}

/// Whether the partition already has the leader that an election of this `kind` requires.
fn is_led(partition: &Partition, kind: i8) -> bool {
    let is_preferred = partition.placement.replicas.first() == Some(&partition.leader);
    partition.has_leader() && (is_preferred || kind == UNCLEAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unclean_election_is_not_needed_if_any_replica_leads() {
        let image = MetadataImage::sample_cluster();
        let elected = |index, kind| elect(&image, "t", index, kind);
        let preferred = [0, 1, 3].map(|index| elected(index, PREFERRED));
        let missing = ResponseError::PreferredLeaderNotAvailable;
        assert_eq!(preferred, [ResponseError::ElectionNotNeeded, missing, missing]);
        assert_eq!(elected(1, UNCLEAN), ResponseError::ElectionNotNeeded);
        assert_eq!(elected(3, UNCLEAN), ResponseError::EligibleLeadersNotAvailable);
        assert_eq!(elected(4, UNCLEAN), ResponseError::UnknownTopicOrPartition);
    }
}
