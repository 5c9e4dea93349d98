//! Config providers (KIP-421): `${PROVIDER:[PATH:]KEY}` in a value stands for text in a file or in the environment.
//!
//! Invariants: a placeholder that cannot be resolved is an error (Kafka keeps its text, which then serves as the password); text from a
//! provider is not searched for placeholders again; no error contains such text.

mod provider;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::java_options::JavaOptions;
use provider::Provider;

/// The key that lists the providers, and the prefix of their own keys.
const PROVIDERS: &str = "config.providers";
/// Resolved text of this length is unlikely to be in a message by chance.
const DISTINCT_BYTES_MIN: usize = 8;

/// Why a provider cannot be set up, or a placeholder not resolved. It names the key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PlaceholderError(String);

/// Whether `name` is `config.providers`, or one of a provider's keys.
pub fn is_key(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The providers that a set of properties declares, by alias.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Providers(BTreeMap<String, Provider>);

/// Records which values came from providers.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Resolved(BTreeMap<String, Origin>);

#[derive(Clone, PartialEq, Eq)]
struct Origin {
    written: String,
    /// Each placeholder, with the text that replaced it.
    replaced: Vec<(String, String)>,
    /// The file whose content is the whole value.
    file: Option<PathBuf>,
}

impl fmt::Debug for Resolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Replaces the placeholders in `properties`, using the providers that they declare.
///
/// # Errors
/// [`PlaceholderError`].
pub fn resolve(properties: &mut BTreeMap<String, String>) -> Result<Resolved, PlaceholderError> {
    let mut resolved = Resolved::default();
    Providers::of(properties)?.resolve(properties, &mut resolved)?;
    Ok(resolved)
}

impl Providers {
    /// # Errors
    /// For a class that is not one of Kafka's, or an invalid allowlist.
    pub fn of(properties: &BTreeMap<String, String>) -> Result<Providers, PlaceholderError> {
        let aliases = properties.get(PROVIDERS).map_or("", String::as_str).split(',').map(str::trim);
        let java = JavaOptions::of_process();
        let mut providers = BTreeMap::new();
        for alias in aliases.filter(|alias| !alias.is_empty()) {
            let provider = Provider::of(alias, properties, &java).map_err(PlaceholderError)?;
            providers.extend(provider.map(|provider| (alias.to_owned(), provider)));
        }
        Ok(Providers(providers))
    }

    /// Whether any provider has an allowlist that limits what it may read.
    pub fn have_allowlist(&self) -> bool {
        self.0.values().any(Provider::has_allowlist)
    }

    /// Replaces the placeholders in all values that are not in `resolved` yet, and adds them to it. Blocks while it reads files.
    ///
    /// # Errors
    /// For the first placeholder that cannot be resolved.
    pub fn resolve(
        &self,
        properties: &mut BTreeMap<String, String>,
        resolved: &mut Resolved,
    ) -> Result<(), PlaceholderError> {
        for (name, value) in properties {
            if is_key(name) || resolved.0.contains_key(name) || find(value).is_none() {
                continue;
            }
            let (text, origin) = self
                .substitute(value)
                .map_err(|why| PlaceholderError(format!("{}: {why}", name.escape_debug())))?;
            *value = text;
            resolved.0.insert(name.clone(), origin);
        }
        Ok(())
    }

    fn substitute(&self, written: &str) -> Result<(String, Origin), String> {
        let (mut text, mut replaced, mut rest) = (String::new(), Vec::new(), written);
        let mut file = None;
        while let Some(placeholder) = find(rest) {
            // The placeholder is not shown: without a provider, it may be part of a password.
            let provider = self.0.get(placeholder.alias).ok_or_else(|| {
                format!(
                    "the value has a placeholder ${{NAME:...}} for a config provider that is not declared. List NAME in \
                     {PROVIDERS} and set {PROVIDERS}.NAME.class"
                )
            })?;
            let shown = &rest[placeholder.at.clone()];
            let found = provider
                .get(placeholder.path, placeholder.key)
                .map_err(|why| format!("cannot resolve {} ({PROVIDERS}): {why}", shown.escape_debug()))?;
            if matches!(provider, Provider::Directory(_)) && shown == written.trim() {
                file = Some(Path::new(placeholder.path).join(placeholder.key));
            }
            text.extend([&rest[..placeholder.at.start], &found]);
            if text.len() as u64 > provider::TEXT_BYTES_MAX {
                return Err(format!("the resolved value exceeds {} bytes", provider::TEXT_BYTES_MAX));
            }
            replaced.push((shown.to_owned(), found));
            rest = &rest[placeholder.at.end..];
        }
        Ok((text + rest, Origin { written: written.to_owned(), replaced, file }))
    }
}

impl Resolved {
    /// The value of `name` with its placeholders; None if it had none.
    pub fn written(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|origin| origin.written.as_str())
    }

    /// The file that a directory provider has read as the whole value of `name`.
    pub fn file(&self, name: &str) -> Option<&Path> {
        self.0.get(name)?.file.as_deref()
    }

    /// Removes the record for `name`, which has been given a new value.
    pub fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Replaces resolved values in `message` with their placeholders. A short value is replaced only in a
    /// message that names its key.
    pub fn redact(&self, message: &str) -> String {
        let mut secrets: Vec<(&str, &str)> = Vec::new();
        for (name, origin) in &self.0 {
            let unprefixed = name.strip_prefix("listener.name.").and_then(|own| own.split_once('.'));
            let is_named = message.contains(unprefixed.map_or(name.as_str(), |(_, key)| key));
            for (placeholder, text) in &origin.replaced {
                // An error about a list may quote a single item, so redact the items too.
                let parts = std::iter::once(text.as_str()).chain(text.split([',', ';'])).map(str::trim);
                let parts = parts.filter(|part| part.len() >= if is_named { 1 } else { DISTINCT_BYTES_MIN });
                secrets.extend(parts.map(|part| (part, placeholder.as_str())));
            }
        }
        let mut redacted = String::new();
        let mut at = 0;
        while let Some(letter) = message[at..].chars().next() {
            let found = secrets.iter().filter(|(text, _)| is_at(message, at, text));
            match found.max_by_key(|(text, _)| text.len()) {
                Some((text, placeholder)) => {
                    redacted.push_str(placeholder);
                    at += text.len();
                }
                None => {
                    redacted.push(letter);
                    at += letter.len_utf8();
                }
            }
        }
        redacted
    }
}

