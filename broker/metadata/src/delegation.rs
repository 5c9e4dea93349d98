//! Delegation tokens (KIP-48): an authenticated client gets a secret with which others act in its name for a limited time.
//!
//! A token's HMAC is computed from its id and the broker's secret key, and is never stored. It is the password of a SCRAM login
//! whose user name is the token id. This module validates token requests; the tokens are in the metadata image.

use std::collections::HashSet;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use rpds::RedBlackTreeMapSync;
use thalweg_config::{DelegationConfig, Mechanism, Secret};
use thalweg_engine_core::format::metadata_record::{
    DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord,
};
use thalweg_runtime::occupancy::Occupancy;
use thalweg_security::scram::{Credential, salted_password};

use crate::bounds::{DELEGATION_TOKENS_MAX, TOKEN_RENEWERS_MAX};
use crate::error::ChangeError;

/// Why a token request failed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("the delegation token does not exist")]
    NotFound,
    #[error("the client is neither the owner nor a renewer of the delegation token")]
    OwnerMismatch,
    #[error("the delegation token has expired")]
    Expired,
    #[error("there are too many delegation tokens, or this one has more than {TOKEN_RENEWERS_MAX} renewers")]
    TooMany,
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// A token and its SCRAM credentials.
pub struct DelegationToken {
    pub record: DelegationTokenRecord,
    /// The credential for each SCRAM mechanism. It is computed at the first login, because that takes milliseconds.
    credentials: [OnceLock<Credential>; 2],
}

impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.record, f)
    }
}

impl From<DelegationTokenRecord> for DelegationToken {
    fn from(record: DelegationTokenRecord) -> DelegationToken {
        DelegationToken { record, credentials: Default::default() }
    }
}

impl DelegationToken {
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.record.max_timestamp < now_ms || self.record.expiration_timestamp < now_ms
    }

    /// The credential that a SCRAM login with this token is verified against.
    pub fn credential(&self, secret: &Secret, mechanism: Mechanism) -> &Credential {
        const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);
        self.credentials[usize::from(mechanism == Mechanism::ScramSha512)].get_or_init(|| {
            let id = &self.record.token_id;
            // The salt is unpredictable, and different for each token.
            let salt = token_hmac(secret, &format!("salt of {id}"))[..16].to_vec();
            let password = STANDARD.encode(token_hmac(secret, id));
            let salted = salted_password(mechanism, password.as_bytes(), &salt, ITERATIONS);
            Credential::new(mechanism, salt, &salted, ITERATIONS.get())
        })
    }

    fn is_for(&self, principal: &str) -> bool {
        self.record.owner == principal || self.record.renewers.iter().any(|renewer| renewer == principal)
    }

    /// Whether `principal` may see this token and it matches the `owners` filter. Its requester sees it too (KIP-373).
    pub fn is_shown(
        &self,
        principal: &str,
        owners: Option<&HashSet<String>>,
        may_describe: impl FnOnce() -> bool,
    ) -> bool {
        owners.is_none_or(|owners| principals(&self.record).any(|named| owners.contains(named)))
            && (principals(&self.record).any(|named| named == principal) || may_describe())
    }
}

/// All tokens, by id. Copies share what they have in common.
#[derive(Debug, Clone, Default)]
pub struct Tokens(RedBlackTreeMapSync<String, DelegationToken>);

impl Tokens {
    pub fn get(&self, id: &str) -> Option<&DelegationToken> {
        self.0.get(id)
    }

    /// The token whose HMAC is `shown`.
    pub fn find(&self, secret: &Secret, shown: &[u8]) -> Option<&DelegationToken> {
        self.iter()
            .find(|token| thalweg_security::is_same(&token_hmac(secret, &token.record.token_id), shown))
    }

    pub fn iter(&self) -> impl Iterator<Item = &DelegationToken> {
        self.0.values()
    }

    pub(crate) fn set(&mut self, record: &DelegationTokenRecord) {
        self.0.insert_mut(record.token_id.clone(), DelegationToken::from(record.clone()));
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.0.remove_mut(id);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.iter().map(|token| token.record.clone().into())
    }
}

fn principals(record: &DelegationTokenRecord) -> impl Iterator<Item = &String> {
    [&record.owner, &record.requester].into_iter().chain(&record.renewers)
}

/// The HMAC of the token with this id, as Kafka computes it.
pub fn token_hmac(secret: &Secret, id: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, secret.0.as_bytes()), id.as_bytes()).as_ref().to_vec()
}

/// A request for a new token.
pub struct TokenRequest {
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    /// A value that is not positive means the maximum lifetime.
    pub lifetime_ms: i64,
}

/// Creates a token, whose id is derived from `random`.
pub fn create(
    wanted: TokenRequest,
    config: &DelegationConfig,
    random: [u8; 16],
    now_ms: i64,
) -> DelegationTokenRecord {
    let longest = config.lifetime_ms_max;
    let lifetime_ms = if wanted.lifetime_ms <= 0 { longest } else { wanted.lifetime_ms.min(longest) };
    let max_timestamp = now_ms.saturating_add(lifetime_ms);
    DelegationTokenRecord {
        owner: wanted.owner,
        requester: wanted.requester,
        renewers: wanted.renewers,
        issue_timestamp: now_ms,
        max_timestamp,
        expiration_timestamp: max_timestamp.min(now_ms.saturating_add(config.renewal_ms)),
        token_id: URL_SAFE_NO_PAD.encode(random),
    }
}

/// A change of a token's expiry, to this many milliseconds from now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryChange {
    /// A negative value means the default renewal period.
    Renew(i64),
    /// A negative value removes the token at once.
    Expire(i64),
}

