//! Decides whether a peer's certificate is trusted, with the same results as Java's default trust manager.
//!
//! Every TLS connection uses this module: listeners, inter-broker connections, ZooKeeper, identity providers,
//! tools and the load generator. `tests/it/shapes.rs` lists the expected results, which `scripts/check`
//! compares with a JVM's.
//!
//! Invariants: only a CA signs other certificates; a certificate that is in the store itself is trusted as it
//! is; the work for one chain is bounded. Absent, as in Kafka by default: revocation (CRL, OCSP).

pub(crate) mod certificate;
mod constraints;
mod host;
pub(crate) mod name;
mod path;
mod policy;
pub(crate) mod pss;
pub(crate) mod scheme;
pub(crate) mod signature;
mod verifier;

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, OtherError};

use self::certificate::Certificate;
pub use self::host::check_host;
pub use self::name::KEYWORDS;
use self::name::Name;
use crate::keystore::{self, Store, StoreError};

/// Java's `jdk.tls.maxCertificateChainLength`.
const CHAIN_LENGTH_MAX: usize = 10;

/// The side of the connection that a certificate is presented for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// Why a peer's certificate is refused. Names in it are quoted and shortened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Untrusted {
    #[error("certificate {subject} is issued by {issuer}, and neither is in the trust store")]
    UnknownIssuer { subject: String, issuer: String },
    #[error("certificate {subject} {why}")]
    Invalid { subject: String, why: String },
    #[error("the certificate is for {names}, not for {host}")]
    OtherHost { host: String, names: String },
    #[error("malformed certificate: {0}")]
    Malformed(String),
}

impl Untrusted {
    /// The reason inside an error of rustls, if a verifier of this module caused it.
    pub fn within(error: &rustls::Error) -> Option<&Untrusted> {
        match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
            _ => None,
        }
    }
}

/// The peer gets the alert `certificate_unknown`, as from Java.
impl From<Untrusted> for rustls::Error {
    fn from(why: Untrusted) -> rustls::Error {
        CertificateError::Other(OtherError(Arc::new(why))).into()
    }
}

/// The trusted certificates. The default store is empty.
#[derive(Debug, Clone, Default)]
pub struct TrustStore {
    by_subject: BTreeMap<Name, Vec<CertificateDer<'static>>>,
    /// Whether these are the system's public CAs, for which Java has stricter rules.
    is_system: bool,
}

impl TrustStore {
    /// # Errors
    /// [`StoreError`], also if the store trusts nothing.
    pub fn load(store: &Store) -> Result<TrustStore, StoreError> {
        Ok(TrustStore::of(keystore::certificates(store)?))
    }

    pub(crate) fn load_system(store: &Store) -> Result<TrustStore, StoreError> {
        Ok(TrustStore { is_system: true, ..TrustStore::load(store)? })
    }

    fn of(certificates: Vec<CertificateDer<'static>>) -> TrustStore {
        let mut store = TrustStore::default();
        for der in certificates {
            if let Ok(subject) = Certificate::parse(&der).map(|certificate| certificate.subject) {
                store.by_subject.entry(subject).or_default().push(der);
            }
        }
        store
    }

    /// Verifies a peer's `own` certificate, with the `others` that it sent.
    ///
    /// # Errors
    /// [`Untrusted`].
    pub fn verify(
        &self,
        own: &[u8],
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Untrusted> {
        let own = Certificate::parse(own)?;
        if others.len() >= CHAIN_LENGTH_MAX {
            return Err(own.invalid(format!("comes in a chain of more than {CHAIN_LENGTH_MAX} certificates")));
        }
        // For a certificate that is in the trust store itself, Java checks nothing else, not even its expiry.
        if self.by_subject.get(&own.subject).is_some_and(|same| same.iter().any(|der| **der == *own.der)) {
            return Ok(());
        }
        own.check_usage(role)?;
        let others = others.iter().map(|der| Certificate::parse(der));
        let chain = std::iter::once(Ok(own)).chain(others).collect::<Result<Vec<_>, _>>()?;
        path::Validator { store: self, now }.validate(&chain)
    }

    fn named(&self, subject: &Name) -> impl Iterator<Item = Certificate<'_>> {
        self.by_subject.get(subject).into_iter().flatten().filter_map(|der| Certificate::parse(der).ok())
    }
}

/// Checks the dates of a certificate. What cannot be parsed is left to other checks.
///
/// # Errors
/// [`Untrusted::Invalid`].
pub fn check_validity(der: &[u8], now: UnixTime) -> Result<(), Untrusted> {
    Certificate::parse(der).map_or(Ok(()), |certificate| certificate.check_validity(now))
}

/// Fuzzing entry point: runs every check on `bytes` as a certificate, including those that normally need a
/// valid signature first.
pub(crate) fn parse(bytes: &[u8]) {
    let Ok(certificate) = Certificate::parse(bytes) else { return };
    let now = UnixTime::since_unix_epoch(std::time::Duration::ZERO);
    assert!(
        TrustStore::default().verify(bytes, &[bytes.into()], Role::Client, now).is_err(),
        "nobody is trusted"
    );
    let path = [&certificate, &certificate];
    let _verdicts = [
        certificate.check_signature(&certificate, true),
        certificate.check_validity(now),
        certificate.check_extensions(),
        certificate.check_ca(),
        constraints::check(&path),
        policy::check(&path),
    ];
    let _verdict = ServerName::try_from("a.example").map(|name| host::check(&certificate, &name, false));
}
