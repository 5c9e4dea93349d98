//! The RSA key pairs that wrap each segment's data key: OAEP with SHA3-512, also in MGF1.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use getrandom::SysRng;
use rsa::traits::PublicKeyParts;
use sha3::Sha3_512;
use thalweg_config::tiered::{EncryptionConfig, KeyPairFiles};
use thalweg_security::keystore::{rsa_private_key, rsa_public_key};

use super::bounds::KEY_FILE_BYTES_MAX;
use super::codec::Cipher;
use super::document::Encryption;

const KEY_PAIRS: &str = "rsm.config.encryption.key.pairs";
const DATA_KEY_BYTES: usize = 32;
/// OAEP needs room for two hashes and two more bytes.
const MODULUS_BYTES_MIN: usize = DATA_KEY_BYTES + 2 * 64 + 2;

/// Empty if encryption is off.
#[derive(Default)]
pub(super) struct Keyring {
    active_id: Option<String>,
    keys: BTreeMap<String, rsa::PrivateKey>,
}

impl Keyring {
    pub(super) fn load(config: &EncryptionConfig) -> Result<Keyring, String> {
        let id = &config.active_key_id;
        if !config.key_pairs.contains_key(id) || id.contains(':') {
            return Err(format!(
                "rsm.config.encryption.key.pair.id={id} must be in {KEY_PAIRS}, and have no colon"
            ));
        }
        let load = |(id, files): (&String, _)| Ok((id.clone(), load_pair(id, files)?));
        let keys = config.key_pairs.iter().map(load).collect::<Result<_, String>>()?;
        Ok(Keyring { active_id: Some(id.clone()), keys })
    }

    pub(super) fn is_encrypting(&self) -> bool {
        self.active_id.is_some()
    }

    /// A new data key, and its description for the manifest.
    pub(super) fn create(&self) -> Result<(Cipher, Encryption), String> {
        let (id, pair) =
            self.active_id.as_ref().and_then(|id| self.keys.get_key_value(id)).ok_or("encryption is off")?;
        let (mut key, mut aad) = ([0; DATA_KEY_BYTES], [0; DATA_KEY_BYTES]);
        getrandom::fill(&mut key)
            .and_then(|()| getrandom::fill(&mut aad))
            .map_err(|error| format!("the system has no random numbers: {error}"))?;
        let wrapped = pair
            .as_public_key()
            .oaep_encrypt_with_rng::<Sha3_512, _>(&mut SysRng, &key)
            .map_err(|error| format!("the key pair {id} of {KEY_PAIRS} cannot encrypt: {error}"))?;
        let cipher = Cipher::new(&key, aad.to_vec()).expect("the key has 256 bits");
        Ok((
            cipher,
            Encryption { data_key: format!("{id}:{}", STANDARD.encode(wrapped)), aad: STANDARD.encode(aad) },
        ))
    }

    pub(super) fn unwrap(&self, encryption: &Encryption) -> Result<Cipher, String> {
        let (id, wrapped) = encryption.data_key.split_once(':').ok_or("its data key has no key id")?;
        let Some(pair) = self.keys.get(id) else {
            let enable =
                if self.is_encrypting() { "" } else { ", and set rsm.config.encryption.enabled=true" };
            return Err(format!(
                "it is encrypted with the key pair {id:.100}, which this broker lacks. Add it to {KEY_PAIRS}{enable}"
            ));
        };
        let decode =
            |text| STANDARD.decode(text).map_err(|error| format!("its encryption is not in Base64: {error}"));
        let (wrapped, aad) = (decode(wrapped)?, decode(&encryption.aad)?);
        let key = pair.oaep_decrypt_with_rng::<Sha3_512, _>(&mut SysRng, &wrapped).ok();
        key.and_then(|key| Cipher::new(&key, aad)).ok_or_else(|| {
            format!(
                "the key pair {id} does not decrypt its data key. Check that {KEY_PAIRS}.{id}.private.key.file is the \
                 key with which it was uploaded"
            )
        })
    }
}

/// Halves that do not match are refused: the uploads would succeed, and could never be read.
fn load_pair(id: &str, files: &KeyPairFiles) -> Result<rsa::PrivateKey, String> {
    let setting = |half: &str, path: &Path| format!("{KEY_PAIRS}.{id}.{half}.key.file={}", path.display());
    let (public_setting, private_setting) =
        (setting("public", &files.public_key), setting("private", &files.private_key));
    let public = read(&files.public_key)
        .and_then(|text| rsa_public_key(&text))
        .map_err(|why| format!("Failed to load {public_setting}: {why}"))?;
    let private = read(&files.private_key)
        .and_then(|text| rsa_private_key(&text))
        .map_err(|why| format!("Failed to load {private_setting}: {why}"))?;
    if *private.as_public_key() != public {
        return Err(format!("{public_setting} is not the public key of {private_setting}"));
    }
    if public.size() < MODULUS_BYTES_MIN {
        return Err(format!(
            "{private_setting} is too short for OAEP with SHA3-512. Use a key of at least 2048 bits"
        ));
    }
    Ok(private)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut text));
    read.map(|_| text).map_err(|error| error.to_string())
}
