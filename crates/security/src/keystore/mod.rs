//! Private keys and certificates from the stores that Kafka reads: PEM, PKCS12, JKS and JCEKS.
//!
//! An error names the store and the cause. It mentions a password only if that is missing or fails a check.

mod jks;
mod keys;
mod pbe;
mod pem;
mod pkcs12;
mod rsa;
mod rsa_pem;

use std::path::PathBuf;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use self::keys::Keys;
use self::pbe::Failure;
pub use self::rsa_pem::{rsa_private_key, rsa_public_key};
use crate::Secret;
use crate::ber::{Element, SEQUENCE};
use crate::java_options::JavaOptions;
use crate::trust::certificate::Certificate;

/// `ssl.keystore.type` and `ssl.truststore.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    Pem,
    /// JKS, JCEKS or PKCS12, detected from the file. Java's tools create either format under either type name.
    Java,
}

/// Where certificates come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreSource {
    File(PathBuf),
    /// PEM files that are read as one, such as the key and the certificate of a Kubernetes Secret.
    Files(Vec<PathBuf>),
    /// Inline PEM text from the configuration.
    Text(Secret),
}

impl StoreSource {
    pub fn files(&self) -> &[PathBuf] {
        match self {
            StoreSource::File(path) => std::slice::from_ref(path),
            StoreSource::Files(paths) => paths,
            StoreSource::Text(_) => &[],
        }
    }
}

/// A store of certificates, or of a private key with its chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub kind: StoreKind,
    pub source: StoreSource,
    pub password: Option<Secret>,
    /// `ssl.key.password`, if the key's password differs from the store's.
    pub key_password: Option<Secret>,
}

/// A private key and its certificate chain, leaf first.
pub struct Identity {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{store}: {why}")]
pub struct StoreError {
    store: String,
    why: String,
}

/// Creates an error that names the store.
fn failed(store: &Store, why: impl ToString) -> StoreError {
    let name = match &store.source {
        StoreSource::Text(_) => "PEM text in the configuration".to_owned(),
        source => Vec::from_iter(source.files().iter().map(|path| path.display().to_string())).join(" and "),
    };
    StoreError { store: name, why: why.to_string() }
}

/// The entries of a store, in DER.
#[derive(Default)]
struct Contents {
    keys: Vec<KeyEntry>,
    trusted: Vec<Vec<u8>>,
    /// PKCS12: whether there are certificates without the attribute that makes Java trust them.
    has_unmarked: bool,
    /// PKCS12: whether parts were skipped because no password was given.
    is_partial: bool,
}

struct KeyEntry {
    key: ProtectedKey,
    chain: Vec<Vec<u8>>,
}

#[derive(Clone)]
enum ProtectedKey {
    Plain(Vec<u8>),
    Pbe(Vec<u8>),
    Jks(Vec<u8>),
}

/// Why a JKS or PKCS12 file cannot be read.
enum Unreadable {
    Damaged,
    Password,
    Unsupported(String),
}

impl From<Failure> for Unreadable {
    fn from(failure: Failure) -> Unreadable {
        match failure {
            Failure::Password => Unreadable::Password,
            Failure::Malformed => Unreadable::Damaged,
            Failure::Unsupported(what) => Unreadable::Unsupported(what),
        }
    }
}

/// Whether a store is a keystore or a truststore, which determines the names of its settings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Keys,
    Trust,
}

impl Usage {
    fn setting(self, name: &str) -> String {
        format!("ssl.{}.{name}", if self == Usage::Keys { "keystore" } else { "truststore" })
    }
}

/// The first private key of a store that can be opened.
///
/// # Errors
/// [`StoreError`].
pub fn identity(store: &Store) -> Result<Identity, StoreError> {
    first_usable(store, identities(store)?).map(|(first, _)| first)
}

