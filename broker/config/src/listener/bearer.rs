//! Validation rules for SASL/OAUTHBEARER tokens: `sasl.oauthbearer.*`, or the options of Kafka's validator of unsecured tokens.

use std::time::Duration;

use thalweg_security::Mechanism;
use thalweg_security::jaas::{self, LoginOptions};
use thalweg_security::keystore::Store;
use thalweg_security::location::Location;

use crate::error::ConfigError;
use crate::keys::value::{Value, items};
use crate::listener::security::{OfListener, conflict};

const ME: Mechanism = Mechanism::OAuthBearer;
const HANDLER: &str = "sasl.server.callback.handler.class";
/// Kafka's handler for signed tokens.
const SIGNED: &str =
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler";
/// The class name of the handler for signed tokens in Kafka 3.4 and later.
const SIGNED_LATER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
/// Kafka's handler for unsigned tokens. Kafka uses it by default; here it must be named.
const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
const KEY_SET: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// Which tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenRules {
    Unsecured(UnsecuredRules),
    Signed(SignedRules),
}

/// The validation rules for unsigned tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsecuredRules {
    /// The name of the claim that holds the principal.
    pub principal: String,
    pub scope: String,
    pub scopes_required: Vec<String>,
    pub clock_skew: Duration,
}

/// The validation rules for signed tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedRules {
    pub keys: KeySource,
    /// The token must name one of these audiences. If the list is empty, the claim is not checked.
    pub audiences: Vec<String>,
    /// The token must name this issuer. Without one, the claim is not checked.
    pub issuer: Option<String>,
    /// The name of the claim that holds the principal.
    pub principal: String,
    pub scope: String,
    pub clock_skew: Duration,
}

/// The location of the JSON Web Key Set, and how often it is reloaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySource {
    pub location: Location,
    /// The truststore for an HTTPS endpoint; None for the system's certificate authorities.
    pub truststore: Option<Store>,
    pub refresh: Duration,
    pub retry_backoff: Duration,
    pub retry_backoff_max: Duration,
}

