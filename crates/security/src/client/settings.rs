//! A client's security settings, read from the properties of Kafka's clients. Settings that need a JVM give an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::ClientConfig;

use super::TokenSource;
use super::tls::TlsOptions;
use crate::jaas::{self, LoginOptions};
use crate::java_options::JavaOptions;
use crate::keystore::{Store, StoreError, StoreKind, StoreSource};
use crate::{Mechanism, Protocol, Secret, builtin};

/// The section of a JAAS file that is for clients.
const SECTION: &str = "KafkaClient";

/// All security keys of the clients of Kafka 3.2 to 4.4, used to detect unknown keys. Those that are not read
/// here tune unsupported mechanisms or Java internals.
const KEYS: &[&str] = &[
    "security.protocol",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
    "sasl.client.callback.handler.class",
    "sasl.jaas.config",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.service.name",
    "sasl.kerberos.ticket.renew.jitter",
    "sasl.kerberos.ticket.renew.window.factor",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.mechanism",
    "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
];

/// Whether Kafka's clients have such a setting.
pub fn is_key(name: &str) -> bool {
    KEYS.contains(&name) || name.starts_with("sasl.oauthbearer.assertion.")
}

/// Why a client's security settings cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An invalid setting. The message names it.
    #[error("{0}")]
    Invalid(String),
}

/// A client's SASL credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: Secret,
    /// Whether user and password are the id and the HMAC of a delegation token (`tokenauth`).
    pub is_delegated: bool,
    /// The token source for OAUTHBEARER, which has no user name or password.
    pub tokens: Option<TokenSource>,
}

impl Credentials {
    /// The credentials in a login module; None if it has no user name or no password.
    pub fn of(mechanism: Mechanism, options: &LoginOptions) -> Option<Credentials> {
        let option = |name: &str| options.get(name).filter(|value| !value.is_empty()).cloned();
        let is_delegated = option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (user, password) = (option("username")?, Secret(option("password")?));
        Some(Credentials { mechanism, user, password, is_delegated, tokens: None })
    }

    /// Credentials for OAUTHBEARER.
    pub fn of_tokens(tokens: TokenSource) -> Credentials {
        Credentials {
            mechanism: Mechanism::OAuthBearer,
            user: String::new(),
            password: Secret::default(),
            is_delegated: false,
            tokens: Some(tokens),
        }
    }
}

/// How a client's connections are secured.
#[derive(Debug, Clone)]
pub struct Security {
    protocol: Protocol,
    tls: Option<Arc<ClientConfig>>,
    credentials: Option<Credentials>,
}

impl Default for Security {
    fn default() -> Security {
        Security { protocol: Protocol::Plaintext, tls: None, credentials: None }
    }
}

impl Security {
    /// Parses the settings and reads the stores, so that errors in them are reported before any connection is made.
    ///
    /// # Errors
    /// [`SettingError`].
    pub fn of(properties: &BTreeMap<String, String>) -> Result<Security, SettingError> {
        let given = Given(properties);
        let name = given.text("security.protocol").unwrap_or("PLAINTEXT");
        let protocol = Protocol::parse(&name.to_uppercase()).ok_or_else(|| {
            let known = Protocol::ALL.map(Protocol::name).join(", ");
            invalid(format!("security.protocol={name} is not one of {known}"))
        })?;
        if protocol != Protocol::Plaintext {
            given.check_classes()?;
        }
        let tls = protocol.has_tls().then(|| TlsOptions::of(&given)?.config()).transpose()?.map(Arc::new);
        let credentials = protocol.has_sasl().then(|| given.credentials()).transpose()?;
        Ok(Security { protocol, tls, credentials })
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The TLS configuration, if the protocol uses TLS.
    pub fn tls(&self) -> Option<&Arc<ClientConfig>> {
        self.tls.as_ref()
    }

    /// The SASL credentials, if the protocol uses SASL.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }
}

/// Properties as Kafka reads them: values are trimmed, and an empty value counts as not set.
pub(super) struct Given<'a>(pub &'a BTreeMap<String, String>);

