//! `--command-config` of the admin tools: each key is applied, causes a warning, or stops the tool.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use thalweg_engine_core::format::java_properties;
use thalweg_security::client::{self, Security, SettingError};
use thalweg_security::placeholder::{self, Resolved};

use super::unused::{self, Unused};
use crate::java;

/// Unused keys that only the admin client has. Requests are retried until `default.api.timeout.ms` expires,
/// each time with new metadata.
const UNUSED: Unused = &[("metadata.max.age.ms", &["300000"]), ("retries", &["2147483647"])];

/// Keys in milliseconds, each with the lowest value that is valid, and the lowest that can be applied.
const TIMES: [(&str, i64, i64); 7] = [
    ("request.timeout.ms", 0, 1),
    ("default.api.timeout.ms", 0, 0),
    ("retry.backoff.ms", 0, 0),
    ("retry.backoff.max.ms", 0, 0),
    ("socket.connection.setup.timeout.ms", i64::MIN, 1),
    ("socket.connection.setup.timeout.max.ms", i64::MIN, 1),
    ("bootstrap.resolve.timeout.ms", 0, 0),
];

/// The longest timeout, about 25 days: requests carry timeouts in 32 bits.
const MILLIS_MAX: i64 = i32::MAX as i64;

/// The settings of a client, with the defaults of Kafka's admin client.
#[derive(Debug, Clone)]
pub struct Settings {
    pub client_id: String,
    /// `request.timeout.ms`: how long to wait for one response.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`: how long a whole operation may take, including retries.
    pub api_timeout: Duration,
    /// `retry.backoff.ms`
    pub retry_backoff: Duration,
    /// `socket.connection.setup.timeout.ms`
    pub connect_timeout: Duration,
    /// `bootstrap.resolve.timeout.ms`: how long to wait for a bootstrap host to become resolvable.
    pub resolve_timeout: Duration,
    /// `security.protocol`, `ssl.*`, `sasl.*`
    pub security: Security,
    /// All properties in the file, for tools that read further keys.
    pub properties: BTreeMap<String, String>,
    /// Warnings about numbers that were adjusted, and credentials that are not used.
    pub warnings: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            client_id: "thalweg".to_owned(),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            retry_backoff: Duration::from_millis(100),
            connect_timeout: Duration::from_millis(super::super::bounds::CONNECT_MS_MAX),
            resolve_timeout: Duration::ZERO,
            security: Security::default(),
            properties: BTreeMap::new(),
            warnings: Vec::new(),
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

    /// Reads a file of Java properties on top of the defaults.
    ///
    /// # Errors
    /// If the file cannot be read, a number is malformed, or the security settings cannot be applied.
    pub fn load(path: &Path) -> Result<Settings, SettingsError> {
        let read = java::properties(path)
            .map_err(|source| SettingsError::Unreadable { path: path.display().to_string(), source })?;
        Settings::from_properties(read)
    }

    /// # Errors
    /// If a number is malformed, or the security settings cannot be applied.
    pub fn from_properties(
        properties: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Settings, SettingsError> {
        let mut given = properties.into_iter().collect();
        let invalid = |message| SettingError::Invalid(message);
        let resolved = placeholder::resolve(&mut given).map_err(|error| invalid(error.to_string()))?;
        let mut settings = Settings { properties: given.clone(), ..Settings::default() };
        if let Some(id) = given.get("client.id") {
            settings.client_id.clone_from(id);
        }
        settings.apply_times(&resolved)?;
        settings.security =
            Security::of(&given).map_err(|error| invalid(resolved.redact(&error.to_string())))?;
        settings.warnings.extend(unused::security_warning(&given, settings.security.protocol()));
        Ok(settings)
    }

    /// Applies the timeouts and backoffs. There is no exponential backoff here, so the maximum settings only
    /// cap the initial values.
    fn apply_times(&mut self, resolved: &Resolved) -> Result<(), SettingsError> {
        let mut times = [None; TIMES.len()];
        for (time, (key, valid_min, applied_min)) in times.iter_mut().zip(TIMES) {
            let Some(value) = self.properties.get(key) else { continue };
            let written = resolved.written(key).unwrap_or(value).to_owned();
            let given = value.trim().parse::<i64>().ok().filter(|millis| *millis >= valid_min);
            let given = given.ok_or(SettingsError::NoNumber { key: key.to_owned(), value: written })?;
            let applied = given.clamp(applied_min, MILLIS_MAX);
            self.warnings.extend((applied != given).then(|| unused::adjusted(key, given, applied)));
            *time = Some(Duration::from_millis(applied.unsigned_abs()));
        }
        let [request, api, backoff, backoff_max, connect, connect_max, resolve] = times;
        self.request_timeout = request.unwrap_or(self.request_timeout);
        self.api_timeout = api.unwrap_or(self.api_timeout.max(self.request_timeout));
        self.retry_backoff = backoff.unwrap_or(self.retry_backoff).min(backoff_max.unwrap_or(Duration::MAX));
        self.connect_timeout =
            connect.unwrap_or(self.connect_timeout).min(connect_max.unwrap_or(Duration::MAX));
        self.resolve_timeout = resolve.unwrap_or(self.resolve_timeout);
        Ok(())
    }

    /// The warning about the keys that an admin tool does not apply. The command line replaces the bootstrap addresses.
    pub fn unused_warning(&self) -> Option<String> {
        let is_used = |name: &str, value: &str| {
            ["bootstrap.controllers", "bootstrap.servers", "client.id", "security.providers"].contains(&name)
                || TIMES.iter().any(|(key, ..)| *key == name)
                || client::is_key(name)
                || placeholder::is_key(name)
                || unused::is_quiet(&[unused::COMMON, unused::CONNECTION, UNUSED], name, value) == Some(true)
        };
        let names = self.properties.iter().filter(|(name, value)| !is_used(name, value));
        unused::warning(
            &names.map(|(name, value)| java_properties::shown_key(name, value)).collect::<Vec<_>>(),
        )
    }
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
    fn placeholders_are_resolved_and_their_values_appear_in_no_error() {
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
        assert!(settings.unused_warning().unwrap().ends_with("no effect in this tool: batch.size"));
    }

    #[test]
    fn credentials_without_a_security_protocol_cause_a_warning() {
        let settings =
            from("ssl.truststore.location=/no\nsasl.jaas.config=hunter2\nssl.keystore.location=").unwrap();
        let expected = "These configurations have no effect with security.protocol=PLAINTEXT: sasl.jaas.config, ssl.truststore.location";
        assert_eq!(settings.warnings, [expected]);
    }

    #[test]
    fn unusable_settings_are_rejected_by_name() {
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

    #[test]
    fn the_warning_about_unused_keys_does_not_quote_a_pasted_key() {
        let warning = from("batch.size=1\nMIIhunter2\n").unwrap().unused_warning().unwrap();
        assert!(warning.ends_with(": [hidden], batch.size"), "{warning}");
    }
}
