//! Encodes and decodes the passwords in a broker's stored settings, in the format of Kafka's `PasswordEncoder`.
//!
//! An encoded password is a list of `name:value` pairs. It names its own cipher, key derivation, salt and IV,
//! so decoding needs only the secret.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use cbc::{Decryptor, Encryptor};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{aead, pbkdf2};

use crate::Secret;

const SALT_BYTES: usize = 256;
const CBC_IV_BYTES: usize = 16;
const GCM_TAG_BITS: u32 = 128;
/// A stored iteration count above this would occupy a thread for minutes.
const ITERATIONS_MAX: u32 = 10_000_000;

const CBC: &str = "AES/CBC/PKCS5Padding";
const GCM: &str = "AES/GCM/NoPadding";

/// The supported key derivation algorithms. The first is Kafka's default.
static KEY_FACTORIES: [(&str, &pbkdf2::Algorithm); 4] = [
    ("PBKDF2WithHmacSHA512", &pbkdf2::PBKDF2_HMAC_SHA512),
    ("PBKDF2WithHmacSHA384", &pbkdf2::PBKDF2_HMAC_SHA384),
    ("PBKDF2WithHmacSHA256", &pbkdf2::PBKDF2_HMAC_SHA256),
    ("PBKDF2WithHmacSHA1", &pbkdf2::PBKDF2_HMAC_SHA1),
];

/// Why a password cannot be encoded or decoded. No variant holds a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("cipher algorithm {0:.60} is not supported; use {CBC} or {GCM}")]
    Cipher(String),
    #[error(
        "key factory algorithm {0:.60} is not supported; use PBKDF2WithHmacSHA512, SHA384, SHA256 or SHA1"
    )]
    KeyFactory(String),
    #[error("key length {0} is not supported; use 128 or 256, or 192 with {CBC}")]
    KeyLength(u32),
    #[error("the number of iterations must be between 1 and {ITERATIONS_MAX}, not {0}")]
    Iterations(u32),
    #[error("the encoded password has no valid {0}")]
    Field(&'static str),
    #[error("the password was encoded with another secret, or is corrupt")]
    Secret,
    #[error("the system's random number generator failed")]
    Random,
}

/// How passwords are encoded: `password.encoder.*` without the secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scheme {
    /// Index into [`KEY_FACTORIES`].
    key_factory: usize,
    is_gcm: bool,
    key_bits: u32,
    iterations: NonZeroU32,
}

impl Scheme {
    /// Creates a scheme from Java's algorithm names. If `key_factory` is None, Kafka's default is used.
    ///
    /// # Errors
    /// The first parameter that is not supported.
    pub fn new(
        key_factory: Option<&str>,
        cipher: &str,
        key_bits: u32,
        iterations: u32,
    ) -> Result<Scheme, PasswordError> {
        let find = |name: &str| {
            let found = KEY_FACTORIES.iter().position(|(known, _)| known.eq_ignore_ascii_case(name));
            found.ok_or_else(|| PasswordError::KeyFactory(name.escape_debug().to_string()))
        };
        let key_factory = key_factory.map_or(Ok(0), find)?;
        let is_gcm = cipher.eq_ignore_ascii_case(GCM);
        if !is_gcm && !cipher.eq_ignore_ascii_case(CBC) {
            return Err(PasswordError::Cipher(cipher.escape_debug().to_string()));
        }
        if !matches!((key_bits, is_gcm), (128 | 256, _) | (192, false)) {
            return Err(PasswordError::KeyLength(key_bits));
        }
        let bounded = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
        let iterations = bounded.ok_or(PasswordError::Iterations(iterations))?;
        Ok(Scheme { key_factory, is_gcm, key_bits, iterations })
    }

    /// The text to store for `password`, with a new salt and IV.
    ///
    /// # Errors
    /// [`PasswordError::Random`].
    pub fn encode(&self, secret: &Secret, password: &str) -> Result<String, PasswordError> {
        let salt = random(SALT_BYTES)?;
        let iv = random(if self.is_gcm { aead::NONCE_LEN } else { CBC_IV_BYTES })?;
        let encrypted = self.encrypt(&self.key(secret, &salt), &iv, password.as_bytes());
        let encrypted = encrypted.ok_or(PasswordError::KeyLength(self.key_bits))?;
        let (cipher, tag) = match self.is_gcm {
            true => (GCM, format!(",authenticationTagLength:{GCM_TAG_BITS}")),
            false => (CBC, String::new()),
        };
        Ok(format!(
            "keyFactoryAlgorithm:{},cipherAlgorithm:{cipher},keyLength:{},salt:{},iterations:{},encryptedPassword:{},\
             passwordLength:{},initializationVector:{}{tag}",
            KEY_FACTORIES[self.key_factory].0,
            self.key_bits,
            BASE64.encode(salt),
            self.iterations,
            BASE64.encode(encrypted),
            password.encode_utf16().count(),
            BASE64.encode(iv),
        ))
    }

