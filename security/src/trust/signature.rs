//! Verifies the signatures of certificates and handshakes. `ring` verifies the common kinds, and RustCrypto's crates the others that
//! Java accepts.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as fast, UnparsedPublicKey, VerificationAlgorithm};
use rsa::BoxedUint;
use rsa::pkcs1v15::Pkcs1v15Sign;
use rustls::SignatureScheme;

use crate::ber::Element;
use crate::hash::{Hash, with_hash};

pub const RSA: &str = "1.2.840.113549.1.1.1";
pub const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const MGF1: &str = "1.2.840.113549.1.1.8";
const EC: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
/// Java's `jdk.certpath.disabledAlgorithms`, and the largest key that it loads.
const RSA_BITS: std::ops::RangeInclusive<usize> = 1024..=16384;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Pkcs1(Hash),
    Pss { hash: Hash, salt_bytes: usize },
    Ecdsa(Hash),
    Ed25519,
}

/// What a peer may sign a handshake with, in order of preference. TLS 1.3 ties an ECDSA scheme to its curve.
pub const SCHEMES: [(SignatureScheme, Algorithm, Option<Curve>); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256), Some(Curve::P256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384), Some(Curve::P384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512), Some(Curve::P521)),
    (SignatureScheme::ED25519, Algorithm::Ed25519, None),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::Pss { hash: Hash::Sha256, salt_bytes: 32 }, None),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::Pss { hash: Hash::Sha384, salt_bytes: 48 }, None),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::Pss { hash: Hash::Sha512, salt_bytes: 64 }, None),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::Pkcs1(Hash::Sha256), None),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::Pkcs1(Hash::Sha384), None),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::Pkcs1(Hash::Sha512), None),
];

impl Algorithm {
    /// # Errors
    /// The name of an algorithm that is disabled or not supported.
    pub fn of(identifier: Element<'_>) -> Result<Algorithm, String> {
        let (oid, parameters) = identifier.algorithm().ok_or("a malformed algorithm")?;
        Ok(match oid.as_str() {
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => Algorithm::Pkcs1(Hash::Sha1),
            "1.2.840.113549.1.1.11" => Algorithm::Pkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Algorithm::Pkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Algorithm::Pkcs1(Hash::Sha512),
            "1.2.840.113549.1.1.14" => Algorithm::Pkcs1(Hash::Sha224),
            "1.2.840.113549.1.1.15" => Algorithm::Pkcs1(Hash::Sha512_224),
            "1.2.840.113549.1.1.16" => Algorithm::Pkcs1(Hash::Sha512_256),
            "1.2.840.10045.4.1" => Algorithm::Ecdsa(Hash::Sha1),
            "1.2.840.10045.4.3.1" => Algorithm::Ecdsa(Hash::Sha224),
            "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Hash::Sha512),
            ED25519 => Algorithm::Ed25519,
            RSA_PSS => parameters.and_then(pss).ok_or("RSASSA-PSS with unusual parameters")?,
            other => return Err(algorithm_name(other)),
        })
    }

    pub fn uses_sha1(self) -> bool {
        use Algorithm::{Ecdsa, Pkcs1, Pss};
        matches!(self, Pkcs1(Hash::Sha1) | Ecdsa(Hash::Sha1) | Pss { hash: Hash::Sha1, .. })
    }
}

/// RFC 4055, section 3.1. The mask must use the same hash as the message.
fn pss(parameters: Element<'_>) -> Option<Algorithm> {
    let hash_of = |identifier: Element<'_>| Hash::of_oid(&identifier.algorithm()?.0);
    let (mut hash, mut mask, mut salt_bytes) = (Hash::Sha1, Hash::Sha1, 20);
    for field in parameters.children()? {
        let value = field.inner()?;
        match field.tag {
            0xa0 => hash = hash_of(value)?,
            0xa1 => mask = hash_of(value.algorithm().filter(|(oid, _)| oid == MGF1)?.1?)?,
            0xa2 => salt_bytes = usize::from(u16::try_from(value.number()?).ok()?),
            0xa3 if value.number()? == 1 => {}
            _ => return None,
        }
    }
    (hash == mask).then_some(Algorithm::Pss { hash, salt_bytes })
}

