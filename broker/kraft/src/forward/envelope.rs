//! Puts a request into an Envelope and takes the response out of one. No I/O.

use std::fmt::Display;
use std::net::IpAddr;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_metadata::{Caller, ForwardError};

const PRINCIPAL_VERSION: i16 = 0;

/// The header versions of flexible requests and responses.
const REQUEST_HEADER: i16 = 2;
const RESPONSE_HEADER: i16 = 1;

fn failed(error: impl Display) -> ForwardError {
    ForwardError::Failed(error.to_string())
}

/// Wraps `request`, which includes its header, in an Envelope.
pub(super) fn wrap(caller: &Caller, request: Bytes) -> Result<EnvelopeRequest, ForwardError> {
    // ACLs name an IPv4 client of a dual-stack listener by its IPv4 address.
    let address = match caller.address.to_canonical() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    Ok(EnvelopeRequest::default()
        .with_request_data(request)
        .with_request_principal(Some(principal(caller)?))
        .with_client_host_address(address.into()))
}

/// Serializes the caller's principal as Kafka's `DefaultKafkaPrincipalBuilder` does.
fn principal(caller: &Caller) -> Result<Bytes, ForwardError> {
    let (kind, name) = caller.principal.split_once(':').unwrap_or(("User", &caller.principal));
    let data = DefaultPrincipalData::default()
        .with_type(StrBytes::from_string(kind.to_owned()))
        .with_name(StrBytes::from_string(name.to_owned()))
        .with_token_authenticated(caller.is_delegated);
    let mut bytes = BytesMut::new();
    bytes.put_i16(PRINCIPAL_VERSION);
    data.encode(&mut bytes, PRINCIPAL_VERSION).map_err(failed)?;
    Ok(bytes.freeze())
}

/// The error code that decides whether the channel retries the Envelope. A controller that has just started
/// and has not loaded its ACLs yet responds with UNKNOWN_SERVER_ERROR without processing the inner request.
pub(super) fn error_code(response: &EnvelopeResponse) -> i16 {
    match ResponseError::try_from_code(response.error_code) {
        Some(ResponseError::UnknownServerError) => ResponseError::NotController.code(),
        _ => response.error_code,
    }
}

/// Extracts the inner response with its header. An error of the Envelope itself concerns this broker, so its
/// code is never passed to the client.
pub(super) fn unwrap(response: EnvelopeResponse) -> Result<Bytes, ForwardError> {
    match ResponseError::try_from_code(response.error_code) {
        None => response.response_data.ok_or_else(|| failed("its response is empty")),
        Some(ResponseError::UnsupportedVersion) => Err(ForwardError::UnsupportedVersion),
        Some(ResponseError::ClusterAuthorizationFailed) => {
            Err(failed("the broker's principal needs the ClusterAction permission on the cluster"))
        }
        Some(error) => Err(failed(format_args!("it rejected the Envelope with {error}"))),
    }
}

/// Encodes a request of a flexible version, with its header. The controller looks up a client's quota by `client_id`.
pub(super) fn encode_request(
    key: i16,
    version: i16,
    client_id: &str,
    body: &impl Encodable,
) -> Result<Bytes, ForwardError> {
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));
    let mut bytes = BytesMut::new();
    header.encode(&mut bytes, REQUEST_HEADER).map_err(failed)?;
    body.encode(&mut bytes, version).map_err(failed)?;
    Ok(bytes.freeze())
}

/// Decodes the body of a response of a flexible version.
pub(super) fn decode_response<A: Decodable>(mut response: Bytes, version: i16) -> Result<A, ForwardError> {
    ResponseHeader::decode(&mut response, RESPONSE_HEADER).map_err(failed)?;
    A::decode(&mut response, version).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(principal: &str, is_delegated: bool, address: &str) -> EnvelopeRequest {
        let (principal, address) = (principal.to_owned(), address.parse().unwrap());
        wrap(&Caller { principal, is_delegated, address, client_id: String::new() }, Bytes::new()).unwrap()
    }

    #[test]
    fn the_principal_has_a_version_its_type_its_name_and_the_token_flag() {
        let principal = |name, is_delegated| wrapped(name, is_delegated, "::1").request_principal.unwrap();
        assert_eq!(principal("User:a", false), &b"\0\0\x05User\x02a\0\0"[..]);
        assert_eq!(principal("User:a:b", true), &b"\0\0\x05User\x04a:b\x01\0"[..]);
    }

    #[test]
    fn an_ipv4_client_of_a_dual_stack_listener_is_sent_with_its_ipv4_address() {
        let address = |text| wrapped("User:a", false, text).client_host_address;
        assert_eq!(address("::ffff:10.0.0.7"), &[10, 0, 0, 7][..]);
        assert_eq!(address("::1").len(), 16);
    }

    /// Regression: the first request after a controller's restart failed, because its authorizer was not ready.
    #[test]
    fn an_envelope_that_a_starting_controller_cannot_authorize_is_retried() {
        let code = |code| error_code(&EnvelopeResponse::default().with_error_code(code));
        assert_eq!([-1, 41, 42, 0].map(code), [41, 41, 42, 0]);
    }

    /// A client would mistake CLUSTER_AUTHORIZATION_FAILED for a lack of its own permissions.
    #[test]
    fn an_envelope_error_code_is_not_passed_to_the_client() {
        let error = |error: ResponseError| {
            unwrap(EnvelopeResponse::default().with_error_code(error.code())).unwrap_err()
        };
        let denied = error(ResponseError::ClusterAuthorizationFailed);
        assert_eq!(denied.code(), ResponseError::UnknownServerError);
        assert!(denied.to_string().contains("ClusterAction"));
        assert_eq!(error(ResponseError::InvalidRequest).code(), ResponseError::UnknownServerError);
        assert_eq!(error(ResponseError::UnsupportedVersion), ForwardError::UnsupportedVersion);
    }
}
