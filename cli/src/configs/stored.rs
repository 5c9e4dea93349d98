//! Validates changes and encodes their secrets as ZooKeeper stores them. With `--bootstrap-server`, a broker does that.

use std::collections::BTreeMap;

use thalweg_config::{BrokerConfig, ConfigError, DynamicConfig, InvalidDynamicConfig, is_password};

use super::changes::Changes;
use super::scram;
use crate::failure::Failure;

/// Keys with their new values. None removes the key.
pub type Edits = Vec<(String, Option<String>)>;

/// The edits of a user's credentials.
///
/// # Errors
/// For a key that is not a SCRAM mechanism, or an invalid credential. The error never contains a password.
pub fn of_user(changes: &Changes, store_name: &str) -> Result<Edits, Failure> {
    let mechanism = |key: &str| {
        scram::mechanism(key).ok_or_else(|| {
            Failure::message(format!(
                "--bootstrap-server option must be specified to update {key}. User configuration updates using \
                 {store_name} are only supported for SCRAM credential updates."
            ))
        })
    };
    let mut edits = Edits::new();
    for (key, value) in &changes.set {
        edits.push((key.clone(), Some(scram::stored(key, mechanism(key)?, value)?)));
    }
    for key in &changes.deleted {
        mechanism(key)?;
        edits.push((key.clone(), None));
    }
    Ok(edits)
}

/// The edits of a broker's settings, or of the defaults of all brokers. `password.encoder.*` encrypts passwords and is not stored.
///
/// # Errors
/// For a key that is not dynamic, an invalid value, or a password without `password.encoder.secret`.
pub fn of_broker(changes: &Changes, is_default: bool, store_name: &str) -> Result<Edits, Failure> {
    let (encoder, settings): (BTreeMap<_, _>, BTreeMap<_, _>) =
        changes.set.iter().partition(|(key, _)| key.starts_with("password.encoder."));
    let has_secret = changes.set.contains_key("password.encoder.secret");
    let config = broker_config(encoder.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
    let mut edits = Edits::new();
    for (key, value) in settings {
        validate(&config, key, value, is_default)?;
        let stored = match is_password(key) {
            true if !has_secret => {
                return Err(Failure::message(format!(
                    "password.encoder.secret must be specified to update {key}. Add the broker's secret to --add-config; it \
                     is not stored in {store_name}."
                )));
            }
            true => {
                config.password_encoder.encode(value).map_err(|error| Failure::message(error.to_string()))?
            }
            false => value.clone(),
        };
        edits.push((key.clone(), Some(stored)));
    }
    edits.extend(changes.deleted.iter().map(|key| (key.clone(), None)));
    Ok(edits)
}

/// A broker's configuration that has only these settings.
///
/// # Errors
/// The first invalid setting.
pub fn broker_config<'a>(
    settings: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BrokerConfig, Failure> {
    let resolved = thalweg_config::resolve(settings.collect(), 1);
    resolved.map(|(config, _warnings)| config).map_err(|error| Failure::message(error.to_string()))
}

/// Checks the name and the type. The rules that depend on the broker's other settings cannot be checked without its file.
fn validate(config: &BrokerConfig, key: &str, value: &str, is_default: bool) -> Result<(), Failure> {
    use InvalidDynamicConfig::{CleanerThreads, Threads, Value};
    let mut dynamic = DynamicConfig::default();
    dynamic.scope(is_default).insert(key.to_owned(), value.to_owned());
    match config.with_dynamic(dynamic) {
        Ok(_) | Err(Threads { .. } | CleanerThreads(_) | Value(ConfigError::Conflict(_))) => Ok(()),
        Err(error) => Err(Failure::message(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use thalweg_security::scram::Credential;

    use super::*;

    const PASSWORD: (&str, &str) = ("listener.name.internal.ssl.keystore.password", "hidden");
    const SECRET: (&str, &str) = ("password.encoder.secret", "key");

    fn changes(set: &[(&str, &str)]) -> Changes {
        let set = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Changes { set, deleted: Vec::new() }
    }

    #[test]
    fn a_users_password_is_stored_only_as_a_credential() {
        let credential = ("SCRAM-SHA-512", "iterations=5000,password=hidden");
        let edits = of_user(&changes(&[credential]), "etcd").unwrap();
        let stored = Credential::parse(edits[0].1.as_ref().unwrap()).unwrap();
        assert_eq!((stored.iterations, stored.stored_key.len()), (5000, 64));
        let refusal =
            of_user(&changes(&[credential, ("producer_byte_rate", "1")]), "etcd").unwrap_err().text();
        assert!(refusal.contains("producer_byte_rate") && !refusal.contains("hidden"), "{refusal}");
    }

    #[test]
    fn a_brokers_password_is_encrypted_and_the_secret_is_not_stored() {
        let edits = of_broker(&changes(&[PASSWORD, SECRET]), false, "etcd").unwrap();
        let [(key, Some(stored))] = &edits[..] else { panic!("{edits:?}") };
        assert!(key == PASSWORD.0 && !stored.contains("hidden"), "{edits:?}");
        let broker = broker_config([SECRET].into_iter()).unwrap();
        assert_eq!(broker.password_encoder.decode(stored).unwrap().0, "hidden");
        let refusal = of_broker(&changes(&[PASSWORD]), false, "etcd").unwrap_err().text();
        assert!(refusal.starts_with("password.encoder.secret must be specified"), "{refusal}");
    }

    #[test]
    fn broker_settings_are_checked_by_name_and_type_only() {
        let refusal =
            |set: &[_], is_default| of_broker(&changes(set), is_default, "etcd").unwrap_err().text();
        assert!(refusal(&[("log.dirs", "/x")], false).starts_with("Cannot update these configs dynamically"));
        assert!(refusal(&[("log.retention.ms", "soon")], false).contains("log.retention.ms"));
        assert!(refusal(&[PASSWORD, SECRET], true).contains("broker id must be specified"));
        assert!(of_broker(&changes(&[("num.io.threads", "64")]), false, "etcd").is_ok());
    }
}
