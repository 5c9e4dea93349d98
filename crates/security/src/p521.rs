//! The curve P-521 for rustls, whose provider `ring` lacks it. The arithmetic is that of the crate `p521`.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::{PublicKey, SecretKey, ecdsa};
use ring::rand::{SystemRandom, generate};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
const UNCOMPRESSED: u8 = 4;

/// A private key. It signs with the deterministic nonces of RFC 6979.
#[derive(Debug, Clone)]
pub struct Key(Arc<ecdsa::SigningKey>);

impl Key {
    /// Parses a key in PKCS#8 or SEC 1 format. None for a key of another kind.
    pub fn parse(der: &[u8]) -> Option<Key> {
        SecretKey::from_der(der).ok().map(|key| Key(Arc::new(key.into())))
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: ecdsa::DerSignature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}

/// The key exchange. With TLS 1.2, a server uses a certificate on P-521 only for clients that offer it.
#[derive(Debug)]
pub struct Group;

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let random = generate::<[u8; 66]>(&SystemRandom::new());
        let mut scalar = random.ok().ok_or(Error::FailedToGetRandomBytes)?.expose();
        // Keep 521 bits. The chance that they exceed the order of the group is 2^-260.
        scalar[0] &= 1;
        let secret = SecretKey::from_slice(&scalar).map_err(|error| Error::General(error.to_string()))?;
        let public = ecdsa::VerifyingKey::from(secret.public_key()).to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct Exchange {
    secret: SecretKey,
    public: Vec<u8>,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = PublicKey::from_sec1_bytes(peer).ok().filter(|_| peer.first() == Some(&UNCOMPRESSED));
        let shared = self.secret.diffie_hellman(&peer.ok_or(PeerMisbehaved::InvalidKeyShare)?);
        Ok(SharedSecret::from(&shared.raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
