//! Password-based encryption of private keys and of the contents of PKCS#12 files: the schemes that Java decrypts.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit, StreamCipher};
use md5::{Digest, Md5};
use pkcs5::pbes2;

use crate::ber::{Element, SEQUENCE};
use crate::hash::Hash;

/// Java's limit on the iteration count.
pub const ITERATIONS_MAX: u32 = 5_000_000;
const SCRYPT_BYTES_MAX: u64 = 1 << 30;

/// Why decryption failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    Password,
    Malformed,
    /// The scheme with this name is not supported.
    Unsupported(String),
}

#[derive(Clone, Copy)]
enum Cipher {
    Des,
    TripleDes,
    Rc2,
    Rc4,
}

#[derive(Clone, Copy)]
enum Derivation {
    /// The derivation of RFC 7292, appendix B, with this key length.
    Pkcs12(usize),
    /// PBKDF1 of RFC 8018.
    Md5,
    Sha1,
    /// Sun's PBEWithMD5AndTripleDES, in JCEKS files.
    Sun,
}

/// Decrypts an `EncryptedPrivateKeyInfo` (RFC 5958).
pub fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let [algorithm, data] = Element::first(der).and_then(Element::fields).ok_or(Failure::Malformed)?;
    decrypt(algorithm, &data.octets().ok_or(Failure::Malformed)?, password)
}

/// Decrypts `data` to an ASN.1 sequence. A well-formed sequence shows that the password is right.
pub fn decrypt(algorithm: Element<'_>, data: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let (oid, parameters) = algorithm.algorithm().ok_or(Failure::Malformed)?;
    let is_sequence = |plain: &Vec<u8>| {
        Element::first(plain).is_some_and(|all| {
            all.tag == SEQUENCE && all.raw.len() == plain.len() && all.children().is_some()
        })
    };
    let (derivation, cipher) = match oid.as_str() {
        "1.2.840.113549.1.5.13" => {
            let plain = decrypt_pbes2(parameters.ok_or(Failure::Malformed)?, data, password)?;
            return Some(plain).filter(is_sequence).ok_or(Failure::Password);
        }
        "1.2.840.113549.1.12.1.1" => (Derivation::Pkcs12(16), Cipher::Rc4),
        "1.2.840.113549.1.12.1.2" => (Derivation::Pkcs12(5), Cipher::Rc4),
        "1.2.840.113549.1.12.1.3" => (Derivation::Pkcs12(24), Cipher::TripleDes),
        "1.2.840.113549.1.12.1.4" => (Derivation::Pkcs12(16), Cipher::TripleDes),
        "1.2.840.113549.1.12.1.5" => (Derivation::Pkcs12(16), Cipher::Rc2),
        "1.2.840.113549.1.12.1.6" => (Derivation::Pkcs12(5), Cipher::Rc2),
        "1.2.840.113549.1.5.3" => (Derivation::Md5, Cipher::Des),
        "1.2.840.113549.1.5.10" => (Derivation::Sha1, Cipher::Des),
        "1.3.6.1.4.1.42.2.19.1" => (Derivation::Sun, Cipher::TripleDes),
        _ => return Err(Failure::Unsupported(format!("the scheme {oid}"))),
    };
    let [salt, iterations] = parameters.and_then(Element::fields).ok_or(Failure::Malformed)?;
    let (salt, iterations) = (salt.content, bounded(iterations.number().ok_or(Failure::Malformed)?)?);
    let md5 = |bytes: &[u8]| Md5::digest(bytes).to_vec();
    let pbkdf1 = |hash: &dyn Fn(&[u8]) -> Vec<u8>| {
        let derived = (0..iterations).fold([password.as_bytes(), salt].concat(), |bytes, _| hash(&bytes));
        derived.into_iter().take(16).collect()
    };
    // Each candidate is a key followed by an 8-byte IV.
    let candidates: Vec<Vec<u8>> = match derivation {
        Derivation::Md5 => vec![pbkdf1(&md5)],
        Derivation::Sha1 => vec![pbkdf1(&|bytes| Hash::Sha1.digest(bytes))],
        Derivation::Sun => {
            let half = |half: &[u8]| {
                (0..iterations).fold(half.to_vec(), |bytes, _| md5(&[&bytes, password.as_bytes()].concat()))
            };
            vec![salt.chunks(4).take(2).flat_map(half).collect()]
        }
        Derivation::Pkcs12(key_bytes) => {
            let kdf = Pkcs12Kdf { hash: Hash::Sha1, salt, iterations };
            let derive = |password: Vec<u8>| {
                [kdf.derive(&password, Purpose::Key, key_bytes), kdf.derive(&password, Purpose::Iv, 8)]
                    .concat()
            };
            pkcs12_passwords(password).map(derive).collect()
        }
    };
    candidates
        .iter()
        .filter_map(|derived| cipher.decrypt(derived, data))
        .find(is_sequence)
        .ok_or(Failure::Password)
}

