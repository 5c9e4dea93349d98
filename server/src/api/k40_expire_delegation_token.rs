//! ExpireDelegationToken (key 40), versions 0 to 2: expires a delegation token, immediately or after a delay.
//!
//! The owner, the renewers and, unlike in Kafka, super users may expire it by presenting its HMAC. Versions 0 and 1 have the same encoding.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use thalweg_metadata::delegation::ExpiryChange;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};

pub(crate) static API: Api = Api {
    key: 40,
    name: "ExpireDelegationToken",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let requested = decode(&request)?;
    let turned = token::change(
        &services,
        &request,
        acting_principal(&services, &request, &requested.hmac),
        requested.hmac.clone(),
        ExpiryChange::Expire(requested.expiry_time_period_ms),
    )
    .await;
    let response = ExpireDelegationTokenResponse::default()
        .with_error_code(turned.as_ref().err().map_or(0, ResponseError::code))
        .with_expiry_timestamp_ms(turned.unwrap_or(-1));
    request.reply_as(&response, version, API.is_flexible(request.version))
}

pub(crate) fn decode(request: &Request) -> Result<ExpireDelegationTokenRequest, RequestError> {
    request.decode_as(request.version.max(1))
}

/// The principal in whose name the token with the HMAC `shown` is expired. A super user acts as its owner, because a KRaft
/// controller admits only the owner and the renewers.
pub(crate) fn acting_principal(services: &AdminServices, request: &Request, shown: &[u8]) -> String {
    let image = services.metadata.image();
    let config =
        services.config.delegation.as_ref().filter(|_| request.access(&services.authorizer).is_super_user());
    let token = config.and_then(|config| image.tokens().find(&config.secret, shown));
    token.map_or_else(|| request.caller().principal, |token| token.record.owner.clone())
}
