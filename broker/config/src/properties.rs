//! The raw settings: `server.properties` in Java's properties syntax, then each `--override key=value`. The last value of a key wins.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::java_properties::{self, Malformed};
use thalweg_security::placeholder::{PlaceholderError, Providers, Resolved};

use crate::keys::key::{Check, Kind};
use crate::secrets;

/// Pairs of keys that set the same thing. `log.dir` is not a synonym of `log.dirs`, which always wins.
pub(crate) const SYNONYMS: [[&str; 2]; 2] =
    [["broker.id", "node.id"], ["inter.broker.listener.name", "security.inter.broker.protocol"]];

/// Keys and values as they were written. Sorted, so that every message about them is stable.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// The config providers that placeholders were resolved with.
    providers: Providers,
    resolved: Resolved,
    /// The line numbers of the file's keys that messages must not quote.
    stray_lines: BTreeMap<String, usize>,
}

/// Prints only the keys, since values include passwords.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// Why no properties could be read.
#[derive(Debug, thiserror::Error)]
pub enum PropertiesError {
    #[error("cannot read {}: {source}", path.display())]
    Open { path: PathBuf, source: std::io::Error },
    #[error("{}: {source}", path.display())]
    Syntax { path: PathBuf, source: Malformed },
    #[error("--override expects key=value, but got '{0}'")]
    Override(String),
}

impl Properties {
    /// Reads `path`. If a key is repeated, its last value wins.
    ///
    /// # Errors
    /// If the file cannot be read or is not a valid properties file.
    pub fn load(path: &Path) -> Result<Properties, PropertiesError> {
        let bytes =
            std::fs::read(path).map_err(|source| PropertiesError::Open { path: path.to_owned(), source })?;
        let found = java_properties::decode(&bytes)
            .map_err(|source| PropertiesError::Syntax { path: path.to_owned(), source })?;
        let stray = found.iter().filter(|one| !java_properties::looks_like_setting(&one.key, &one.value));
        let stray_lines = stray.map(|one| (one.key.clone(), one.line)).collect();
        let settings = found.iter().map(|setting| (setting.key.as_str(), setting.value.as_str()));
        Ok(Properties { stray_lines, ..settings.collect() })
    }

    /// The line of the file that has `key`, if that does not look like a setting.
    pub(crate) fn stray_line(&self, key: &str) -> Option<usize> {
        self.stray_lines.get(key).copied()
    }

    /// Applies one `--override`.
    ///
    /// # Errors
    /// If `setting` is not `key=value`. The value may be empty.
    pub fn apply_override(&mut self, setting: &str) -> Result<(), PropertiesError> {
        match setting.split_once('=') {
            Some((key, value)) if !key.trim().is_empty() => {
                self.set(key.trim().to_owned(), value.to_owned());
                Ok(())
            }
            _ => Err(PropertiesError::Override(setting.to_owned())),
        }
    }

    /// Sets the keys of `upper`, and removes their synonyms, which would contradict or overrule them.
    pub(crate) fn overlay(&mut self, upper: &Properties) {
        let replaced = SYNONYMS.iter().filter(|pair| pair.iter().any(|key| upper.get(key).is_some()));
        for key in replaced.flatten() {
            self.values.remove(*key);
        }
        upper.iter().for_each(|(key, value)| self.set(key.to_owned(), value.to_owned()));
    }

    /// Whether `log.dir` names a directory that is not used, because `log.dirs` is set.
    pub(crate) fn overrules_log_dir(&self) -> bool {
        let dirs = self.list("log.dirs");
        let is_used = |dir: &String| dirs.iter().any(|used| Path::new(used) == Path::new(dir));
        !dirs.is_empty() && !self.list("log.dir").iter().all(is_used)
    }

    /// Replaces the placeholders of config providers (KIP-421) in the values that were set since the last call. It blocks while it
    /// reads the files that they name, and reads nothing if there is no placeholder and no new allowlist.
    ///
    /// Once the providers have an allowlist, later `config.providers` keys are ignored, so that a dynamic setting cannot lift it.
    ///
    /// # Errors
    /// For a provider that cannot be set up, or a placeholder that cannot be resolved.
    pub(crate) fn resolve_placeholders(mut self) -> Result<Properties, PlaceholderError> {
        if !self.providers.have_allowlist() {
            self.providers = Providers::of(&self.values)?;
        }
        self.providers.resolve(&mut self.values, &mut self.resolved)?;
        Ok(self)
    }

    /// `message` with placeholders in place of the text that providers have supplied, and without values that hold a secret.
    pub fn redact(&self, message: &str) -> String {
        self.iter().fold(self.resolved.redact(message), |message, (_, value)| secrets::redact(message, value))
    }

    /// The value before its placeholders were resolved.
    pub fn written(&self, key: &str) -> Option<&str> {
        self.resolved.written(key).or_else(|| self.get(key))
    }

    /// The file that a config provider has read as the whole value.
    pub(crate) fn file_of(&self, key: &str) -> Option<&std::path::Path> {
        self.resolved.file(key)
    }

