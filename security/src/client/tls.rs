//! Whom a client believes, and who it says it is: `ssl.*` as a configuration of the TLS library.
//!
//! What Java believes is believed here: a certificate that is in the trust store itself, whoever has signed it, and a host that only
//! the common name of an old certificate names.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, SupportedProtocolVersion,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::settings::{Given, SettingError, invalid};
use crate::CipherSuites;
use crate::keystore::{self, Store, StoreKind, StoreSource};

/// Where systems keep the authorities that everybody believes; Java has a file of its own for that.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// What `ssl.*` say to whoever connects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// Who it is, for a server that asks.
    pub keystore: Option<Store>,
    /// Whom it believes; None: the authorities of the system.
    pub truststore: Option<Store>,
    /// Whether TLS 1.2 may be spoken, and 1.3.
    pub versions: (bool, bool),
    pub cipher_suites: CipherSuites,
    /// Whether a certificate must name the host that was asked for.
    pub checks_names: bool,
}

impl TlsOptions {
    pub(super) fn of(given: &Given<'_>) -> Result<TlsOptions, SettingError> {
        let algorithm = given.raw("ssl.endpoint.identification.algorithm");
        let enabled = given.text("ssl.enabled.protocols").unwrap_or("TLSv1.2,TLSv1.3");
        let speaks = |version: &str| enabled.split(',').any(|one| one.trim() == version);
        let versions = (speaks("TLSv1.2"), speaks("TLSv1.3"));
        if versions == (false, false) {
            return Err(invalid(format!("ssl.enabled.protocols={enabled}: TLSv1.2 and TLSv1.3 are there")));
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

    /// Reads the stores.
    ///
    /// # Errors
    /// What is wrong with them, or that there is no list of authorities.
    pub fn config(&self) -> Result<ClientConfig, SettingError> {
        let trusted = authorities(self.truststore.clone())?;
        let provider = Arc::new(self.cipher_suites.provider());
        let verifier = Verifier::new(trusted, provider.signature_verification_algorithms, self.checks_names);
        let unusable = |error: Error| invalid(format!("ssl.keystore.location: {error}"));
        let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
        versions.extend(self.versions.0.then_some(&TLS12));
        versions.extend(self.versions.1.then_some(&TLS13));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        match &self.keystore {
            None => Ok(builder.with_no_client_auth()),
            Some(store) => {
                let identity = keystore::identity(store)?;
                builder.with_client_auth_cert(identity.chain, identity.key).map_err(unusable)
            }
        }
    }
}

/// What `ssl.endpoint.identification.algorithm` says; None if it is not set.
///
/// # Errors
/// If it is another one than Kafka's.
pub fn checks_names(algorithm: Option<&str>) -> Result<bool, SettingError> {
    match algorithm.map(str::trim) {
        Some("") => Ok(false),
        Some(https) if https.eq_ignore_ascii_case("https") => Ok(true),
        None => Ok(true),
        Some(other) => {
            let what = "https, or empty to have host names not checked";
            Err(invalid(format!("ssl.endpoint.identification.algorithm={other}: it is {what}")))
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

/// Whose signature is believed: those of the store, or those that the system has.
///
/// # Errors
/// [`SettingError`].
pub fn authorities(truststore: Option<Store>) -> Result<Vec<CertificateDer<'static>>, SettingError> {
    Ok(keystore::certificates(&truststore.map_or_else(system_authorities, Ok)?)?)
}

fn system_authorities() -> Result<Store, SettingError> {
    let found = SYSTEM_AUTHORITIES.into_iter().find(|path| std::path::Path::new(path).exists());
    let path = found.ok_or_else(|| {
        invalid("ssl.truststore.location is not set, and this system has no list of authorities".to_owned())
    })?;
    Ok(Store {
        kind: StoreKind::Pem,
        source: StoreSource::File(path.into()),
        password: None,
        key_password: None,
    })
}

/// Judges a broker's certificate.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    /// The same as authorities.
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    checks_names: bool,
}

impl Verifier {
    fn new(
        trusted: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
        checks_names: bool,
    ) -> Verifier {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Verifier { trusted, roots, algorithms, checks_names }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _revocation: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(shown)?;
        if !self.trusted.iter().any(|trusted| trusted == shown) {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, others, now, algorithms)?;
        }
        if self.checks_names && !has_common_name(shown, host) {
            verify_server_name(&certificate, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a certificate without alternative names has this host as its common name, as `keytool` makes them by default.
fn has_common_name(shown: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = host else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(shown) else { return false };
    if !matches!(certificate.subject_alternative_name(), Ok(None)) {
        return false;
    }
    let common = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    common.is_some_and(|common| is_named(host.as_ref(), common))
}

/// `*` stands for the first label of a host.
fn is_named(host: &str, name: &str) -> bool {
    let rest = name.strip_prefix("*.").filter(|rest| rest.contains('.'));
    let parent = host.split_once('.').map(|(_, parent)| parent);
    host.eq_ignore_ascii_case(name)
        || rest.zip(parent).is_some_and(|(rest, parent)| rest.eq_ignore_ascii_case(parent))
}

#[cfg(test)]
mod tests {
    use rustls::CertificateError;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// Made by `openssl req -x509 -subj /CN=broker.example`: an authority by itself, without alternative names.
    const SELF_SIGNED: &[u8] = b"-----BEGIN CERTIFICATE-----
MIIBiTCCAS+gAwIBAgIUHIF2abBrtj1ziO0s5ZDtTODkNl8wCgYIKoZIzj0EAwIw
GTEXMBUGA1UEAwwOYnJva2VyLmV4YW1wbGUwIBcNMjYxMjIxMDQyMjMwWhgPMjEy
NjExMjcwNDIyMzBaMBkxFzAVBgNVBAMMDmJyb2tlci5leGFtcGxlMFkwEwYHKoZI
zj0CAQYIKoZIzj0DAQcDQgAEwAa7d/PIOMjkzkdmKQPQpG8DMV5ZhFCXANLXhnk4
dlbHKbgRIDNxIvpdbpdNeVKJc5JSV5Bknu8RHrKK8zLCTaNTMFEwHQYDVR0OBBYE
FKTA3CaJWCIqXIQhpfPrCBPI1jP1MB8GA1UdIwQYMBaAFKTA3CaJWCIqXIQhpfPr
CBPI1jP1MA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSAAwRQIhAP8R0i4h
kWBzn++JPsyx+bd8wr1WrtKPZviqq77SHkbiAiAk85CAzDs6KrXYO9pSyenANl4l
fSjXMihaAwjNbmsWgQ==
-----END CERTIFICATE-----";

    #[test]
    fn a_certificate_of_the_store_itself_is_believed_for_its_common_name() {
        let shown = CertificateDer::from_pem_slice(SELF_SIGNED).unwrap();
        let judge = |trusted: &[&CertificateDer<'static>], host: &'static str, checks_names| {
            let trusted = trusted.iter().map(|one| (*one).clone()).collect();
            let algorithms = crate::provider().signature_verification_algorithms;
            let verifier = Verifier::new(trusted, algorithms, checks_names);
            let host = ServerName::try_from(host).unwrap();
            verifier.verify_server_cert(&shown, &[], &host, &[], UnixTime::now()).map(drop)
        };
        assert_eq!(judge(&[&shown], "broker.example", true), Ok(()));
        let other = judge(&[&shown], "other.example", true).unwrap_err();
        assert!(
            matches!(other, Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })),
            "{other}"
        );
        assert_eq!(judge(&[&shown], "other.example", false), Ok(()));
        assert!(judge(&[], "broker.example", false).is_err());
    }

    #[test]
    fn a_star_is_one_label() {
        assert!(is_named("broker.example.org", "BROKER.example.org"));
        assert!(is_named("broker.example.org", "*.example.org"));
        for name in ["*.org", "*", "*.broker.example.org", "example.org", "b*.example.org"] {
            assert!(!is_named("broker.example.org", name), "{name}");
        }
        assert!(!is_named("example.org", "*.org"));
    }
}
