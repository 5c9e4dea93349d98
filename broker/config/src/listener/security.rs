//! Listener security: `ssl.*` and `sasl.*`, which each listener can override with the prefix `listener.name.NAME.`.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_security::client::{Credentials, TlsOptions, checks_names};
use thalweg_security::jaas;
use thalweg_security::java_options::JavaOptions;
use thalweg_security::keystore::{Store, StoreKind, StoreSource};
use thalweg_security::{CipherSuites, Mechanism, Protocol, Secret};

use crate::Properties;
use crate::error::ConfigError;
use crate::keys::value::items;
use crate::listener::Listener;
use crate::listener::bearer::TokenRules;
use crate::listener::principal::PrincipalMapping;
use crate::reader::Reader;

/// Whether a client must present a certificate (`ssl.client.auth`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificate {
    None,
    Requested,
    Required,
}

/// The TLS settings of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// The key and its certificates.
    pub keystore: Store,
    /// The certificates that are trusted for clients and other brokers.
    pub truststore: Option<Store>,
    pub client_certificate: ClientCertificate,
    /// Maps a client certificate to a principal.
    pub principals: PrincipalMapping,
    /// Whether TLS 1.2 and TLS 1.3 are enabled.
    pub versions: (bool, bool),
    pub cipher_suites: CipherSuites,
    /// Whether the certificate of another broker must name its host (`ssl.endpoint.identification.algorithm`).
    pub checks_names: bool,
    /// `ssl.allow.dn.changes`: whether a dynamic update may change the certificate's subject.
    pub allows_subject_change: bool,
    /// `ssl.allow.san.changes`: whether a dynamic update may drop subject alternative names.
    pub allows_alternative_name_change: bool,
}

/// The SASL settings of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslSettings {
    pub mechanisms: Vec<Mechanism>,
    /// The SASL/PLAIN passwords, by user.
    pub plain_users: BTreeMap<String, Secret>,
    /// The token validation rules, for OAUTHBEARER.
    pub tokens: Option<TokenRules>,
    /// `connections.max.reauth.ms`: the session lifetime; unlimited without an entry.
    pub session_max: BTreeMap<Mechanism, Duration>,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// `sasl.server.max.receive.size`: the size limit of a message before authentication.
    pub message_bytes_max: usize,
}

/// Reads the settings of one listener: its prefixed ones, or else the broker-wide ones.
pub(crate) struct OfListener<'a> {
    pub reader: &'a Reader<'a>,
    /// `listener.name.NAME.`
    pub prefix: String,
    pub java: JavaOptions,
}

