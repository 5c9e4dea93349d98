//! `--add-scram MECHANISM=[KEY=VALUE,...]`. No message repeats a value, since it may be part of a password.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use thalweg_config::initial_users::InitialUser;
use thalweg_security::Mechanism;
use thalweg_security::scram::{self, Credential};
use uuid::Uuid;

use crate::failure::Failure;

/// Kafka's range of iteration counts for both mechanisms. The minimum is the default.
const ITERATIONS: RangeInclusive<u32> = 4096..=16384;
const KEYS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];

type Parts<'a> = BTreeMap<&'a str, &'a str>;

pub(super) fn parse(argument: &str) -> Result<InitialUser, Failure> {
    let (mechanism, list) = argument.split_once('=').unwrap_or((argument, ""));
    let mechanism = scram::mechanism_of(mechanism.trim())
        .ok_or_else(|| Failure::message("The add-scram mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512."))?;
    let parts = parts(list.trim())?;
    let name = parts.get("name").filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Failure::message("You must supply 'name' to add-scram"))?;
    let (iterations, given_salt) = (iterations(&parts)?, decoded(&parts, "salt")?);
    // 244 random bits: two version 4 UUIDs.
    let salt = given_salt
        .clone()
        .unwrap_or_else(|| [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat());
    let salted = match (parts.get("password"), decoded(&parts, "saltedpassword")?) {
        (Some(&""), _) => return Err(Failure::message("The 'password' of add-scram must not be empty")),
        (Some(password), _) => scram::salted_password(mechanism, password.as_bytes(), &salt, iterations),
        (None, Some(salted)) if given_salt.is_some() => with_digest_length(salted, mechanism)?,
        (None, Some(_)) => {
            return Err(Failure::message("You must supply 'salt' with 'saltedpassword' to add-scram"));
        }
        (None, None) => {
            return Err(Failure::message(
                "You must supply one of 'password' or 'saltedpassword' to add-scram",
            ));
        }
    };
    let credential = Credential::new(mechanism, salt, &salted, iterations.get());
    Ok(InitialUser { name: (*name).to_owned(), mechanism, credential })
}

/// Checks that a salted password has the length of the mechanism's digest. Otherwise no password could match it.
fn with_digest_length(salted: Vec<u8>, mechanism: Mechanism) -> Result<Vec<u8>, Failure> {
    let bytes = if mechanism == Mechanism::ScramSha512 { 64 } else { 32 };
    (salted.len() == bytes).then_some(salted).ok_or_else(|| {
        Failure::message(format!(
            "The 'saltedpassword' of add-scram must have {bytes} bytes for this mechanism, in base64"
        ))
    })
}

fn parts(list: &str) -> Result<Parts<'_>, Failure> {
    let inner = list.strip_prefix('[').and_then(|list| list.strip_suffix(']'));
    inner.and_then(|inner| inner.split(',').map(part).collect()).ok_or_else(|| {
        Failure::message(format!(
            "Failed to parse add-scram: expected MECHANISM=[KEY=VALUE,...] with the keys {}. A value cannot contain a comma",
            KEYS.join(", ")
        ))
    })
}

/// Parses `KEY=VALUE` or `KEY="VALUE"`.
fn part(text: &str) -> Option<(&str, &str)> {
    let (key, value) = text.split_once('=').filter(|(key, _)| KEYS.contains(key))?;
    Some((key, value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value)))
}

fn iterations(parts: &Parts<'_>) -> Result<NonZeroU32, Failure> {
    let (least, most) = (*ITERATIONS.start(), *ITERATIONS.end());
    let number = parts.get("iterations").map_or(Some(least), |text| text.parse().ok());
    let valid = number.filter(|number| ITERATIONS.contains(number)).and_then(NonZeroU32::new);
    valid.ok_or_else(|| {
        Failure::message(format!("The 'iterations' value must be from {least} to {most} for add-scram"))
    })
}

fn decoded(parts: &Parts<'_>, key: &str) -> Result<Option<Vec<u8>>, Failure> {
    let bytes = parts.get(key).map(|text| STANDARD_NO_PAD.decode(text.trim_end_matches('='))).transpose();
    bytes.map_err(|_with_a_byte| {
        Failure::message(format!("Failed to decode the '{key}' of add-scram: it is not base64"))
    })
}
