//! RenewDelegationToken (key 39), versions 0 to 2: extends a delegation token, up to its maximum lifetime.
//!
//! The owner and the renewers may renew it by presenting its HMAC. Versions 0 and 1 have the same encoding.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use thalweg_metadata::delegation::ExpiryChange;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};

pub(crate) static API: Api = Api {
    key: 39,
    name: "RenewDelegationToken",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let requested: RenewDelegationTokenRequest = request.decode_as(version)?;
    let turned = token::change(
        &services,
        &request,
        request.caller().principal,
        requested.hmac.clone(),
        ExpiryChange::Renew(requested.renew_period_ms),
    )
    .await;
    let response = RenewDelegationTokenResponse::default()
        .with_error_code(turned.as_ref().err().map_or(0, ResponseError::code))
        .with_expiry_timestamp_ms(turned.unwrap_or(-1));
    request.reply_as(&response, version, API.is_flexible(request.version))
}