    fn key(&self, secret: &Secret, salt: &[u8]) -> Vec<u8> {
        let mut key = vec![0; self.key_bits as usize / 8];
        let algorithm = *KEY_FACTORIES[self.key_factory].1;
        pbkdf2::derive(algorithm, self.iterations, salt, secret.0.as_bytes(), &mut key);
        key
    }

    fn encrypt(&self, key: &[u8], iv: &[u8], clear: &[u8]) -> Option<Vec<u8>> {
        if self.is_gcm {
            let ((key, nonce), mut data) = (gcm(key, iv)?, clear.to_vec());
            key.seal_in_place_append_tag(nonce, aead::Aad::empty(), &mut data).ok()?;
            return Some(data);
        }
        Some(match self.key_bits {
            128 => Encryptor::<Aes128>::new_from_slices(key, iv).ok()?.encrypt_padded_vec::<Pkcs7>(clear),
            192 => Encryptor::<Aes192>::new_from_slices(key, iv).ok()?.encrypt_padded_vec::<Pkcs7>(clear),
            _ => Encryptor::<Aes256>::new_from_slices(key, iv).ok()?.encrypt_padded_vec::<Pkcs7>(clear),
        })
    }

    fn decrypt(&self, key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        if self.is_gcm {
            let ((key, nonce), mut data) = (gcm(key, iv)?, data.to_vec());
            return Some(key.open_in_place(nonce, aead::Aad::empty(), &mut data).ok()?.to_vec());
        }
        let clear = match self.key_bits {
            128 => Decryptor::<Aes128>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data),
            192 => Decryptor::<Aes192>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data),
            _ => Decryptor::<Aes256>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data),
        };
        clear.ok()
    }
}

/// Whether `stored` looks like an encoded password. In KRaft mode, Kafka stores passwords in clear text.
pub fn is_encoded(stored: &str) -> bool {
    fields(stored).contains_key("encryptedPassword")
}

/// The password that `stored` encodes.
///
/// # Errors
/// [`PasswordError`].
pub fn decode(secret: &Secret, stored: &str) -> Result<Secret, PasswordError> {
    Encoded::parse(stored)?.decode(secret)
}

struct Encoded {
    scheme: Scheme,
    salt: Vec<u8>,
    iv: Vec<u8>,
    encrypted: Vec<u8>,
    /// The password's length in UTF-16 code units. With CBC, this and the padding are the only checks of the key.
    length: u32,
}

impl Encoded {
    fn parse(stored: &str) -> Result<Encoded, PasswordError> {
        let fields = fields(stored);
        let text = |name: &'static str| fields.get(name).copied().ok_or(PasswordError::Field(name));
        let number = |name| text(name)?.parse::<u32>().ok().ok_or(PasswordError::Field(name));
        let bytes = |name| BASE64.decode(text(name)?).ok().ok_or(PasswordError::Field(name));
        let (key_factory, cipher) = (text("keyFactoryAlgorithm")?, text("cipherAlgorithm")?);
        let scheme = Scheme::new(Some(key_factory), cipher, number("keyLength")?, number("iterations")?)?;
        if scheme.is_gcm && number("authenticationTagLength")? != GCM_TAG_BITS {
            return Err(PasswordError::Field("authenticationTagLength"));
        }
        Ok(Encoded {
            scheme,
            salt: bytes("salt")?,
            iv: bytes("initializationVector")?,
            encrypted: bytes("encryptedPassword")?,
            length: number("passwordLength")?,
        })
    }

    fn decode(&self, secret: &Secret) -> Result<Secret, PasswordError> {
        let clear = self.scheme.decrypt(&self.scheme.key(secret, &self.salt), &self.iv, &self.encrypted);
        let password = clear.and_then(|clear| String::from_utf8(clear).ok());
        let has_length = |password: &String| password.encode_utf16().count() == self.length as usize;
        password.filter(has_length).map(Secret).ok_or(PasswordError::Secret)
    }
}

