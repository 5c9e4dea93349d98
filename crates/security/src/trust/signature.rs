//! Verifies the signatures of certificates and handshakes. `ring` verifies the common kinds, and RustCrypto's crates the others that
//! Java accepts.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as fast, UnparsedPublicKey, VerificationAlgorithm};
use rsa::BoxedUint;
use rsa::pkcs1v15::Pkcs1v15Sign;

use super::pss::Pss;
use crate::ber::{Element, NULL};
use crate::hash::{Hash, with_hash};

pub const RSA: &str = "1.2.840.113549.1.1.1";
pub const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const DSA: &str = "1.2.840.10040.4.1";
const EC: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
const ED448: &str = "1.3.101.113";
/// The accepted RSA key sizes: from the minimum in Java's `jdk.certpath.disabledAlgorithms` to the largest
/// key that Java loads.
const RSA_BITS: std::ops::RangeInclusive<usize> = 1024..=16384;
/// The accepted DSA key sizes. The minimum is Java's. The maximum is OpenSSL's, and bounds the work.
const DSA_BITS: std::ops::RangeInclusive<usize> = 1024..=10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Pkcs1(Hash),
    Pss(Pss),
    Ecdsa(Hash),
    Dsa(Hash),
    Ed25519,
    Ed448,
}

impl Algorithm {
    /// In a handshake Java accepts only the algorithms that TLS has a scheme for, although it can verify more, such as SHA3-256withRSA.
    ///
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
            "1.2.840.10045.4.1" => Algorithm::Ecdsa(Hash::Sha1),
            "1.2.840.10045.4.3.1" => Algorithm::Ecdsa(Hash::Sha224),
            "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Hash::Sha512),
            "1.2.840.10040.4.3" => Algorithm::Dsa(Hash::Sha1),
            "2.16.840.1.101.3.4.3.1" => Algorithm::Dsa(Hash::Sha224),
            "2.16.840.1.101.3.4.3.2" => Algorithm::Dsa(Hash::Sha256),
            ED25519 => Algorithm::Ed25519,
            ED448 => Algorithm::Ed448,
            RSA_PSS => Algorithm::Pss(Pss::of(parameters)?),
            other => return Err(algorithm_name(other)),
        })
    }

    pub fn uses_sha1(self) -> bool {
        match self {
            Algorithm::Pkcs1(hash) | Algorithm::Ecdsa(hash) | Algorithm::Dsa(hash) => hash == Hash::Sha1,
            Algorithm::Pss(pss) => pss.uses_sha1(),
            Algorithm::Ed25519 | Algorithm::Ed448 => false,
        }
    }
}

/// The names of common algorithms and curves that are not supported here, for error messages.
pub fn algorithm_name(oid: &str) -> String {
    let name = match oid {
        "1.2.840.113549.1.1.2" => "MD2withRSA",
        "1.2.840.113549.1.1.4" => "MD5withRSA",
        "1.2.840.113549.1.1.15" => "SHA512/224withRSA",
        "1.2.840.113549.1.1.16" => "SHA512/256withRSA",
        "1.3.132.0.10" => "the curve secp256k1",
        "1.3.132.0.33" => "the curve P-224",
        other => match other.strip_prefix("2.16.840.1.101.3.4.3.").and_then(|last| last.parse::<u8>().ok()) {
            Some(3) => "SHA384withDSA",
            Some(4) => "SHA512withDSA",
            Some(5..=16) => "SHA-3",
            _ => return format!("the algorithm or curve {other:.64}"),
        },
    };
    name.to_owned()
}

/// The key type in an `AlgorithmIdentifier`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    Rsa,
    /// Restricted to PSS signatures, perhaps to those with certain parameters.
    RsaPss(Option<Pss>),
    Ec(Curve),
    Dsa,
    Ed25519,
    Ed448,
}

