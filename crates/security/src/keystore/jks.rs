//! Java's own key store formats, JKS and JCEKS. They differ in their magic number and in how a private key is encrypted.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

use super::pbe::Failure;
use super::{Contents, KeyEntry, ProtectedKey, Unreadable};
use crate::ber::Element;
use crate::is_same;

const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS: [u8; 4] = [0xce; 4];
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// The tag of a secret key entry. It holds a serialized Java object of unknown length, so it cannot be skipped.
const SECRET_KEY: u32 = 3;
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
const DIGEST_BYTES: usize = 20;
/// The constant that Java mixes into the store's integrity digest.
const WHITENER: &[u8] = b"Mighty Aphrodite";

pub fn has_magic(data: &[u8]) -> bool {
    data.starts_with(&JKS) || data.starts_with(&JCEKS)
}

/// Without a password the integrity check is skipped, as in Java.
pub fn read(data: &[u8], password: Option<&str>) -> Result<Contents, Unreadable> {
    let mut from = Rest(data);
    let contents = entries(&mut from).ok_or(Unreadable::Damaged)??;
    let (content, _) = data.split_at(data.len() - from.0.len());
    let digest = from.take(DIGEST_BYTES).ok_or(Unreadable::Damaged)?;
    match password {
        Some(password) if !is_same(&sha1(&[&utf16(password), WHITENER, content]), digest) => {
            Err(Unreadable::Password)
        }
        _ => Ok(contents),
    }
}

/// Reads the entries. None if the data is malformed.
fn entries(from: &mut Rest<'_>) -> Option<Result<Contents, Unreadable>> {
    let (_magic, version) = (from.number()?, from.number()?);
    let mut contents = Contents::default();
    for _ in 0..from.number()? {
        let kind = from.number()?;
        let _alias = from.name()?;
        let _created = from.take(8)?;
        match kind {
            KEY => {
                let key = from.block()?;
                let [algorithm] = Element::first(&key)?.fields()?;
                let is_jks = algorithm.algorithm()?.0 == KEY_PROTECTOR;
                let key = if is_jks { ProtectedKey::Jks(key) } else { ProtectedKey::Pbe(key) };
                let chain = (0..from.number()?).map(|_| from.certificate(version)).collect::<Option<_>>()?;
                contents.keys.push(KeyEntry { key, chain });
            }
            CERTIFICATE => contents.trusted.push(from.certificate(version)?),
            SECRET_KEY => return Some(Err(Unreadable::Unsupported("a secret key entry".to_owned()))),
            _ => return None,
        }
    }
    Some(Ok(contents))
}

/// The unread rest of the file, in the encoding of `java.io.DataOutputStream`.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<u32> {
        self.take(4)?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        let length = self.take(2)?.first_chunk().map(|bytes| u16::from_be_bytes(*bytes))?;
        self.take(usize::from(length))
    }

    fn block(&mut self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.number()?).ok()?;
        self.take(length).map(<[u8]>::to_vec)
    }

    fn certificate(&mut self, version: u32) -> Option<Vec<u8>> {
        if version > 1 {
            let _kind = self.name()?;
        }
        self.block()
    }
}

/// Decrypts the private key of a JKS file.
pub fn decrypt_key(key: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let parts = || {
        let [_algorithm, protected] = Element::first(key)?.fields()?;
        let (salt, rest) = protected.content.split_at_checked(DIGEST_BYTES)?;
        Some((salt, rest.split_last_chunk::<DIGEST_BYTES>()?))
    };
    let (salt, (encrypted, digest)) = parts().ok_or(Failure::Malformed)?;
    let password = utf16(password);
    let (mut plain, mut pad) = (Vec::with_capacity(encrypted.len()), salt.to_vec());
    for block in encrypted.chunks(DIGEST_BYTES) {
        pad = sha1(&[&password, &pad]);
        plain.extend(block.iter().zip(&pad).map(|(one, other)| one ^ other));
    }
    if is_same(&sha1(&[&password, &plain]), digest) { Ok(plain) } else { Err(Failure::Password) }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}
