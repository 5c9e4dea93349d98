//! Reads a lone RSA key from PEM text, for encryption.
//!
//! The content decides between the formats, because Java programs write PKCS#8 and X.509 keys under the labels of PKCS#1.

use rustls::pki_types::PrivateKeyDer;

use super::pem;
use super::rsa::{BITS, pkcs1, private_key};
use crate::ber::{Element, INTEGER};
use crate::trust::signature::{KeyKind, number};

/// The first private key in `text`: PKCS#8 or PKCS#1, without a password.
///
/// # Errors
/// Names the problem, without quoting the text.
pub fn rsa_private_key(text: &[u8]) -> Result<rsa::PrivateKey, String> {
    let block = first(text, "PRIVATE KEY")?;
    if block.has_legacy_encryption || block.label.starts_with("ENCRYPTED") {
        return Err("the key has a password; remove it with `openssl pkey`".to_owned());
    }
    let is_pkcs1 = Element::first(&block.der)
        .and_then(Element::fields)
        .is_some_and(|[_version, second]| second.tag == INTEGER);
    let key = match is_pkcs1 {
        true => PrivateKeyDer::Pkcs1(block.der.into()),
        false => PrivateKeyDer::Pkcs8(block.der.into()),
    };
    pkcs1(&key).and_then(private_key).ok_or_else(not_rsa)
}

/// The first public key in `text`: X.509's `SubjectPublicKeyInfo` or PKCS#1.
///
/// # Errors
/// Names the problem.
pub fn rsa_public_key(text: &[u8]) -> Result<rsa::PublicKey, String> {
    public_key(&first(text, "PUBLIC KEY")?.der).ok_or_else(not_rsa)
}

fn public_key(der: &[u8]) -> Option<rsa::PublicKey> {
    let mut key = Element::first(der)?;
    let [algorithm, bit_string] = key.fields()?;
    if algorithm.tag != INTEGER {
        matches!(KeyKind::of(algorithm), Ok(KeyKind::Rsa)).then_some(())?;
        key = Element::first(bit_string.content.strip_prefix(&[0])?)?;
    }
    let [modulus, exponent] = key.fields()?;
    rsa::PublicKey::new_with_size_limits(number(modulus.content), number(exponent.content), BITS).ok()
}

fn first(text: &[u8], kind: &str) -> Result<pem::Block, String> {
    let blocks = pem::blocks(text, |label| label.ends_with(kind))?;
    blocks.into_iter().next().ok_or_else(|| format!("it has no PEM block with a {kind}"))
}

fn not_rsa() -> String {
    format!("it is not a valid RSA key of {} to {} bits", BITS.start(), BITS.end())
}
