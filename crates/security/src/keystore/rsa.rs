//! Signs handshakes with the RSA keys that rustls does not load: sizes that `ring` does not support, and keys
//! restricted to PSS.

use std::fmt;
use std::sync::Arc;

use p256::pkcs8::der::asn1::AnyRef;
use p256::pkcs8::der::{Encode, Tag};
use rsa::pkcs1v15::Pkcs1v15Sign;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

use crate::ber::Element;
use crate::trust::pss::Pss;
use crate::trust::scheme::PSS_SCHEMES;
use crate::trust::signature::{KeyKind, bit_count, number};

/// The supported key sizes: from the smallest that Java accepts to the largest that the crate `rsa` signs with.
pub const BITS: std::ops::RangeInclusive<usize> = 1024..=8192;

/// The signature schemes in order of preference, each with the smallest modulus size that has room for its padding.
const SCHEMES: [(SignatureScheme, usize); 6] = [
    (SignatureScheme::RSA_PSS_SHA256, 522),
    (SignatureScheme::RSA_PSS_SHA384, 778),
    (SignatureScheme::RSA_PSS_SHA512, 1034),
    (SignatureScheme::RSA_PKCS1_SHA256, 496),
    (SignatureScheme::RSA_PKCS1_SHA384, 624),
    (SignatureScheme::RSA_PKCS1_SHA512, 752),
];

/// The `RSAPrivateKey` (RFC 8017, appendix A.1.2) of an RSA key, restricted or not. None for other keys.
pub fn pkcs1<'a>(key: &'a PrivateKeyDer<'_>) -> Option<Element<'a>> {
    let outer = Element::first(key.secret_der())?;
    if let PrivateKeyDer::Pkcs1(_) = key {
        return Some(outer);
    }
    let [_version, algorithm, inner] = outer.fields()?;
    matches!(KeyKind::of(algorithm), Ok(KeyKind::Rsa | KeyKind::RsaPss(_))).then(|| inner.inner())?
}

/// The size of the modulus of an `RSAPrivateKey`.
pub fn bits(pkcs1: Element<'_>) -> Option<usize> {
    pkcs1.fields().map(|[_version, modulus]| bit_count(modulus.content))
}

/// Loads a key, with `ring` if that supports it, since it is several times faster.
pub fn load(pkcs1: Element<'_>) -> Option<Arc<dyn SigningKey>> {
    let common =
        crate::provider().key_provider.load_private_key(PrivateKeyDer::Pkcs1(pkcs1.raw.to_vec().into()));
    common.ok().or_else(|| Some(Arc::new(Key::parse(pkcs1)?)))
}

/// Parses an `RSAPrivateKey` of a supported size.
pub fn private_key(pkcs1: Element<'_>) -> Option<rsa::PrivateKey> {
    bits(pkcs1).filter(|bits| BITS.contains(bits))?;
    let [_version, modulus, exponent, secret, p, q] = pkcs1.fields()?;
    let [modulus, exponent, secret, p, q] = [modulus, exponent, secret, p, q].map(|one| number(one.content));
    rsa::PrivateKey::from_components(modulus, exponent, secret, vec![p, q]).ok()
}

/// A key of the crate `rsa`, whose arithmetic is constant-time and blinded.
struct Key {
    private: Arc<rsa::PrivateKey>,
    public: SubjectPublicKeyInfoDer<'static>,
    bits: usize,
}

impl Key {
    fn parse(pkcs1: Element<'_>) -> Option<Key> {
        let (private, bits) = (private_key(pkcs1)?, bits(pkcs1)?);
        let [_version, modulus, exponent] = pkcs1.fields()?;
        let public = AnyRef::new(Tag::Sequence, &[modulus.raw, exponent.raw].concat()).ok()?.to_der().ok()?;
        Some(Key {
            private: Arc::new(private),
            public: public_key_to_spki(&alg_id::RSA_ENCRYPTION, public),
            bits,
        })
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RSA key with {} bits", self.bits)
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (scheme, _) =
            SCHEMES.into_iter().find(|(one, bits)| offered.contains(one) && self.bits >= *bits)?;
        Some(Box::new(KeySigner { private: Arc::clone(&self.private), scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

struct KeySigner {
    private: Arc<rsa::PrivateKey>,
    scheme: SignatureScheme,
}

impl fmt::Debug for KeySigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.scheme.fmt(f)
    }
}

impl Signer for KeySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        // Always pass a random number generator, since the crate does not use blinding without one.
        macro_rules! sign {
            ($hash:ty, $padding:expr) => {
                self.private.sign_with_rng(&mut getrandom::SysRng, $padding, &<$hash>::digest(message))
            };
        }
        let signature = match self.scheme {
            SignatureScheme::RSA_PSS_SHA256 => sign!(Sha256, rsa::pss::Pss::<Sha256>::new_blinded()),
            SignatureScheme::RSA_PSS_SHA384 => sign!(Sha384, rsa::pss::Pss::<Sha384>::new_blinded()),
            SignatureScheme::RSA_PSS_SHA512 => sign!(Sha512, rsa::pss::Pss::<Sha512>::new_blinded()),
            SignatureScheme::RSA_PKCS1_SHA256 => sign!(Sha256, Pkcs1v15Sign::new::<Sha256>()),
            SignatureScheme::RSA_PKCS1_SHA384 => sign!(Sha384, Pkcs1v15Sign::new::<Sha384>()),
            SignatureScheme::RSA_PKCS1_SHA512 => sign!(Sha512, Pkcs1v15Sign::new::<Sha512>()),
            other => return Err(Error::General(format!("{other:?} is not a scheme for RSA"))),
        };
        signature.map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

/// An RSA key whose certificate restricts it to PSS. It makes an ordinary key's signatures under the names `rsa_pss_pss_*`.
#[derive(Debug)]
pub struct PssKey {
    pub key: Arc<dyn SigningKey>,
    pub restriction: Option<Pss>,
}

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let mut usable = PSS_SCHEMES.into_iter().filter(|(scheme, pss, _)| {
            offered.contains(scheme) && self.restriction.is_none_or(|own| own.permits(*pss))
        });
        let signer = usable.find_map(|(scheme, _, ordinary)| {
            Some(PssSigner { signer: self.key.choose_scheme(&[ordinary])?, scheme })
        })?;
        Some(Box::new(signer))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct PssSigner {
    signer: Box<dyn Signer>,
    scheme: SignatureScheme,
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.signer.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