impl<'a> Given<'a> {
    /// The trimmed value, even if it is empty.
    pub fn raw(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(|value| value.trim())
    }

    pub fn text(&self, key: &str) -> Option<&'a str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    fn secret(&self, key: &str) -> Option<Secret> {
        self.text(key).map(|value| Secret(value.to_owned()))
    }

    /// Rejects settings that name a class or provider that needs a JVM.
    pub fn check_classes(&self) -> Result<(), SettingError> {
        let mut settings = self.0.iter().filter(|(key, _)| is_key(key) || *key == "security.providers");
        settings.try_for_each(|(key, value)| {
            builtin::check(key, value).map_err(|why| invalid(format!("{key}={}: {why}", value.trim())))
        })
    }

    /// The store at `ssl.NAME.location` with its related settings, or the inline PEM texts in the keys `texts`.
    pub fn store(&self, name: &str, texts: &[&str]) -> Result<Option<Store>, SettingError> {
        let kind_key = format!("ssl.{name}.type");
        let kind = match self.text(&kind_key).unwrap_or("JKS").to_uppercase().as_str() {
            "PEM" => StoreKind::Pem,
            "JKS" | "JCEKS" | "PKCS12" => StoreKind::Java,
            other => return Err(invalid(format!("{kind_key}={other}: expected PEM, JKS or PKCS12"))),
        };
        let given: Vec<&str> = texts.iter().filter_map(|key| self.text(key)).collect();
        let source = match self.text(&format!("ssl.{name}.location")) {
            Some(_) if !given.is_empty() => {
                let texts = texts.join(" and ");
                return Err(invalid(format!("Both ssl.{name}.location and {texts} are set; remove one")));
            }
            _ if !given.is_empty() && kind == StoreKind::Pem => StoreSource::Text(Secret(given.join("\n"))),
            _ if !given.is_empty() => {
                return Err(invalid(format!("{} can only be used with {kind_key}=PEM", texts.join(" and "))));
            }
            Some(path) => StoreSource::File(path.into()),
            None => return Ok(None),
        };
        let password = self.secret(&format!("ssl.{name}.password"));
        Ok(Some(Store { kind, source, password, key_password: self.secret("ssl.key.password") }))
    }

    /// The login module options from `sasl.jaas.config`, or else from the JAAS file.
    fn login_options(&self, java: &JavaOptions) -> Result<LoginOptions, String> {
        let modules = match self.text("sasl.jaas.config") {
            Some(text) => jaas::modules(text).map_err(|why| format!("sasl.jaas.config, {why}"))?,
            None => match jaas::File::of(java)? {
                None => Vec::new(),
                Some(file) => {
                    let missing = || format!("JAAS file {} has no section {SECTION} {{ ... }};", file.path);
                    file.section(SECTION).ok_or_else(missing)?.to_vec()
                }
            },
        };
        jaas::check_classes(&modules, java)?;
        Ok(jaas::options(&modules))
    }

    fn credentials(&self) -> Result<Credentials, SettingError> {
        let name = self.text("sasl.mechanism").unwrap_or("GSSAPI");
        let mechanism = Mechanism::parse(name).ok_or_else(|| {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            let default = if name == "GSSAPI" { ", which is Kafka's default," } else { "" };
            invalid(format!("sasl.mechanism={name}{default} is not supported: set one of {known}, or use Kafka's own tools"))
        })?;
        let options = self.login_options(&JavaOptions::of_process()).map_err(invalid)?;
        if mechanism == Mechanism::OAuthBearer {
            return Ok(Credentials::of_tokens(TokenSource::of(self, &options)?));
        }
        let credentials = Credentials::of(mechanism, &options);
        if mechanism == Mechanism::Plain && credentials.as_ref().is_some_and(|given| given.is_delegated) {
            return Err(invalid(
                "sasl.jaas.config: tokenauth requires SCRAM; set sasl.mechanism=SCRAM-SHA-512".to_owned(),
            ));
        }
        credentials.ok_or_else(|| {
            invalid(
                "no username and password are configured: set sasl.jaas.config, for example to \
                 org.apache.kafka.common.security.plain.PlainLoginModule required username=\"...\" \
                 password=\"...\";"
                    .to_owned(),
            )
        })
    }
}

