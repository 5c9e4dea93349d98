//! Kafka's three config providers: a key of a properties file, a file in a directory, an environment variable.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

use super::PROVIDERS;
use crate::java_options::{JavaOptions, VARIABLE};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The system property with which Kafka 3.8 and later limit the classes.
const ALLOWED_CLASSES: &str = "org.apache.kafka.automatic.config.providers";
const PATHS: &str = "allowed.paths";
const PATTERN: &str = "allowlist.pattern";
/// The size limit of a file and of a resolved value. A bundle of all public CAs takes a quarter of a MiB.
pub(super) const TEXT_BYTES_MAX: u64 = 4 << 20;

/// A provider with its allowlist; None allows everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Provider {
    File(Option<Vec<PathBuf>>),
    Directory(Option<Vec<PathBuf>>),
    Environment(Option<String>),
}

impl Provider {
    /// The provider that is configured for `alias`; None if it has no class.
    pub(super) fn of(
        alias: &str,
        properties: &BTreeMap<String, String>,
        java: &JavaOptions,
    ) -> Result<Option<Provider>, String> {
        let key = format!("{PROVIDERS}.{alias}.class");
        let Some(class) = properties.get(&key).map(|class| class.trim()) else { return Ok(None) };
        if !java.allows(ALLOWED_CLASSES, class) {
            return Err(format!("{key}={class} is not allowed by -D{ALLOWED_CLASSES} in {VARIABLE}"));
        }
        let prefix = format!("{PROVIDERS}.{alias}.param.");
        let allowlist = |name: &str| {
            let own = format!("{prefix}{name}");
            // A misspelled allowlist must not allow everything.
            let misspelled = format!("{prefix}allow");
            match properties.keys().find(|key| key.starts_with(&misspelled) && **key != own) {
                Some(other) => Err(format!("{other} is not a parameter of {class}. Its allowlist is {own}")),
                None => Ok(properties.get(&own).map(|value| value.trim())),
            }
        };
        let paths = || {
            let list = allowlist(PATHS)?.filter(|list| !list.is_empty());
            list.map(allowed_paths).transpose().map_err(|why| format!("{prefix}{PATHS}: {why}"))
        };
        Ok(Some(match class.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Provider::File(paths()?),
            Some("DirectoryConfigProvider") => Provider::Directory(paths()?),
            Some("EnvVarConfigProvider") => {
                let pattern = allowlist(PATTERN)?;
                pattern.map(whole).transpose().map_err(|why| format!("{prefix}{PATTERN}: {why}"))?;
                Provider::Environment(pattern.map(str::to_owned))
            }
            _ => {
                return Err(format!(
                    "{key}={class}: Java classes cannot be loaded. Use {PACKAGE}FileConfigProvider, \
                     DirectoryConfigProvider or EnvVarConfigProvider"
                ));
            }
        }))
    }

    pub(super) fn has_allowlist(&self) -> bool {
        !matches!(self, Provider::File(None) | Provider::Directory(None) | Provider::Environment(None))
    }

    /// The value for `${ALIAS:path:key}`, or an error message.
    pub(super) fn get(&self, path: &str, key: &str) -> Result<String, String> {
        match self {
            Provider::Environment(pattern) if path.is_empty() => variable(key, pattern.as_deref()),
            Provider::Environment(_) => Err("this provider takes no path: write ${NAME:VARIABLE}".to_owned()),
            _ if path.is_empty() => Err("this provider needs a path: write ${NAME:PATH:KEY}".to_owned()),
            Provider::File(allowed) => property(&permitted(path, allowed.as_deref())?, key),
            Provider::Directory(_) if key.contains('/') => {
                Err("the key must be the name of a file in the directory, without a slash".to_owned())
            }
            Provider::Directory(allowed) => {
                let bytes = read(&permitted(path, allowed.as_deref())?.join(key))?;
                String::from_utf8(bytes).map_err(|_with_the_secret| "the file is not UTF-8 text".to_owned())
            }
        }
    }
}

fn allowed_paths(list: &str) -> Result<Vec<PathBuf>, String> {
    let one = |path: &str| match Path::new(path).is_absolute() {
        true => std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}")),
        false => Err(format!("{path} is not an absolute path")),
    };
    list.split(',').map(str::trim).filter(|path| !path.is_empty()).map(one).collect()
}

/// Resolves `..` and symbolic links in `path` before checking it, so that neither can escape the allowed paths.
fn permitted(path: &str, allowed: Option<&[PathBuf]>) -> Result<PathBuf, String> {
    let real = std::fs::canonicalize(path).map_err(|error| error.to_string())?;
    match allowed.is_none_or(|allowed| allowed.iter().any(|root| real.starts_with(root))) {
        true => Ok(real),
        false => Err(format!("the path is outside the provider's {PATHS}")),
    }
}

/// Reads only regular files, because a pipe or a device may never end.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    if metadata.len() > TEXT_BYTES_MAX {
        return Err(format!("the file exceeds {TEXT_BYTES_MAX} bytes"));
    }
    std::fs::read(path).map_err(|error| error.to_string())
}

fn property(path: &Path, key: &str) -> Result<String, String> {
    let bytes = read(path)?;
    // Unlike server.properties, Kafka reads this file as UTF-8.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    // The parser's own message shows the start of the line, which may be a secret.
    let found = thalweg_properties::parse(&text).map_err(|error| {
        format!("line {} of the file is malformed: expected {}", error.line, error.expected)
    })?;
    let last = found.into_iter().rev().find(|property| property.key == key);
    last.map(|property| property.value).ok_or_else(|| "the file has no such key".to_owned())
}

fn variable(name: &str, pattern: Option<&str>) -> Result<String, String> {
    if pattern.map(whole).transpose()?.is_some_and(|pattern| !pattern.is_match(name)) {
        return Err(format!("the variable does not match the provider's {PATTERN}"));
    }
    let value = std::env::var_os(name).ok_or("the environment variable is not set")?;
    value.into_string().map_err(|_with_the_secret| "the environment variable is not UTF-8 text".to_owned())
}

/// Matches whole names, as Java's `matches` does.
fn whole(pattern: &str) -> Result<Regex, String> {
    // Compile the pattern on its own first: `a)|(b` is invalid, but would become valid inside the added parentheses.
    Regex::new(pattern)
        .and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
        .map_err(|error| error.to_string())
}
