//! Code shared by the delegation token APIs: who may use them, and the mapping to Kafka's error codes.

use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::{DelegationConfig, Protocol};
use thalweg_metadata::delegation::{self, ExpiryChange, TokenError};

use super::{AdminServices, Request};
use crate::security::ANONYMOUS;

/// The requester's principal and the token configuration.
///
/// # Errors
/// DELEGATION_TOKEN_REQUEST_NOT_ALLOWED if the client is unauthenticated or authenticated with a token; otherwise
/// DELEGATION_TOKEN_AUTH_DISABLED if tokens are disabled.
pub(crate) fn requester<'a>(
    services: &'a AdminServices,
    request: &Request,
) -> Result<(String, &'a DelegationConfig), ResponseError> {
    let session = &request.client.session;
    let protocol = request.client.listener.protocol;
    let principal = session.who(request.client.peer.ip()).principal.clone();
    let is_anonymous = protocol == Protocol::Ssl && split(&principal).1 == ANONYMOUS;
    if protocol == Protocol::Plaintext || session.is_delegated() || is_anonymous {
        return Err(ResponseError::DelegationTokenRequestNotAllowed);
    }
    let config = services.config.delegation.as_deref();
    Ok((principal, config.ok_or(ResponseError::DelegationTokenAuthDisabled)?))
}

pub(super) fn code(error: &TokenError) -> ResponseError {
    match error {
        TokenError::NotFound => ResponseError::DelegationTokenNotFound,
        TokenError::OwnerMismatch => ResponseError::DelegationTokenOwnerMismatch,
        TokenError::Expired => ResponseError::DelegationTokenExpired,
        TokenError::TooMany => ResponseError::PolicyViolation,
        TokenError::Change(error) => error.code(),
    }
}

/// Splits a principal into its type and name.
pub(super) fn split(principal: &str) -> (&str, &str) {
    principal.split_once(':').unwrap_or(("User", principal))
}

/// The type and name of a principal, as owned strings for a response.
pub(super) fn parts(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = split(principal);
    (StrBytes::from_string(kind.to_owned()), StrBytes::from_string(name.to_owned()))
}

/// Renews or expires a token in the name of `principal`, and returns its new expiry time.
///
/// # Errors
/// Kafka's error code.
pub(super) async fn change(
    services: &Rc<AdminServices>,
    request: &Request,
    principal: String,
    shown: Bytes,
    wanted: ExpiryChange,
) -> Result<i64, ResponseError> {
    let (requester_name, _) = requester(services, request)?;
    let (config, now_ms) = (services.config.delegation.clone(), services.io.wall_clock_ms());
    let config = config.ok_or(ResponseError::DelegationTokenAuthDisabled)?;
    let changing = services.control_plane.change_tokens(move |tokens| {
        let (record, ends_ms) =
            delegation::change_expiry(tokens, &config, &principal, &shown, wanted, now_ms)?;
        Ok((vec![record], ends_ms))
    });
    let ends_ms = changing.await.map_err(|error| code(&error))?;
    tracing::info!("{requester_name} changed the expiry time of a delegation token");
    Ok(ends_ms)
}