pub fn bounded(iterations: u32) -> Result<u32, Failure> {
    match iterations {
        1..=ITERATIONS_MAX => Ok(iterations),
        _ => Err(Failure::Unsupported(format!("{iterations} iterations"))),
    }
}

fn decrypt_pbes2(parameters: Element<'_>, data: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let unsupported =
        |error: &dyn std::fmt::Display| Failure::Unsupported(format!("a variant of PBES2 ({error})"));
    let parameters = <pbes2::Parameters as pkcs5::der::Decode>::from_der(parameters.raw)
        .map_err(|error| unsupported(&error))?;
    if let Some(pbkdf2) = parameters.kdf.pbkdf2() {
        bounded(pbkdf2.iteration_count)?;
    }
    if let Some(scrypt) = parameters.kdf.scrypt() {
        let bytes = scrypt.cost_parameter.saturating_mul(128 * u64::from(scrypt.block_size));
        if bytes > SCRYPT_BYTES_MAX || scrypt.parallelization > 16 {
            return Err(unsupported(&"scrypt with too high a cost"));
        }
    }
    parameters.decrypt(password, data).map_err(|error| match error {
        // The library reports bad padding, which means a wrong password, as either of these errors.
        pkcs5::Error::DecryptFailed | pkcs5::Error::EncryptFailed => Failure::Password,
        other => unsupported(&other),
    })
}

impl Cipher {
    fn decrypt(self, derived: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        fn cbc<C: BlockCipherDecrypt>(cipher: C, iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
            cbc::Decryptor::inner_iv_slice_init(cipher, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data).ok()
        }
        let (key, iv) = derived.split_last_chunk::<8>()?;
        match self {
            Cipher::Des => cbc(des::Des::new_from_slice(key).ok()?, iv, data),
            Cipher::TripleDes if key.len() == 16 => cbc(des::TdesEde2::new_from_slice(key).ok()?, iv, data),
            Cipher::TripleDes => cbc(des::TdesEde3::new_from_slice(key).ok()?, iv, data),
            Cipher::Rc2 => cbc(rc2::Rc2::new_with_eff_key_len(key, key.len() * 8), iv, data),
            Cipher::Rc4 => {
                let mut plain = data.to_vec();
                rc4::Rc4::new_from_slice(key).ok()?.apply_keystream(&mut plain);
                Some(plain)
            }
        }
    }
}

/// The PKCS#12 encodings of a password. Implementations disagree on whether an empty password has the terminating zero.
pub fn pkcs12_passwords(password: &str) -> impl Iterator<Item = Vec<u8>> {
    let terminated = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    std::iter::once(terminated).chain(password.is_empty().then(Vec::new))
}

#[derive(Clone, Copy)]
pub enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// The key derivation of RFC 7292, appendix B.2.
pub struct Pkcs12Kdf<'a> {
    pub hash: Hash,
    pub salt: &'a [u8],
    pub iterations: u32,
}

impl Pkcs12Kdf<'_> {
    pub fn derive(&self, password: &[u8], purpose: Purpose, length: usize) -> Vec<u8> {
        let block = self.hash.block_bytes();
        let filled = |bytes: &[u8]| {
            bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(block)).collect::<Vec<_>>()
        };
        let (mut input, mut derived) = ([filled(self.salt), filled(password)].concat(), Vec::new());
        while derived.len() < length {
            let start = [&vec![purpose as u8; block][..], &input].concat();
            let digest = (0..self.iterations).fold(start, |bytes, _| self.hash.digest(&bytes));
            let addend = filled(&digest);
            for chunk in input.chunks_mut(block) {
                let mut carry = 1;
                for (byte, added) in chunk.iter_mut().zip(&addend).rev() {
                    [carry, *byte] = (u16::from(*byte) + u16::from(*added) + u16::from(carry)).to_be_bytes();
                }
            }
            derived.extend(digest);
        }
        derived.truncate(length);
        derived
    }
}
