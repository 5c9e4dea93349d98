//! DescribeDelegationToken (key 41), versions 0 to 3: the tokens that a client may see, with their secrets. Those are its own, those
//! that it may renew, and those that an ACL lets it describe.
//!
//! Versions 0 and 1 have the same encoding.

use std::collections::HashSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::Secret;
use thalweg_metadata::delegation::{DelegationToken, token_hmac};

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};

pub(crate) static API: Api = Api {
    key: 41,
    name: "DescribeDelegationToken",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(1);
    let requested: DescribeDelegationTokenRequest = request.decode_as(version)?;
    let response = match describe(&services, &request, &requested) {
        Ok(tokens) => DescribeDelegationTokenResponse::default().with_tokens(tokens),
        Err(error) => DescribeDelegationTokenResponse::default().with_error_code(error.code()),
    };
    request.reply_as(&response, version, API.is_flexible(request.version))
}

fn describe(
    services: &AdminServices,
    request: &Request,
    requested: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ResponseError> {
    let (principal, config) = token::requester(services, request)?;
    let owners = requested.owners.as_ref().map(|owners| {
        let owner = |owner: &DescribeDelegationTokenOwner| {
            format!("{}:{}", owner.principal_type.as_str(), owner.principal_name.as_str())
        };
        owners.iter().map(owner).collect::<HashSet<String>>()
    });
    let access = request.access(&services.authorizer);
    let image = services.metadata.image();
    let shown = image.tokens().iter().filter(|token| {
        let may_describe = || access.may_describe_token(&token.record.token_id, &token.record.owner);
        token.is_shown(&principal, owners.as_ref(), may_describe)
    });
    Ok(shown.map(|token| described(token, &config.secret, request.version)).collect())
}

fn described(token: &DelegationToken, secret: &Secret, version: i16) -> DescribedDelegationToken {
    let record = &token.record;
    let renewer = |renewer: &String| {
        let (kind, name) = token::parts(renewer);
        DescribedDelegationTokenRenewer::default().with_principal_type(kind).with_principal_name(name)
    };
    let (kind, name) = token::parts(&record.owner);
    let described = DescribedDelegationToken::default()
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp(record.issue_timestamp)
        .with_expiry_timestamp(record.expiration_timestamp)
        .with_max_timestamp(record.max_timestamp)
        .with_token_id(StrBytes::from_string(record.token_id.clone()))
        .with_hmac(token_hmac(secret, &record.token_id).into())
        .with_renewers(record.renewers.iter().map(renewer).collect());
    if version < 3 {
        return described;
    }
    let (kind, name) = token::parts(&record.requester);
    described.with_token_requester_principal_type(kind).with_token_requester_principal_name(name)
}
