//! The private keys of a store, ready to sign handshakes, and the choice among them for a peer.

use std::sync::Arc;

use p256::pkcs8::EncodePrivateKey;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};

use super::{Identity, Store, StoreError, first_usable, identities};
use crate::ber::Element;
use crate::p521;
use crate::trust::certificate::Certificate;
use crate::trust::name::Name;
use crate::trust::signature::{KeyKind, PublicKey, bit_count};

/// The keys that a listener or a client presents.
#[derive(Debug)]
pub struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    /// Entries that cannot be used are skipped if another one can.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn load(store: &Store) -> Result<Keys, StoreError> {
        let keys = identities(store)?.into_iter().map(|identity| certified(identity?)).collect();
        let (first, others) = first_usable(store, keys)?;
        Ok(Keys(std::iter::once(first).chain(others).map(Arc::new).collect()))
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
    let complete = with_public_key(key.secret_der()).unwrap_or_else(|| key.clone_key());
    let signer: Arc<dyn SigningKey> = match crate::provider().key_provider.load_private_key(complete) {
        Ok(signer) => signer,
        Err(_) => Arc::new(p521::Key::parse(key.secret_der()).ok_or_else(|| match unsupported(&key) {
            Some(kind) => format!(
                "its private key uses {kind}, which is not supported: use RSA with 2048, 3072 or 4096 bits, EC on P-256, P-384 or \
                 P-521, or Ed25519"
            ),
            None => "its private key is damaged".to_owned(),
        })?),
    };
    let public = signer.public_key().ok_or("its private key has no public key")?.to_vec();
    let is_own = |der: &[u8]| {
        let certified = Certificate::parse(der).and_then(|certificate| certificate.key());
        certified.is_ok_and(|certified| PublicKey::parse(&public) == Ok(certified))
    };
    match chain.iter().position(|der| is_own(der)) {
        Some(0) => Ok(CertifiedKey::new(chain, signer)),
        Some(index) => Err(format!(
            "the certificate of its private key is number {} in the chain: put it first",
            index + 1
        )),
        None => Err("its private key does not match its certificate".to_owned()),
    }
}

/// An EC key with its public key, which Java leaves out and `ring` needs. None for other keys.
fn with_public_key(der: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let complete = match p256::SecretKey::from_der(der) {
        Ok(key) => key.to_pkcs8_der(),
        Err(_) => p384::SecretKey::from_der(der).ok()?.to_pkcs8_der(),
    };
    Some(PrivateKeyDer::Pkcs8(complete.ok()?.as_bytes().to_vec().into()))
}

/// The kind of a key that failed to load, unless it is one that is supported.
pub(super) fn unsupported(key: &PrivateKeyDer<'_>) -> Option<String> {
    let fields = Element::first(key.secret_der())?.children()?;
    let rsa = |fields: &[Element<'_>]| {
        let bits = bit_count(fields.get(1)?.content);
        (![2048, 3072, 4096].contains(&bits)).then(|| format!("RSA with {bits} bits"))
    };
    match key {
        PrivateKeyDer::Pkcs1(_) => rsa(&fields),
        PrivateKeyDer::Sec1(_) => KeyKind::of_curve(fields.get(2)?.inner()).err(),
        _ => match KeyKind::of(*fields.get(1)?) {
            Ok(KeyKind::Rsa) => rsa(&fields.get(2)?.inner()?.children()?),
            Ok(KeyKind::RsaPss) => Some("RSASSA-PSS".to_owned()),
            other => other.err(),
        },
    }
}
