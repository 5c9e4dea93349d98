//! ApiVersions (key 18), versions 0 to 5: returns the APIs that this broker offers (`super::table`) and the feature levels.
//! Under KRaft controllers the levels are those of the cluster. Only a Thalweg replica fetcher learns of the feature for fetching ahead,
//! and only the probe of another broker gets a health report.
//!
//! The response header never has tagged fields (KIP-511). A request above the maximum version gets a version 0 response
//! with UNSUPPORTED_VERSION and only the versions of ApiVersions, and the client retries. From version 5 a client may
//! name the cluster and broker that it expects, and gets REBOOTSTRAP_REQUIRED from any other (KIP-1242).
//!
//! As in Kafka, the APIs of a feature that is off are still advertised. Their handlers return UNSUPPORTED_VERSION, which
//! clients report; some wait silently for an API that is missing.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use thalweg_messages::{ApiVersionsRequest, ApiVersionsResponse};
use thalweg_metadata::{Dialect, FeatureLevel, FeatureRange, Forwarding, MetadataImage};
use thalweg_replication::{FETCH_AHEAD_FEATURE, FETCHER_SOFTWARE, PEER_TAG, PROBE_SOFTWARE};

use super::table::Quorum;
use super::{
    APIS, Api, AuthenticationServices, Handler, HandlerFuture, Reply, Request, RequestError, encode_reply,
};
use crate::authorizer::{CLUSTER, Operation, ResourceKind};

pub(crate) static API: Api = Api {
    key: 18,
    name: "ApiVersions",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Authentication(|services, request| Box::pin(handle(services, request))),
};

/// First version in which the client names its software.
const SOFTWARE_FROM: i16 = 3;
/// First version whose clients accept a supported feature range that begins at 0 (KAFKA-17011).
const LEVEL_0_FROM: i16 = 4;
/// First version whose clients get the dialect of Kafka 4.4.0.
const KAFKA4_DIALECT_FROM: i16 = 5;
const PROBE_VERSION: i16 = 3;
const NO_NODE: i32 = -1;

/// At level 2 the epoch of a producer rises with each transaction (KIP-890).
const TRANSACTION_VERSION: FeatureLevel =
    FeatureLevel { name: "transaction.version", supported_max: 2, finalized: 2 };

async fn handle(services: Rc<AuthenticationServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ApiVersionsRequest = request.decode()?;
    if request.version >= KAFKA4_DIALECT_FROM {
        request.client.dialect.set(Dialect::Kafka4);
    }
    let image = services.metadata.image();
    if &*body.client_software_name == PROBE_SOFTWARE
        && let Some(report) =
            services.replicas.health_report(request.body().len()).filter(|_| is_broker(&services, &request))
    {
        let response = kafka_protocol::messages::ApiVersionsResponse::default()
            .with_unknown_tagged_field(PEER_TAG, report);
        return request.reply_as(&response, PROBE_VERSION, false);
    }
    let response = match check(&body, request.version, &image.broker.cluster_id, image.broker.id) {
        Ok(()) => {
            let quorum = Quorum::of(&image.config, &*services.control_plane);
            let mut response = describe(&image, quorum, services.control_plane.forwarding(), request.version);
            if &*body.client_software_name == FETCHER_SOFTWARE {
                let feature =
                    SupportedFeatureKey { name: FETCH_AHEAD_FEATURE.into(), min_version: 1, max_version: 1 };
                response.supported_features.push(feature);
            }
            response
        }
        Err(error) => ApiVersionsResponse { error_code: error.code(), ..Default::default() },
    };
    request.reply_as(&response, request.version, false)
}

/// Whether the request may be another broker's probe. The report names brokers, which a client that has not logged in must not learn.
fn is_broker(services: &AuthenticationServices, request: &Request) -> bool {
    let access = request.access(&services.authorizer);
    request.version == PROBE_VERSION
        && request.client.session.is_established()
        && access.would_allow(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER)
}

fn check(
    body: &ApiVersionsRequest,
    version: i16,
    cluster_id: &str,
    node_id: i32,
) -> Result<(), ResponseError> {
    if version >= SOFTWARE_FROM && !is_software_valid(body) {
        return Err(ResponseError::InvalidRequest);
    }
    match (body.cluster_id.as_deref(), body.node_id) {
        (None, NO_NODE) => Ok(()),
        (None, _) | (_, NO_NODE) => Err(ResponseError::InvalidRequest),
        (Some(cluster), node) if node == node_id && cluster == cluster_id => Ok(()),
        _ => Err(ResponseError::RebootstrapRequired),
    }
}

/// Without KRaft controllers: every feature with its level, by name.
pub(super) fn feature_levels(image: &MetadataImage) -> impl Iterator<Item = FeatureLevel> + use<> {
    image.features().levels().into_iter().chain([TRANSACTION_VERSION])
}

