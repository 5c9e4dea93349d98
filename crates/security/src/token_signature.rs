//! The signature algorithms of JSON Web Tokens that `ring` lacks (RFC 7518, RFC 8037).

use p521::ecdsa::signature::hazmat::PrehashVerifier;

use crate::hash::Hash;

/// Whether `signature` is an Ed448 signature of `message` by `key`.
pub fn verifies_ed448(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let key = key.try_into().ok().and_then(|key| ed448_goldilocks::VerifyingKey::from_bytes(key).ok());
    let both = key.zip(ed448_goldilocks::Signature::try_from(signature).ok());
    both.is_some_and(|(key, signature)| key.verify_raw(&signature, message).is_ok())
}

/// Whether `signature`, two numbers of 66 bytes, is an ES512 signature of `message` by the uncompressed `point` on P-521.
pub fn verifies_es512(point: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(point).ok();
    let both = key.zip(p521::ecdsa::Signature::from_slice(signature).ok());
    both.is_some_and(|(key, signature)| key.verify_prehash(&Hash::Sha512.digest(message), &signature).is_ok())
}
