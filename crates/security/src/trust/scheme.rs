//! The signature schemes of TLS handshakes (RFC 8446, section 4.2.3), and the keys that may use each.

use rustls::SignatureScheme;

use super::pss::Pss;
use super::signature::{Algorithm, Curve, KeyKind};
use crate::hash::Hash;

/// `rsa_pss_pss_*`, for keys that are restricted to PSS, each with the scheme by which an ordinary RSA key makes the same signature.
/// rustls has no names for them, and carries them only in TLS 1.3.
pub const PSS_SCHEMES: [(SignatureScheme, Pss, SignatureScheme); 3] = [
    (SignatureScheme::Unknown(0x0809), Pss::SHA256, SignatureScheme::RSA_PSS_SHA256),
    (SignatureScheme::Unknown(0x080a), Pss::SHA384, SignatureScheme::RSA_PSS_SHA384),
    (SignatureScheme::Unknown(0x080b), Pss::SHA512, SignatureScheme::RSA_PSS_SHA512),
];

/// The supported signature schemes, in order of preference.
const SCHEMES: [(SignatureScheme, Algorithm, KeyKind); 11] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256), KeyKind::Ec(Curve::P256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384), KeyKind::Ec(Curve::P384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512), KeyKind::Ec(Curve::P521)),
    (SignatureScheme::ED25519, Algorithm::Ed25519, KeyKind::Ed25519),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::Pss(Pss::SHA256), KeyKind::Rsa),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::Pss(Pss::SHA384), KeyKind::Rsa),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::Pss(Pss::SHA512), KeyKind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::Pkcs1(Hash::Sha256), KeyKind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::Pkcs1(Hash::Sha384), KeyKind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::Pkcs1(Hash::Sha512), KeyKind::Rsa),
    (SignatureScheme::ED448, Algorithm::Ed448, KeyKind::Ed448),
];

/// The schemes that a peer may sign with. Those that TLS 1.2 cannot carry come last, so that a peer with
/// several keys prefers another key.
pub fn offered() -> Vec<SignatureScheme> {
    SCHEMES.map(|(scheme, ..)| scheme).into_iter().chain(PSS_SCHEMES.map(|(scheme, ..)| scheme)).collect()
}

/// The algorithm of a scheme. None if the scheme is not offered, or is invalid for this key and TLS version.
pub fn algorithm(scheme: SignatureScheme, key: KeyKind, is_tls13: bool) -> Option<Algorithm> {
    if let KeyKind::RsaPss(_) = key {
        return PSS_SCHEMES
            .into_iter()
            .find(|(one, ..)| *one == scheme)
            .map(|(_, pss, _)| Algorithm::Pss(pss));
    }
    let (_, algorithm, wanted) = SCHEMES.into_iter().find(|(one, ..)| *one == scheme)?;
    let is_allowed = match (algorithm, key) {
        (Algorithm::Pkcs1(_), _) if is_tls13 => false,
        // Only TLS 1.3 ties an ECDSA scheme to its curve.
        (Algorithm::Ecdsa(_), KeyKind::Ec(_)) if !is_tls13 => true,
        _ => key == wanted,
    };
    is_allowed.then_some(algorithm)
}
