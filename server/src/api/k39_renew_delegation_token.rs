//! RenewDelegationToken (key 39), versions 0 to 2: a delegation token lasts longer, up to the time that it can last at most.
//!
//! Its owner and its renewers may do that, who show its secret. Version 0 is version 1, byte for byte.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::shape::{Shape, bytes, fixed};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};
use crate::delegation::Turn;

pub const API: Api = Api {
    key: 39,
    name: "RenewDelegationToken",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

pub const SHAPE: &Shape = &[bytes(), fixed(8)];

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let asked: RenewDelegationTokenRequest = request.decode_as(SHAPE, version)?;
    let turned =
        token::turn(&services, &request, asked.hmac.clone(), Turn::Renew(asked.renew_period_ms)).await;
    let response = RenewDelegationTokenResponse::default()
        .with_error_code(turned.as_ref().err().map_or(0, ResponseError::code))
        .with_expiry_timestamp_ms(turned.unwrap_or(-1));
    request.reply_as(&response, version, API.is_flexible(request.version))
}