impl<'a> OfListener<'a> {
    pub(crate) fn new(reader: &'a Reader<'a>, listener: &str) -> OfListener<'a> {
        OfListener {
            reader,
            prefix: format!("listener.name.{}.", listener.to_lowercase()),
            java: JavaOptions::of_process(),
        }
    }

    /// The value that is set with this listener's prefix.
    pub(crate) fn own(&self, name: &str) -> Option<&str> {
        self.reader.raw(&format!("{}{name}", self.prefix)).map(str::trim)
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<String>, ConfigError> {
        match self.own(name) {
            Some(own) => Ok(Some(own.to_owned()).filter(|own| !own.is_empty())),
            None => Ok(self.reader.text(name)?),
        }
    }

    fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        match self.own(name) {
            Some(own) => Ok(own.eq_ignore_ascii_case("true")),
            None => Ok(self.reader.flag(name)?),
        }
    }

    fn secret(&self, name: &str) -> Result<Option<Secret>, ConfigError> {
        Ok(self.text(name)?.map(Secret))
    }

    fn store(&self, name: &str, texts: &[&str]) -> Result<Option<Store>, ConfigError> {
        let kind_key = format!("ssl.{name}.type");
        let kind = match self.text(&kind_key)?.unwrap_or_default().to_uppercase().as_str() {
            "PEM" => StoreKind::Pem,
            "JKS" | "JCEKS" | "PKCS12" | "" => StoreKind::Java,
            other => {
                return Err(conflict(format!(
                    "{kind_key}={other}: the store type must be PEM, JKS or PKCS12"
                )));
            }
        };
        // Texts that are whole files are read from those, so that a renewal takes effect.
        let (mut given, mut files) = (String::new(), Vec::new());
        for key in texts {
            let Some(text) = self.text(key)? else { continue };
            given += &(text + "\n");
            let prefix = if self.own(key).is_some() { self.prefix.as_str() } else { "" };
            files.push(self.reader.properties.file_of(&format!("{prefix}{key}")).map(Into::into));
        }
        let location = format!("ssl.{name}.location");
        let has_own_text = texts.iter().any(|key| self.own(key).is_some_and(|text| !text.is_empty()));
        // A listener's setting overrides a broker-wide one, whether it is a file or inline PEM text.
        let source = match (self.text(&location)?, given.is_empty()) {
            (None, true) => return Ok(None),
            (Some(_), false) if self.own(&location).is_some() == has_own_text => {
                let prefix = if has_own_text { self.prefix.as_str() } else { "" };
                return Err(conflict(format!(
                    "Both {prefix}{location} and {prefix}{} are set; remove one",
                    texts.join(" / ")
                )));
            }
            (Some(path), _) if !has_own_text => StoreSource::File(path.into()),
            _ => match files.into_iter().collect() {
                Some(files) => StoreSource::Files(files),
                None => StoreSource::Text(Secret(given)),
            },
        };
        let (password, key_password) =
            (self.secret(&format!("ssl.{name}.password"))?, self.secret("ssl.key.password")?);
        Ok(Some(Store { kind, source, password, key_password }))
    }

    /// The TLS settings that clients and servers have in common.
    pub(crate) fn tls_options(&self, listener: &str) -> Result<TlsOptions, ConfigError> {
        let keystore = self.store("keystore", &["ssl.keystore.key", "ssl.keystore.certificate.chain"])?;
        let truststore = self.store("truststore", &["ssl.truststore.certificates"])?;
        let versions = items(&self.text("ssl.enabled.protocols")?.unwrap_or_default());
        let speaks = |version: &str| versions.is_empty() || versions.iter().any(|enabled| enabled == version);
        let versions = (speaks("TLSv1.2"), speaks("TLSv1.3"));
        if versions == (false, false) {
            return Err(conflict("ssl.enabled.protocols must include TLSv1.2 or TLSv1.3".to_owned()));
        }
        let cipher_suites = CipherSuites::parse(&self.text("ssl.cipher.suites")?.unwrap_or_default());
        let versions = cipher_suites
            .versions(versions)
            .map_err(|why| conflict(format!("listener {listener}: ssl.cipher.suites: {why}")))?;
        const NAMES: &str = "ssl.endpoint.identification.algorithm";
        let checks_names = checks_names(self.own(NAMES).or(self.reader.raw(NAMES)))
            .map_err(|error| conflict(error.to_string()))?;
        Ok(TlsOptions { keystore, truststore, versions, cipher_suites, checks_names })
    }

    fn tls(&self, listener: &str, protocol: Protocol) -> Result<TlsSettings, ConfigError> {
        let TlsOptions { keystore, truststore, versions, cipher_suites, checks_names } =
            self.tls_options(listener)?;
        let keystore = keystore.ok_or_else(|| {
            conflict(format!(
                "listener {listener} uses TLS but has no private key: set ssl.keystore.location, or ssl.keystore.key and \
                 ssl.keystore.certificate.chain with ssl.keystore.type=PEM"
            ))
        })?;
        // As in Kafka, a SASL listener requests client certificates only if that is set with its own prefix.
        let asks = match protocol.has_sasl() {
            true => self.own("ssl.client.auth").map(str::to_owned),
            false => self.text("ssl.client.auth")?,
        };
        let client_certificate = match asks.as_deref() {
            Some("required") => ClientCertificate::Required,
            Some("requested") => ClientCertificate::Requested,
            Some("none") | None => ClientCertificate::None,
            Some(other) => {
                return Err(conflict(format!(
                    "ssl.client.auth={other}: the value must be required, requested or none"
                )));
            }
        };
        if client_certificate != ClientCertificate::None && truststore.is_none() {
            return Err(conflict(format!(
                "listener {listener} requests client certificates (ssl.client.auth) but has no truststore: set \
                 ssl.truststore.location"
            )));
        }
        let rules = self.text("ssl.principal.mapping.rules")?.unwrap_or_default();
        let principals = PrincipalMapping::parse(&rules)
            .map_err(|error| conflict(format!("ssl.principal.mapping.rules: {error}")))?;
        Ok(TlsSettings {
            keystore,
            truststore,
            client_certificate,
            principals,
            versions,
            cipher_suites,
            checks_names,
            allows_subject_change: self.flag("ssl.allow.dn.changes")?,
            allows_alternative_name_change: self.flag("ssl.allow.san.changes")?,
        })
    }

    fn sasl(&self, listener: &str) -> Result<SaslSettings, ConfigError> {
        let enabled = items(&self.text("sasl.enabled.mechanisms")?.unwrap_or_default());
        let mechanisms: Vec<Mechanism> = enabled.iter().filter_map(|name| Mechanism::parse(name)).collect();
        if mechanisms.is_empty() {
            return Err(conflict(format!(
                "listener {listener} uses SASL, and sasl.enabled.mechanisms={} has none of {}",
                enabled.join(","),
                Mechanism::ALL.map(Mechanism::name).join(", ")
            )));
        }
        let mut session_max = BTreeMap::new();
        for mechanism in &mechanisms {
            self.check_handler(*mechanism)?;
            self.login_modules(listener, *mechanism)?;
            let limit = self.number_of_mechanism(*mechanism, "connections.max.reauth.ms")?;
            session_max.extend((limit > 0).then(|| (*mechanism, Duration::from_millis(limit))));
        }
        let plain_users = match mechanisms.contains(&Mechanism::Plain) {
            true => self.plain_users(listener)?,
            false => BTreeMap::new(),
        };
        let has_tokens = mechanisms.contains(&Mechanism::OAuthBearer);
        Ok(SaslSettings {
            mechanisms,
            plain_users,
            tokens: has_tokens.then(|| self.token_rules(listener)).transpose()?,
            session_max,
            message_bytes_max: self.message_bytes_max()?,
            failure_delay: Duration::from_millis(
                self.reader.unsigned("connection.failed.authentication.delay.ms")?,
            ),
        })
    }

    fn message_bytes_max(&self) -> Result<usize, ConfigError> {
        const KEY: &str = "sasl.server.max.receive.size";
        let own: Properties =
            self.own(KEY).or(self.reader.raw(KEY)).map(|text| (KEY, text)).into_iter().collect();
        Ok(match Reader::new(&own).number(KEY)? {
            -1 => self.reader.size("socket.request.max.bytes")?,
            bytes => usize::try_from(bytes).unwrap_or(0),
        })
    }

    pub(crate) fn credentials(&self, listener: &Listener) -> Result<Credentials, ConfigError> {
        const KEY: &str = "sasl.mechanism.inter.broker.protocol";
        let asked = self.reader.text(KEY)?.unwrap_or_default();
        let mechanism = client_mechanism(KEY, &asked, &listener.name, "inter-broker")?;
        if !listener.sasl.as_ref().is_some_and(|sasl| sasl.mechanisms.contains(&mechanism)) {
            return Err(conflict(format!(
                "{KEY} must be included in sasl.enabled.mechanisms when SASL is used for inter-broker communication: listener {} \
                 does not have {asked}",
                listener.name
            )));
        }
        self.client_credentials(&listener.name, mechanism, "inter-broker")
    }

    /// The credentials that this broker authenticates with as a client. `purpose` names the kind of
    /// connection in an error.
    pub(crate) fn client_credentials(
        &self,
        listener: &str,
        mechanism: Mechanism,
        purpose: &str,
    ) -> Result<Credentials, ConfigError> {
        if mechanism == Mechanism::OAuthBearer {
            return self.token_credentials(listener, purpose);
        }
        let modules = self.login_modules(listener, mechanism)?;
        let has_password =
            |module: &&jaas::Module| [jaas::PLAIN, jaas::SCRAM, jaas::DIGEST].contains(&&*module.class);
        Credentials::of(mechanism, &jaas::options(modules.iter().filter(has_password))).ok_or_else(|| {
            conflict(format!(
                "this broker has no username and password for {purpose} authentication: add username=\"...\" password=\"...\" to \
                 the login module in {}{}.sasl.jaas.config",
                self.prefix,
                mechanism.name().to_lowercase()
            ))
        })
    }
}

