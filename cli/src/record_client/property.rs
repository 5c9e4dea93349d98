//! A user's properties against a table of the Java client's configuration keys: type and range as the Java
//! client checks them, and then what becomes of each.
//!
//! ```text
//! file, options -> Properties -> translate(table) -> rdkafka's ClientConfig,
//!                                                    and the values that the tool honours itself
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::config::{ClientConfig, FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, Producer, ProducerContext};
use thalweg_security::Protocol;
use thalweg_security::client::{Security, is_key};
use thalweg_security::placeholder::{self, Resolved};

use super::log::{self, Level};
use super::relay::{self, Route};
use crate::bounds::CONNECT_MS_MAX;
use crate::client::{Address, Settings, UNRESOLVABLE, parse_bootstrap};
use crate::failure::Failure;
use crate::java;

/// Properties by key, as the Java client would be given them.
#[derive(Debug, Clone, Default)]
pub struct Properties(BTreeMap<String, String>);

/// What a value must be.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Text,
    Boolean,
    Int { min: i64 },
    Long { min: i64 },
    OneOf(&'static [&'static str]),
}

/// What becomes of a key.
#[derive(Debug, Clone, Copy)]
pub enum Meaning {
    /// librdkafka has it under these names.
    As(&'static [&'static str]),
    /// The same as a number that is first brought into librdkafka's range, which is
    /// narrower at ends nobody uses.
    Clamped(&'static [(&'static str, i64, i64)]),
    /// It has to be put differently.
    Rewritten(fn(&str, &mut ClientConfig) -> Result<(), String>),
    /// The tool sees to it.
    Tool,
    /// It cannot be had here: why. A value that asks for nothing passes.
    Refused(&'static str),
}

/// One key of the Java client.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    pub kind: Kind,
    /// What holds without it, where the Java client's default is not librdkafka's.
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

/// A client's configuration: what goes to librdkafka, and what was asked for.
#[derive(Debug)]
pub struct Translated {
    pub client: ClientConfig,
    pub given: Properties,
    resolved: Resolved,
    security: Security,
    table: &'static [&'static [Key]],
}

// By group, since all of them are answered alike.
const REFUSED_PREFIXES: &[(&str, &str)] = &[("metrics.", "this client has no Java metrics; remove it")];

impl Properties {
    pub fn new() -> Properties {
        Properties::default()
    }

    /// A properties file as Java reads it.
    ///
    /// # Errors
    /// Names the file, as the Java tool does.
    pub fn load(path: &str) -> Result<Properties, Failure> {
        let read = java::properties(path)
            .map_err(|error| Failure::message(format!("cannot read the properties file {path}: {error}")))?;
        Ok(Properties(read))
    }

    /// The properties of an optional file.
    ///
    /// # Errors
    /// As [`Properties::load`].
    pub fn of_file(path: Option<&str>) -> Result<Properties, Failure> {
        path.map_or_else(|| Ok(Properties::new()), Properties::load)
    }

    /// `key=value` as it stands after `--property` and its like; a missing value is an empty one.
    pub fn of_arguments(arguments: &[String]) -> Properties {
        let pair = |argument: &String| match argument.split_once('=') {
            Some((key, value)) => (key.to_owned(), value.to_owned()),
            None => (argument.clone(), String::new()),
        };
        Properties(arguments.iter().map(pair).collect())
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.0.insert(key.to_owned(), value.into());
    }

    /// Sets it where nothing else has.
    pub fn set_default(&mut self, key: &str, value: impl Into<String>) {
        self.0.entry(key.to_owned()).or_insert_with(|| value.into());
    }

