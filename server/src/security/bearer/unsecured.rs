//! Validates unsigned tokens, by the rules of Kafka's `OAuthBearerUnsecuredValidatorCallbackHandler`. They are for
//! development only: any client can claim any identity.

use thalweg_config::UnsecuredRules;
use thalweg_net::token::Token;

use super::{Refusal, TokenIdentity};

/// Validates the claims of an unsigned token, and returns its identity.
///
/// # Errors
/// [`Refusal`].
pub(super) fn validate(
    token: &Token<'_>,
    rules: &UnsecuredRules,
    now_ms: i64,
) -> Result<TokenIdentity, Refusal> {
    if token.algorithm() != "none" || !token.signature.is_empty() {
        return Err(
            "the token is signed, but this listener accepts only unsecured tokens; see sasl.server.callback.handler.class".into()
        );
    }
    let user = token.text(&rules.principal)?.filter(|user| !user.trim().is_empty());
    let user =
        user.ok_or_else(|| format!("the token's principal claim {} is missing or empty", rules.principal))?;
    let (now, skew) = (now_ms as f64, rules.clock_skew.as_millis() as f64);
    let expires = token.seconds("exp")?.ok_or("the token has no valid expiration time (exp)")? * 1000.0;
    let issued = token.seconds("iat")?.map(|seconds| seconds * 1000.0);
    if issued.is_some_and(|issued| issued > now + skew) {
        return Err("the token's issue time (iat) is in the future; check the clocks".into());
    }
    if now - skew >= expires {
        return Err("the token has expired (exp)".into());
    }
    if issued.is_some_and(|issued| expires <= issued) {
        return Err("the token expires no later than it was issued (exp, iat)".into());
    }
    let scopes = token
        .texts(&rules.scope)
        .ok_or_else(|| format!("the token's scope claim {} is malformed", rules.scope))?;
    if rules.scopes_required.iter().any(|required| !scopes.iter().any(|scope| scope.trim() == required)) {
        let required = format!("[{}]", rules.scopes_required.join(", "));
        let why = format!(
            "the token lacks one of the required scopes {required} (unsecuredValidatorRequiredScope)"
        );
        return Err(Refusal { scope: Some(required), ..why.into() });
    }
    Ok(TokenIdentity { user: user.to_owned(), until_ms: expires.round() as i64 })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use thalweg_net::token::written;

    const NOW_MS: i64 = 1_000_000;

    fn validate_with(scopes: &[&str], claims: &Value) -> Result<TokenIdentity, String> {
        let rules = UnsecuredRules {
            principal: "sub".to_owned(),
            scope: "scope".to_owned(),
            scopes_required: scopes.iter().map(|scope| (*scope).to_owned()).collect(),
            clock_skew: Duration::from_secs(2),
        };
        let token = written(&json!({"alg": "none"}), claims) + ".";
        validate(&Token::parse(&token).ok().unwrap(), &rules, NOW_MS)
            .map_err(|refusal| refusal.server_message())
    }

    const INVALID: &str = r#"{"status":"invalid_token"}"#;

    #[test]
    fn time_claims_are_validated_as_in_kafka() {
        let until = |exp: f64, iat: f64| validate_with(&[], &json!({"sub": "al", "exp": exp, "iat": iat}));
        assert_eq!(until(1001.5, 999.0), Ok(TokenIdentity { user: "al".to_owned(), until_ms: 1_001_500 }));
        assert!(until(998.1, 990.0).is_ok(), "within the skew of the clocks");
        for (exp, iat) in [(998.0, 990.0), (2000.0, 1002.1), (1001.0, 1001.0)] {
            assert_eq!(until(exp, iat), Err(INVALID.to_owned()), "exp {exp}, iat {iat}");
        }
    }

    #[test]
    fn the_error_names_the_missing_scope() {
        let validated =
            |scope: Value| validate_with(&["a", "b"], &json!({"sub": "al", "exp": 2000, "scope": scope}));
        assert!(validated(json!(["b", " a", "c"])).is_ok());
        let lacks = Err(r#"{"status":"insufficient_scope", "scope":"[a, b]"}"#.to_owned());
        assert_eq!(validated(json!(["a"])), lacks);
        assert_eq!(validated(json!("a b")), lacks, "a text is one scope");
    }

    #[test]
    fn a_token_without_a_principal_or_with_a_signature_is_refused() {
        for claims in [
            json!({}),
            json!({"sub": "al"}),
            json!({"sub": " ", "exp": 2000}),
            json!({"sub": 1, "exp": 2000}),
        ] {
            assert_eq!(validate_with(&[], &claims), Err(INVALID.to_owned()), "{claims}");
        }
    }
}