/// For error messages: the algorithms and curves that people meet, and that are not supported here.
pub fn algorithm_name(oid: &str) -> String {
    let name = match oid {
        "1.2.840.113549.1.1.2" => "MD2withRSA",
        "1.2.840.113549.1.1.4" => "MD5withRSA",
        "1.2.840.10040.4.1" | "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => "DSA",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "the curve secp256k1",
        "1.3.132.0.33" => "the curve P-224",
        RSA_PSS => "RSASSA-PSS",
        other => return format!("the algorithm or curve {other:.64}"),
    };
    name.to_owned()
}

/// What kind of key an `AlgorithmIdentifier` announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    Rsa,
    /// Restricted to PSS signatures.
    RsaPss,
    Ec(Curve),
    Ed25519,
}

impl KeyKind {
    /// # Errors
    /// The name of a kind that is not supported.
    pub fn of(identifier: Element<'_>) -> Result<KeyKind, String> {
        let (oid, parameters) = identifier.algorithm().ok_or("a malformed algorithm")?;
        match oid.as_str() {
            RSA => Ok(KeyKind::Rsa),
            RSA_PSS => Ok(KeyKind::RsaPss),
            ED25519 => Ok(KeyKind::Ed25519),
            EC => KeyKind::of_curve(parameters),
            other => Err(algorithm_name(other)),
        }
    }

