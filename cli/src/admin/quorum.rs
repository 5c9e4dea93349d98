//! The quorum of KRaft controllers: its state, and its voters (KIP-853).

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::{Node, PartitionData as State};
use kafka_protocol::messages::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};
use thalweg_metadata::METADATA_TOPIC;
use uuid::Uuid;

use super::{check_error, topic_name};
use crate::client::{Client, ClientError, Target};

/// The state of the quorum, as its leader reports it.
#[derive(Debug, Clone, Default)]
pub struct Quorum {
    pub state: State,
    /// The voters' endpoints.
    pub nodes: Vec<Node>,
}

/// # Errors
/// [`ClientError::Unsupported`] from a cluster without KRaft, or the error that the controller returns.
pub fn describe(client: &mut Client) -> Result<Quorum, ClientError> {
    let topic = TopicData::default()
        .with_topic_name(topic_name(METADATA_TOPIC))
        .with_partitions(vec![PartitionData::default()]);
    let request = |_| DescribeQuorumRequest::default().with_topics(vec![topic.clone()]);
    let response = client.call_checked(&Target::Controller, request, |response| {
        check_error(response.error_code, given(response.error_message.as_deref()))?;
        let mut states = response.topics.iter().flat_map(|topic| &topic.partitions);
        states.try_for_each(|state| check_error(state.error_code, given(state.error_message.as_deref())))
    })?;
    let state = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let state = state.ok_or_else(|| ClientError::Unusable("The response describes no quorum.".to_owned()))?;
    Ok(Quorum { state, nodes: response.nodes })
}

/// Treats an empty error message as absent. Older response versions have no message, which decodes as an empty one.
fn given(message: Option<&str>) -> Option<&str> {
    message.filter(|message| !message.is_empty())
}

/// Adds a controller that has caught up to the voters.
///
/// # Errors
/// As [`describe`].
pub fn add_voter(
    client: &mut Client,
    id: i32,
    directory: Uuid,
    listeners: &[Listener],
) -> Result<(), ClientError> {
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_timeout_ms(client.settings().request_timeout_ms())
        .with_voter_id(id)
        .with_voter_directory_id(directory)
        .with_listeners(listeners.to_vec());
    client.call_checked(
        &Target::Controller,
        |_| request.clone(),
        |response| check_error(response.error_code, given(response.error_message.as_deref())),
    )?;
    Ok(())
}

/// # Errors
/// As [`describe`].
pub fn remove_voter(client: &mut Client, id: i32, directory: Uuid) -> Result<(), ClientError> {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(id)
        .with_voter_directory_id(directory);
    client.call_checked(
        &Target::Controller,
        |_| request.clone(),
        |response| check_error(response.error_code, given(response.error_message.as_deref())),
    )?;
    Ok(())
}
