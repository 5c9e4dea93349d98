//! Authorizes the requests that need exactly one permission on the cluster, and builds their error responses. Requests
//! that are authorized per element do that in their own handlers.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_response::{
    AlterClientQuotasResponse, EntityData, EntryData,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, AlterClientQuotasRequest, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ListConfigResourcesResponse, ListPartitionReassignmentsResponse,
    UpdateFeaturesResponse,
};
use thalweg_messages::DescribeLogDirsResponse;
use thalweg_protocol::control::{
    AlterPartitionResponse, ControlledShutdownResponse, LeaderAndIsrResponse, StopReplicaResponse,
    UpdateMetadataResponse,
};

use super::Dispatcher;
use super::throttling;
use crate::api::acl::cluster_denied_message as message;
use crate::api::{
    Api, Reply, Request, RequestError, control, k04_leader_and_isr, k05_stop_replica, k06_update_metadata,
    k07_controlled_shutdown, k35_describe_log_dirs, k45_alter_partition_reassignments,
    k46_list_partition_reassignments, k48_describe_client_quotas, k49_alter_client_quotas,
    k50_describe_user_scram_credentials, k56_alter_partition, k57_update_features, k67_allocate_producer_ids,
    k74_list_config_resources,
};
use crate::authorizer::Operation;

type Refuse = fn(&Request) -> Result<Reply, RequestError>;

const CODE: i16 = ResponseError::ClusterAuthorizationFailed.code();

/// The API, the permission that it needs, and the response when that is denied.
static NEEDED: &[(&Api, Operation, Refuse)] = &[
    (&k04_leader_and_isr::API, Operation::ClusterAction, |request| {
        control::reply(request, &LeaderAndIsrResponse { error_code: CODE, topics: Vec::new() })
    }),
    (&k05_stop_replica::API, Operation::ClusterAction, |request| {
        control::reply(request, &StopReplicaResponse { error_code: CODE, partitions: Vec::new() })
    }),
    (&k06_update_metadata::API, Operation::ClusterAction, |request| {
        control::reply(request, &UpdateMetadataResponse { error_code: CODE })
    }),
    (&k07_controlled_shutdown::API, Operation::ClusterAction, |request| {
        let refused = ControlledShutdownResponse { error_code: CODE, remaining_partitions: Vec::new() };
        control::reply(request, &refused)
    }),
    (&k35_describe_log_dirs::API, Operation::Describe, |request| {
        request.reply(&DescribeLogDirsResponse { error_code: CODE, ..Default::default() })
    }),
    (&k45_alter_partition_reassignments::API, Operation::Alter, refuse_reassignments),
    (&k46_list_partition_reassignments::API, Operation::Describe, |request| {
        let refused = ListPartitionReassignmentsResponse::default().with_error_code(CODE);
        request.reply(&refused.with_error_message(Some(message())))
    }),
    (&k48_describe_client_quotas::API, Operation::DescribeConfigs, |request| {
        let refused = DescribeClientQuotasResponse::default().with_error_code(CODE).with_entries(None);
        request.reply(&refused.with_error_message(Some(message())))
    }),
    (&k49_alter_client_quotas::API, Operation::AlterConfigs, refuse_quotas),
    (&k50_describe_user_scram_credentials::API, Operation::Describe, refuse_credentials),
    (&k56_alter_partition::API, Operation::ClusterAction, |request| {
        let refused = AlterPartitionResponse { throttle_time_ms: 0, error_code: CODE, topics: Vec::new() };
        control::reply(request, &refused)
    }),
    (&k57_update_features::API, Operation::Alter, |request| {
        let refused = UpdateFeaturesResponse::default().with_error_code(CODE);
        request.reply(&refused.with_error_message(Some(message())))
    }),
    (&k67_allocate_producer_ids::API, Operation::ClusterAction, |request| {
        request.reply(&AllocateProducerIdsResponse::default().with_error_code(CODE))
    }),
    (&k74_list_config_resources::API, Operation::DescribeConfigs, |request| {
        request.reply(&ListConfigResourcesResponse::default().with_error_code(CODE))
    }),
];

fn needed(request: &Request) -> Option<&'static (&'static Api, Operation, Refuse)> {
    NEEDED.iter().find(|(api, ..)| api.key == request.api.key)
}

/// Whether the request needs this check before its handler runs.
pub(super) fn concerns(request: &Request) -> bool {
    needed(request).is_some()
}

/// Answers a request that this [concerns], or has its handler do so.
///
/// # Errors
/// As that.
pub(super) async fn handle(dispatcher: Rc<Dispatcher>, request: Request) -> Result<Reply, RequestError> {
    match needed(&request) {
        Some((_, operation, refuse))
            if !request.access(&dispatcher.authorizer).allows_cluster(*operation) =>
        {
            refuse(&request)
        }
        _ => throttling::handle(&dispatcher, request).await,
    }
}

fn refuse_quotas(request: &Request) -> Result<Reply, RequestError> {
    let requested: AlterClientQuotasRequest = request.decode(k49_alter_client_quotas::SHAPE)?;
    let entries = requested.entries.into_iter().map(|entry| {
        let entity = entry.entity.into_iter().map(|entity| {
            EntityData::default().with_entity_type(entity.entity_type).with_entity_name(entity.entity_name)
        });
        let refused = EntryData::default().with_error_code(CODE).with_error_message(Some(message()));
        refused.with_entity(entity.collect())
    });
    request.reply(&AlterClientQuotasResponse::default().with_entries(entries.collect()))
}

fn refuse_reassignments(request: &Request) -> Result<Reply, RequestError> {
    let requested: AlterPartitionReassignmentsRequest =
        request.decode(k45_alter_partition_reassignments::SHAPE)?;
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(CODE)
                .with_error_message(Some(message()))
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    let refused = AlterPartitionReassignmentsResponse::default().with_error_code(CODE);
    request.reply(&refused.with_error_message(Some(message())).with_responses(topics.collect()))
}

fn refuse_credentials(request: &Request) -> Result<Reply, RequestError> {
    let requested: DescribeUserScramCredentialsRequest =
        request.decode(k50_describe_user_scram_credentials::SHAPE)?;
    let result = |_: UserName| {
        DescribeUserScramCredentialsResult::default()
            .with_error_code(CODE)
            .with_error_message(Some(message()))
    };
    let results = requested.users.unwrap_or_default().into_iter().map(result).collect();
    let refused = DescribeUserScramCredentialsResponse::default().with_error_code(CODE);
    request.reply(&refused.with_error_message(Some(message())).with_results(results))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::api::APIS;

    /// Before a client is known, and what whoever shows a token's secret may do with it.
    const OPEN: &[&str] = &[
        "SaslHandshake",
        "ApiVersions",
        "SaslAuthenticate",
        "RenewDelegationToken",
        "ExpireDelegationToken",
    ];

    #[test]
    fn every_request_asks_for_a_right() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api");
        let files: Vec<_> = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()).collect();
        let source = |key: i16| {
            let start = format!("k{key:02}_");
            let is_it =
                |file: &&std::path::PathBuf| file.file_name().unwrap().to_string_lossy().starts_with(&start);
            let file = files.iter().find(is_it).unwrap();
            let file = if file.is_dir() { file.join("mod.rs") } else { file.clone() };
            std::fs::read_to_string(file).unwrap()
        };
        for api in APIS {
            let is_here = NEEDED.iter().any(|(needed, ..)| needed.key == api.key);
            let asks = is_here || source(api.key).contains(".access(&services.authorizer)");
            assert_eq!(asks, !OPEN.contains(&api.name), "{}", api.name);
        }
    }
}