/// The certificates that a trust store trusts. An entry with a private key contributes only its leaf
/// certificate, not the issuers.
///
/// # Errors
/// [`StoreError`], also if there are none.
pub fn certificates(store: &Store) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    JavaOptions::of_process().check_revocation().map_err(|why| failed(store, why))?;
    let contents = contents(store, Usage::Trust).map_err(|why| failed(store, why))?;
    // Java skips a PKCS12 key that is not encrypted, and so does not trust its certificate.
    let entries = contents.keys.into_iter().filter(|entry| !matches!(entry.key, ProtectedKey::Plain(_)));
    let own = entries.filter_map(|entry| entry.chain.into_iter().next());
    let found: Vec<_> = contents.trusted.into_iter().chain(own).map(CertificateDer::from).collect();
    let why = match () {
        () if !found.is_empty() => return Ok(found),
        () if contents.is_partial => "its certificates are encrypted: set ssl.truststore.password",
        () if contents.has_unmarked => {
            "none of its certificates is marked as trusted, which `openssl pkcs12` does not do: import them with \
             `keytool -importcert`, or use the PEM file with ssl.truststore.type=PEM"
        }
        () => "it has no certificates",
    };
    Err(failed(store, why))
}

/// Every private key of a store, each with its chain or with the reason why it cannot be used.
fn identities(store: &Store) -> Result<Vec<Result<Identity, String>>, StoreError> {
    let contents = contents(store, Usage::Keys).map_err(|why| failed(store, why))?;
    let open = |entry: KeyEntry| match entry.chain.is_empty() {
        true if contents.is_partial => {
            Err("its certificates are encrypted: set ssl.keystore.password".to_owned())
        }
        true => Err("it has no certificate for its private key".to_owned()),
        false => {
            let key = private_key(store, entry.key)?;
            Ok(Identity { key, chain: entry.chain.into_iter().map(CertificateDer::from).collect() })
        }
    };
    Ok(contents.keys.into_iter().map(open).collect())
}

/// Returns the first success and the remaining successes. If there is none, the first failure becomes the
/// store's error.
fn first_usable<T>(store: &Store, results: Vec<Result<T, String>>) -> Result<(T, Vec<T>), StoreError> {
    let why = results.iter().find_map(|result| result.as_ref().err().cloned());
    let mut usable = results.into_iter().flatten();
    let first =
        usable.next().ok_or_else(|| failed(store, why.as_deref().unwrap_or("it has no private key")))?;
    Ok((first, usable.collect()))
}

/// Environment variables and templates leave line breaks escaped.
fn unescaped(pem: &str) -> Vec<u8> {
    pem.replace("\\r", "\r").replace("\\n", "\n").into_bytes()
}

fn contents(store: &Store, usage: Usage) -> Result<Contents, String> {
    let data = match &store.source {
        StoreSource::File(path) => std::fs::read(path).map_err(|error| error.to_string())?,
        StoreSource::Files(paths) => {
            let texts = paths.iter().map(std::fs::read_to_string).collect::<Result<Vec<_>, _>>();
            unescaped(&texts.map_err(|error| error.to_string())?.join("\n"))
        }
        StoreSource::Text(text) => unescaped(&text.0),
    };
    let (kind, password) =
        (usage.setting("type"), store.password.as_ref().map(|password| password.0.as_str()));
    let binary = match () {
        () if jks::has_magic(&data) => Some(("JKS", jks::read(&data, password))),
        () if pkcs12::has_magic(&data) => Some(("PKCS12", pkcs12::read(&data, password))),
        () => None,
    };
    let contents = match (store.kind, binary) {
        (StoreKind::Java, Some((format, read))) => read.map_err(|why| match why {
            Unreadable::Damaged => format!("the {format} file is truncated or damaged"),
            Unreadable::Password => {
                format!("{} is incorrect, or the file was modified", usage.setting("password"))
            }
            Unreadable::Unsupported(what) => format!("it uses {what}, which is not supported"),
        })?,
        (StoreKind::Pem, Some((format, _))) => {
            return Err(format!("it is a {format} file: set {kind}={format}"));
        }
        (StoreKind::Java, None) if pem::is_pem(&data) => return Err(format!("it is PEM: set {kind}=PEM")),
        (StoreKind::Pem, None) if pem::is_pem(&data) => return pem_contents(&data, usage),
        _ if data.is_empty() => return Err("it is empty".to_owned()),
        _ if Certificate::parse(&data).is_ok() => {
            return Err(format!(
                "it is a certificate in DER: convert it with `openssl x509 -inform DER`, and set {kind}=PEM"
            ));
        }
        _ => return Err("it is neither PEM nor a JKS or PKCS12 file".to_owned()),
    };
    for der in contents.trusted.iter().chain(contents.keys.iter().flat_map(|entry| &entry.chain)) {
        Certificate::parse(der).map_err(|why| format!("it contains a {why}"))?;
    }
    Ok(contents)
}