    pub fn extend(&mut self, other: Properties) {
        self.0.extend(other.0);
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Holds the properties against `table`. `client` is the name of the Java client's
    /// configuration, for warnings.
    ///
    /// # Errors
    /// In the words of the Java client where it would refuse too.
    pub fn translate(
        mut self,
        client: &str,
        table: &'static [&'static [Key]],
    ) -> Result<Translated, Failure> {
        let resolved =
            placeholder::resolve(&mut self.0).map_err(|error| config_exception(&error.to_string()))?;
        let failed = |message: String| Failure::message(resolved.redact(&message));
        let mut config = ClientConfig::new();
        // Below its errors there is one thing to tell: see [`log::pass_on`].
        config.set_log_level(RDKafkaLogLevel::Info);
        for key in table.iter().copied().flatten() {
            let Some(value) = self.get(key.name).map(str::trim).or(key.default) else { continue };
            key.kind.check(key.name, value).map_err(failed)?;
            key.apply(value, &mut config).map_err(failed)?;
        }
        for (name, value) in self.iter() {
            if find(table, name).is_none() && !is_key(name) && !placeholder::is_key(name) {
                unknown(client, name, resolved.written(name).unwrap_or(value))?;
            }
        }
        Ok(Translated { client: config, given: self, resolved, security: Security::default(), table })
    }
}

fn find(table: &[&'static [Key]], name: &str) -> Option<&'static Key> {
    table.iter().copied().flatten().find(|key| key.name == name)
}

/// The Java client warns of what it does not know, and goes on.
fn unknown(client: &str, name: &str, value: &str) -> Result<(), Failure> {
    if let Some((_, why)) = REFUSED_PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix)) {
        return Err(Failure::message(refusal(name, value, why)));
    }
    let message = format!("The configuration '{name}' was supplied but isn't a known config.");
    log::write(Level::Warn, client, message);
    Ok(())
}

pub(super) fn refusal(name: &str, value: &str, why: &str) -> String {
    format!("thalweg: the property {name}={value} is not supported: {why}")
}

/// The Java client's error for an invalid configuration.
pub fn config_exception(message: &str) -> Failure {
    Failure::message(format!("org.apache.kafka.common.config.ConfigException: {message}"))
}

fn invalid(name: &str, value: &str, why: &str) -> String {
    format!(
        "org.apache.kafka.common.config.ConfigException: Invalid value {value} for configuration {name}: {why}"
    )
}

impl Kind {
    fn check(self, name: &str, value: &str) -> Result<(), String> {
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
        }
    }
}

/// What the Java client throws when it cannot come into being: `side` is producer or consumer.
pub fn unconstructed(side: &str, cause: &str) -> Failure {
    Failure::message(format!(
        "org.apache.kafka.common.KafkaException: Failed to construct kafka {side}\nCaused by: {cause}"
    ))
}

/// librdkafka's refusal of a configuration, worded for the one who wrote it.
pub fn refused(error: &KafkaError) -> Failure {
    match error {
        KafkaError::ClientConfig(_, why, key, value) => Failure::message(refusal(key, value, why)),
        other => Failure::message(format!(
            "org.apache.kafka.common.KafkaException: Failed to construct kafka client: {other}"
        )),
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
    fn apply(&self, value: &str, config: &mut ClientConfig) -> Result<(), String> {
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
            }
            Meaning::Rewritten(rewrite) => {
                rewrite(value, config).map_err(|why| refusal(self.name, value, &why))?;
            }
            Meaning::Tool => {}
            Meaning::Refused(_) if value.is_empty() => {}
            Meaning::Refused(why) => return Err(refusal(self.name, value, why)),
        }
        Ok(())
    }
}

impl Translated {
    /// Reads what secures the client. `side` is producer or consumer.
    ///
    /// # Errors
    /// What cannot be had, as the Java client would tell it.
    pub fn secure(&mut self, side: &str) -> Result<(), Failure> {
        let security = Security::of(&self.given.0);
        self.security = security.map_err(|error| {
            let error = self.resolved.redact(&error.to_string());
            unconstructed(side, &format!("org.apache.kafka.common.config.ConfigException: {error}"))
        })?;
        if self.is_relayed() {
            // It gets them later, with another way to connect, whose sockets have no such option.
            self.client.remove("bootstrap.servers").set("socket.nagle.disable", "false");
        }
        Ok(())
    }

