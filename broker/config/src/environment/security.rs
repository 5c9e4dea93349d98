//! The security variables of the images' start scripts. Those of `apache/kafka` are applied. Bitnami's make
//! its scripts generate users and stores; they are rejected with an error that names the setting to use
//! instead.

use std::io::Read;
use std::path::Path;

use thalweg_security::java_options;

use super::name::{BITNAMI_PREFIX, listener_names};
use super::{Environment, LISTENERS, Setting, Settings, VariableError, is_known, refuse, text};
use crate::Properties;
use crate::bounds::CREDENTIALS_BYTES_MAX;

const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";

/// Pairs of key suffixes: the key that names a file in the secrets directory, and the key that it sets.
const SECRETS: [(&str, &str); 5] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
    ("ssl.key.credentials", "ssl.key.password"),
];

const USERS: &str =
    "KAFKA_CFG_LISTENER_NAME_<LISTENER>_PLAIN_SASL_JAAS_CONFIG, or create SCRAM users with kafka-configs.sh";
const STORES: &str = "KAFKA_CFG_SSL_KEYSTORE_* and KAFKA_CFG_SSL_TRUSTSTORE_*";
const ZOOKEEPER_LOGIN: &str =
    "KAFKA_OPTS=-Djava.security.auth.login.config=FILE, with a Client section in that file";

/// Prefixes of Bitnami's security variables, each with what to set instead.
const BITNAMI: &[(&str, &str)] = &[
    ("KAFKA_CLIENT_USER", USERS),
    ("KAFKA_CLIENT_PASSWORD", USERS),
    ("KAFKA_BROKER_USER", USERS),
    ("KAFKA_BROKER_PASSWORD", USERS),
    ("KAFKA_INTER_BROKER_USER", USERS),
    ("KAFKA_INTER_BROKER_PASSWORD", USERS),
    ("KAFKA_CERTIFICATE_PASSWORD", STORES),
    ("KAFKA_TLS_TYPE", STORES),
    ("KAFKA_TLS_TRUSTSTORE_FILE", STORES),
    ("KAFKA_TLS_", "KAFKA_CFG_SSL_CLIENT_AUTH, or KAFKA_CFG_LISTENER_NAME_<LISTENER>_SSL_CLIENT_AUTH"),
    ("KAFKA_ZOOKEEPER_USER", ZOOKEEPER_LOGIN),
    ("KAFKA_ZOOKEEPER_PASSWORD", ZOOKEEPER_LOGIN),
    ("KAFKA_ZOOKEEPER_TLS_", "KAFKA_CFG_ZOOKEEPER_SSL_*"),
    ("KAFKA_ZOOKEEPER_PROTOCOL", "KAFKA_CFG_ZOOKEEPER_SSL_* for TLS, and a JAAS file in KAFKA_OPTS for SASL"),
    ("KAFKA_OPTS_FILE", "KAFKA_OPTS"),
];

/// Whether this is a Bitnami security variable that can be ignored because it enables nothing.
///
/// # Errors
/// If it is a Bitnami security variable that enables something.
pub(super) fn check_bitnami(variable: &str, key: &str, value: &str) -> Result<bool, VariableError> {
    // These variables protect the controller listener, which is not opened.
    if ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"].iter().any(|start| variable.starts_with(start))
    {
        return Ok(true);
    }
    let listed = BITNAMI.iter().find(|(start, _)| variable.starts_with(start)).map(|(_, instead)| *instead);
    let in_file = variable.strip_suffix("_FILE").filter(|_| key.strip_suffix(".file").is_some_and(is_known));
    let Some(instead) = listed.or(in_file) else { return Ok(false) };
    if value.is_empty() || (variable, value) == ("KAFKA_ZOOKEEPER_PROTOCOL", "PLAINTEXT") {
        return Ok(true);
    }
    refuse(variable, format!("this variable is not supported. Remove it, and set {instead}"))
}