    /// # Errors
    /// The name of a curve that is not supported.
    pub fn of_curve(parameters: Option<Element<'_>>) -> Result<KeyKind, String> {
        match parameters.and_then(Element::oid).ok_or("a curve without a name")?.as_str() {
            "1.2.840.10045.3.1.7" => Ok(KeyKind::Ec(Curve::P256)),
            "1.3.132.0.34" => Ok(KeyKind::Ec(Curve::P384)),
            "1.3.132.0.35" => Ok(KeyKind::Ec(Curve::P521)),
            other => Err(algorithm_name(other)),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey<'a> {
    pub kind: KeyKind,
    bytes: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// From a `SubjectPublicKeyInfo`.
    ///
    /// # Errors
    /// The name of a kind or size that is disabled or not supported.
    pub fn parse(info: &'a [u8]) -> Result<PublicKey<'a>, String> {
        const MALFORMED: &str = "a malformed key";
        let [identifier, bits] = Element::first(info).and_then(Element::fields).ok_or(MALFORMED)?;
        let bytes = bits.content.strip_prefix(&[0]).ok_or(MALFORMED)?;
        let key = PublicKey { kind: KeyKind::of(identifier)?, bytes };
        if matches!(key.kind, KeyKind::Rsa | KeyKind::RsaPss) {
            let bits = bit_count(key.rsa_numbers().ok_or(MALFORMED)?[0]);
            if !RSA_BITS.contains(&bits) {
                return Err(format!("RSA with {bits} bits"));
            }
        }
        Ok(key)
    }

    /// Modulus and exponent.
    fn rsa_numbers(self) -> Option<[&'a [u8]; 2]> {
        Some(Element::first(self.bytes)?.fields()?.map(|number| number.content))
    }

    pub fn verifies(self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        if let Some(common) = self.common(algorithm) {
            return UnparsedPublicKey::new(common, self.bytes).verify(message, signature).is_ok();
        }
        macro_rules! ecdsa {
            ($curve:ident, $hash:expr) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(self.bytes).and_then(|key| {
                    key.verify_prehash(
                        &$hash.digest(message),
                        &$curve::ecdsa::Signature::from_der(signature)?,
                    )
                })
            };
        }
        match (self.kind, algorithm) {
            (KeyKind::Ec(Curve::P256), Algorithm::Ecdsa(hash)) => ecdsa!(p256, hash).is_ok(),
            (KeyKind::Ec(Curve::P384), Algorithm::Ecdsa(hash)) => ecdsa!(p384, hash).is_ok(),
            (KeyKind::Ec(Curve::P521), Algorithm::Ecdsa(hash)) => ecdsa!(p521, hash).is_ok(),
            (KeyKind::Rsa, Algorithm::Pkcs1(hash)) => self.rsa().is_some_and(|key| {
                let padding = with_hash!(hash, H => Pkcs1v15Sign::new::<H>());
                key.verify(padding, &hash.digest(message), signature).is_ok()
            }),
            (KeyKind::Rsa | KeyKind::RsaPss, Algorithm::Pss { hash, salt_bytes }) => {
                let digest = hash.digest(message);
                self.rsa().is_some_and(|key| {
                    with_hash!(hash, H => key.verify(rsa::pss::Pss::<H>::new_with_salt(salt_bytes), &digest, signature)).is_ok()
                })
            }
            _ => false,
        }
    }

    /// `ring`'s implementation, where it has one.
    fn common(self, algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
        use Algorithm::{Ecdsa, Pkcs1, Pss};
        if self.kind == KeyKind::Rsa && !(2048..=8192).contains(&bit_count(self.rsa_numbers()?[0])) {
            return None;
        }
        Some(match (self.kind, algorithm) {
            (KeyKind::Rsa, Pkcs1(Hash::Sha256)) => &fast::RSA_PKCS1_2048_8192_SHA256,
            (KeyKind::Rsa, Pkcs1(Hash::Sha384)) => &fast::RSA_PKCS1_2048_8192_SHA384,
            (KeyKind::Rsa, Pkcs1(Hash::Sha512)) => &fast::RSA_PKCS1_2048_8192_SHA512,
            (KeyKind::Rsa, Pss { hash: Hash::Sha256, salt_bytes: 32 }) => &fast::RSA_PSS_2048_8192_SHA256,
            (KeyKind::Rsa, Pss { hash: Hash::Sha384, salt_bytes: 48 }) => &fast::RSA_PSS_2048_8192_SHA384,
            (KeyKind::Rsa, Pss { hash: Hash::Sha512, salt_bytes: 64 }) => &fast::RSA_PSS_2048_8192_SHA512,
            (KeyKind::Ec(Curve::P256), Ecdsa(Hash::Sha256)) => &fast::ECDSA_P256_SHA256_ASN1,
            (KeyKind::Ec(Curve::P256), Ecdsa(Hash::Sha384)) => &fast::ECDSA_P256_SHA384_ASN1,
            (KeyKind::Ec(Curve::P384), Ecdsa(Hash::Sha256)) => &fast::ECDSA_P384_SHA256_ASN1,
            (KeyKind::Ec(Curve::P384), Ecdsa(Hash::Sha384)) => &fast::ECDSA_P384_SHA384_ASN1,
            (KeyKind::Ed25519, Algorithm::Ed25519) => &fast::ED25519,
            _ => return None,
        })
    }

    fn rsa(self) -> Option<rsa::PublicKey> {
        let [modulus, exponent] =
            self.rsa_numbers()?.map(|number| BoxedUint::from_be_slice_vartime(unpadded(number)));
        rsa::PublicKey::new_with_size_limits(modulus, exponent, RSA_BITS).ok()
    }
}

fn unpadded(number: &[u8]) -> &[u8] {
    number.split_at(number.iter().take_while(|byte| **byte == 0).count()).1
}

/// The size of a big-endian number.
pub fn bit_count(number: &[u8]) -> usize {
    let number = unpadded(number);
    number.first().map_or(0, |first| number.len() * 8 - first.leading_zeros() as usize)
}
