//! Builds the response to an admin request that fails as a whole: it is not authorized, or it could not be forwarded. The error
//! appears wherever clients look for it, which for most APIs is once for each element of the request.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use thalweg_messages::{AddRaftVoterResponse, UnregisterControllerResponse};
use thalweg_protocol::wire::Reader;

use crate::api::{
    Reply, Request, RequestError, k19_create_topics, k20_delete_topics, k38_create_delegation_token,
    k43_elect_leaders, k94_unregister_controller,
};

/// Why a request fails.
pub(super) struct Refusal {
    pub error: ResponseError,
    pub message: Option<StrBytes>,
}

/// A response or one of its elements, with the error code and message of a refusal.
macro_rules! refused {
    ($message:ty, $refusal:expr) => {{
        let mut refused = <$message>::default();
        (refused.error_code, refused.error_message) = ($refusal.error.code(), $refusal.message.clone());
        refused
    }};
}

/// Builds the error response. It supports every API that is forwarded.
pub(super) fn respond(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let code = refusal.error.code();
    match ApiKey::try_from(request.api.key) {
        Ok(ApiKey::CreateTopics) => create_topics(request, refusal),
        Ok(ApiKey::DeleteTopics) => delete_topics(request, refusal),
        Ok(ApiKey::CreateAcls) => {
            let results = vec![refused!(AclCreationResult, refusal); acl_count(request)?];
            request.reply_from_version_1(&CreateAclsResponse::default().with_results(results))
        }
        Ok(ApiKey::DeleteAcls) => {
            let results = vec![refused!(DeleteAclsFilterResult, refusal); acl_count(request)?];
            request.reply_from_version_1(&DeleteAclsResponse::default().with_filter_results(results))
        }
        Ok(ApiKey::CreatePartitions) => create_partitions(request, refusal),
        Ok(ApiKey::CreateDelegationToken) => k38_create_delegation_token::refuse(request, refusal.error),
        Ok(ApiKey::RenewDelegationToken) => request.reply_from_version_1(
            &RenewDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(-1),
        ),
        Ok(ApiKey::ExpireDelegationToken) => request.reply_from_version_1(
            &ExpireDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(-1),
        ),
        Ok(ApiKey::ElectLeaders) => {
            let requested = request.decode()?;
            request.reply(&k43_elect_leaders::refused(&requested, request.version, refusal.error))
        }
        Ok(ApiKey::AlterPartitionReassignments) => reassignments(request, refusal),
        Ok(ApiKey::ListPartitionReassignments) => {
            request.reply(&refused!(ListPartitionReassignmentsResponse, refusal))
        }
        Ok(ApiKey::AlterClientQuotas) => quotas(request, refusal),
        Ok(ApiKey::AlterUserScramCredentials) => credentials(request, refusal),
        Ok(ApiKey::DescribeQuorum) => request.reply(&refused!(DescribeQuorumResponse, refusal)),
        Ok(ApiKey::UpdateFeatures) => request.reply(&refused!(UpdateFeaturesResponse, refusal)),
        Ok(ApiKey::UnregisterBroker) => request.reply(&refused!(UnregisterBrokerResponse, refusal)),
        Ok(ApiKey::AddRaftVoter) => request.reply(&refused!(AddRaftVoterResponse, refusal)),
        Ok(ApiKey::RemoveRaftVoter) => request.reply(&refused!(RemoveRaftVoterResponse, refusal)),
        _ if request.api.key == k94_unregister_controller::API.key => {
            request.reply(&refused!(UnregisterControllerResponse, refusal))
        }
        _ => Err(RequestError::Encode(format!("{} has no response for {}", request.api.name, refusal.error))),
    }
}

/// Removes duplicate names, which would all get the same error.
fn each_once<T: Ord>(names: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    names.into_iter().collect::<std::collections::BTreeSet<T>>().into_iter()
}

fn create_topics(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let names = k19_create_topics::decode(request)?.topics.into_iter().map(|topic| topic.name);
    let results = each_once(names).map(|name| refused!(CreatableTopicResult, refusal).with_name(name));
    k19_create_topics::reply(request, &CreateTopicsResponse::default().with_topics(results.collect()))
}

fn delete_topics(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let requested = k20_delete_topics::decode(request)?;
    let named = requested.topic_names.into_iter().map(|name| (Some(name), uuid::Uuid::nil()));
    let topics = requested.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).chain(named);
    let results = each_once(topics)
        .map(|(name, id)| refused!(DeletableTopicResult, refusal).with_name(name).with_topic_id(id));
    k20_delete_topics::reply(request, &DeleteTopicsResponse::default().with_responses(results.collect()))
}

/// The number of entries in a CreateAcls or DeleteAcls request, which have the same shape.
fn acl_count(request: &Request) -> Result<usize, RequestError> {
    let body = request.checked_body()?;
    Ok(Reader::new(&body, request.api.is_flexible(request.version)).nullable_count()?.unwrap_or(0))
}

fn create_partitions(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let requested: CreatePartitionsRequest = request.decode()?;
    let names = each_once(requested.topics.into_iter().map(|topic| topic.name));
    let results = names.map(|name| refused!(CreatePartitionsTopicResult, refusal).with_name(name));
    request.reply(&CreatePartitionsResponse::default().with_results(results.collect()))
}

fn reassignments(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let requested: AlterPartitionReassignmentsRequest = request.decode()?;
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            refused!(ReassignablePartitionResponse, refusal).with_partition_index(partition.partition_index)
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    request.reply(&refused!(AlterPartitionReassignmentsResponse, refusal).with_responses(topics.collect()))
}

fn quotas(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let requested: AlterClientQuotasRequest = request.decode()?;
    let entries = requested.entries.into_iter().map(|entry| {
        let entity = entry.entity.into_iter().map(|entity| {
            EntityData::default().with_entity_type(entity.entity_type).with_entity_name(entity.entity_name)
        });
        refused!(EntryData, refusal).with_entity(entity.collect())
    });
    request.reply(&AlterClientQuotasResponse::default().with_entries(entries.collect()))
}

fn credentials(request: &Request, refusal: &Refusal) -> Result<Reply, RequestError> {
    let requested: AlterUserScramCredentialsRequest = request.decode()?;
    let deleted = requested.deletions.into_iter().map(|deletion| deletion.name);
    let users = each_once(deleted.chain(requested.upsertions.into_iter().map(|upsertion| upsertion.name)));
    let results = users.map(|user| refused!(AlterUserScramCredentialsResult, refusal).with_user(user));
    request.reply(&AlterUserScramCredentialsResponse::default().with_results(results.collect()))
}

#[cfg(test)]
mod tests;
