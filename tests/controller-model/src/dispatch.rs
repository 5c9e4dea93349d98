//! Routes requests to the active controller, and builds a standby's error responses (Kafka's `ControllerApis`).

use bytes::Bytes;
use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::*;

use crate::controller::{Controller, Records};
use crate::settings::{DEFAULT_FEATURES, METADATA_VERSION};
use crate::state::State;
use crate::wire::{Call, text};

/// The APIs of the model with the versions of Kafka 4.4.0, and whether a broker may forward them.
const APIS: [(ApiKey, i16, i16, bool); 19] = [
    (ApiKey::Fetch, 4, 18, false),
    (ApiKey::ApiVersions, 0, 4, false),
    (ApiKey::CreateTopics, 2, 7, true),
    (ApiKey::DeleteTopics, 1, 6, true),
    (ApiKey::CreatePartitions, 0, 3, true),
    (ApiKey::ElectLeaders, 0, 2, true),
    (ApiKey::IncrementalAlterConfigs, 0, 1, true),
    (ApiKey::AlterPartitionReassignments, 0, 1, true),
    (ApiKey::ListPartitionReassignments, 0, 0, true),
    (ApiKey::DescribeQuorum, 0, 2, true),
    (ApiKey::AlterPartition, 2, 3, false),
    (ApiKey::UpdateFeatures, 0, 2, true),
    (ApiKey::Envelope, 0, 0, false),
    (ApiKey::FetchSnapshot, 0, 1, false),
    (ApiKey::BrokerRegistration, 0, 4, false),
    (ApiKey::BrokerHeartbeat, 0, 2, false),
    (ApiKey::UnregisterBroker, 0, 0, true),
    (ApiKey::AllocateProducerIds, 0, 0, true),
    (ApiKey::AssignReplicasToDirs, 0, 0, false),
];

const OLDEST_METADATA_VERSION: i16 = 7;

/// Builds the ApiVersions response. `epoch` is the offset up to which `state` has been replayed.
pub(crate) fn api_versions(state: &State, epoch: i64) -> ApiVersionsResponse {
    let api = |(key, min, max, _): (ApiKey, i16, i16, bool)| {
        ApiVersion::default().with_api_key(key as i16).with_min_version(min).with_max_version(max)
    };
    let supported = |(name, max): (&str, i16)| {
        let min = if name == METADATA_VERSION { OLDEST_METADATA_VERSION } else { 0 };
        SupportedFeatureKey::default().with_name(text(name)).with_min_version(min).with_max_version(max)
    };
    let finalized = |(name, level): (&String, &i16)| {
        let feature = FinalizedFeatureKey::default().with_name(text(name));
        feature.with_min_version_level(*level).with_max_version_level(*level)
    };
    ApiVersionsResponse::default()
        .with_api_keys(APIS.map(api).into())
        .with_supported_features(
            DEFAULT_FEATURES.into_iter().chain([("kraft.version", 1)]).map(supported).collect(),
        )
        .with_finalized_features(state.features.iter().map(finalized).collect())
        .with_finalized_features_epoch(epoch)
}

/// Extracts the request from an Envelope.
pub(crate) fn open_envelope(call: &Call) -> Result<Call, ResponseError> {
    let envelope: EnvelopeRequest = call.request();
    if envelope.request_principal.is_none_or(|principal| !principal.starts_with(&[0, 0])) {
        return Err(PrincipalDeserializationFailure);
    }
    let inner = Call::parse(&envelope.request_data);
    let (_, min, max, may_be_forwarded) = APIS
        .iter()
        .find(|(api, ..)| *api == inner.api)
        .unwrap_or_else(|| panic!("the model lacks {:?}", inner.api));
    if !may_be_forwarded || ![4, 16].contains(&envelope.client_host_address.len()) {
        return Err(InvalidRequest);
    }
    if (*min..=*max).contains(&inner.version) { Ok(inner) } else { Err(UnsupportedVersion) }
}

/// Executes a request. An error means that the whole request is refused, and writes no records.
pub(crate) fn execute(
    controller: &mut Controller,
    call: &Call,
    out: &mut Records,
) -> Result<Bytes, ResponseError> {
    Ok(match call.api {
        ApiKey::BrokerRegistration => call.respond(&controller.register(&call.request(), out)?),
        ApiKey::BrokerHeartbeat => call.respond(&controller.heartbeat(&call.request(), out)?),
        ApiKey::UnregisterBroker => call.respond(&controller.unregister(&call.request(), out)?),
        ApiKey::AlterPartition => call.respond(&controller.alter_partition(&call.request(), out)?),
        ApiKey::AllocateProducerIds => call.respond(&controller.allocate_producer_ids(&call.request(), out)?),
        ApiKey::AssignReplicasToDirs => call.respond(&controller.assign_directories(&call.request(), out)?),
        ApiKey::CreateTopics => call.respond(&controller.create_topics(&call.request(), out)),
        ApiKey::CreatePartitions => call.respond(&controller.create_partitions(&call.request(), out)),
        ApiKey::DeleteTopics => call.respond(&controller.delete_topics(&call.request(), out)),
        ApiKey::IncrementalAlterConfigs => call.respond(&controller.alter_configs(&call.request(), out)),
        ApiKey::UpdateFeatures => call.respond(&controller.update_features(&call.request(), out)),
        ApiKey::ElectLeaders => call.respond(&controller.elect_leaders(&call.request(), out)),
        ApiKey::AlterPartitionReassignments => call.respond(&controller.reassign(&call.request(), out)),
        ApiKey::ListPartitionReassignments => call.respond(&controller.list_reassignments(&call.request())),
        other => panic!("the model lacks {other:?}"),
    })
}

/// The response that refuses a whole request.
pub(crate) fn refusal(call: &Call, error: ResponseError) -> Bytes {
    let code = error.code();
    match call.api {
        ApiKey::Envelope => {
            call.respond(&EnvelopeResponse::default().with_response_data(None).with_error_code(code))
        }
        ApiKey::BrokerRegistration => {
            call.respond(&BrokerRegistrationResponse::default().with_error_code(code))
        }
        ApiKey::BrokerHeartbeat => call
            .respond(&thalweg_messages::BrokerHeartbeatResponse { error_code: code, ..Default::default() }),
        ApiKey::UnregisterBroker => call.respond(&UnregisterBrokerResponse::default().with_error_code(code)),
        ApiKey::AlterPartition => call.respond(&AlterPartitionResponse::default().with_error_code(code)),
        ApiKey::AllocateProducerIds => {
            call.respond(&AllocateProducerIdsResponse::default().with_error_code(code))
        }
        ApiKey::AssignReplicasToDirs => {
            call.respond(&AssignReplicasToDirsResponse::default().with_error_code(code))
        }
        ApiKey::CreateTopics => {
            let topics = call.request::<CreateTopicsRequest>().topics.into_iter();
            let refused = topics
                .map(|topic| CreatableTopicResult::default().with_name(topic.name).with_error_code(code));
            call.respond(&CreateTopicsResponse::default().with_topics(refused.collect()))
        }
        other => panic!("a broker sends {other:?} only in an Envelope"),
    }
}
