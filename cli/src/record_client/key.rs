//! The configuration keys of the Java clients: their types, and how each is applied.

use rdkafka::config::ClientConfig;

use super::property::{invalid, refusal};
use crate::client::unused::{self, Unused};

/// The keys of one Java client.
#[derive(Debug)]
pub struct Table {
    /// The Java class of its configuration, which logs the warnings.
    pub class: &'static str,
    pub keys: &'static [&'static [Key]],
    pub unused: &'static [Unused],
}

/// The type and range of a value.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Text,
    Boolean,
    Int { min: i64 },
    Long { min: i64 },
    OneOf(&'static [&'static str]),
    AnyCaseOf(&'static [&'static str]),
}

/// How a key is applied.
#[derive(Debug, Clone, Copy)]
pub enum Meaning {
    /// The value is passed to librdkafka under these names.
    As(&'static [&'static str]),
    /// Like `As`, for a number that is first clamped to librdkafka's range, with a warning.
    Clamped(&'static [(&'static str, i64, i64)]),
    /// This function translates the value into librdkafka's settings.
    Rewritten(fn(&str, &mut ClientConfig) -> Result<(), String>),
    /// The tool applies the key itself.
    Tool,
    /// The key is unsupported, for this reason. A value that enables nothing is accepted.
    Refused(&'static str),
}

/// One key of the Java client.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    pub kind: Kind,
    /// The Java client's default, if it differs from librdkafka's.
    pub default: Option<&'static str>,
    pub meaning: Meaning,
}

pub const fn key(name: &'static str, kind: Kind, meaning: Meaning) -> Key {
    Key { name, kind, default: None, meaning }
}

impl Key {
    pub const fn or(self, default: &'static str) -> Key {
        Key { default: Some(default), ..self }
    }
}

impl Table {
    pub fn find(&self, name: &str) -> Option<&'static Key> {
        self.keys.iter().copied().flatten().find(|key| key.name == name)
    }
}

impl Kind {
    pub(super) fn check(self, name: &str, value: &str) -> Result<(), String> {
        match self {
            Kind::Text => Ok(()),
            Kind::Boolean if ["true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word)) => Ok(()),
            Kind::Boolean => Err(invalid(name, value, "Expected value to be either true or false")),
            Kind::Int { min } => {
                check_number(name, value, "INT", value.parse::<i32>().ok().map(i64::from), min)
            }
            Kind::Long { min } => check_number(name, value, "LONG", value.parse::<i64>().ok(), min),
            Kind::OneOf(choices) if choices.contains(&value) => Ok(()),
            Kind::OneOf(choices) => {
                Err(invalid(name, value, &format!("String must be one of: {}", choices.join(", "))))
            }
            Kind::AnyCaseOf(choices) if choices.iter().any(|choice| choice.eq_ignore_ascii_case(value)) => {
                Ok(())
            }
            Kind::AnyCaseOf(choices) => Err(invalid(
                name,
                value,
                &format!("String must be one of (case insensitive): {}", choices.join(", ")),
            )),
        }
    }
}

fn check_number(name: &str, value: &str, kind: &str, number: Option<i64>, min: i64) -> Result<(), String> {
    match number {
        None => Err(invalid(name, value, &format!("Not a number of type {kind}"))),
        Some(number) if number < min => Err(invalid(name, value, &format!("Value must be at least {min}"))),
        Some(_) => Ok(()),
    }
}

impl Key {
    /// Applies a value. Returns a warning if it had to be adjusted.
    pub(super) fn apply(&self, value: &str, config: &mut ClientConfig) -> Result<Option<String>, String> {
        match self.meaning {
            Meaning::As(names) => {
                for name in names {
                    config.set(*name, value);
                }
            }
            Meaning::Clamped(targets) => {
                let number: i64 = value.parse().unwrap_or(0);
                for (name, min, max) in targets {
                    config.set(*name, number.clamp(*min, *max).to_string());
                }
                let applied = targets.iter().fold(number, |number, (_, min, max)| number.clamp(*min, *max));
                // No warning for equivalent values: librdkafka uses 0 for Java's -1 (disabled), and 1 for Java's 0.
                let is_same = applied == number || number <= 0 && applied <= 1;
                return Ok((!is_same).then(|| unused::adjusted(self.name, number, applied)));
            }
            Meaning::Rewritten(rewrite) => {
                rewrite(value, config).map_err(|why| refusal(self.name, value, &why))?;
            }
            Meaning::Tool => {}
            Meaning::Refused(_) if value.is_empty() => {}
            Meaning::Refused(why) => return Err(refusal(self.name, value, why)),
        }
        Ok(None)
    }
}

/// Keys that producer and consumer have in common.
pub const COMMON: &[Key] = &[
    key("bootstrap.servers", Kind::Text, Meaning::As(&["bootstrap.servers"])),
    key("client.id", Kind::Text, Meaning::As(&["client.id"])),
    key(
        "client.dns.lookup",
        Kind::OneOf(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"]),
        Meaning::As(&["client.dns.lookup"]),
    ),
    key(
        "metadata.max.age.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[
            ("topic.metadata.refresh.interval.ms", 10, 3_600_000),
            ("metadata.max.age.ms", 1, 86_400_000),
        ]),
    )
    .or("300000"),
    key(
        "send.buffer.bytes",
        Kind::Int { min: -1 },
        Meaning::Clamped(&[("socket.send.buffer.bytes", 0, 100_000_000)]),
    ),
    key(
        "receive.buffer.bytes",
        Kind::Int { min: -1 },
        Meaning::Clamped(&[("socket.receive.buffer.bytes", 0, 100_000_000)]),
    ),
    key(
        "reconnect.backoff.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[("reconnect.backoff.ms", 0, 3_600_000)]),
    )
    .or("50"),
    key(
        "reconnect.backoff.max.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[("reconnect.backoff.max.ms", 0, 3_600_000)]),
    )
    .or("1000"),
    key("retry.backoff.ms", Kind::Long { min: 0 }, Meaning::Clamped(&[("retry.backoff.ms", 1, 300_000)])),
    key(
        "retry.backoff.max.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[("retry.backoff.max.ms", 1, 300_000)]),
    ),
    key(
        "socket.connection.setup.timeout.ms",
        Kind::Long { min: i64::MIN },
        Meaning::Clamped(&[("socket.connection.setup.timeout.ms", 1000, i32::MAX as i64)]),
    ),
    key("socket.connection.setup.timeout.max.ms", Kind::Long { min: i64::MIN }, Meaning::Tool),
    key(
        "connections.max.idle.ms",
        Kind::Long { min: i64::MIN },
        Meaning::Clamped(&[("connections.max.idle.ms", 0, i32::MAX as i64)]),
    )
    .or("540000"),
    key("security.protocol", Kind::Text, Meaning::Tool),
    key("security.providers", Kind::Text, Meaning::Tool),
    key("bootstrap.resolve.timeout.ms", Kind::Long { min: 0 }, Meaning::Tool).or("0"),
    key(
        "metadata.recovery.strategy",
        Kind::AnyCaseOf(&["NONE", "REBOOTSTRAP"]),
        Meaning::As(&["metadata.recovery.strategy"]),
    ),
    key(
        "metadata.recovery.rebootstrap.trigger.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[("metadata.recovery.rebootstrap.trigger.ms", 0, i32::MAX as i64)]),
    ),
    key("interceptor.classes", Kind::Text, Meaning::Refused("Java classes cannot be loaded; remove it")),
];