/// The SASL mechanism that `key` selects.
pub(crate) fn client_mechanism(
    key: &str,
    asked: &str,
    listener: &str,
    purpose: &str,
) -> Result<Mechanism, ConfigError> {
    Mechanism::parse(asked).ok_or_else(|| {
        let known = Mechanism::ALL.map(Mechanism::name).join(", ");
        let default = if asked == "GSSAPI" { ", which is Kafka's default," } else { "" };
        conflict(format!(
            "{key}={asked}{default} is not supported: {purpose} authentication requires one of {known}; set it, since \
             listener {listener} uses SASL"
        ))
    })
}

pub(crate) fn conflict(what: String) -> ConfigError {
    ConfigError::Conflict(what)
}

/// Resolves the TLS and SASL settings that a listener's protocol requires.
pub(crate) fn resolve(
    reader: &Reader<'_>,
    listener: &str,
    protocol: Protocol,
) -> Result<(Option<TlsSettings>, Option<SaslSettings>), ConfigError> {
    let own = OfListener::new(reader, listener);
    let tls = protocol.has_tls().then(|| own.tls(listener, protocol)).transpose()?;
    let sasl = protocol.has_sasl().then(|| own.sasl(listener)).transpose()?;
    Ok((tls, sasl))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerConfig, broker_credentials, resolve};

    fn config(settings: &[(&str, &str)]) -> BrokerConfig {
        let between = [
            ("listeners", "A://127.0.0.1:1,B://127.0.0.1:2"),
            ("listener.security.protocol.map", "A:SSL,B:SASL_SSL"),
            ("inter.broker.listener.name", "B"),
            ("ssl.keystore.location", "/k"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ];
        resolve(between.into_iter().chain(settings.iter().copied()).collect(), 1).unwrap().0
    }

    const MECHANISM: (&str, &str) = ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512");

    #[test]
    fn inter_broker_credentials_come_from_the_listener_settings() {
        let all = (
            "sasl.jaas.config",
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"all\" password=\"hidden\";",
        );
        let own = (
            "listener.name.b.scram-sha-512.sasl.jaas.config",
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"own\" password=\"x\";",
        );
        let user = |settings: &[_]| broker_credentials(&config(settings)).unwrap().unwrap().user;
        assert_eq!(user(&[MECHANISM, all]), "all");
        assert_eq!(user(&[MECHANISM, all, own]), "own");
        let plain = [MECHANISM, ("inter.broker.listener.name", "A")];
        assert_eq!(broker_credentials(&config(&plain)), Ok(None));
    }

    #[test]
    fn missing_inter_broker_login_settings_are_named() {
        let lacks = |settings: &[_]| broker_credentials(&config(settings)).unwrap_err().to_string();
        let default = lacks(&[]);
        assert!(
            default.contains("GSSAPI, which is Kafka's default") && default.contains("SCRAM-SHA-256"),
            "{default}"
        );
        let other = lacks(&[("sasl.mechanism.inter.broker.protocol", "PLAIN")]);
        assert!(other.contains("sasl.enabled.mechanisms"), "{other}");
        let half = lacks(&[
            MECHANISM,
            (
                "sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"hidden\";",
            ),
        ]);
        assert!(
            half.contains("listener.name.b.scram-sha-512.sasl.jaas.config") && !half.contains("hidden"),
            "{half}"
        );
    }

    #[test]
    fn a_listener_store_overrides_the_broker_wide_one_as_file_or_pem_text() {
        let source =
            |settings: &[_]| config(settings).listeners.remove(0).tls.unwrap().truststore.unwrap().source;
        let own = source(&[
            ("ssl.truststore.certificates", "all"),
            ("listener.name.a.ssl.truststore.location", "/own"),
        ]);
        assert_eq!(own, StoreSource::File("/own".into()));
        let own = source(&[
            ("ssl.truststore.location", "/all"),
            ("listener.name.a.ssl.truststore.certificates", "own"),
        ]);
        assert_eq!(own, StoreSource::Text(Secret("own\n".to_owned())));
    }

    /// As in Kafka since 2.8, a broker-wide `ssl.client.auth` applies only to listeners without SASL.
    #[test]
    fn pem_text_that_is_a_whole_file_of_a_directory_provider_is_read_from_that_file() {
        let dir = env!("CARGO_MANIFEST_DIR");
        let source = |key: &str, value: &str| {
            let provider = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
            let settings =
                [("config.providers", "dir"), ("config.providers.dir.class", provider), (key, value)];
            config(&settings).listeners.remove(0).tls.unwrap().truststore.unwrap().source
        };
        let placeholder = format!("${{dir:{dir}:Cargo.toml}}");
        for key in ["ssl.truststore.certificates", "listener.name.a.ssl.truststore.certificates"] {
            assert_eq!(
                source(key, &placeholder),
                StoreSource::Files(vec![format!("{dir}/Cargo.toml").into()])
            );
            assert!(matches!(source(key, &placeholder.repeat(2)), StoreSource::Text(_)));
        }
    }

    #[test]
    fn a_sasl_listener_requires_client_certificates_only_with_its_own_prefix() {
        let all = [("ssl.client.auth", "required"), ("ssl.truststore.location", "/t")];
        let asked = |settings: &[(&str, &str)]| {
            let config = config(&[&all, settings].concat());
            config
                .listeners
                .iter()
                .filter_map(|listener| Some(listener.tls.as_ref()?.client_certificate))
                .collect::<Vec<_>>()
        };
        let (none, required) = (ClientCertificate::None, ClientCertificate::Required);
        assert_eq!(asked(&[]), [required, none]);
        assert_eq!(asked(&[("listener.name.b.ssl.client.auth", "required")]), [required, required]);
    }
}
