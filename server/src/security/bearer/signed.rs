//! Validates the claims of a token with a verified signature, by the rules of Kafka's
//! `OAuthBearerValidatorCallbackHandler` and its JWT library.

use thalweg_config::SignedRules;
use thalweg_net::token::Token;

use super::{Refusal, TokenIdentity};

/// Validates the claims of a signed token, and returns its identity.
///
/// # Errors
/// [`Refusal`].
pub(super) fn validate(
    token: &Token<'_>,
    rules: &SignedRules,
    now_ms: i64,
) -> Result<TokenIdentity, Refusal> {
    let until_ms = valid_until(token, rules, now_ms)?;
    check_audience(token, rules)?;
    if let Some(expected) = &rules.issuer
        && token.text("iss")? != Some(expected)
    {
        return Err("the token issuer (iss) does not match sasl.oauthbearer.expected.issuer".into());
    }
    // The `sub` claim is required even if another claim names the principal.
    token.text("sub")?.ok_or("the token has no subject claim (sub)")?;
    check_scopes(token, &rules.scope)?;
    let user = token.text(&rules.principal)?.map(str::trim).filter(|user| !user.is_empty());
    let user =
        user.ok_or_else(|| format!("the token's principal claim {} is missing or empty", rules.principal))?;
    Ok(TokenIdentity { user: user.to_owned(), until_ms })
}

/// Validates the time claims and returns the expiry time. Like Kafka's JWT library, it computes in whole seconds.
fn valid_until(token: &Token<'_>, rules: &SignedRules, now_ms: i64) -> Result<i64, Refusal> {
    let (now, skew) = (now_ms / 1000, rules.clock_skew.as_secs() as i64);
    let seconds = |name| Ok::<_, Refusal>(token.seconds(name)?.map(|seconds| seconds as i64));
    let expires = seconds("exp")?.filter(|seconds| *seconds >= 0);
    let expires = expires.ok_or("the token has no valid expiration time (exp)")?;
    let issued = seconds("iat")?.filter(|seconds| *seconds >= 0);
    let issued = issued.ok_or("the token has no valid issue time (iat)")?;
    let begins = seconds("nbf")?;
    if now - skew >= expires {
        return Err("the token has expired (exp)".into());
    }
    if begins.is_some_and(|begins| now.saturating_add(skew) < begins) {
        return Err("the token is not valid yet (nbf); check the clocks".into());
    }
    if expires < issued || begins.is_some_and(|begins| expires < begins) {
        return Err("the token expires before it becomes valid (exp, iat, nbf)".into());
    }
    // A token that only the skew lets in lasts as long as the skew. Otherwise its client would log in without a pause.
    let until = if now < expires { expires } else { expires.saturating_add(skew) };
    Ok(until.saturating_mul(1000))
}

fn check_audience(token: &Token<'_>, rules: &SignedRules) -> Result<(), Refusal> {
    if rules.audiences.is_empty() {
        return Ok(());
    }
    let audiences = token.texts("aud").ok_or("the token's audience claim (aud) is malformed")?;
    match audiences.iter().any(|one| rules.audiences.iter().any(|expected| expected == one)) {
        true => Ok(()),
        false => Err("the token audience (aud) does not match sasl.oauthbearer.expected.audience".into()),
    }
}

fn check_scopes(token: &Token<'_>, claim: &str) -> Result<(), Refusal> {
    let mut scopes = token.texts(claim).unwrap_or_default();
    scopes.iter_mut().for_each(|scope| *scope = scope.trim());
    scopes.sort_unstable();
    match scopes.contains(&"") || scopes.windows(2).any(|two| two[0] == two[1]) {
        true => Err(format!("the token's claim {claim} contains an empty or duplicate scope").into()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};
    use thalweg_security::location::Location;

    use super::*;
    use thalweg_config::KeySource;
    use thalweg_net::token::written;

    fn rules(audiences: &[&str], issuer: Option<&str>) -> SignedRules {
        let keys = KeySource {
            location: Location::File("/keys".into()),
            truststore: None,
            refresh: Duration::ZERO,
            retry_backoff: Duration::ZERO,
            retry_backoff_max: Duration::ZERO,
        };
        SignedRules {
            keys,
            audiences: audiences.iter().map(|one| (*one).to_owned()).collect(),
            issuer: issuer.map(str::to_owned),
            principal: "sub".to_owned(),
            scope: "scope".to_owned(),
            clock_skew: Duration::from_secs(30),
        }
    }

    /// Validates a token at second 1000. `claims` override those of a valid token.
    fn validated(rules: &SignedRules, claims: Value) -> Result<TokenIdentity, Refusal> {
        let mut all = json!({"sub": "al", "iat": 900, "exp": 1100});
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let token = written(&json!({"alg": "RS256"}), &all) + ".";
        validate(&Token::parse(&token).ok().unwrap(), rules, 1_000_999)
    }

    #[test]
    fn only_a_currently_valid_token_is_accepted() {
        let any = rules(&[], None);
        assert_eq!(
            validated(&any, json!({})),
            Ok(TokenIdentity { user: "al".to_owned(), until_ms: 1_100_000 })
        );
        assert_eq!(validated(&any, json!({"exp": 990})).unwrap().until_ms, 1_020_000, "within the skew");
        assert!(validated(&any, json!({"exp": 971, "nbf": 1030})).is_err(), "it ends before it begins");
        for good in
            [json!({"exp": 971}), json!({"nbf": 1030}), json!({"scope": "a b"}), json!({"scope": ["a", "b"]})]
        {
            assert!(validated(&any, good.clone()).is_ok(), "{good}");
        }
        for wrong in [
            json!({"exp": 970}),
            json!({"exp": null}),
            json!({"exp": "1100"}),
            json!({"iat": null}),
            json!({"iat": 1101}),
            json!({"nbf": 1031}),
            json!({"sub": null}),
            json!({"sub": " "}),
            json!({"scope": ["a", "a "]}),
            json!({"scope": ""}),
        ] {
            assert!(validated(&any, wrong.clone()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_a_token_intended_for_this_broker_is_accepted() {
        let (any, ours, theirs) = (rules(&[], None), rules(&["kafka", "logs"], None), rules(&[], Some("us")));
        assert!(
            validated(&ours, json!({"aud": ["web", "kafka"]})).is_ok()
                && validated(&ours, json!({"aud": "logs"})).is_ok()
        );
        for wrong in [json!({}), json!({"aud": "web"}), json!({"aud": []}), json!({"aud": 1})] {
            assert!(validated(&ours, wrong.clone()).is_err(), "{wrong}");
        }
        assert!(validated(&any, json!({"aud": "kafka"})).is_ok(), "the check is waived");
        assert!(validated(&theirs, json!({"iss": "us"})).is_ok());
        assert!(
            validated(&theirs, json!({})).is_err() && validated(&theirs, json!({"iss": "them"})).is_err()
        );
    }

    #[test]
    fn another_claim_may_name_the_principal() {
        let rules = SignedRules { principal: "client_id".to_owned(), ..rules(&[], None) };
        assert_eq!(validated(&rules, json!({"client_id": " app"})).unwrap().user, "app");
        assert!(validated(&rules, json!({})).is_err());
        assert!(validated(&rules, json!({"client_id": "app", "sub": null})).is_err());
    }
}
