//! Builds a rustls configuration from a client's `ssl.*` settings.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use rustls::crypto::CipherSuiteCommon;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, SignatureScheme, SupportedCipherSuite, SupportedProtocolVersion, Tls12CipherSuite,
};

use super::settings::{Given, SettingError, invalid};
use crate::java_options::JavaOptions;
use crate::keystore::{Keys, Store, StoreKind, StoreSource};
use crate::trust::TrustStore;
use crate::{CipherSuites, Secret};

/// The usual paths of the system's CA bundle. Java has its own file for this.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A client's `ssl.*` settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// The client's key and certificate, for a server that requests one.
    pub keystore: Option<Store>,
    /// The trusted CAs; None for those of the system.
    pub truststore: Option<Store>,
    /// Whether TLS 1.2 and TLS 1.3 are enabled.
    pub versions: (bool, bool),
    pub cipher_suites: CipherSuites,
    /// Whether the server's certificate must match the host name.
    pub checks_names: bool,
}

impl TlsOptions {
    pub(super) fn of(given: &Given<'_>) -> Result<TlsOptions, SettingError> {
        let algorithm = given.raw("ssl.endpoint.identification.algorithm");
        let enabled = given.text("ssl.enabled.protocols").unwrap_or("TLSv1.2,TLSv1.3");
        let speaks = |version: &str| enabled.split(',').any(|one| one.trim() == version);
        let versions = (speaks("TLSv1.2"), speaks("TLSv1.3"));
        if versions == (false, false) {
            return Err(invalid(format!(
                "ssl.enabled.protocols={enabled}: only TLSv1.2 and TLSv1.3 are supported"
            )));
        }
        let cipher_suites = CipherSuites::parse(given.text("ssl.cipher.suites").unwrap_or_default());
        let versions =
            cipher_suites.versions(versions).map_err(|why| invalid(format!("ssl.cipher.suites: {why}")))?;
        Ok(TlsOptions {
            cipher_suites,
            keystore: given.store("keystore", &["ssl.keystore.key", "ssl.keystore.certificate.chain"])?,
            truststore: given.store("truststore", &["ssl.truststore.certificates"])?,
            versions,
            checks_names: checks_names(algorithm)?,
        })
    }

    /// Reads the stores, and builds the rustls configuration.
    ///
    /// # Errors
    /// If a store is unusable, or no CA bundle is found.
    pub fn config(&self) -> Result<ClientConfig, SettingError> {
        let trusted = authorities(self.truststore.clone())?;
        let mut config = client_config(trusted, &self.cipher_suites, self.versions, self.checks_names)
            .map_err(|error| invalid(format!("ssl.enabled.protocols: {error}")))?;
        if let Some(store) = &self.keystore {
            config.client_auth_cert_resolver = Arc::new(Keys::load(store)?);
        }
        Ok(config)
    }
}

/// The rustls configuration of a client without a certificate of its own.
pub(crate) fn client_config(
    trusted: TrustStore,
    cipher_suites: &CipherSuites,
    (has_tls12, has_tls13): (bool, bool),
    checks_names: bool,
) -> Result<ClientConfig, rustls::Error> {
    let mut provider = cipher_suites.provider();
    provider.kx_groups.push(&crate::p521::Group);
    provider.cipher_suites = provider.cipher_suites.into_iter().map(with_ed448).collect();
    let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
    versions.extend(has_tls12.then_some(&TLS12));
    versions.extend(has_tls13.then_some(&TLS13));
    let builder =
        ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&versions)?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(trusted.server_verifier(checks_names))
        .with_no_client_auth())
}

/// In TLS 1.2 a server with an Ed448 key uses the ECDSA suites (RFC 8422), for which rustls lists only what `ring` verifies.
fn with_ed448(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    static EXTENDED: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
        let extend = |suite| match suite {
            SupportedCipherSuite::Tls12(suite) if suite.sign.contains(&SignatureScheme::ED25519) => {
                Some(Tls12CipherSuite {
                    common: CipherSuiteCommon { ..suite.common },
                    sign: [suite.sign, &[SignatureScheme::ED448]].concat().leak(),
                    ..*suite
                })
            }
            _ => None,
        };
        crate::provider().cipher_suites.into_iter().filter_map(extend).collect()
    });
    EXTENDED.iter().find(|one| one.common.suite == suite.suite()).map_or(suite, SupportedCipherSuite::Tls12)
}

/// Whether `ssl.endpoint.identification.algorithm` enables host name verification. `algorithm` is None if it
/// is not set.
///
/// # Errors
/// If Kafka does not support the algorithm.
pub fn checks_names(algorithm: Option<&str>) -> Result<bool, SettingError> {
    match algorithm.map(str::trim) {
        Some("") => Ok(false),
        Some(https) if https.eq_ignore_ascii_case("https") => Ok(true),
        None => Ok(true),
        Some(other) => {
            let what = "https, or an empty value to disable host name verification";
            Err(invalid(format!("ssl.endpoint.identification.algorithm={other}: expected {what}")))
        }
    }
}

/// `ssl.truststore.*` among the options of a login module, for connections to an identity provider.
///
/// # Errors
/// [`SettingError`].
pub fn truststore(properties: &BTreeMap<String, String>) -> Result<Option<Store>, SettingError> {
    let given = Given(properties);
    given.check_classes()?;
    // Only the trust store is passed on to the HTTP client.
    let options = TlsOptions::of(&given)?;
    if options.versions != (true, true) || options.cipher_suites != CipherSuites::default() {
        return Err(invalid(
            "ssl.enabled.protocols and ssl.cipher.suites cannot be restricted for the identity provider; remove these options"
                .to_owned(),
        ));
    }
    Ok(options.truststore)
}

/// The trusted CAs: those of the store, else of the JVM's default store if `KAFKA_OPTS` names one, else the system's.
///
/// # Errors
/// [`SettingError`].
pub fn authorities(truststore: Option<Store>) -> Result<TrustStore, SettingError> {
    Ok(match truststore.or_else(|| java_truststore(&JavaOptions::of_process())) {
        Some(store) => TrustStore::load(&store)?,
        None => TrustStore::load_system(&system_authorities()?)?,
    })
}

fn java_truststore(java: &JavaOptions) -> Option<Store> {
    Some(Store {
        kind: StoreKind::Java,
        source: StoreSource::File(java.property("javax.net.ssl.trustStore")?.into()),
        password: java
            .property("javax.net.ssl.trustStorePassword")
            .map(|password| Secret(password.to_owned())),
        key_password: None,
    })
}

fn system_authorities() -> Result<Store, SettingError> {
    let found = SYSTEM_AUTHORITIES.into_iter().find(|path| std::path::Path::new(path).exists());
    let path = found.ok_or_else(|| {
        invalid("ssl.truststore.location is not set, and this system has no CA certificate bundle".to_owned())
    })?;
    Ok(Store {
        kind: StoreKind::Pem,
        source: StoreSource::File(path.into()),
        password: None,
        key_password: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_jvms_default_truststore_replaces_the_systems() {
        let of = |options: &str| java_truststore(&JavaOptions(options.to_owned()));
        let store = of("-Djavax.net.ssl.trustStorePassword=p -Djavax.net.ssl.trustStore=/ca.jks").unwrap();
        assert_eq!(
            (store.source, store.password),
            (StoreSource::File("/ca.jks".into()), Some(Secret("p".to_owned())))
        );
        assert_eq!(of("-Djavax.net.ssl.trustStorePassword=p"), None);
    }
}