    /// The value that DescribeConfigs shows. Free text keeps its placeholders, since it may be a secret. A
    /// number, a flag or a choice cannot be one, and is shown resolved.
    pub fn described(&self, name: &str) -> Option<&str> {
        let is_text = crate::broker_key(name).is_none_or(|key| {
            matches!(key.kind, Kind::String | Kind::List | Kind::Class | Kind::Password)
                && key.check == Check::Any
        });
        if is_text { self.written(name) } else { self.get(name) }
    }

    pub fn set(&mut self, key: String, value: String) {
        self.resolved.forget(&key);
        self.values.insert(key, value);
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The items of a comma-separated list, without empty ones.
    pub fn list(&self, key: &str) -> Vec<String> {
        crate::keys::value::items(self.get(key).unwrap_or_default())
    }

    /// All settings, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Properties {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(settings: I) -> Properties {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        Properties { values: settings.into_iter().map(owned).collect(), ..Properties::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{describe_broker, resolve};

    fn load(text: &str) -> Properties {
        try_load(text).unwrap()
    }

    fn try_load(text: &str) -> Result<Properties, PropertiesError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("server.properties");
        std::fs::write(&path, text).unwrap();
        Properties::load(&path)
    }

    #[test]
    fn a_java_properties_file_is_read_and_a_malformed_one_is_reported() {
        let properties = load("# of C:\\users\nbroker.id=1\nnum.partitions=3\nnum.partitions 4\nempty=\\");
        let found: Vec<_> = properties.iter().collect();
        assert_eq!(found, [("broker.id", "1"), ("empty", ""), ("num.partitions", "4")]);
        let message = try_load("log.dirs=C:\\users\n").unwrap_err().to_string();
        assert!(message.contains("server.properties") && message.contains("line 1"), "{message}");
    }

    #[test]
    fn overrides_win_and_must_be_pairs() {
        let mut properties = load("broker.id=1\n");
        properties.apply_override("broker.id=2").unwrap();
        properties.apply_override("listeners=PLAINTEXT://:9092?a=b").unwrap();
        assert_eq!(properties.get("broker.id"), Some("2"));
        assert_eq!(properties.get("listeners"), Some("PLAINTEXT://:9092?a=b"));
        assert!(properties.apply_override("broker.id").is_err());
        assert!(properties.apply_override("=3").is_err());
    }

    const ENV: [(&str, &str); 2] = [
        ("config.providers", "env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ];
    /// Cargo sets this variable when it runs tests.
    const PLACEHOLDER: &str = "${env:CARGO_PKG_NAME}";
    const SECRET: &str = env!("CARGO_PKG_NAME");

    fn with_env(settings: &[(&str, &str)]) -> Properties {
        ENV.iter().chain(settings).copied().collect()
    }

    #[test]
    fn a_value_from_a_provider_is_used_but_not_described() {
        let keys = ["delegation.token.secret.key", "broker.rack"];
        let (config, warnings) = resolve(with_env(&keys.map(|key| (key, PLACEHOLDER))), 1).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!(config.delegation.as_ref().unwrap().secret.0, SECRET);
        assert_eq!(config.rack.as_deref(), Some(SECRET));
        let described = format!("{:?} {:?}", describe_broker(&config, 0), config.properties);
        assert!(described.contains(PLACEHOLDER) && !described.contains(SECRET));
    }

    #[test]
    fn a_value_from_a_provider_appears_in_no_error_or_warning() {
        for key in ["num.partitions", "listeners", "authorizer.class.name"] {
            let error = resolve(with_env(&[(key, PLACEHOLDER)]), 1).unwrap_err().to_string();
            assert!(error.contains(PLACEHOLDER) && !error.contains(SECRET), "{error}");
        }
        let (_, warnings) = resolve(with_env(&[("replica.selector.class", PLACEHOLDER)]), 1).unwrap();
        assert!(warnings[0].contains(PLACEHOLDER) && !warnings[0].contains(SECRET), "{warnings:?}");
    }

    #[test]
    fn a_placeholder_without_its_provider_prevents_startup() {
        let settings = [("delegation.token.secret.key", PLACEHOLDER)];
        let error = resolve(settings.into_iter().collect(), 1).unwrap_err().to_string();
        assert!(
            error.contains("delegation.token.secret.key") && error.contains("config.providers"),
            "{error}"
        );
    }

    #[test]
    fn later_values_are_resolved_within_the_first_allowlist() {
        const ALLOWLIST: &str = "config.providers.env.param.allowlist.pattern";
        let mut properties =
            with_env(&[(ALLOWLIST, "CARGO_.*"), ("a", PLACEHOLDER)]).resolve_placeholders().unwrap();
        properties.set("a".to_owned(), format!("new {PLACEHOLDER}"));
        let mut properties = properties.resolve_placeholders().unwrap();
        assert_eq!(properties.get("a"), Some(format!("new {SECRET}").as_str()));
        properties.set(ALLOWLIST.to_owned(), ".*".to_owned());
        properties.set("b".to_owned(), "${env:PATH}".to_owned());
        assert!(properties.resolve_placeholders().unwrap_err().to_string().contains("allowlist.pattern"));
    }

    #[test]
    fn errors_name_a_path_that_is_missing_or_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("nope.properties");
        assert!(Properties::load(&missing).unwrap_err().to_string().contains("nope.properties"));
        assert!(Properties::load(dir.path()).unwrap_err().to_string().contains("directory"));
    }
}