/// In a key store all certificates form the chain, and in a trust store all are trusted.
fn pem_contents(data: &[u8], usage: Usage) -> Result<Contents, String> {
    let mut certificates = Vec::new();
    for block in pem::blocks(data, |label| label.ends_with("CERTIFICATE"))? {
        // OpenSSL's TRUSTED CERTIFICATE format has extra data after the certificate.
        let der = Element::first(&block.der).map_or(&[][..], |first| first.raw);
        Certificate::parse(der).map_err(|why| format!("line {}: {why}", block.line))?;
        certificates.push(der.to_vec());
    }
    if usage == Usage::Trust {
        return Ok(Contents { trusted: certificates, ..Contents::default() });
    }
    let entry = |block: pem::Block| {
        if block.has_legacy_encryption {
            return Err(format!(
                "the {} in line {} has OpenSSL's legacy encryption, which Kafka does not read either: convert it with \
                 `openssl pkcs8 -topk8`",
                block.label, block.line
            ));
        }
        // An encrypted key begins with its algorithm, a plain one with its version.
        let is_encrypted =
            Element::first(&block.der).and_then(Element::inner).is_some_and(|first| first.tag == SEQUENCE);
        let key = if is_encrypted { ProtectedKey::Pbe(block.der) } else { ProtectedKey::Plain(block.der) };
        Ok(KeyEntry { key, chain: certificates.clone() })
    };
    let keys = pem::blocks(data, |label| label.ends_with("PRIVATE KEY"))?.into_iter().map(entry);
    Ok(Contents { keys: keys.collect::<Result<_, _>>()?, ..Contents::default() })
}

/// Decrypts with the key's own password, or with the store's.
fn private_key(store: &Store, key: ProtectedKey) -> Result<PrivateKeyDer<'static>, String> {
    const DAMAGED: &str = "its private key is damaged, or not in PKCS#8, PKCS#1 or SEC 1 format";
    let password = store.key_password.as_ref().or(store.password.as_ref()).map_or("", |password| &password.0);
    let plain = match key {
        ProtectedKey::Plain(plain) => Ok(plain),
        ProtectedKey::Pbe(encrypted) => pbe::decrypt_key(&encrypted, password),
        ProtectedKey::Jks(encrypted) => jks::decrypt_key(&encrypted, password),
    };
    let plain = plain.map_err(|failure| match failure {
        Failure::Password if store.key_password.is_some() => {
            "ssl.key.password does not decrypt its private key".to_owned()
        }
        Failure::Password if store.password.is_some() => {
            "ssl.keystore.password does not decrypt its private key: set ssl.key.password".to_owned()
        }
        Failure::Password => "its private key is encrypted: set ssl.key.password".to_owned(),
        Failure::Malformed => DAMAGED.to_owned(),
        Failure::Unsupported(what) => {
            format!(
                "its private key is encrypted with {what}, which is not supported: encrypt it again with AES"
            )
        }
    })?;
    PrivateKeyDer::try_from(plain).ok().ok_or_else(|| DAMAGED.to_owned())
}

/// Fuzzing entry point: passes `bytes` to the reader of each format.
pub(crate) fn parse(bytes: &[u8]) {
    drop((rsa_private_key(bytes), rsa_public_key(bytes)));
    let _contents = (jks::read(bytes, Some("")), pem_contents(bytes, Usage::Keys));
    let _key = jks::decrypt_key(bytes, "");
    let _key = PrivateKeyDer::try_from(bytes).map(|key| (keys::unsupported(&key), keys::signer(&key)));
    pkcs12::parse(bytes);
}