impl OfListener<'_> {
    /// Rejects a Kafka callback handler that is configured for a mechanism that it does not support.
    pub(crate) fn check_handler(&self, mechanism: Mechanism) -> Result<(), ConfigError> {
        let key = format!("{}.{HANDLER}", mechanism.name().to_lowercase());
        let package = match mechanism {
            Mechanism::Plain => ".plain.",
            Mechanism::OAuthBearer => ".oauthbearer.",
            _ => ".scram.",
        };
        match self.own(&key).filter(|class| !class.is_empty() && !class.contains(package)) {
            None => Ok(()),
            Some(class) => Err(conflict(format!(
                "{}{key}={class} is not a handler for {}; remove the setting",
                self.prefix,
                mechanism.name()
            ))),
        }
    }

    /// Tokens must be signed, unless the handler for unsigned ones is named. So no forgotten line admits them.
    pub(crate) fn token_rules(&self, listener: &str) -> Result<TokenRules, ConfigError> {
        let options = self.bearer_options(listener)?.unwrap_or_default();
        let own = format!("{}oauthbearer.", self.prefix);
        match (self.of_mechanism(ME, HANDLER)?.as_deref(), self.of_mechanism(ME, KEY_SET)?) {
            // A key set with a wider scope than the handler is meant for other listeners.
            (Some(UNSECURED), _) if self.specificity(KEY_SET) >= self.specificity(HANDLER) => {
                Err(conflict(format!(
                    "listener {listener}: {HANDLER}={UNSECURED} accepts unsigned tokens, and would ignore {KEY_SET}. \
                     Remove one of the two"
                )))
            }
            (Some(UNSECURED), _) => unsecured_rules(&options)
                .map(TokenRules::Unsecured)
                .map_err(|why| conflict(format!("listener {listener}, sasl.jaas.config: {why}"))),
            (Some(SIGNED | SIGNED_LATER), _) | (_, Some(_)) => {
                self.signed_rules(listener, &options).map(TokenRules::Signed)
            }
            (_, None) => Err(conflict(format!(
                "listener {listener}: OAUTHBEARER needs the keys that sign the tokens. Add {KEY_SET}=URL. For a test \
                 with unsigned tokens, where any client can claim any identity, add {own}{HANDLER}={UNSECURED}"
            ))),
        }
    }

    /// How narrowly `name` is set: 0 for the broker, 1 for this listener, 2 for its mechanism. None if it is not set.
    fn specificity(&self, name: &str) -> Option<usize> {
        let prefixes = [String::new(), self.prefix.clone(), format!("{}oauthbearer.", self.prefix)];
        prefixes.iter().rposition(|prefix| {
            self.reader.raw(&format!("{prefix}{name}")).is_some_and(|value| !value.trim().is_empty())
        })
    }

    /// The options of the listener's OAUTHBEARER login module, if any. A JAAS setting for all mechanisms may
    /// hold other modules.
    pub(crate) fn bearer_options(&self, listener: &str) -> Result<Option<LoginOptions>, ConfigError> {
        let own =
            self.login_modules(listener, ME)?.into_iter().find(|module| module.class == jaas::OAUTHBEARER);
        Ok(own.map(|module| module.options))
    }

    fn signed_rules(&self, listener: &str, options: &LoginOptions) -> Result<SignedRules, ConfigError> {
        let url = self.of_mechanism(ME, KEY_SET)?.ok_or_else(|| {
            conflict(format!(
                "listener {listener}: {KEY_SET} is not set; set it to the URL of the keys that sign the tokens"
            ))
        })?;
        let location = Location::parse(&url)
            .map_err(|why| conflict(format!("listener {listener}: {KEY_SET}: {why}")))?;
        let truststore = thalweg_security::client::truststore(options)
            .map_err(|why| conflict(format!("listener {listener}, sasl.jaas.config: {why}")))?;
        let millis = |name| Ok::<_, ConfigError>(Duration::from_millis(self.number_of_mechanism(ME, name)?));
        let claim = |name: &str| Ok::<_, ConfigError>(self.of_mechanism(ME, name)?.unwrap_or_default());
        let (audiences, issuer) = self.expected_claims(listener)?;
        Ok(SignedRules {
            keys: KeySource {
                location,
                truststore,
                refresh: millis("sasl.oauthbearer.jwks.endpoint.refresh.ms")?,
                retry_backoff: millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms")?,
                retry_backoff_max: millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms")?,
            },
            audiences,
            issuer,
            principal: claim("sasl.oauthbearer.sub.claim.name")?,
            scope: claim("sasl.oauthbearer.scope.claim.name")?,
            clock_skew: Duration::from_secs(
                self.number_of_mechanism(ME, "sasl.oauthbearer.clock.skew.seconds")?,
            ),
        })
    }

    /// The expected audiences and issuer. A provider signs for many applications and tenants with the same keys, so each
    /// is required unless `sasl.oauthbearer.allow.unverified.CLAIM` waives it.
    fn expected_claims(&self, listener: &str) -> Result<(Vec<String>, Option<String>), ConfigError> {
        let audiences =
            items(&self.of_mechanism(ME, "sasl.oauthbearer.expected.audience")?.unwrap_or_default());
        let issuer = self.of_mechanism(ME, "sasl.oauthbearer.expected.issuer")?;
        let mut fixes = Vec::new();
        for (claim, short, is_set) in
            [("issuer", "iss", issuer.is_some()), ("audience", "aud", !audiences.is_empty())]
        {
            let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
            if !is_set && self.value_of_mechanism(ME, &waiver)? != Value::Boolean(true) {
                fixes.push(format!(
                    "Add sasl.oauthbearer.expected.{claim}=VALUE with the claim {short} of your tokens, or \
                     {waiver}=true to accept any {claim}"
                ));
            }
        }
        if fixes.is_empty() {
            return Ok((audiences, issuer));
        }
        Err(conflict(format!(
            "listener {listener} would accept tokens that the provider has signed for others. {}",
            fixes.join(". ")
        )))
    }

    /// A setting of one mechanism. It is looked up with the prefix `listener.name.NAME.MECHANISM.`, then the listener's prefix, then
    /// none.
    pub(crate) fn of_mechanism(
        &self,
        mechanism: Mechanism,
        name: &str,
    ) -> Result<Option<String>, ConfigError> {
        let own = format!("{}{}.{name}", self.prefix, mechanism.name().to_lowercase());
        match self.reader.raw(&own).map(str::trim).filter(|own| !own.is_empty()) {
            Some(own) => Ok(Some(own.to_owned())),
            None => self.text(name),
        }
    }

    /// Like [`of_mechanism`](Self::of_mechanism), but returns the typed value of a key that has a default.
    pub(crate) fn value_of_mechanism(&self, mechanism: Mechanism, name: &str) -> Result<Value, ConfigError> {
        let text = self.of_mechanism(mechanism, name)?.unwrap_or_default();
        let Some(key) = crate::broker_key(name) else { unreachable!("{name} is not in the table of keys") };
        Ok(key.parse(&text)?)
    }

    /// Like [`value_of_mechanism`](Self::value_of_mechanism), for a numeric key. A negative value becomes 0.
    pub(crate) fn number_of_mechanism(&self, mechanism: Mechanism, name: &str) -> Result<u64, ConfigError> {
        match self.value_of_mechanism(mechanism, name)? {
            Value::Number(number) => Ok(u64::try_from(number).unwrap_or(0)),
            other => unreachable!("{name} is a number, not {other:?}"),
        }
    }
}

