//! CreateDelegationToken (key 38), versions 0 to 3: creates a token that authenticates as the requester (KIP-48) or,
//! from version 3, as another user (KIP-373).
//!
//! Versions 0 and 1 have the same encoding.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::DelegationConfig;
use thalweg_engine_core::format::metadata_record::DelegationTokenRecord;
use thalweg_metadata::delegation::{self, TokenRequest};

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};
use crate::authorizer::{Operation, ResourceKind};

pub(crate) static API: Api = Api {
    key: 38,
    name: "CreateDelegationToken",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

pub(crate) fn decode(request: &Request) -> Result<CreateDelegationTokenRequest, RequestError> {
    request.decode_as(request.version.max(1))
}

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let (token, token_hmac) = match create(&services, &request, &decode(&request)?).await {
        Ok(created) => created,
        Err(error) => return refuse(&request, error),
    };
    let (kind, name) = token::parts(&token.owner);
    let (requester_kind, requester) = token::parts(&token.requester);
    let response = CreateDelegationTokenResponse::default()
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_token_requester_principal_type(requester_kind)
        .with_token_requester_principal_name(requester)
        .with_issue_timestamp_ms(token.issue_timestamp)
        .with_expiry_timestamp_ms(token.expiration_timestamp)
        .with_max_timestamp_ms(token.max_timestamp)
        .with_token_id(StrBytes::from_string(token.token_id))
        .with_hmac(token_hmac.into());
    request.reply_from_version_1(&if request.version < 3 { without_requester(response) } else { response })
}

pub(crate) fn refuse(request: &Request, error: ResponseError) -> Result<Reply, RequestError> {
    let (kind, name) = token::parts(&request.client.session.who(request.client.peer.ip()).principal);
    let response = CreateDelegationTokenResponse::default()
        .with_error_code(error.code())
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp_ms(-1)
        .with_expiry_timestamp_ms(-1)
        .with_max_timestamp_ms(-1);
    request.reply_from_version_1(&response)
}

/// Clears the requester's principal, which versions below 3 do not have.
fn without_requester(response: CreateDelegationTokenResponse) -> CreateDelegationTokenResponse {
    let nobody = StrBytes::default();
    response.with_token_requester_principal_type(nobody.clone()).with_token_requester_principal_name(nobody)
}

/// Validates and authorizes the request, and returns the token to create.
pub(crate) fn check<'a>(
    services: &'a AdminServices,
    request: &Request,
    requested: &CreateDelegationTokenRequest,
) -> Result<(TokenRequest, &'a DelegationConfig), ResponseError> {
    let (requester, config) = token::requester(services, request)?;
    let named = requested.owner_principal_name.as_ref().filter(|name| !name.is_empty());
    let owner = named.map_or_else(
        || requester.clone(),
        |name| format!("{}:{}", requested.owner_principal_type.as_deref().unwrap_or("User"), name.as_str()),
    );
    let access = request.access(&services.authorizer);
    if owner != requester && !access.allows(Operation::CreateTokens, ResourceKind::User, &owner) {
        return Err(ResponseError::DelegationTokenAuthorizationFailed);
    }
    if token::split(&owner).0 != "User"
        || requested.renewers.iter().any(|renewer| &*renewer.principal_type != "User")
    {
        return Err(ResponseError::InvalidPrincipalType);
    }
    let renewers =
        requested.renewers.iter().map(|renewer| format!("User:{}", renewer.principal_name.as_str()));
    let wanted = TokenRequest {
        owner,
        requester,
        renewers: renewers.collect(),
        lifetime_ms: requested.max_lifetime_ms,
    };
    Ok((wanted, config))
}

async fn create(
    services: &Rc<AdminServices>,
    request: &Request,
    requested: &CreateDelegationTokenRequest,
) -> Result<(DelegationTokenRecord, Vec<u8>), ResponseError> {
    let (wanted, config) = check(services, request, requested)?;
    let random = (u128::from(services.io.random()) << 64 | u128::from(services.io.random())).to_be_bytes();
    let token = delegation::create(wanted, config, random, services.io.wall_clock_ms());
    let record = token.clone();
    let adding = services.control_plane.change_tokens(move |tokens| {
        delegation::check_room(tokens, &record)?;
        Ok((vec![record.into()], ()))
    });
    adding.await.map_err(|error| token::code(&error))?;
    tracing::info!(id = token.token_id, "Created a delegation token for {}", token.owner);
    let token_hmac = delegation::token_hmac(&config.secret, &token.token_id);
    Ok((token, token_hmac))
}
