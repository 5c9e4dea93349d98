//! Keys of the Java clients that are accepted, but tune features that these clients do not have. None of them
//! affects security or which records are read or written. A value causes a warning, unless it is Java's
//! default or matches the actual behaviour.

use std::collections::BTreeMap;

use thalweg_security::Protocol;

/// Keys, each with the values that cause no warning.
pub type Unused = &'static [(&'static str, &'static [&'static str])];

/// The keys that no client uses.
pub const COMMON: Unused = &[
    ("enable.metrics.push", &["true", "false"]),
    ("metadata.cluster.check.enable", &["true", "false"]),
    ("metric.reporters", &["org.apache.kafka.common.metrics.JmxReporter", ""]),
    ("metrics.num.samples", &["2"]),
    ("metrics.recording.level", &["INFO"]),
    ("metrics.sample.window.ms", &["30000"]),
];

/// The keys that [`super::Client`] does not use. The admin tools and the share consumer run on that client.
pub const CONNECTION: Unused = &[
    ("client.dns.lookup", &["use_all_dns_ips"]),
    ("connections.max.idle.ms", &["300000", "540000"]),
    ("metadata.recovery.rebootstrap.trigger.ms", &["300000"]),
    ("metadata.recovery.strategy", &["rebootstrap"]),
    ("receive.buffer.bytes", &["65536", "-1"]),
    ("reconnect.backoff.max.ms", &["1000"]),
    ("reconnect.backoff.ms", &["50"]),
    ("send.buffer.bytes", &["131072", "-1"]),
];

/// Whether this value of `name` causes no warning; `None` if the lists lack the key.
pub fn is_quiet(lists: &[Unused], name: &str, value: &str) -> Option<bool> {
    let (_, quiet) = lists.iter().copied().flatten().find(|(key, _)| *key == name)?;
    Some(quiet.iter().any(|one| one.eq_ignore_ascii_case(value.trim())))
}

/// The warning about these keys, if there are any. It shows no value, which might be a secret.
pub fn warning(names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!("These configurations were supplied but have no effect in this tool: {}", names.join(", "))
    })
}

/// The warning about certificates and credentials that `protocol` does not use, as in Kafka.
pub fn security_warning(given: &BTreeMap<String, String>, protocol: Protocol) -> Option<String> {
    let is_used = |name: &str| match name {
        "ssl.keystore.key"
        | "ssl.keystore.location"
        | "ssl.truststore.certificates"
        | "ssl.truststore.location" => protocol.has_tls(),
        "sasl.jaas.config" => protocol.has_sasl(),
        "security.providers" => protocol != Protocol::Plaintext,
        _ => true,
    };
    let set = given.iter().filter(|(_, value)| !value.trim().is_empty()).map(|(name, _)| name.as_str());
    let names: Vec<&str> = set.filter(|name| !is_used(name)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "These configurations have no effect with security.protocol={}: {}",
            protocol.name(),
            names.join(", ")
        )
    })
}

/// The warning about a number that a client has to adjust.
pub fn adjusted(name: &str, given: i64, applied: i64) -> String {
    let (verb, limit) = if applied < given { ("lowered", "highest") } else { ("raised", "lowest") };
    format!("The configuration '{name}' is {verb} to {applied}, the {limit} value that this tool can apply.")
}
