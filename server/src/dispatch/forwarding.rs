//! Forwards an admin request to the KRaft controller, and its response to the client.
//!
//! The request is checked against the same size limits as any other, but the controller validates its
//! content. As in Kafka, the client is throttled for the controller's throttle time, and a version that the
//! controller lacks closes the connection.

use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use thalweg_metadata::{ForwardError, Forwarding};

use super::refusal::{self, Refusal};
use super::{list_protection, throttle_time};
use crate::api::{
    AdminServices, Frame, Reply, Request, RequestError, k19_create_topics, k20_delete_topics,
    k38_create_delegation_token, k40_expire_delegation_token, k51_alter_user_scram_credentials, token,
};

pub(super) async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let forwarding = services.control_plane.forwarding();
    let is_offered = request
        .api
        .offered_versions(forwarding)
        .is_some_and(|(first, last)| (first..=last).contains(&request.version));
    let Some(forwarding) = forwarding.filter(|_| is_offered && request.api.is_forwarded()) else {
        return Err(RequestError::NotForwardable(request.version));
    };
    request.checked_body()?;
    if let Some(error) = token_error(&services, &request)? {
        return refusal::respond(&request, &Refusal { error, message: None });
    }
    if request.api.key == k20_delete_topics::API.key
        && let Err((error, message)) = k20_delete_topics::check_enabled(&services, request.version)
    {
        return refusal::respond(&request, &Refusal { error, message: Some(message.into()) });
    }
    if request.api.key == k51_alter_user_scram_credentials::API.key
        && let Err((error, message)) =
            k51_alter_user_scram_credentials::check_own_login(&request, &request.decode()?)
    {
        return refusal::respond(&request, &Refusal { error, message: Some(message.into()) });
    }
    match exchange(&services, forwarding, &request).await? {
        Ok(reply) => {
            let throttle_ms = u64::try_from(throttle_time::get(&reply, request.api, request.version));
            let throttle = Duration::from_millis(throttle_ms.unwrap_or(0));
            request.client.quota_state.throttle(throttle, services.io.now());
            Ok(reply)
        }
        Err(ForwardError::UnsupportedVersion) => Err(RequestError::NotForwardable(request.version)),
        Err(error) => {
            let message = Some(error.to_string().into());
            refusal::respond(&request, &Refusal { error: error.code(), message })
        }
    }
}

/// Checks a token request locally. The controller does not know the client's listener, and leaves the
/// permission to create tokens for others to the broker.
fn token_error(services: &AdminServices, request: &Request) -> Result<Option<ResponseError>, RequestError> {
    Ok(match ApiKey::try_from(request.api.key) {
        Ok(ApiKey::CreateDelegationToken) => {
            let requested = k38_create_delegation_token::decode(request)?;
            k38_create_delegation_token::check(services, request, &requested).err()
        }
        Ok(ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken) => {
            token::requester(services, request).err()
        }
        _ => None,
    })
}

async fn exchange(
    services: &AdminServices,
    forwarding: &dyn Forwarding,
    request: &Request,
) -> Result<Result<Reply, ForwardError>, RequestError> {
    if let Some(exchanged) = list_protection::exchange(services, forwarding, request).await? {
        return Ok(exchanged);
    }
    if request.api.key == k19_create_topics::API.key {
        let requested = k19_create_topics::decode(request)?;
        let mut configs = requested.topics.iter().flat_map(|topic| &topic.configs);
        if configs.any(|config| &*config.name == "durability") {
            return match forwarding.create_topics_for(request.caller(), requested).await {
                Ok(response) => k19_create_topics::reply(request, &response).map(Ok),
                Err(error) => Ok(Err(error)),
            };
        }
    }
    let mut caller = request.caller();
    if request.api.key == k40_expire_delegation_token::API.key {
        let shown = k40_expire_delegation_token::decode(request)?.hmac;
        caller.principal = k40_expire_delegation_token::acting_principal(services, request, &shown);
    }
    let response = forwarding.forward(caller, request.frame.clone()).await;
    Ok(response.and_then(|response| framed(&response, request.correlation_id)))
}

fn framed(response: &Bytes, correlation_id: i32) -> Result<Reply, ForwardError> {
    let size =
        i32::try_from(response.len()).ok().filter(|_| response.starts_with(&correlation_id.to_be_bytes()));
    let size = size.ok_or_else(|| ForwardError::Failed("its response is for another request".to_owned()))?;
    let mut frame = BytesMut::with_capacity(size_of::<i32>() + response.len());
    frame.put_i32(size);
    frame.put_slice(response);
    Ok(Reply::Frame(Frame::from(frame.freeze())))
}
