//! ExpireDelegationToken (key 40), versions 0 to 2: expires a delegation token, immediately or after a delay.
//!
//! The owner and the renewers may expire it by presenting its HMAC. Versions 0 and 1 have the same encoding.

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
    let requested: ExpireDelegationTokenRequest = request.decode_as(version)?;
    let turned = token::change(
        &services,
        &request,
        requested.hmac.clone(),
        ExpiryChange::Expire(requested.expiry_time_period_ms),
    )
    .await;
    let response = ExpireDelegationTokenResponse::default()
        .with_error_code(turned.as_ref().err().map_or(0, ResponseError::code))
        .with_expiry_timestamp_ms(turned.unwrap_or(-1));
    request.reply_as(&response, version, API.is_flexible(request.version))
}
