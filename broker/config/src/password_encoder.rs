//! `password.encoder.*`: how passwords that are set while the broker runs are stored.

use thalweg_security::Secret;
use thalweg_security::password_encoder::{self, PasswordError, Scheme};

use crate::error::ConfigError;
use crate::reader::Reader;

/// Encrypts and decrypts the passwords in dynamic settings.
#[derive(Debug, Clone, Default)]
pub struct PasswordEncoder {
    current: Option<(Secret, Scheme)>,
    /// `password.encoder.old.secret`.
    old: Option<Secret>,
}

/// Why a password cannot be stored, or a stored one cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncoderError {
    #[error("Password encoder secret not configured: set password.encoder.secret in server.properties")]
    NoSecret,
    #[error("{0} (password.encoder.secret, password.encoder.old.secret)")]
    Password(#[from] PasswordError),
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<PasswordEncoder, ConfigError> {
    let old = reader.text("password.encoder.old.secret")?.map(Secret);
    let Some(secret) = reader.text("password.encoder.secret")?.map(Secret) else {
        return Ok(PasswordEncoder { current: None, old });
    };
    let number = |name| reader.unsigned(name).map(|number| u32::try_from(number).unwrap_or(u32::MAX));
    let scheme = Scheme::new(
        reader.text("password.encoder.keyfactory.algorithm")?.as_deref(),
        &reader.text("password.encoder.cipher.algorithm")?.unwrap_or_default(),
        number("password.encoder.key.length")?,
        number("password.encoder.iterations")?,
    );
    let scheme = scheme.map_err(|error| ConfigError::Conflict(format!("password.encoder.*: {error}")))?;
    Ok(PasswordEncoder { current: Some((secret, scheme)), old })
}

impl PasswordEncoder {
    /// Whether `password.encoder.secret` is set.
    pub fn has_secret(&self) -> bool {
        self.current.is_some()
    }

    /// Encrypts `password` for storage. This takes milliseconds.
    ///
    /// # Errors
    /// [`EncoderError`].
    pub fn encode(&self, password: &str) -> Result<String, EncoderError> {
        let (secret, scheme) = self.current.as_ref().ok_or(EncoderError::NoSecret)?;
        Ok(scheme.encode(secret, password)?)
    }

    /// Decrypts a stored password with the current secret, or else with the old one.
    ///
    /// # Errors
    /// [`EncoderError`].
    pub fn decode(&self, stored: &str) -> Result<Secret, EncoderError> {
        if !password_encoder::is_encoded(stored) {
            return Ok(Secret(stored.to_owned()));
        }
        let mut decoded = Err(EncoderError::NoSecret);
        for secret in self.current.iter().map(|(secret, _)| secret).chain(&self.old) {
            decoded = decoded.or_else(|_earlier| Ok(password_encoder::decode(secret, stored)?));
        }
        decoded
    }

    /// Encodes `stored` again with the current secret. None if it already uses that secret or cannot be re-encoded.
    pub fn reencode(&self, stored: &str) -> Option<String> {
        let (secret, _) = self.current.as_ref()?;
        password_encoder::decode(secret, stored).err()?;
        self.encode(&self.decode(stored).ok()?.0).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoder(settings: &[(&str, &str)]) -> Result<PasswordEncoder, ConfigError> {
        resolve(&Reader::new(&settings.iter().copied().collect()))
    }

    #[test]
    fn a_password_of_the_old_secret_is_read_and_encoded_again() {
        let stored = encoder(&[("password.encoder.secret", "old")]).unwrap().encode("hidden").unwrap();
        let new = encoder(&[("password.encoder.secret", "new")]).unwrap();
        let both = encoder(&[("password.encoder.secret", "new"), ("password.encoder.old.secret", "old")]);
        let both = both.unwrap();
        assert_eq!(new.decode(&stored), Err(PasswordError::Secret.into()));
        assert_eq!(both.decode(&stored).unwrap().0, "hidden");
        let again = both.reencode(&stored).unwrap();
        assert_eq!((new.decode(&again).unwrap().0.as_str(), both.reencode(&again)), ("hidden", None));
        assert_eq!(encoder(&[]).unwrap().decode(&stored), Err(EncoderError::NoSecret));
    }

    #[test]
    fn an_unsupported_cipher_prevents_startup() {
        let cipher = ("password.encoder.cipher.algorithm", "DES/CBC/PKCS5Padding");
        let refusal = encoder(&[("password.encoder.secret", "s"), cipher]).unwrap_err();
        assert!(refusal.to_string().contains(cipher.1), "{refusal}");
    }
}
