//! ApiVersions (key 18), versions 0 to 5: returns the table `super::APIS` and the feature levels.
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
use thalweg_metadata::{FeatureLevel, MetadataImage};

use super::shape::{Shape, fixed, string};
use super::{
    APIS, Api, AuthenticationServices, Handler, HandlerFuture, Reply, Request, RequestError, encode_reply,
};

pub(crate) const API: Api = Api {
    key: 18,
    name: "ApiVersions",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Authentication(|services, request| Box::pin(handle(services, request))),
};

pub(crate) const SHAPE: &Shape =
    &[string().since(3), string().since(3), string().since(5), fixed(4).since(5)];

/// First version in which the client names its software.
const SOFTWARE_FROM: i16 = 3;
/// First version whose clients accept a supported feature range that begins at 0 (KAFKA-17011).
const LEVEL_0_FROM: i16 = 4;
const NO_NODE: i32 = -1;

/// At level 2 the epoch of a producer rises with each transaction (KIP-890).
const TRANSACTION_VERSION: FeatureLevel =
    FeatureLevel { name: "transaction.version", supported_max: 2, finalized: 2 };

async fn handle(services: Rc<AuthenticationServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ApiVersionsRequest = request.decode(SHAPE)?;
    let image = services.metadata.image();
    let response = match check(&body, request.version, &image.broker.cluster_id, image.broker.id) {
        Ok(()) => describe(&image, request.version),
        Err(error) => ApiVersionsResponse { error_code: error.code(), ..Default::default() },
    };
    request.reply_as(&response, request.version, false)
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

/// Every feature with its level, by name.
pub(super) fn feature_levels(image: &MetadataImage) -> impl Iterator<Item = FeatureLevel> + use<> {
    image.features().levels().into_iter().chain([TRANSACTION_VERSION])
}

fn describe(image: &MetadataImage, version: i16) -> ApiVersionsResponse {
    let supported = feature_levels(image).filter(|_| version >= LEVEL_0_FROM).map(|feature| {
        SupportedFeatureKey { name: feature.name.into(), min_version: 0, max_version: feature.supported_max }
    });
    let finalized =
        feature_levels(image).filter(|feature| feature.finalized > 0).map(|feature| FinalizedFeatureKey {
            name: feature.name.into(),
            min_version_level: feature.finalized,
            max_version_level: feature.finalized,
        });
    ApiVersionsResponse {
        api_keys: api_keys(),
        supported_features: supported.collect(),
        finalized_features_epoch: image.features_epoch(),
        finalized_features: finalized.collect(),
        ..Default::default()
    }
}

/// Every API that is answered, with its versions.
pub(super) fn api_keys() -> Vec<ApiVersion> {
    APIS.iter().map(|api| advertised(api)).collect()
}

/// Answers a request of a version that is not known.
pub(crate) fn fallback(correlation_id: i32) -> HandlerFuture {
    let response = ApiVersionsResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        api_keys: vec![advertised(&API)],
        ..Default::default()
    };
    Box::pin(async move { encode_reply(correlation_id, false, &response, 0) })
}

fn advertised(api: &Api) -> ApiVersion {
    ApiVersion { api_key: api.key, min_version: api.versions.0, max_version: api.versions.1 }
}

/// KIP-511: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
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
        assert_eq!(describe(&image, 3).supported_features, []);
        assert_eq!(describe(&image, 3).finalized_features, describe(&image, 4).finalized_features);
        let supported = describe(&image, 4).supported_features;
        let ranges: Vec<_> =
            supported.iter().map(|one| (&*one.name, one.min_version, one.max_version)).collect();
        assert_eq!(ranges, [("group.version", 0, 1), ("share.version", 0, 2), ("transaction.version", 0, 2)]);
    }

    #[test]
    fn software_names_as_kip_511() {
        for (name, valid) in [("librdkafka", true), ("a", true), ("", false), ("-a", false), ("a b", false)] {
            assert_eq!(is_software_valid(&body(name)), valid, "{name:?}");
        }
    }
}
