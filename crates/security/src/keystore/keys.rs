//! The private keys of a store, ready to sign handshakes, and the choice among them for a peer.

use std::sync::Arc;

use p256::pkcs8::EncodePrivateKey;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};

use super::rsa::{self, PssKey};
use super::{Identity, Store, StoreError, first_usable, identities};
use crate::ber::Element;
use crate::p521;
use crate::trust::certificate::Certificate;
use crate::trust::name::Name;
use crate::trust::scheme::{self, PSS_SCHEMES};
use crate::trust::signature::{KeyKind, PublicKey};

/// The keys that a listener or a client presents.
#[derive(Debug)]
pub struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    /// Loads the keys of a store. Unusable entries are skipped if at least one is usable.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn load(store: &Store) -> Result<Keys, StoreError> {
        let keys = identities(store)?.into_iter().map(|identity| certified(identity?)).collect();
        let (first, others) = first_usable(store, keys)?;
        let mut keys: Vec<_> = std::iter::once(first).chain(others).map(Arc::new).collect();
        // Sort PSS-only keys last: they need TLS 1.3, and rustls does not pass the version to a resolver.
        keys.sort_by_key(|one| one.key.choose_scheme(&PSS_SCHEMES.map(|(scheme, ..)| scheme)).is_some());
        Ok(Keys(keys))
    }

    fn signing_with(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.0.iter().filter(|one| one.key.choose_scheme(schemes).is_some())
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.signing_with(hello.signature_schemes()).next().or(self.0.first()).cloned()
    }
}

impl ResolvesClientCert for Keys {
    /// Like Java, a client presents no certificate rather than one from a CA that the server does not list.
    fn resolve(&self, hints: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let listed: Vec<Name> = hints.iter().filter_map(|hint| Name::parse(hint)).collect();
        let is_listed = |one: &&Arc<CertifiedKey>| {
            let mut chain = one.cert.iter().filter_map(|der| Certificate::parse(der).ok());
            listed.is_empty()
                || chain.any(|one| listed.contains(&one.issuer) || listed.contains(&one.subject))
        };
        self.signing_with(schemes).find(is_listed).cloned()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn certified(Identity { key, chain }: Identity) -> Result<CertifiedKey, String> {
    let signer = signer(&key).ok_or_else(|| match unsupported(&key) {
        Some(kind) => format!(
            "its private key uses {kind}, which is not supported: use RSA with 2048 to 8192 bits, EC on P-256, P-384 or P-521, or \
             Ed25519"
        ),
        None => "its private key is damaged".to_owned(),
    })?;
    let public = signer.public_key().ok_or("its private key has no public key")?.to_vec();
    let public = PublicKey::parse(&public)?;
    let kind_if_own = |der: &[u8]| {
        let certified = Certificate::parse(der).and_then(|certificate| certificate.key()).ok()?;
        certified.is_same(public).then_some(certified.kind)
    };
    match chain.iter().enumerate().find_map(|(index, der)| Some((index, kind_if_own(der)?))) {
        Some((0, KeyKind::RsaPss(restriction))) => {
            let key = PssKey { key: signer, restriction };
            key.choose_scheme(&scheme::offered()).ok_or(
                "its key is restricted to RSASSA-PSS parameters that TLS does not have: use a key for SHA-256, SHA-384 or SHA-512 \
                 with a salt no longer than the hash, or an ordinary RSA key",
            )?;
            Ok(CertifiedKey::new(chain, Arc::new(key)))
        }
        Some((0, _)) => Ok(CertifiedKey::new(chain, signer)),
        Some((index, _)) => Err(format!(
            "the certificate of its private key is number {} in the chain: put it first",
            index + 1
        )),
        None => Err("its private key does not match its certificate".to_owned()),
    }
}

pub(super) fn signer(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    if let Some(pkcs1) = rsa::pkcs1(key) {
        return rsa::load(pkcs1);
    }
    let complete = with_public_key(key.secret_der()).unwrap_or_else(|| key.clone_key());
    let common = crate::provider().key_provider.load_private_key(complete);
    common.ok().or_else(|| Some(Arc::new(p521::Key::parse(key.secret_der())?)))
}

/// Adds the public key to an EC private key, since Java omits it and `ring` needs it. None for other keys.
fn with_public_key(der: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let complete = match p256::SecretKey::from_der(der) {
        Ok(key) => key.to_pkcs8_der(),
        Err(_) => p384::SecretKey::from_der(der).ok()?.to_pkcs8_der(),
    };
    Some(PrivateKeyDer::Pkcs8(complete.ok()?.as_bytes().to_vec().into()))
}

/// The kind of a key that failed to load, unless it is one that is supported.
pub(super) fn unsupported(key: &PrivateKeyDer<'_>) -> Option<String> {
    if let Some(pkcs1) = rsa::pkcs1(key) {
        let (bits, [version]) = (rsa::bits(pkcs1)?, pkcs1.fields()?);
        return match version.number()? {
            1 => Some("RSA with more than two primes".to_owned()),
            _ => (!rsa::BITS.contains(&bits)).then(|| format!("RSA with {bits} bits")),
        };
    }
    let fields = Element::first(key.secret_der())?.children()?;
    match key {
        PrivateKeyDer::Sec1(_) => KeyKind::of_curve(fields.get(2)?.inner()).err(),
        _ => match KeyKind::of(*fields.get(1)?) {
            Ok(KeyKind::Dsa) => Some("DSA".to_owned()),
            Ok(KeyKind::Ed448) => Some("Ed448".to_owned()),
            other => other.err(),
        },
    }
}