/// Validates a renewal or expiry. Returns its record and the token's new expiry time.
///
/// # Errors
/// [`TokenError`].
pub fn change_expiry(
    tokens: &Tokens,
    config: &DelegationConfig,
    principal: &str,
    shown: &[u8],
    change: ExpiryChange,
    now_ms: i64,
) -> Result<(MetadataRecord, i64), TokenError> {
    let token = tokens.find(&config.secret, shown).ok_or(TokenError::NotFound)?;
    if !token.is_for(principal) {
        return Err(TokenError::OwnerMismatch);
    }
    if token.is_expired(now_ms) {
        return Err(TokenError::Expired);
    }
    let lasts_ms = match change {
        ExpiryChange::Expire(lasts_ms) if lasts_ms < 0 => {
            return Ok((removal(&token.record.token_id), now_ms));
        }
        ExpiryChange::Renew(lasts_ms) if lasts_ms < 0 => config.renewal_ms,
        ExpiryChange::Renew(lasts_ms) | ExpiryChange::Expire(lasts_ms) => lasts_ms,
    };
    let expiration_timestamp = token.record.max_timestamp.min(now_ms.saturating_add(lasts_ms));
    let record = DelegationTokenRecord { expiration_timestamp, ..token.record.clone() };
    Ok((record.into(), expiration_timestamp))
}

/// The record that removes the token with this id.
pub fn removal(id: &str) -> MetadataRecord {
    RemoveDelegationTokenRecord { token_id: id.to_owned() }.into()
}

/// Checks the limits for one more token.
///
/// # Errors
/// [`TokenError::TooMany`].
pub fn check_room(tokens: &Tokens, new: &DelegationTokenRecord) -> Result<(), TokenError> {
    let bytes = |record: &DelegationTokenRecord| principals(record).map(String::len).sum();
    let has_room = tokens.iter().count() < DELEGATION_TOKENS_MAX
        && new.renewers.len() <= TOKEN_RENEWERS_MAX
        && Occupancy::of(tokens.iter().map(|token| bytes(&token.record))).admit(bytes(new));
    if has_room { Ok(()) } else { Err(TokenError::TooMany) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn config() -> DelegationConfig {
        let secret = Secret("key".to_owned());
        DelegationConfig { secret, lifetime_ms_max: 1000, renewal_ms: 100, check_every: Duration::MAX }
    }

    fn made(lifetime_ms: i64) -> DelegationTokenRecord {
        let name = |name: &str| format!("User:{name}");
        let wanted = TokenRequest {
            owner: name("al"),
            requester: name("al"),
            renewers: vec![name("bo")],
            lifetime_ms,
        };
        create(wanted, &config(), [7; 16], NOW_MS)
    }

    #[test]
    fn a_token_has_the_requested_lifetime_up_to_the_maximum() {
        let times = |lifetime_ms| {
            let token = made(lifetime_ms);
            (token.expiration_timestamp - NOW_MS, token.max_timestamp - NOW_MS)
        };
        assert_eq!(
            [times(-1), times(50), times(500), times(5000)],
            [(100, 1000), (50, 50), (100, 500), (100, 1000)]
        );
    }

    #[test]
    fn only_the_owner_and_renewers_change_the_expiry() {
        let mut tokens = Tokens::default();
        let token = made(-1);
        tokens.set(&token);
        let shown = token_hmac(&config().secret, &token.token_id);
        let after = |who: &str, shown: &[u8], wanted, now_ms| {
            change_expiry(&tokens, &config(), who, shown, wanted, now_ms)
                .map(|(record, ends_ms)| (record, ends_ms - NOW_MS))
        };
        let ends = |who, wanted| after(who, &shown, wanted, NOW_MS + 10).map(|(_, ends_ms)| ends_ms);
        assert_eq!(ends("User:bo", ExpiryChange::Renew(-1)).ok(), Some(110));
        assert_eq!(ends("User:al", ExpiryChange::Renew(5000)).ok(), Some(1000));
        assert_eq!(ends("User:al", ExpiryChange::Expire(20)).ok(), Some(30));
        let removed = after("User:al", &shown, ExpiryChange::Expire(-1), NOW_MS).unwrap();
        assert_eq!(removed, (removal(&token.token_id), 0));
        assert!(matches!(ends("User:eve", ExpiryChange::Renew(-1)), Err(TokenError::OwnerMismatch)));
        assert!(matches!(
            after("User:al", b"other", ExpiryChange::Renew(-1), NOW_MS),
            Err(TokenError::NotFound)
        ));
        assert!(matches!(
            after("User:al", &shown, ExpiryChange::Renew(-1), NOW_MS + 101),
            Err(TokenError::Expired)
        ));
    }

    #[test]
    fn a_token_is_shown_only_if_it_matches_the_filter_and_is_authorized() {
        let token = DelegationToken::from(made(-1));
        let [al, cy] = ["User:al", "User:cy"].map(|owner| HashSet::from([owner.to_owned()]));
        assert!(token.is_shown("User:bo", None, || false) && token.is_shown("User:bo", Some(&al), || false));
        assert!(!token.is_shown("User:cy", None, || false) && token.is_shown("User:cy", None, || true));
        assert!(!token.is_shown("User:al", Some(&cy), || true));
    }

    #[test]
    fn the_requester_sees_a_token_of_another_owner() {
        let token =
            DelegationToken::from(DelegationTokenRecord { requester: "User:cy".to_owned(), ..made(-1) });
        assert!(token.is_shown("User:cy", None, || false) && !token.is_for("User:cy"));
    }
}