/// Whether `message` has `text` at `at`, ignoring case. Short text matches only as a whole word.
fn is_at(message: &str, at: usize, text: &str) -> bool {
    let is_word = || {
        !message[..at].ends_with(char::is_alphanumeric)
            && !message[at + text.len()..].starts_with(char::is_alphanumeric)
    };
    message.get(at..at + text.len()).is_some_and(|there| there.eq_ignore_ascii_case(text))
        && (text.len() >= DISTINCT_BYTES_MIN || is_word())
}

#[derive(Debug, PartialEq, Eq)]
struct Placeholder<'a> {
    at: Range<usize>,
    alias: &'a str,
    path: &'a str,
    key: &'a str,
}

/// The first placeholder in `text`. As in Kafka, `${...}` without a colon is ordinary text.
fn find(text: &str) -> Option<Placeholder<'_>> {
    let mut from = 0;
    loop {
        let start = from + text[from..].find("${")?;
        let end = start + text[start..].find('}')?;
        if let Some((alias, rest)) = text[start + 2..end].split_once(':') {
            let (path, key) = rest.split_once(':').unwrap_or(("", rest));
            return Some(Placeholder { at: start..end + 1, alias, path, key });
        }
        from = end;
    }
}

/// For fuzzing: takes `text` as a value and as a message. Reads no file.
pub(crate) fn parse(text: &str) {
    let Some(found) = find(text) else { return };
    assert!(text[found.at.clone()].starts_with("${") && text[found.at].ends_with('}'));
    assert!(Providers::default().substitute(text).is_err());
    let replaced = vec![(String::new(), found.key.to_owned())];
    let origin = Origin { written: String::new(), replaced, file: None };
    Resolved(BTreeMap::from([(found.alias.to_owned(), origin)])).redact(text);
}

#[cfg(test)]
mod tests;
