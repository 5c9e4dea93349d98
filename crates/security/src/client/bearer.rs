//! Token sources for SASL/OAUTHBEARER (KIP-255, KIP-768): an unsecured token generated here, a file, or an
//! OAuth token endpoint. Each login gets a fresh token, and a file is read again each time. A client that
//! logs in often can reuse one token with [`TokenSource::token`] and [`TokenSource::holding`].

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use super::settings::{Given, SettingError, invalid};
use super::{AuthenticationFailure, authorities, truststore};
use crate::Secret;
use crate::jaas::LoginOptions;
use crate::keystore::Store;
use crate::location::{HttpTimeouts, Location};
use crate::trust::TrustStore;

/// The key that selects Kafka's handler for `sasl.oauthbearer.token.endpoint.url`. Without that handler,
/// tokens are unsecured.
const HANDLER: &str = "sasl.login.callback.handler.class";
const ENDPOINT_HANDLERS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
];
const URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Since Kafka 4.1, these settings take precedence over the options of the login module.
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";

/// Where a client's tokens come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSource {
    source: Source,
    /// The SASL extensions that are sent with the token.
    extensions: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// A token that was obtained earlier.
    Held(Secret),
    Unsecured {
        claims: Secret,
        lifetime: Duration,
    },
    File(Location),
    Server {
        location: Location,
        authorization: Secret,
        form: String,
        truststore: Option<Store>,
        timeouts: HttpTimeouts,
    },
}

impl TokenSource {
    /// The settings that configure a token source, in addition to the options of the login module.
    pub const KEYS: [&str; 7] = [
        HANDLER,
        URL,
        CLIENT_ID,
        CLIENT_SECRET,
        SCOPE,
        "sasl.login.connect.timeout.ms",
        "sasl.login.read.timeout.ms",
    ];

    /// Creates a token source from the settings of [`KEYS`](Self::KEYS) and a login module.
    ///
    /// # Errors
    /// If a setting is missing or unsupported. The error names it.
    pub fn new(
        properties: &BTreeMap<String, String>,
        options: &LoginOptions,
    ) -> Result<TokenSource, SettingError> {
        let given = Given(properties);
        given.check_classes()?;
        TokenSource::of(&given, options)
    }

    pub(super) fn of(given: &Given<'_>, options: &LoginOptions) -> Result<TokenSource, SettingError> {
        let asks = given.text(HANDLER).is_some_and(|class| ENDPOINT_HANDLERS.contains(&class));
        let prefix = if asks { "extension_" } else { "unsecuredLoginExtension_" };
        let extension =
            |(name, value): (&String, &String)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()));
        let source = if asks { Source::elsewhere(given, options)? } else { Source::unsecured(options)? };
        Ok(TokenSource { source, extensions: options.iter().filter_map(extension).collect() })
    }

    /// Obtains a new token. Blocks during a request to the token endpoint.
    ///
    /// # Errors
    /// Why no token could be obtained.
    pub fn token(&self) -> Result<Secret, String> {
        self.source.token().map(|token| Secret(token.trim().to_owned()))
    }

    /// A source that always returns `token`, for reuse while the token is valid.
    pub fn holding(&self, token: Secret) -> TokenSource {
        TokenSource { source: Source::Held(token), extensions: self.extensions.clone() }
    }

    /// The initial client response of a login, with a new token. Blocks like [`token`](Self::token).
    pub(super) fn message(&self) -> Result<Vec<u8>, AuthenticationFailure> {
        let token = self
            .token()
            .map_err(|why| AuthenticationFailure::sasl(format!("failed to obtain an OAuth token: {why}")))?;
        let extensions: String =
            self.extensions.iter().map(|(name, value)| format!("\x01{name}={value}")).collect();
        Ok(format!("n,,\x01auth=Bearer {}{extensions}\x01\x01", token.0).into_bytes())
    }
}