/// Reads the options as Kafka's `OAuthBearerUnsecuredValidatorCallbackHandler` does.
fn unsecured_rules(options: &LoginOptions) -> Result<UnsecuredRules, String> {
    let option = |name: &str| options.get(&format!("unsecuredValidator{name}")).map(|value| value.trim());
    let given = |name: &str| option(name).filter(|value| !value.is_empty());
    let skew_ms = given("AllowableClockSkewMs").unwrap_or("0");
    let is_scope =
        |scope: &&str| !scope.contains(['"', '\\']) && scope.bytes().all(|byte| byte.is_ascii_graphic());
    let scopes: Vec<&str> =
        given("RequiredScope").unwrap_or_default().split(' ').filter(|scope| !scope.is_empty()).collect();
    if let Some(wrong) = scopes.iter().find(|scope| !is_scope(scope)) {
        return Err(format!(
            "unsecuredValidatorRequiredScope has {}, which is not a valid scope",
            wrong.escape_debug()
        ));
    }
    Ok(UnsecuredRules {
        principal: given("PrincipalClaimName").unwrap_or("sub").to_owned(),
        scope: given("ScopeClaimName").unwrap_or("scope").to_owned(),
        scopes_required: scopes.into_iter().map(str::to_owned).collect(),
        clock_skew: skew_ms.parse::<u32>().map(|ms| Duration::from_millis(ms.into())).map_err(|error| {
            format!("unsecuredValidatorAllowableClockSkewMs={}: {error}", skew_ms.escape_debug())
        })?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    const LOGIN: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

    fn rules(settings: &[(&str, &str)]) -> Result<TokenRules, String> {
        let listener = [
            ("listeners", "A://127.0.0.1:9092"),
            ("listener.security.protocol.map", "A:SASL_PLAINTEXT"),
            ("inter.broker.listener.name", "A"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ];
        let settings = listener.into_iter().chain(settings.iter().copied()).collect();
        let (config, warnings) = resolve(settings, 1).map_err(|error| error.to_string())?;
        assert!(warnings.is_empty(), "{warnings:?}");
        Ok(config.listeners[0].sasl.clone().unwrap().tokens.unwrap())
    }

    const OWN_HANDLER: &str = "listener.name.a.oauthbearer.sasl.server.callback.handler.class";
    const URL: (&str, &str) = (KEY_SET, "http://login.example/keys");
    const ISSUER: (&str, &str) = ("sasl.oauthbearer.expected.issuer", "us");
    const AUDIENCE: (&str, &str) = ("sasl.oauthbearer.expected.audience", "kafka");

    #[test]
    fn a_key_set_alone_requires_signed_tokens() {
        let login = format!("{LOGIN} unsecuredLoginStringClaim_sub=unused;");
        let given = rules(&[("sasl.jaas.config", &login), URL, ISSUER, AUDIENCE]);
        assert!(matches!(given, Ok(TokenRules::Signed(_))), "{given:?}");
    }

    #[test]
    fn the_handler_for_unsigned_tokens_overrules_only_a_key_set_of_a_wider_scope() {
        assert!(matches!(rules(&[(OWN_HANDLER, UNSECURED), URL]), Ok(TokenRules::Unsecured(_))));
        let own_url = (&*format!("listener.name.a.{KEY_SET}"), URL.1);
        for url in [URL, own_url] {
            assert!(rules(&[(HANDLER, UNSECURED), url]).unwrap_err().contains("would ignore"));
        }
    }

    #[test]
    fn the_issuer_and_the_audience_are_required_unless_waived() {
        let named = |settings: &[(&str, &str)]| {
            let error = rules(&[&[URL], settings].concat()).err().unwrap_or_default();
            [ISSUER.0, AUDIENCE.0].map(|key| error.contains(key))
        };
        assert_eq!(named(&[]), [true, true]);
        assert_eq!(named(&[AUDIENCE]), [true, false]);
        assert_eq!(named(&[ISSUER, (AUDIENCE.0, ",")]), [false, true]);
        assert!(rules(&[URL, AUDIENCE, ("sasl.oauthbearer.allow.unverified.issuer", "true")]).is_ok());
        assert!(rules(&[URL, ISSUER, ("sasl.oauthbearer.allow.unverified.audience", "true")]).is_ok());
    }

    #[test]
    fn unsecured_tokens_must_be_enabled_explicitly() {
        let login = format!(
            "{LOGIN} unsecuredValidatorRequiredScope=\"a b\" unsecuredValidatorAllowableClockSkewMs=5;"
        );
        let login = ("listener.name.a.oauthbearer.sasl.jaas.config", login.as_str());
        let error = rules(&[login]).unwrap_err();
        assert!(error.contains(KEY_SET) && error.ends_with(&format!("{OWN_HANDLER}={UNSECURED}")), "{error}");
        let given = rules(&[login, (OWN_HANDLER, UNSECURED)]);
        let Ok(TokenRules::Unsecured(given)) = given else { panic!("{given:?}") };
        assert_eq!(
            (given.principal.as_str(), given.scopes_required),
            ("sub", vec!["a".to_owned(), "b".to_owned()])
        );
        assert_eq!(given.clock_skew, Duration::from_millis(5));
        let wrong = format!("{LOGIN} unsecuredValidatorAllowableClockSkewMs=-1;");
        let error = rules(&[("sasl.jaas.config", &wrong), (OWN_HANDLER, UNSECURED)]).unwrap_err();
        assert!(error.contains("ClockSkewMs"), "{error}");
    }

    #[test]
    fn a_listener_has_its_own_rules_for_signed_tokens() {
        let handler = (OWN_HANDLER, SIGNED);
        assert!(rules(&[handler]).unwrap_err().contains(KEY_SET));
        let given = rules(&[
            handler,
            URL,
            ISSUER,
            AUDIENCE,
            ("listener.name.a.sasl.oauthbearer.expected.audience", "a, b,"),
            ("listener.name.a.oauthbearer.sasl.oauthbearer.clock.skew.seconds", "7"),
        ]);
        let Ok(TokenRules::Signed(given)) = given else { panic!("{given:?}") };
        assert_eq!(
            (given.audiences, given.clock_skew),
            (vec!["a".to_owned(), "b".to_owned()], Duration::from_secs(7))
        );
        assert_eq!(
            (given.principal.as_str(), given.scope.as_str(), given.issuer.as_deref()),
            ("sub", "scope", Some("us"))
        );
        assert_eq!(given.keys.refresh, Duration::from_secs(3600));
    }

    #[test]
    fn third_party_classes_are_rejected() {
        let error = rules(&[("sasl.server.callback.handler.class", "com.example.Handler")]).unwrap_err();
        assert!(
            error.contains("com.example.Handler") && error.contains("Java classes cannot be loaded"),
            "{error}"
        );
    }
}