pub(super) fn invalid(what: String) -> SettingError {
    SettingError::Invalid(what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Result<Security, String> {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Security::of(&pairs.iter().map(owned).collect()).map_err(|error| error.to_string())
    }

    const LOGIN: (&str, &str) = (
        "sasl.jaas.config",
        "org.apache.kafka.common.security.scram.ScramLoginModule required username='al' password='hunter2';",
    );

    #[test]
    fn settings_have_the_same_meaning_as_in_kafka() {
        let plain = of(&[("ssl.truststore.location", "/nowhere"), ("sasl.mechanism", "GSSAPI")]).unwrap();
        assert!(plain.protocol() == Protocol::Plaintext && plain.tls().is_none());
        let default = ("sasl.login.class", "org.apache.kafka.common.security.authenticator.DefaultLogin");
        let sasl =
            [("security.protocol", " sasl_plaintext "), ("sasl.mechanism", "SCRAM-SHA-512"), LOGIN, default];
        let sasl = of(&sasl).unwrap();
        let credentials = sasl.credentials().unwrap();
        assert_eq!((credentials.user.as_str(), credentials.mechanism), ("al", Mechanism::ScramSha512));
        assert!(!format!("{sasl:?}").contains("hunter2"));
    }

    #[test]
    fn unsupported_settings_are_named_without_secrets() {
        let sasl = ("security.protocol", "SASL_PLAINTEXT");
        let plain = ("sasl.mechanism", "PLAIN");
        for (given, named) in [
            (&[("security.protocol", "TLS")][..], "security.protocol=TLS"),
            (&[sasl, LOGIN], "GSSAPI, which is Kafka's default"),
            (&[sasl, plain], "sasl.jaas.config"),
            (&[sasl, plain, ("sasl.jaas.config", "a.B required password=\"hidden")], "sasl.jaas.config"),
            (&[sasl, plain, (LOGIN.0, &LOGIN.1.replace("username", "user"))], "username"),
            (&[sasl, plain, (LOGIN.0, "a.B required username=al password=hidden;")], "a.B"),
            (&[sasl, plain, LOGIN, ("security.providers", "a.B")], "security.providers"),
            (&[sasl, plain, LOGIN, ("sasl.oauthbearer.jwt.retriever.class", "a.B")], "jwt.retriever.class"),
            (&[("security.protocol", "SSL"), ("ssl.trustmanager.algorithm", "Spiffe")], "ssl.trustmanager"),
            (
                &[
                    ("security.protocol", "SSL"),
                    ("ssl.truststore.location", "/a"),
                    ("ssl.truststore.certificates", "x"),
                ],
                "Both ssl.truststore.location",
            ),
            (&[sasl, plain, LOGIN, ("sasl.login.class", "a.B")], "sasl.login.class"),
            (&[("security.protocol", "SSL"), ("ssl.truststore.location", "/no/where")], "/no/where"),
            (&[("security.protocol", "SSL"), ("ssl.truststore.type", "BKS")], "ssl.truststore.type=BKS"),
            (&[("security.protocol", "SSL"), ("ssl.cipher.suites", "X")], "ssl.cipher.suites"),
            (&[("security.protocol", "SSL"), ("ssl.enabled.protocols", "TLSv1")], "ssl.enabled.protocols"),
        ] {
            let error = of(given).err().unwrap_or_default();
            assert!(
                error.contains(named) && !error.contains("hidden") && !error.contains("hunter2"),
                "{given:?}: {error}"
            );
        }
    }
}