impl Source {
    fn elsewhere(given: &Given<'_>, options: &LoginOptions) -> Result<Source, SettingError> {
        let url =
            given.text(URL).ok_or_else(|| invalid(format!("{URL} is not set, but {HANDLER} requires it")))?;
        let location = Location::parse(url).map_err(|why| invalid(format!("{URL}: {why}")))?;
        if matches!(location, Location::File(_)) {
            return Ok(Source::File(location));
        }
        let option = |key: &str, name: &str| {
            given.text(key).or(options.get(name).map(|value| value.trim()).filter(|value| !value.is_empty()))
        };
        let (Some(id), Some(secret)) = (option(CLIENT_ID, "clientId"), option(CLIENT_SECRET, "clientSecret"))
        else {
            return Err(invalid(format!(
                "{URL} requires clientId and clientSecret. Set them in sasl.jaas.config"
            )));
        };
        let (id, secret) = match given.text(URLENCODE).map(str::to_lowercase).as_deref() {
            Some("true") => (encoded(id), encoded(secret)),
            Some("false") | None => (id.to_owned(), secret.to_owned()),
            Some(other) => return Err(invalid(format!("{URLENCODE}={other}: expected true or false"))),
        };
        let scope =
            option(SCOPE, "scope").map(|scope| format!("&scope={}", encoded(scope))).unwrap_or_default();
        let usual = HttpTimeouts::default();
        let millis = |key: &str, usual: Duration| match given.text(key).map(str::parse::<u64>) {
            None => Ok(usual),
            Some(Ok(millis)) => Ok(Duration::from_millis(millis)),
            Some(Err(error)) => Err(invalid(format!("{key}: {error}"))),
        };
        Ok(Source::Server {
            location,
            authorization: Secret(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))),
            form: format!("grant_type=client_credentials{scope}"),
            truststore: truststore(options)?,
            timeouts: HttpTimeouts {
                connect: millis("sasl.login.connect.timeout.ms", usual.connect)?,
                answer: millis("sasl.login.read.timeout.ms", usual.answer)?,
            },
        })
    }

    /// Builds an unsecured token source from the options of `OAuthBearerUnsecuredLoginCallbackHandler`.
    fn unsecured(options: &LoginOptions) -> Result<Source, SettingError> {
        let wrong = |what: String| invalid(format!("sasl.jaas.config: {what}"));
        let mut claims = Map::new();
        for (name, value) in options {
            let Some((kind, name)) =
                name.strip_prefix("unsecuredLogin").and_then(|name| name.split_once('_'))
            else {
                continue;
            };
            let claim = match kind {
                "StringClaim" => json!(value),
                "NumberClaim" => {
                    let number = value.trim().parse::<f64>();
                    json!(
                        number
                            .map_err(|error| wrong(format!("unsecuredLoginNumberClaim_{name}: {error}")))?
                    )
                }
                // The first character of the value is the list separator.
                "ListClaim" => match value.chars().next() {
                    Some(by) => json!(value[by.len_utf8()..].split(by).collect::<Vec<_>>()),
                    None => json!([]),
                },
                _ => continue,
            };
            claims.insert(name.to_owned(), claim);
        }
        let principal = options.get("unsecuredLoginPrincipalClaimName").map_or("sub", |name| name.trim());
        if claims.get(principal).and_then(Value::as_str).is_none_or(|name| name.trim().is_empty()) {
            return Err(wrong(format!(
                "the token has no principal. Set unsecuredLoginStringClaim_{principal}, or, to get tokens \
                 from an identity provider, {HANDLER}={}",
                ENDPOINT_HANDLERS[0]
            )));
        }
        let lifetime = options.get("unsecuredLoginLifetimeSeconds").map_or("3600", |seconds| seconds.trim());
        let lifetime = lifetime
            .parse::<u64>()
            .map_err(|error| wrong(format!("unsecuredLoginLifetimeSeconds: {error}")))?;
        Ok(Source::Unsecured {
            claims: Secret(Value::Object(claims).to_string()),
            lifetime: Duration::from_secs(lifetime),
        })
    }

    fn token(&self) -> Result<String, String> {
        match self {
            Source::Held(token) => Ok(token.0.clone()),
            Source::Unsecured { claims, lifetime } => {
                let mut claims: Value = serde_json::from_str(&claims.0).map_err(|error| error.to_string())?;
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                claims["iat"] = json!(now.as_secs());
                claims["exp"] = json!((now + *lifetime).as_secs());
                let [header, claims] =
                    [json!({"alg": "none"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
                Ok(format!("{header}.{claims}."))
            }
            Source::File(location) => location
                .read(&TrustStore::default(), HttpTimeouts::default())
                .map_err(|why| format!("{URL}: {why}")),
            Source::Server { location, authorization, form, truststore, timeouts } => {
                let trusted = authorities(truststore.clone()).map_err(|error| error.to_string());
                let trusted = if location.has_tls() { trusted? } else { TrustStore::default() };
                let answer =
                    location.post_form(&authorization.0, form, &trusted, *timeouts).map_err(|why| {
                        format!(
                            "{URL}: {why}. Check the URL, and clientId and clientSecret in sasl.jaas.config"
                        )
                    })?;
                let answer: Value =
                    serde_json::from_str(&answer).map_err(|error| format!("{URL}: {error}"))?;
                let token = answer.get("access_token").and_then(Value::as_str);
                token.map(str::to_owned).ok_or_else(|| format!("{URL}: the response has no access_token"))
            }
        }
    }
}

/// URL-encodes a form value.
fn encoded(value: &str) -> String {
    form_urlencoded::byte_serialize(value.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler";

    fn source(properties: &[(&str, &str)], options: &[(&str, &str)]) -> Result<TokenSource, String> {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let (properties, options) =
            (properties.iter().map(owned).collect(), options.iter().map(owned).collect());
        TokenSource::new(&properties, &options).map_err(|error| error.to_string())
    }

    #[test]
    fn an_unsecured_token_has_the_claims_of_the_options() {
        let options = [
            ("unsecuredLoginStringClaim_sub", "al"),
            ("unsecuredLoginNumberClaim_level", "2"),
            ("unsecuredLoginListClaim_scope", "|a|b"),
            ("unsecuredLoginLifetimeSeconds", "60"),
            ("unsecuredLoginExtension_traceId", "123"),
        ];
        let message = String::from_utf8(source(&[], &options).unwrap().message().unwrap()).unwrap();
        let token = message
            .strip_prefix("n,,\x01auth=Bearer ")
            .and_then(|rest| rest.strip_suffix("\x01traceId=123\x01\x01"));
        let parts: Vec<&str> = token.unwrap().split('.').collect();
        assert!(parts.len() == 3 && parts[2].is_empty());
        let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(parts[1]).unwrap()).unwrap();
        assert_eq!(
            (&claims["sub"], &claims["scope"], &claims["level"]),
            (&json!("al"), &json!(["a", "b"]), &json!(2.0))
        );
        assert_eq!(claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap(), 60);
    }

    #[test]
    fn a_token_can_be_reused_for_several_logins() {
        let options = [("unsecuredLoginStringClaim_sub", "al"), ("unsecuredLoginExtension_traceId", "123")];
        let held = source(&[(HANDLER, UNSECURED)], &options).unwrap().holding(Secret("a.b.c".to_owned()));
        for _ in 0..2 {
            let message = String::from_utf8(held.message().unwrap()).unwrap();
            assert_eq!(message, "n,,\x01auth=Bearer a.b.c\x01traceId=123\x01\x01");
        }
        assert!(!format!("{held:?}").contains("a.b.c"));
    }

    #[test]
    fn client_credentials_in_settings_override_those_of_the_login_module() {
        let asks = [(HANDLER, ENDPOINT_HANDLERS[0]), (URL, "http://a/token")];
        let settings = [(CLIENT_ID, "a b"), (CLIENT_SECRET, "c:d"), (SCOPE, "e"), (URLENCODE, "true")];
        let module = |id, secret, scope| [("clientId", id), ("clientSecret", secret), ("scope", scope)];
        let given = source(&[&asks[..], &settings].concat(), &module("x", "y", "z"));
        assert_eq!(given.unwrap(), source(&asks, &module("a+b", "c%3Ad", "e")).unwrap());
    }

    #[test]
    fn missing_settings_are_named_without_secrets() {
        let handler = (HANDLER, ENDPOINT_HANDLERS[0]);
        let secret = ("clientSecret", "hunter2");
        for (properties, options, named) in [
            (&[][..], &[][..], "unsecuredLoginStringClaim_sub"),
            (&[(HANDLER, "com.example.Vault")], &[secret], "com.example.Vault"),
            (&[handler], &[secret], URL),
            (
                &[handler, (URL, "https://a")],
                &[secret, ("clientId", "a"), ("ssl.provider", "a")],
                "ssl.provider",
            ),
            (
                &[handler, (URL, "https://a")],
                &[secret, ("clientId", "a"), ("ssl.enabled.protocols", "TLSv1.3")],
                "ssl.enabled.protocols",
            ),
            (&[handler, (URL, "ftp://a")], &[secret], URL),
            (&[handler, (URL, "http://a/token")], &[secret], "clientId"),
        ] {
            let error = source(properties, options).unwrap_err();
            assert!(error.contains(named) && !error.contains("hunter2"), "{error}");
        }
        let asked =
            source(&[handler, (URL, "http://a/token")], &[secret, ("clientId", "me"), ("scope", "a b")])
                .unwrap();
        let shown = format!("{asked:?}");
        assert!(
            shown.contains("&scope=a+b") && !shown.contains("hunter2") && !shown.contains("Basic"),
            "{shown}"
        );
    }
}