/// A JVM takes the JAAS file from any of its options, but only `KAFKA_OPTS` is read here.
pub(super) fn check_jaas_option(environment: &Environment) -> Result<(), VariableError> {
    let reaches_jvm = |name: &str| {
        name.starts_with("KAFKA_") && name.ends_with("_OPTS")
            || ["EXTRA_ARGS", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"].contains(&name)
    };
    let with_option =
        environment.variables.iter().filter(|(_, value)| value.to_string_lossy().contains(JAAS_OPTION));
    let names: Vec<&str> =
        with_option.map(|(name, _)| name.as_str()).filter(|name| reaches_jvm(name)).collect();
    match names.first() {
        Some(name) if !names.contains(&java_options::VARIABLE) => refuse(
            name,
            format!("{JAAS_OPTION}FILE is read only from {}. Move it there", java_options::VARIABLE),
        ),
        _ => Ok(()),
    }
}

/// Bitnami's image requires client certificates by default, and Kafka does not. So its users must say which they want.
pub(super) fn check_client_auth(settings: &Settings, all: &Properties) -> Result<(), VariableError> {
    let is_of_listeners = |key: &str| {
        key.contains("ssl.keystore.") && !key.starts_with("zookeeper.") && !key.starts_with("etcd.")
    };
    let store =
        settings.iter().find(|(key, one)| is_of_listeners(key) && one.variable.starts_with(BITNAMI_PREFIX));
    match store {
        Some((_, one)) if !states_client_auth(all) => refuse(
            &one.variable,
            "Bitnami's image requires client certificates by default, and Kafka does not. Set KAFKA_CFG_SSL_CLIENT_AUTH to required \
             or none, or KAFKA_CFG_LISTENER_NAME_<LISTENER>_SSL_CLIENT_AUTH for every TLS listener",
        ),
        _ => Ok(()),
    }
}

/// Whether `ssl.client.auth` is set for all listeners, or for each one that may use TLS.
fn states_client_auth(all: &Properties) -> bool {
    let is_set = |key: &str| all.get(key).is_some_and(|value| !value.trim().is_empty());
    let mut names = listener_names(all.get(LISTENERS).unwrap_or_default());
    // A placeholder may stand for any listener.
    let are_known = names.len() == all.list(LISTENERS).len();
    names.retain(|name| may_use_tls(name, all));
    let has_own = |name: &String| is_set(&format!("listener.name.{name}.ssl.client.auth"));
    is_set("ssl.client.auth") || are_known && !names.is_empty() && names.iter().all(has_own)
}

/// False for a plaintext listener and for the controller's, which is not opened. `listener` is in lower case.
fn may_use_tls(listener: &str, all: &Properties) -> bool {
    let lowered = |key: &str| all.list(key).into_iter().map(|item| item.to_lowercase());
    let prefix = format!("{listener}:");
    let mapped = lowered("listener.security.protocol.map")
        .rev()
        .find_map(|item| item.strip_prefix(&prefix).map(str::to_owned));
    !["plaintext", "sasl_plaintext"].contains(&mapped.as_deref().unwrap_or(listener))
        && !lowered("controller.listener.names").any(|name| name == listener)
}

/// If `key` names a file in the secrets directory, returns the key that it sets.
pub(super) fn secret_key(key: &str) -> Option<String> {
    let replaced = SECRETS.iter().find_map(|(end, real)| Some(format!("{}{real}", key.strip_suffix(end)?)));
    replaced.filter(|key| is_known(key))
}

/// Replaces the [`SECRETS`] keys in `settings` with the locations and passwords that they refer to. As in the
/// image, these override any others.
pub(super) fn resolve(settings: Settings, secrets_dir: &Path) -> Result<Settings, VariableError> {
    let (secrets, mut settings): (Settings, Settings) =
        settings.into_iter().partition(|(key, _)| secret_key(key).is_some());
    for (key, Setting { variable, value: file }) in secrets {
        let Some(key) = secret_key(&key).filter(|_| !file.is_empty()) else { continue };
        let path = secrets_dir.join(file.trim_start_matches('/'));
        // The name of a credentials file is not shown: people put the password itself there by mistake.
        let (read, shown) = match key.ends_with(".location") {
            true => (path.metadata().map(|_| path.display().to_string()), path.display().to_string()),
            false => (password(&path), format!("the file that it names in {}", secrets_dir.display())),
        };
        let value = read.or_else(|error| refuse(&variable, format!("cannot read {shown}: {error}")))?;
        settings.insert(key, Setting { variable, value });
    }
    Ok(settings)
}

/// The file's text, without a byte-order mark or the line breaks at its end.
fn password(path: &Path) -> std::io::Result<String> {
    let mut content = Vec::new();
    std::fs::File::open(path)?.take(CREDENTIALS_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > CREDENTIALS_BYTES_MAX {
        return Err(std::io::Error::other(format!("it has more than {CREDENTIALS_BYTES_MAX} bytes")));
    }
    text::unescape(&encoding_rs::UTF_8.decode(&content).0).map_err(std::io::Error::other)
}
