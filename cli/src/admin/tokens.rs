//! Delegation tokens (KIP-48). Times are milliseconds since the epoch, and a period of -1 means the broker's default.

use std::fmt;

use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::{check_error, str_bytes};
use crate::client::{Client, ClientError, Target};

/// The first version of CreateDelegationToken that names an owner (KIP-373).
const OWNER_VERSION: i16 = 3;

/// `TYPE:NAME`, such as `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    pub kind: String,
    pub name: String,
}

impl Principal {
    pub fn new(kind: &str, name: &str) -> Principal {
        Principal { kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

/// A token. It has no `Debug`, because `hmac` is its password.
pub struct Token {
    pub id: String,
    pub hmac: Bytes,
    pub owner: Principal,
    pub renewers: Vec<Principal>,
    pub issued_ms: i64,
    pub expiry_ms: i64,
    pub max_ms: i64,
}

/// Creates a token for `owner`, or for the authenticated user.
///
/// # Errors
/// The error that the broker returns.
pub fn create(
    client: &mut Client,
    owner: Option<&Principal>,
    renewers: &[Principal],
    max_lifetime_ms: i64,
) -> Result<Token, ClientError> {
    if owner.is_some() && client.version_of::<CreateDelegationTokenRequest>(&Target::Any)? < OWNER_VERSION {
        let why = "The broker cannot create a token for another owner, which needs Kafka 3.3 or newer.";
        return Err(ClientError::Unusable(why.to_owned()));
    }
    let renewer = |one: &Principal| {
        CreatableRenewers::default()
            .with_principal_type(str_bytes(&one.kind))
            .with_principal_name(str_bytes(&one.name))
    };
    let request = |version| {
        let request = CreateDelegationTokenRequest::default()
            .with_renewers(renewers.iter().map(renewer).collect())
            .with_max_lifetime_ms(max_lifetime_ms);
        match version {
            OWNER_VERSION.. => request
                .with_owner_principal_type(owner.map(|owner| str_bytes(&owner.kind)))
                .with_owner_principal_name(owner.map(|owner| str_bytes(&owner.name))),
            _ => request,
        }
    };
    let created =
        client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None))?;
    Ok(Token {
        id: created.token_id.to_string(),
        hmac: created.hmac,
        owner: Principal::new(&created.principal_type, &created.principal_name),
        renewers: renewers.to_vec(),
        issued_ms: created.issue_timestamp_ms,
        expiry_ms: created.expiry_timestamp_ms,
        max_ms: created.max_timestamp_ms,
    })
}

/// Extends a token's validity, and returns its new expiry time.
///
/// # Errors
/// The error that the broker returns.
pub fn renew(client: &mut Client, hmac: &Bytes, period_ms: i64) -> Result<i64, ClientError> {
    let request =
        |_| RenewDelegationTokenRequest::default().with_hmac(hmac.clone()).with_renew_period_ms(period_ms);
    let renewed =
        client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None))?;
    Ok(renewed.expiry_timestamp_ms)
}

/// Makes a token expire after `period_ms`, or at once if that is negative. Returns its new expiry time.
///
/// # Errors
/// The error that the broker returns.
pub fn expire(client: &mut Client, hmac: &Bytes, period_ms: i64) -> Result<i64, ClientError> {
    let request = |_| {
        ExpireDelegationTokenRequest::default().with_hmac(hmac.clone()).with_expiry_time_period_ms(period_ms)
    };
    let expired =
        client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None))?;
    Ok(expired.expiry_timestamp_ms)
}

/// The tokens that the authenticated user may see: all, or those that one of `owners` owns or can renew.
///
/// # Errors
/// The error that the broker returns.
pub fn describe(client: &mut Client, owners: Option<&[Principal]>) -> Result<Vec<Token>, ClientError> {
    let owner = |one: &Principal| {
        DescribeDelegationTokenOwner::default()
            .with_principal_type(str_bytes(&one.kind))
            .with_principal_name(str_bytes(&one.name))
    };
    let request = |_| {
        DescribeDelegationTokenRequest::default()
            .with_owners(owners.map(|owners| owners.iter().map(owner).collect()))
    };
    let described =
        client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None))?;
    Ok(described.tokens.iter().map(token).collect())
}

fn token(described: &DescribedDelegationToken) -> Token {
    let renewers =
        described.renewers.iter().map(|one| Principal::new(&one.principal_type, &one.principal_name));
    Token {
        id: described.token_id.to_string(),
        hmac: described.hmac.clone(),
        owner: Principal::new(&described.principal_type, &described.principal_name),
        renewers: renewers.collect(),
        issued_ms: described.issue_timestamp,
        expiry_ms: described.expiry_timestamp,
        max_ms: described.max_timestamp,
    }
}