    /// The settings with which the tools' own client reaches the same brokers.
    pub fn client_settings(&self) -> Settings {
        let mut settings = Settings { security: self.security.clone(), ..Settings::default() };
        if let Some(id) = self.given.get("client.id") {
            id.clone_into(&mut settings.client_id);
        }
        settings
    }

    fn is_relayed(&self) -> bool {
        self.security.protocol() != Protocol::Plaintext
    }

    /// The consumer that is configured so.
    ///
    /// # Errors
    /// When librdkafka refuses the configuration.
    pub fn consumer<C: ConsumerContext>(&self, context: C) -> Result<BaseConsumer<C>, Failure> {
        let consumer: BaseConsumer<C> = self.create(context)?;
        self.lead(consumer.client())?;
        Ok(consumer)
    }

    /// The producer that is configured so.
    ///
    /// # Errors
    /// When librdkafka refuses the configuration.
    pub fn producer<C: ProducerContext>(&self, context: C) -> Result<BaseProducer<C>, Failure> {
        let producer: BaseProducer<C> = self.create(context)?;
        self.lead(producer.client())?;
        Ok(producer)
    }

    fn lead<C: ClientContext>(&self, client: &Client<C>) -> Result<(), Failure> {
        if !self.is_relayed() {
            return Ok(());
        }
        let timeout = self
            .given
            .get("socket.connection.setup.timeout.ms")
            .and_then(|millis| millis.trim().parse().ok());
        let timeout = Duration::from_millis(timeout.unwrap_or(CONNECT_MS_MAX));
        let client_id = self.given.get("client.id").unwrap_or("rdkafka").to_owned();
        let servers = self.given.get("bootstrap.servers").unwrap_or_default();
        relay::lead(client, servers, Route::new(self.security.clone(), client_id, timeout))
    }

    fn create<C: ClientContext, T: FromClientConfigAndContext<C>>(&self, context: C) -> Result<T, Failure> {
        self.client.create_with_context(context).map_err(|error| refused(&error))
    }

    /// Refuses brokers of which none can be resolved, as the Java client does: librdkafka
    /// would look for them for ever.
    ///
    /// # Errors
    /// In the words of the Java client of this `side`, producer or consumer.
    pub fn check_servers(&self, side: &str) -> Result<(), Failure> {
        let Some(servers) = self.given.get("bootstrap.servers") else { return Ok(()) };
        let misconfigured = |why: String| {
            let why = self.resolved.redact(&why);
            unconstructed(side, &format!("org.apache.kafka.common.config.ConfigException: {why}"))
        };
        let servers = parse_bootstrap(servers).map_err(misconfigured)?;
        match servers.iter().any(Address::is_known) {
            true => Ok(()),
            false => Err(misconfigured(UNRESOLVABLE.to_owned())),
        }
    }

    /// The value of a key that the tool honours, or its default.
    ///
    /// # Panics
    /// When the table has no such key or no default for it, which is a bug of the tool.
    pub fn text(&self, name: &str) -> &str {
        let default = find(self.table, name).and_then(|key| key.default);
        match self.given.get(name).map(str::trim).or(default) {
            Some(value) => value,
            None => panic!("{name} has no default in its table"),
        }
    }

