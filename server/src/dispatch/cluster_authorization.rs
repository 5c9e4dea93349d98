//! Authorizes the requests that need exactly one permission on the cluster, and builds their error responses. Requests
//! that are authorized per element do that in their own handlers.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ListConfigResourcesResponse,
};
use thalweg_messages::DescribeLogDirsResponse;
use thalweg_protocol::control::{
    AlterPartitionResponse, ControlledShutdownResponse, LeaderAndIsrResponse, StopReplicaResponse,
    UpdateMetadataResponse,
};

use super::Dispatcher;
use super::refusal::{self, Refusal};
use super::throttling;
use crate::api::acl::cluster_denied_message as message;
use crate::api::{
    Api, Reply, Request, RequestError, control, k04_leader_and_isr, k05_stop_replica, k06_update_metadata,
    k07_controlled_shutdown, k35_describe_log_dirs, k45_alter_partition_reassignments,
    k46_list_partition_reassignments, k48_describe_client_quotas, k49_alter_client_quotas,
    k50_describe_user_scram_credentials, k55_describe_quorum, k56_alter_partition, k57_update_features,
    k64_unregister_broker, k67_allocate_producer_ids, k74_list_config_resources, k80_add_raft_voter,
    k81_remove_raft_voter, k94_unregister_controller,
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
    (&k45_alter_partition_reassignments::API, Operation::Alter, refuse),
    (&k46_list_partition_reassignments::API, Operation::Describe, refuse),
    (&k48_describe_client_quotas::API, Operation::DescribeConfigs, |request| {
        let refused = DescribeClientQuotasResponse::default().with_error_code(CODE).with_entries(None);
        request.reply(&refused.with_error_message(Some(message())))
    }),
    (&k49_alter_client_quotas::API, Operation::AlterConfigs, refuse),
    (&k50_describe_user_scram_credentials::API, Operation::Describe, refuse_credentials),
    (&k55_describe_quorum::API, Operation::Describe, refuse),
    (&k56_alter_partition::API, Operation::ClusterAction, |request| {
        let refused = AlterPartitionResponse { throttle_time_ms: 0, error_code: CODE, topics: Vec::new() };
        control::reply(request, &refused)
    }),
    (&k57_update_features::API, Operation::Alter, refuse),
    (&k64_unregister_broker::API, Operation::Alter, refuse),
    (&k67_allocate_producer_ids::API, Operation::ClusterAction, |request| {
        request.reply(&AllocateProducerIdsResponse::default().with_error_code(CODE))
    }),
    (&k74_list_config_resources::API, Operation::DescribeConfigs, |request| {
        request.reply(&ListConfigResourcesResponse::default().with_error_code(CODE))
    }),
    (&k80_add_raft_voter::API, Operation::Alter, refuse),
    (&k81_remove_raft_voter::API, Operation::Alter, refuse),
    (&k94_unregister_controller::API, Operation::Alter, refuse),
];

fn needed(request: &Request) -> Option<&'static (&'static Api, Operation, Refuse)> {
    NEEDED.iter().find(|(api, ..)| api.key == request.api.key)
}

/// Whether the request needs this check before its handler runs.
pub(super) fn concerns(request: &Request) -> bool {
    needed(request).is_some()
}

/// Authorizes a request that this module [`concerns`], and then runs its handler or returns the authorization error.
///
/// # Errors
/// If the handler fails, or the request is malformed.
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

fn refuse(request: &Request) -> Result<Reply, RequestError> {
    let error = ResponseError::ClusterAuthorizationFailed;
    refusal::respond(request, &Refusal { error, message: Some(message()) })
}

fn refuse_credentials(request: &Request) -> Result<Reply, RequestError> {
    let requested: DescribeUserScramCredentialsRequest = request.decode()?;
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

    /// The APIs without an ACL check: those of a login, and the one that only a token's HMAC authorizes. ApiVersions has one for probes.
    const OPEN: &[&str] = &["SaslHandshake", "SaslAuthenticate", "RenewDelegationToken"];

    #[test]
    fn every_api_checks_a_permission() {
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
