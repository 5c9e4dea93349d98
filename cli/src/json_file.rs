//! The JSON files in which users list topics and partitions.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::text_file;

/// Reads a file. `what` names its expected content in the error.
///
/// # Errors
/// If the file cannot be read or is malformed. The error has the path, and the line of a syntax error.
pub fn read<T: DeserializeOwned>(path: &str, what: &str) -> Result<T, Failure> {
    let text = text_file::read(path).map_err(|error| Failure::message(format!("{path}: {error}")))?;
    serde_json::from_str(&text).map_err(|error| {
        Failure::message(match error.is_data() {
            true => format!("{path} is not a valid {what}: {error}"),
            false => format!("The input string is not a valid JSON: {path}: {error}"),
        })
    })
}

/// # Errors
/// For a `version` field other than 1, which is the only version of every format.
pub fn check_version(version: Option<i64>) -> Result<(), Failure> {
    match version {
        None | Some(1) => Ok(()),
        Some(other) => Err(Failure::message(format!("Not supported version field value {other}"))),
    }
}

/// The items that occur more than once.
pub fn duplicates<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(|item| !seen.insert(*item)).collect()
}
