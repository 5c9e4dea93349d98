//! `--add-config`, `--add-config-file` and `--delete-config`.

use std::collections::BTreeMap;
use std::io::Write;

use thalweg_security::scram;

use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

/// The keys to set and the keys to delete.
#[derive(Debug, Default)]
pub struct Changes {
    pub set: BTreeMap<String, String>,
    pub deleted: Vec<String>,
}

impl Changes {
    /// # Errors
    /// If the file cannot be read, or a setting is not `key=value`.
    pub fn of(options: &Parsed, out: &mut dyn Write) -> Result<Changes, Failure> {
        let mut changes = Changes::default();
        if let Some(path) = options.value("add-config-file")? {
            let read = java::properties(path);
            let read = read.map_err(|error| error.to_string()).and_then(of_file);
            changes.set.extend(read.map_err(|why| Failure::message(format!("{path}: {why}")))?);
        }
        if let Some(text) = options.value("add-config")? {
            changes.set.extend(settings(text)?);
        }
        if let Some(version) = changes.set.get("message.format.version") {
            writeln!(
                out,
                "WARNING: The configuration message.format.version={version} is specified. This configuration will be \
                 ignored if the version is newer than the inter.broker.protocol.version specified in the broker or if \
                 the inter.broker.protocol.version is 3.0 or newer. This configuration is deprecated and it will be \
                 removed in Apache Kafka 4.0."
            )?;
        }
        let deleted = options.values("delete-config").iter().flat_map(|text| java::split(text, ','));
        changes.deleted = deleted.map(|key| key.trim().to_owned()).collect();
        Ok(changes)
    }

    /// Whether any changed key satisfies the predicate.
    pub fn any(&self, is: impl Fn(&str) -> bool) -> bool {
        self.set.keys().chain(&self.deleted).any(|key| is(key))
    }
}

/// The settings of a file. A SCRAM credential may have the brackets that it needs on the command line.
fn of_file(mut settings: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    // A broker would store the lines of the key as the names of unknown settings, and describe them.
    if settings.contains_key("-----END") {
        return Err("PEM text needs a backslash at the end of each line but the last".to_owned());
    }
    for (_, value) in settings.iter_mut().filter(|(key, _)| scram::mechanism_of(key).is_some()) {
        if let Some(inner) = value.trim_end().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            *value = inner.to_owned();
        }
    }
    Ok(settings)
}

/// `k1=v1,k2=[v1,v2],k3=`: commas and equals signs within brackets belong to the value.
fn settings(text: &str) -> Result<Vec<(String, String)>, Failure> {
    let malformed = || {
        Failure::message(
            "requirement failed: Invalid entity config: all configs to be added must be in the format \"key=val\".",
        )
    };
    let setting = |text: &str| {
        let parts = split_outside_brackets(text, '=');
        match parts.as_slice() {
            [key, value] => Ok((key.trim().to_owned(), value.replace(['[', ']'], "").trim().to_owned())),
            _ => Err(malformed()),
        }
    };
    split_outside_brackets(text.trim_end_matches(','), ',').into_iter().map(setting).collect()
}

fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut inside = false;
    let mut begin = 0;
    let mut parts = Vec::new();
    for (at, character) in text.char_indices() {
        match character {
            '[' => inside = true,
            ']' => inside = false,
            other if other == separator && !inside => {
                parts.push(&text[begin..at]);
                begin = at + separator.len_utf8();
            }
            _ => {}
        }
    }
    parts.push(&text[begin..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_group_a_value_with_commas() {
        let parsed = settings("a=1,b=[x=1,y],c=").unwrap();
        let parsed: Vec<(&str, &str)> = parsed.iter().map(|(key, value)| (&**key, &**value)).collect();
        assert_eq!(parsed, [("a", "1"), ("b", "x=1,y"), ("c", "")]);
        assert!(settings("a").is_err() && settings("a=1=2").is_err());
    }

    #[test]
    fn a_file_takes_a_credential_in_brackets_and_no_loose_lines_of_a_key() {
        let read = |key: &str, value: &str| {
            of_file([(key.to_owned(), value.to_owned())].into()).map(|all| all[key].clone())
        };
        assert_eq!(read("SCRAM-SHA-512", "[password=a[1]]").unwrap(), "password=a[1]");
        assert_eq!(read("other", "[a]").unwrap(), "[a]");
        assert!(read("-----END", "PRIVATE KEY-----").unwrap_err().contains("backslash"));
    }
}