fn fields(stored: &str) -> BTreeMap<&str, &str> {
    let pairs = stored.split(',').filter_map(|pair| pair.rsplit_once(':'));
    pairs.map(|(name, value)| (name.trim(), value.trim())).collect()
}

fn gcm(key: &[u8], iv: &[u8]) -> Option<(aead::LessSafeKey, aead::Nonce)> {
    let algorithm = if key.len() == 16 { &aead::AES_128_GCM } else { &aead::AES_256_GCM };
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(algorithm, key).ok()?);
    Some((key, aead::Nonce::try_assume_unique_for_key(iv).ok()?))
}

fn random(count: usize) -> Result<Vec<u8>, PasswordError> {
    let mut bytes = vec![0; count];
    SystemRandom::new().fill(&mut bytes).map_err(|ring::error::Unspecified| PasswordError::Random)?;
    Ok(bytes)
}

/// Fuzzing entry point: decodes `text` with a single iteration, regardless of its iteration count.
pub(crate) fn parse(text: &str) {
    if let Ok(mut encoded) = Encoded::parse(text) {
        encoded.scheme.iterations = NonZeroU32::MIN;
        let _password = encoded.decode(&Secret::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &str = "pä:ss, \u{1f511}";

    /// Encodings of [`PASSWORD`] with the secret `sécret`, made by Kafka 3.2.0.
    const BY_KAFKA: &str = include_str!("password_encoder/by_kafka.txt");

    fn secret() -> Secret {
        Secret("sécret".to_owned())
    }

    #[test]
    fn passwords_encoded_by_kafka_are_decoded() {
        assert_eq!(BY_KAFKA.lines().count(), 4);
        for stored in BY_KAFKA.lines() {
            assert!(is_encoded(stored));
            assert_eq!(decode(&secret(), stored).unwrap().0, PASSWORD);
            assert_eq!(decode(&Secret("other".to_owned()), stored), Err(PasswordError::Secret));
        }
    }

    #[test]
    fn an_encoded_password_has_kafkas_fields_and_a_salt_of_its_own() {
        for theirs in BY_KAFKA.lines() {
            let scheme = Encoded::parse(theirs).unwrap().scheme;
            let ours = scheme.encode(&secret(), PASSWORD).unwrap();
            let shape = |stored| -> Vec<_> {
                fields(stored).into_iter().map(|(name, value)| (name, value.len())).collect()
            };
            assert_eq!(shape(&ours), shape(theirs));
            assert_eq!(decode(&secret(), &ours).unwrap().0, PASSWORD);
            assert_ne!(ours, scheme.encode(&secret(), PASSWORD).unwrap());
        }
    }

    #[test]
    fn unsupported_parameters_are_named() {
        let refusal = |factory, cipher, bits, count| Scheme::new(factory, cipher, bits, count).unwrap_err();
        assert!(matches!(refusal(None, "DES/CBC/PKCS5Padding", 64, 1), PasswordError::Cipher(_)));
        assert!(matches!(refusal(Some("MD5"), CBC, 128, 1), PasswordError::KeyFactory(_)));
        assert_eq!(refusal(None, GCM, 192, 1), PasswordError::KeyLength(192));
        assert_eq!(refusal(None, CBC, 128, u32::MAX), PasswordError::Iterations(u32::MAX));
        assert!(!is_encoded("a.B required user_a=\"b:c,d\";"));
    }

    #[test]
    fn a_corrupt_gcm_text_never_gives_another_password() {
        let stored = Scheme::new(None, GCM, 128, 1).unwrap().encode(&secret(), PASSWORD).unwrap();
        let mut seed = 40_u64;
        for _ in 0..2000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let mut bytes = stored.clone().into_bytes();
            let at = usize::try_from(seed >> 33).unwrap() % bytes.len();
            match seed >> 20 & 3 {
                0 => bytes.truncate(at),
                1 => drop(bytes.remove(at)),
                _ => bytes[at] = b",:=A9 \0"[usize::try_from(seed >> 24).unwrap() % 7],
            }
            let decoded = decode(&secret(), &String::from_utf8(bytes).unwrap());
            assert!(decoded.ok().is_none_or(|decoded| decoded.0 == PASSWORD), "{seed}");
        }
    }
}
