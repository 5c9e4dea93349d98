//! SASL/OAUTHBEARER (RFC 7628, KIP-255, KIP-768): the client authenticates with a token from an identity provider.
//!
//! ```text
//! message -> token -> unsecured, or signed with a key of the ring -> principal and expiry time
//! ```
//!
//! The reason for a rejection is logged; as in Kafka, the client learns only that its token is invalid. A token is a
//! secret while it is valid, and is never logged.

mod message;
mod signed;
mod unsecured;

use message::Message;
use thalweg_config::TokenRules;
use thalweg_net::token::{KeyRing, Token, key};
use thalweg_security::Denied;

use super::User;

/// The identity that a valid token proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenIdentity {
    pub user: User,
    /// The expiry time, in wall-clock milliseconds.
    pub until_ms: i64,
}

/// The rejection of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The reason, which is logged and not sent to the client.
    pub why: String,
    /// The user that the token claims, unverified. Empty if it cannot be read.
    pub user: User,
    /// The scope that the token lacks, if that is the reason.
    scope: Option<String>,
}

impl Refusal {
    /// The error message for the client, in Kafka's format.
    pub(crate) fn server_message(&self) -> String {
        match &self.scope {
            Some(scope) => format!("{{\"status\":\"insufficient_scope\", \"scope\":\"{scope}\"}}"),
            None => "{\"status\":\"invalid_token\"}".to_owned(),
        }
    }
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal { why, user: User::new(), scope: None }
    }
}

impl From<&str> for Refusal {
    fn from(why: &str) -> Refusal {
        Refusal::from(why.to_owned())
    }
}

/// Validates a client's first message at `now_ms`. `keys` is present if the rules require a signature.
///
/// # Errors
/// [`Denied`] if the message violates the mechanism. A rejected token is not an error yet: the client is informed, and
/// sends one more message.
pub(crate) fn validate(
    message: &[u8],
    rules: &TokenRules,
    keys: Option<&KeyRing>,
    now_ms: i64,
) -> Result<Result<TokenIdentity, Refusal>, Denied> {
    let message = Message::parse(message).ok_or(Denied::Credentials("OAUTHBEARER"))?;
    let identity = Token::parse(message.token).map_err(Refusal::from).and_then(|token| {
        let (claim, identity) = match (rules, keys) {
            (TokenRules::Unsecured(rules), _) => {
                (&rules.principal, unsecured::validate(&token, rules, now_ms))
            }
            (TokenRules::Signed(rules), Some(keys)) => {
                let verified = keys.verify(&token).map_err(Refusal::from);
                (&rules.principal, verified.and_then(|()| signed::validate(&token, rules, now_ms)))
            }
            (TokenRules::Signed(rules), None) => (&rules.principal, Err("no JWKS keys are loaded".into())),
        };
        let user = || token.text(claim).ok().flatten().unwrap_or_default().to_owned();
        identity.map_err(|refusal| Refusal { user: user(), ..refusal })
    });
    if let Ok(identity) = &identity
        && !["", identity.user.as_str()].contains(&message.authorization.as_str())
    {
        return Err(Denied::Malformed(
            "Client requested an authorization id that is different from the token's principal name",
        ));
    }
    Ok(identity)
}

/// For the fuzz target: parses arbitrary bytes as a client's message and as a key set.
pub(super) fn parse(bytes: &[u8]) {
    use thalweg_config::UnsecuredRules;
    let rules = UnsecuredRules {
        principal: "sub".to_owned(),
        scope: "scope".to_owned(),
        scopes_required: vec!["s".to_owned()],
        clock_skew: std::time::Duration::ZERO,
    };
    let rules = TokenRules::Unsecured(rules);
    let _validated = validate(bytes, &rules, None, 0);
    let _validated = validate(&[b"n,,\x01auth=Bearer ", bytes, b"\x01\x01"].concat(), &rules, None, 0);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _keys = key::parse_set(text);
    let ours = key::parse_set(A_KEY).unwrap_or_default();
    if let Ok(token) = Token::parse(text) {
        assert!(!ours.keys.iter().any(|key| key.has_signed(&token)), "no input can be signed with this key");
    }
}

/// The generator point of P-256.
const A_KEY: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","x":"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY","y":"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}"#;

#[cfg(test)]
mod tests {
    use super::*;

    fn error_json(refusal: Refusal) -> serde_json::Value {
        serde_json::from_str(&refusal.server_message()).unwrap()
    }

    #[test]
    fn the_error_for_the_client_is_json_without_the_reason() {
        assert!(key::parse_set(A_KEY).is_ok());
        assert_eq!(error_json("it was signed by eve".into()), serde_json::json!({"status": "invalid_token"}));
        let lacks = Refusal { scope: Some("[read, write]".to_owned()), .."".into() };
        assert_eq!(
            error_json(lacks),
            serde_json::json!({"status": "insufficient_scope", "scope": "[read, write]"})
        );
    }
}