impl KeyKind {
    /// # Errors
    /// The name of a kind that is not supported.
    pub fn of(identifier: Element<'_>) -> Result<KeyKind, String> {
        let (oid, parameters) = identifier.algorithm().ok_or("a malformed algorithm")?;
        match oid.as_str() {
            RSA => Ok(KeyKind::Rsa),
            RSA_PSS if parameters.is_none_or(|parameters| parameters.tag == NULL) => {
                Ok(KeyKind::RsaPss(None))
            }
            RSA_PSS => Ok(KeyKind::RsaPss(Some(Pss::of(parameters)?))),
            DSA => Ok(KeyKind::Dsa),
            ED448 => Ok(KeyKind::Ed448),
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

#[derive(Debug, Clone, Copy)]
pub struct PublicKey<'a> {
    pub kind: KeyKind,
    identifier: Element<'a>,
    bytes: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// Parses a `SubjectPublicKeyInfo`.
    ///
    /// # Errors
    /// The name of a kind or size that is disabled or not supported.
    pub fn parse(info: &'a [u8]) -> Result<PublicKey<'a>, String> {
        const MALFORMED: &str = "a malformed key";
        let [identifier, bits] = Element::first(info).and_then(Element::fields).ok_or(MALFORMED)?;
        let bytes = bits.content.strip_prefix(&[0]).ok_or(MALFORMED)?;
        let key = PublicKey { kind: KeyKind::of(identifier)?, identifier, bytes };
        let (name, modulus, sizes) = match key.kind {
            KeyKind::Rsa | KeyKind::RsaPss(_) => ("RSA", key.rsa_numbers().ok_or(MALFORMED)?[0], RSA_BITS),
            KeyKind::Dsa => ("DSA", key.dsa_group().ok_or("DSA without valid parameters")?[0], DSA_BITS),
            _ => return Ok(key),
        };
        match bit_count(modulus) {
            bits if sizes.contains(&bits) => Ok(key),
            bits => Err(format!("{name} with {bits} bits")),
        }
    }

    /// Whether both public keys belong to the same private key, regardless of their restrictions.
    pub fn is_same(self, other: PublicKey<'_>) -> bool {
        let unrestricted = |kind| if let KeyKind::RsaPss(_) = kind { KeyKind::Rsa } else { kind };
        unrestricted(self.kind) == unrestricted(other.kind) && self.bytes == other.bytes
    }

    /// The DSA parameters p, q and g.
    fn dsa_group(self) -> Option<[&'a [u8]; 3]> {
        let [p, q, g] = self.identifier.algorithm()?.1?.fields()?.map(|number| number.content);
        [160, 224, 256].contains(&bit_count(q)).then_some([p, q, g])
    }

    /// The RSA modulus and exponent.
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
            // Java treats a PSS key without parameters as an ordinary RSA key.
            (KeyKind::Rsa | KeyKind::RsaPss(None), Algorithm::Pkcs1(hash)) => self.rsa().is_some_and(|key| {
                let padding = with_hash!(hash, H => Pkcs1v15Sign::new::<H>());
                key.verify(padding, &hash.digest(message), signature).is_ok()
            }),
            (KeyKind::RsaPss(Some(restriction)), Algorithm::Pss(pss)) if !restriction.permits(pss) => false,
            (KeyKind::Rsa | KeyKind::RsaPss(_), Algorithm::Pss(pss)) => {
                self.rsa().is_some_and(|key| pss.verifies(&key, message, signature))
            }
            (KeyKind::Dsa, Algorithm::Dsa(hash)) => {
                let both = self.dsa().zip(dsa::Signature::try_from(signature).ok());
                both.is_some_and(|(key, signature)| {
                    key.verify_prehash(&hash.digest(message), &signature).is_ok()
                })
            }
            (KeyKind::Ed448, Algorithm::Ed448) => {
                let both = self.ed448().zip(ed448_goldilocks::Signature::try_from(signature).ok());
                both.is_some_and(|(key, signature)| key.verify_raw(&signature, message).is_ok())
            }
            _ => false,
        }
    }

    /// `ring`'s implementation, where it has one.
    fn common(self, algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
        use Algorithm::{Ecdsa, Pkcs1};
        if self.kind == KeyKind::Rsa && !(2048..=8192).contains(&bit_count(self.rsa_numbers()?[0])) {
            return None;
        }
        Some(match (self.kind, algorithm) {
            (KeyKind::Rsa, Pkcs1(Hash::Sha256)) => &fast::RSA_PKCS1_2048_8192_SHA256,
            (KeyKind::Rsa, Pkcs1(Hash::Sha384)) => &fast::RSA_PKCS1_2048_8192_SHA384,
            (KeyKind::Rsa, Pkcs1(Hash::Sha512)) => &fast::RSA_PKCS1_2048_8192_SHA512,
            (KeyKind::Rsa, Algorithm::Pss(Pss::SHA256)) => &fast::RSA_PSS_2048_8192_SHA256,
            (KeyKind::Rsa, Algorithm::Pss(Pss::SHA384)) => &fast::RSA_PSS_2048_8192_SHA384,
            (KeyKind::Rsa, Algorithm::Pss(Pss::SHA512)) => &fast::RSA_PSS_2048_8192_SHA512,
            (KeyKind::Ec(Curve::P256), Ecdsa(Hash::Sha256)) => &fast::ECDSA_P256_SHA256_ASN1,
            (KeyKind::Ec(Curve::P256), Ecdsa(Hash::Sha384)) => &fast::ECDSA_P256_SHA384_ASN1,
            (KeyKind::Ec(Curve::P384), Ecdsa(Hash::Sha256)) => &fast::ECDSA_P384_SHA256_ASN1,
            (KeyKind::Ec(Curve::P384), Ecdsa(Hash::Sha384)) => &fast::ECDSA_P384_SHA384_ASN1,
            (KeyKind::Ed25519, Algorithm::Ed25519) => &fast::ED25519,
            _ => return None,
        })
    }

    fn rsa(self) -> Option<rsa::PublicKey> {
        let [modulus, exponent] = self.rsa_numbers()?.map(number);
        rsa::PublicKey::new_with_size_limits(modulus, exponent, RSA_BITS).ok()
    }

    fn dsa(self) -> Option<dsa::VerifyingKey> {
        let [p, q, g] = self.dsa_group()?;
        let p = number(p);
        // The `dsa` crate computes with the bit precision of p.
        let element =
            |bytes| BoxedUint::from_be_slice(unpadded(bytes), p.bits_precision()).ok().filter(|one| *one < p);
        let (g, y) = (element(g)?, element(Element::first(self.bytes)?.content)?);
        dsa::VerifyingKey::from_components(
            dsa::Components::from_components_unchecked(p, number(q), g).ok()?,
            y,
        )
        .ok()
    }

    fn ed448(self) -> Option<ed448_goldilocks::VerifyingKey> {
        ed448_goldilocks::VerifyingKey::from_bytes(self.bytes.try_into().ok()?).ok()
    }
}

/// Converts big-endian bytes to a number.
pub fn number(bytes: &[u8]) -> BoxedUint {
    BoxedUint::from_be_slice_vartime(unpadded(bytes))
}

fn unpadded(number: &[u8]) -> &[u8] {
    number.split_at(number.iter().take_while(|byte| **byte == 0).count()).1
}

/// The bit length of a big-endian number.
pub fn bit_count(number: &[u8]) -> usize {
    let number = unpadded(number);
    number.first().map_or(0, |first| number.len() * 8 - first.leading_zeros() as usize)
}