    /// The same for a number, which [`Properties::translate`] has checked.
    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// The same for a boolean.
    pub fn is(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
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
        "socket.connection.setup.timeout.ms",
        Kind::Long { min: 0 },
        Meaning::Clamped(&[("socket.connection.setup.timeout.ms", 1000, i32::MAX as i64)]),
    ),
    key(
        "socket.connection.setup.timeout.max.ms",
        Kind::Long { min: 0 },
        Meaning::Refused(
            "this client does not increase the connection timeout; set only socket.connection.setup.timeout.ms",
        ),
    ),
    key(
        "connections.max.idle.ms",
        Kind::Long { min: -1 },
        Meaning::Clamped(&[("connections.max.idle.ms", 0, i32::MAX as i64)]),
    )
    .or("540000"),
    key("security.protocol", Kind::Text, Meaning::Tool),
    key("security.providers", Kind::Text, Meaning::Refused("Java classes cannot be loaded; remove it")),
    key("interceptor.classes", Kind::Text, Meaning::Refused("Java classes cannot be loaded; remove it")),
    key("metric.reporters", Kind::Text, Meaning::Refused("Java classes cannot be loaded; remove it")),
];

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[&[Key]] = &[COMMON];

    fn translate(pairs: &[&str]) -> Result<Translated, String> {
        let arguments: Vec<String> = pairs.iter().map(|&pair| pair.to_owned()).collect();
        Properties::of_arguments(&arguments)
            .translate("test", TABLE)
            .map_err(|failure| format!("{failure:?}"))
    }

    #[test]
    fn values_are_checked_as_the_java_client_does() {
        let wrong = translate(&["retry.backoff.ms=x"]).unwrap_err();
        assert!(
            wrong.contains("Invalid value x for configuration retry.backoff.ms: Not a number of type LONG")
        );
        let low = translate(&["send.buffer.bytes=-2"]).unwrap_err();
        assert!(low.contains("Value must be at least -1"), "{low}");
    }

    /// librdkafka would have looked for a broker for ever.
    #[test]
    fn servers_that_cannot_be_asked_are_refused() {
        let checked = |servers: &str| {
            let translated = translate(&[&format!("bootstrap.servers={servers}")]).unwrap();
            translated.check_servers("producer").map_err(|failure| failure.text())
        };
        let refused = |servers: &str| checked(servers).unwrap_err();
        assert!(refused("nohost").starts_with("org.apache.kafka.common.KafkaException: Failed to construct"));
        assert!(refused("nohost").contains("ConfigException: Invalid url in bootstrap.servers: nohost"));
        assert!(refused("a:1,b:x").contains("Invalid url in bootstrap.servers: b:x"));
        assert!(refused(",").contains("No resolvable bootstrap urls given in bootstrap.servers"));
        assert!(refused("no.such.host.invalid:9092").contains("No resolvable bootstrap urls"));
        assert_eq!(checked("127.0.0.1:9092,no.such.host.invalid:1"), Ok(()));
    }

    #[test]
    fn ends_of_ranges_are_brought_into_librdkafkas() {
        let translated = translate(&["retry.backoff.ms=0", "send.buffer.bytes=-1"]).unwrap();
        assert_eq!(translated.client.get("retry.backoff.ms"), Some("1"));
        assert_eq!(translated.client.get("socket.send.buffer.bytes"), Some("0"));
    }

    #[test]
    fn nothing_is_ignored_in_silence() {
        assert!(translate(&["metric.reporters=a.B"]).unwrap_err().contains("metric.reporters"));
        let mut secured = translate(&["security.protocol=SSL", "ssl.truststore.location=/no/where"]).unwrap();
        assert!(secured.secure("producer").unwrap_err().text().contains("/no/where"));
        assert!(translate(&["metric.reporters="]).is_ok());
        assert!(translate(&["no.such.key=1"]).is_ok());
    }

    #[test]
    fn placeholders_are_resolved() {
        let class = "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let id = "client.id=${env:CARGO_PKG_NAME}";
        let translated = translate(&["config.providers=env", class, id]).unwrap();
        assert_eq!(translated.client.get("client.id"), Some(env!("CARGO_PKG_NAME")));
        assert!(translate(&[id]).unwrap_err().contains("config.providers"));
    }

    #[test]
    fn every_key_is_known_once() {
        for table in [crate::record_client::producer::TABLE, crate::record_client::consumer::TABLE] {
            let names: Vec<_> = table.iter().copied().flatten().map(|key| key.name).collect();
            for (index, name) in names.iter().enumerate() {
                assert!(!names[..index].contains(name), "{name} twice");
            }
        }
    }
}