fn describe(
    image: &MetadataImage,
    quorum: Quorum,
    forwarding: Option<&dyn Forwarding>,
    version: i16,
) -> ApiVersionsResponse {
    let own = |feature: FeatureLevel| FeatureRange {
        name: feature.name.to_owned(),
        min: 0,
        max: feature.supported_max,
    };
    let ranges =
        forwarding.map_or_else(|| feature_levels(image).map(own).collect(), Forwarding::supported_features);
    let supported =
        ranges.into_iter().filter(|range| range.min > 0 || version >= LEVEL_0_FROM).map(|range| {
            SupportedFeatureKey { name: range.name.into(), min_version: range.min, max_version: range.max }
        });
    let finalized =
        finalized_levels(image).into_iter().filter(|(_, level)| *level > 0).map(|(name, level)| {
            FinalizedFeatureKey { name: name.into(), min_version_level: level, max_version_level: level }
        });
    ApiVersionsResponse {
        api_keys: api_keys(quorum, forwarding),
        supported_features: supported.collect(),
        finalized_features_epoch: image.features_epoch(),
        finalized_features: finalized.collect(),
        ..Default::default()
    }
}

fn finalized_levels(image: &MetadataImage) -> Vec<(String, i16)> {
    match image.feature_levels() {
        Some(levels) => levels.clone().into_iter().collect(),
        None => feature_levels(image).map(|feature| (feature.name.to_owned(), feature.finalized)).collect(),
    }
}

/// Every API that this broker offers, with its versions.
pub(super) fn api_keys(quorum: Quorum, forwarding: Option<&dyn Forwarding>) -> Vec<ApiVersion> {
    let offered = APIS.iter().filter(|api| api.is_offered(quorum));
    offered.filter_map(|api| Some(advertised(api, api.offered_versions(forwarding)?))).collect()
}

/// Responds to an ApiVersions request of an unsupported version.
pub(crate) fn fallback(correlation_id: i32) -> HandlerFuture {
    let response = ApiVersionsResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        api_keys: vec![advertised(&API, API.versions)],
        ..Default::default()
    };
    Box::pin(async move { encode_reply(correlation_id, false, &response, 0) })
}

fn advertised(api: &Api, (min_version, max_version): (i16, i16)) -> ApiVersion {
    ApiVersion { api_key: api.key, min_version, max_version }
}

/// Whether the client's software name and version match KIP-511's pattern,
/// `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_software_valid(body: &ApiVersionsRequest) -> bool {
    [&body.client_software_name, &body.client_software_version].into_iter().all(|name| {
        let inner = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
        let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
        let bytes = name.as_bytes();
        edge(bytes.first()) && edge(bytes.last()) && bytes.iter().all(inner)
    })
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn the_fallback_is_the_version_0_body_that_clients_expect() {
        let mut result = fallback(7);
        let Poll::Ready(Ok(Reply::Frame(frame))) =
            result.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        else {
            panic!("not answered at once");
        };
        let expected = [0, 0, 0, 16, 0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5];
        assert_eq!(frame.pieces.concat(), expected);
    }

    fn body(name: &'static str) -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "1.2".into(),
            ..Default::default()
        }
    }

    #[test]
    fn version_5_sends_a_client_that_expects_another_broker_back_to_bootstrap() {
        let checked = |cluster: Option<&'static str>, node_id| {
            let request = ApiVersionsRequest { cluster_id: cluster.map(Into::into), node_id, ..body("a") };
            check(&request, 5, "c", 1)
        };
        assert_eq!([checked(None, -1), checked(Some("c"), 1)], [Ok(()); 2]);
        let elsewhere = [checked(Some("d"), 1), checked(Some("c"), 2)];
        assert_eq!(elsewhere, [Err(ResponseError::RebootstrapRequired); 2]);
        let incomplete = [checked(Some("c"), -1), checked(None, 1)];
        assert_eq!(incomplete, [Err(ResponseError::InvalidRequest); 2]);
    }

    #[test]
    fn ranges_that_begin_at_level_0_are_hidden_below_version_4() {
        let image = MetadataImage::sample_cluster();
        assert_eq!(describe(&image, Quorum::None, None, 3).supported_features, []);
        assert_eq!(
            describe(&image, Quorum::None, None, 3).finalized_features,
            describe(&image, Quorum::None, None, 4).finalized_features
        );
        let supported = describe(&image, Quorum::None, None, 4).supported_features;
        let ranges: Vec<_> =
            supported.iter().map(|one| (&*one.name, one.min_version, one.max_version)).collect();
        assert_eq!(ranges, [("group.version", 0, 1), ("share.version", 0, 2), ("transaction.version", 0, 2)]);
    }

    #[test]
    fn software_names_are_validated_as_in_kip_511() {
        for (name, valid) in [("librdkafka", true), ("a", true), ("", false), ("-a", false), ("a b", false)] {
            assert_eq!(is_software_valid(&body(name)), valid, "{name:?}");
        }
    }
}
