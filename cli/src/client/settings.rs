//! `--command-config`: the properties of a client that mean something here, and a clear no to those that
//! would change what the tool does and cannot be had.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use thalweg_security::client::{Security, SettingError};
use thalweg_security::placeholder;

use crate::java;

/// The settings of a client, with the defaults of Kafka's admin client.
#[derive(Debug, Clone)]
pub struct Settings {
    pub client_id: String,
    /// `request.timeout.ms`: how long one answer may take.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`: how long a whole operation may take, with all its attempts.
    pub api_timeout: Duration,
    /// `retry.backoff.ms`
    pub retry_backoff: Duration,
    /// `socket.connection.setup.timeout.ms`
    pub connect_timeout: Duration,
    /// `security.protocol`, `ssl.*`, `sasl.*`
    pub security: Security,
    /// Everything in the file, for tools with more to read in it.
    pub properties: BTreeMap<String, String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            client_id: "thalweg".to_owned(),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            retry_backoff: Duration::from_millis(100),
            connect_timeout: Duration::from_millis(super::super::bounds::CONNECT_MS_MAX),
            security: Security::default(),
            properties: BTreeMap::new(),
        }
    }
}

/// Why a file of properties cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{path}: {source}")]
    Unreadable { path: String, source: std::io::Error },
    #[error("Invalid value {value} for configuration {key}: Not a number of type INT")]
    NoNumber { key: String, value: String },
    #[error("Failed to create new KafkaAdminClient: {0}")]
    Security(#[from] SettingError),
}

impl SettingsError {
    /// The message for a client that is not an admin client.
    pub fn cause(&self) -> String {
        match self {
            SettingsError::Security(error) => error.to_string(),
            other => other.to_string(),
        }
    }
}

impl Settings {
    /// `request.timeout.ms` as requests carry it.
    pub fn request_timeout_ms(&self) -> i32 {
        i32::try_from(self.request_timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// Reads a file of Java properties on top of the defaults. Keys without meaning
    /// here are accepted, as in Kafka.
    ///
    /// # Errors
    /// When the file cannot be read, a number is none, or what secures the client cannot be had.
    pub fn load(path: &Path) -> Result<Settings, SettingsError> {
        let read = java::properties(path)
            .map_err(|source| SettingsError::Unreadable { path: path.display().to_string(), source })?;
        Settings::from_properties(read)
    }

    /// # Errors
    /// When a number is none, or what secures the client cannot be had.
    pub fn from_properties(
        properties: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Settings, SettingsError> {
        let mut given = properties.into_iter().collect();
        let invalid = |message| SettingError::Invalid(message);
        let resolved = placeholder::resolve(&mut given).map_err(|error| invalid(error.to_string()))?;
        let mut settings = Settings { properties: given.clone(), ..Settings::default() };
        for (key, value) in &given {
            let millis = || millis(key, value, resolved.written(key).unwrap_or(value));
            match key.as_str() {
                "client.id" => settings.client_id.clone_from(value),
                "request.timeout.ms" => settings.request_timeout = millis()?,
                "default.api.timeout.ms" => settings.api_timeout = millis()?,
                "retry.backoff.ms" => settings.retry_backoff = millis()?,
                "socket.connection.setup.timeout.ms" => settings.connect_timeout = millis()?,
                _ => {}
            }
        }
        settings.security =
            Security::of(&given).map_err(|error| invalid(resolved.redact(&error.to_string())))?;
        Ok(settings)
    }
}

fn millis(key: &str, value: &str, written: &str) -> Result<Duration, SettingsError> {
    let no_number = || SettingsError::NoNumber { key: key.to_owned(), value: written.to_owned() };
    let millis: u32 =
        value.trim().parse().ok().filter(|millis| *millis <= i32::MAX as u32).ok_or_else(no_number)?;
    Ok(Duration::from_millis(u64::from(millis)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(text: &str) -> Result<Settings, SettingsError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("client.properties");
        std::fs::write(&path, text).unwrap();
        Settings::load(&path)
    }

    #[test]
    fn placeholders_are_resolved_and_their_text_is_in_no_error() {
        let with = |key: &str| {
            from(&format!(
                "config.providers=env\nconfig.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
                 {key}=${{env:CARGO_PKG_NAME}}\n"
            ))
        };
        assert_eq!(with("client.id").unwrap().client_id, env!("CARGO_PKG_NAME"));
        for key in ["request.timeout.ms", "security.protocol"] {
            let error = with(key).unwrap_err().to_string();
            assert!(error.contains("${env:") && !error.contains(env!("CARGO_PKG_NAME")), "{error}");
        }
        assert!(from("client.id=${env:PATH}").unwrap_err().to_string().contains("config.providers"));
    }

    #[test]
    fn known_keys_change_the_client_and_others_are_kept() {
        let settings = from("client.id=me\nrequest.timeout.ms = 5\nbatch.size=9\n").unwrap();
        assert_eq!((settings.client_id.as_str(), settings.request_timeout.as_millis()), ("me", 5));
        assert_eq!(settings.properties["batch.size"], "9");
    }

    #[test]
    fn what_cannot_be_had_is_refused_by_name() {
        assert!(from("security.protocol=SASL_SSL\n").unwrap_err().to_string().contains("GSSAPI"));
        assert!(
            from("security.protocol=SSL\nssl.truststore.location=/no\n")
                .unwrap_err()
                .to_string()
                .contains("/no")
        );
        assert!(from("security.protocol=plaintext\n").is_ok());
        assert!(from("request.timeout.ms=x\n").unwrap_err().to_string().contains("request.timeout.ms"));
        assert!(Settings::load(Path::new("/nowhere/x")).is_err());
        assert!(from("# C:\\users\n\nclient.id=\\users\n").unwrap_err().to_string().contains("line 3"));
    }
}
