//! Validates a user's properties against a table of the Java client's keys, with the Java client's types and
//! ranges, and translates them for librdkafka.
//!
//! ```text
//! file, options -> Properties -> translate(table) -> rdkafka's ClientConfig,
//!                                                    and the values that the tool applies itself
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::config::{ClientConfig, FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, Producer, ProducerContext};
use thalweg_engine_core::format::java_properties;
use thalweg_security::Protocol;
use thalweg_security::client::{Security, is_key};
use thalweg_security::placeholder::{self, Resolved};

use super::key::Table;
use super::log::{self, Level};
use super::relay::{self, Route};
use crate::bounds::CONNECT_MS_MAX;
use crate::client::{Settings, resolvable_bootstrap, unused};
use crate::failure::Failure;
use crate::java;

/// The default of `retry.backoff.max.ms`, in either client.
const RETRY_BACKOFF_MS_MAX: i64 = 1000;

/// The lowest `socket.connection.setup.timeout.ms` of librdkafka.
const CONNECT_MS_MIN: i64 = 1000;

/// Properties by key, as the Java client would be given them.
#[derive(Debug, Clone, Default)]
pub struct Properties(BTreeMap<String, String>);

/// A client's configuration: librdkafka's settings, and the properties that the user gave.
#[derive(Debug, Clone)]
pub struct Translated {
    pub client: ClientConfig,
    pub given: Properties,
    /// Warnings about keys that are not applied as they were given.
    pub warnings: Vec<String>,
    resolved: Resolved,
    security: Security,
    table: &'static Table,
}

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

    /// Parses the `key=value` arguments of `--property` and similar options. A missing value is empty.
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

    /// Sets a property unless it is already set.
    pub fn set_default(&mut self, key: &str, value: impl Into<String>) {
        self.0.entry(key.to_owned()).or_insert_with(|| value.into());
    }

    pub fn extend(&mut self, other: Properties) {
        self.0.extend(other.0);
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Validates the properties against `table`, and translates them for librdkafka.
    ///
    /// # Errors
    /// For an invalid property. The message is the Java client's if that would reject it too.
    pub fn translate(mut self, table: &'static Table) -> Result<Translated, Failure> {
        let resolved =
            placeholder::resolve(&mut self.0).map_err(|error| config_exception(&error.to_string()))?;
        let failed = |message: String| Failure::message(resolved.redact(&message));
        let (mut client, mut warnings) = (ClientConfig::new(), self.unapplied(table));
        // One message below the error level is needed: see [`log::forward`].
        client.set_log_level(RDKafkaLogLevel::Info);
        for key in table.keys.iter().copied().flatten() {
            let Some(value) = self.get(key.name).map(str::trim).or(key.default) else { continue };
            key.kind.check(key.name, value).map_err(failed)?;
            warnings.extend(key.apply(value, &mut client).map_err(failed)?);
        }
        Ok(Translated { client, given: self, warnings, resolved, security: Security::default(), table })
    }

    /// The warnings about unknown keys, as in the Java client, and about those without effect.
    fn unapplied(&self, table: &Table) -> Vec<String> {
        let (mut warnings, mut names) = (Vec::new(), Vec::new());
        for (name, value) in self.iter() {
            match unused::is_quiet(table.unused, name, value) {
                Some(true) => {}
                Some(false) => names.push(name),
                None if table.find(name).is_some() || is_key(name) || placeholder::is_key(name) => {}
                None => warnings.push(format!(
                    "The configuration '{}' was supplied but isn't a known config.",
                    java_properties::shown_key(name, value)
                )),
            }
        }
        warnings.extend(unused::warning(&names));
        warnings
    }
}

pub(super) fn refusal(name: &str, value: &str, why: &str) -> String {
    format!("thalweg: the property {name}={value} is not supported: {why}")
}

/// The Java client's error for an invalid configuration.
pub fn config_exception(message: &str) -> Failure {
    Failure::message(format!("org.apache.kafka.common.config.ConfigException: {message}"))
}

pub(super) fn invalid(name: &str, value: &str, why: &str) -> String {
    format!(
        "org.apache.kafka.common.config.ConfigException: Invalid value {value} for configuration {name}: {why}"
    )
}

/// The exception that the Java client throws when its constructor fails. `side` is `producer` or `consumer`.
pub fn construction_failure(side: &str, cause: &str) -> Failure {
    Failure::message(format!(
        "org.apache.kafka.common.KafkaException: Failed to construct kafka {side}\nCaused by: {cause}"
    ))
}

/// Rewords a configuration error from librdkafka for the user.
pub fn refused(error: &KafkaError) -> Failure {
    match error {
        KafkaError::ClientConfig(_, why, key, value) => Failure::message(refusal(key, value, why)),
        other => Failure::message(format!(
            "org.apache.kafka.common.KafkaException: Failed to construct kafka client: {other}"
        )),
    }
}

impl Translated {
    /// Reads the TLS and SASL settings. `side` is `producer` or `consumer`.
    ///
    /// # Errors
    /// If they cannot be applied, with the Java client's message.
    pub fn secure(&mut self, side: &str) -> Result<(), Failure> {
        let security = Security::of(&self.given.0);
        self.security = security.map_err(|error| {
            let error = self.resolved.redact(&error.to_string());
            construction_failure(side, &format!("org.apache.kafka.common.config.ConfigException: {error}"))
        })?;
        self.warnings.extend(unused::security_warning(&self.given.0, self.security.protocol()));
        if self.is_relayed() {
            // The relay adds the bootstrap servers later. Its Unix sockets do not support TCP_NODELAY.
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

    /// Creates a consumer with this configuration.
    ///
    /// # Errors
    /// If librdkafka rejects the configuration.
    pub fn consumer<C: ConsumerContext>(&self, context: C) -> Result<BaseConsumer<C>, Failure> {
        let consumer: BaseConsumer<C> = self.create(context)?;
        self.attach(consumer.client())?;
        Ok(consumer)
    }

    /// Creates a producer with this configuration.
    ///
    /// # Errors
    /// If librdkafka rejects the configuration.
    pub fn producer<C: ProducerContext>(&self, context: C) -> Result<BaseProducer<C>, Failure> {
        let producer: BaseProducer<C> = self.create(context)?;
        self.attach(producer.client())?;
        Ok(producer)
    }

    fn attach<C: ClientContext>(&self, client: &Client<C>) -> Result<(), Failure> {
        if !self.is_relayed() {
            return Ok(());
        }
        let timeout = self.applied("socket.connection.setup.timeout.ms").map(i64::unsigned_abs);
        let timeout = Duration::from_millis(timeout.unwrap_or(CONNECT_MS_MAX));
        let client_id = self.given.get("client.id").unwrap_or("rdkafka").to_owned();
        let servers = self.given.get("bootstrap.servers").unwrap_or_default();
        relay::attach(client, servers, Route::new(self.security.clone(), client_id, timeout))
    }

    fn create<C: ClientContext, T: FromClientConfigAndContext<C>>(&self, context: C) -> Result<T, Failure> {
        self.client.create_with_context(context).map_err(|error| refused(&error))
    }

    /// Fails if no bootstrap server resolves, as the Java client does. librdkafka would retry forever.
    ///
    /// # Errors
    /// The message of the Java client for this `side`, `producer` or `consumer`.
    pub fn check_servers(&mut self, side: &str) -> Result<(), Failure> {
        let Some(servers) = self.given.get("bootstrap.servers") else { return Ok(()) };
        let timeout = Duration::from_millis(self.number("bootstrap.resolve.timeout.ms").unsigned_abs());
        let servers = resolvable_bootstrap(servers, timeout).map_err(|why| {
            let why = self.resolved.redact(&why);
            construction_failure(side, &format!("org.apache.kafka.common.config.ConfigException: {why}"))
        })?;
        // Strip protocol prefixes, which librdkafka would interpret as its security.protocol.
        self.client.set("bootstrap.servers", java::join(servers, ","));
        Ok(())
    }

    /// Applies the keys that limit others, as the Java client does. librdkafka would reject or ignore them.
    pub fn cap_intervals(&mut self) {
        if self.given.get("reconnect.backoff.max.ms").is_none()
            && self.given.get("reconnect.backoff.ms").is_some()
        {
            let constant = self.applied("reconnect.backoff.ms").unwrap_or(0);
            self.client.set("reconnect.backoff.max.ms", constant.to_string());
        }
        self.cap("reconnect.backoff.ms", self.applied("reconnect.backoff.max.ms").unwrap_or(i64::MAX));
        self.cap("retry.backoff.ms", self.applied("retry.backoff.max.ms").unwrap_or(RETRY_BACKOFF_MS_MAX));
        if self.given.get("socket.connection.setup.timeout.max.ms").is_some() {
            let name = "socket.connection.setup.timeout.ms";
            let timeout = self.applied(name).unwrap_or(CONNECT_MS_MAX.cast_signed());
            self.client.set(name, timeout.to_string());
            self.cap(name, self.number("socket.connection.setup.timeout.max.ms").max(CONNECT_MS_MIN));
        }
    }

    /// The number that librdkafka gets as its key `name`.
    pub fn applied(&self, name: &str) -> Option<i64> {
        self.client.get(name)?.parse().ok()
    }

    /// Lowers librdkafka's key `name` to `max`, with a warning if the user has set it.
    pub fn cap(&mut self, name: &str, max: i64) {
        if self.applied(name).is_some_and(|applied| applied > max) {
            self.client.set(name, max.to_string());
            let warning =
                format!("The configuration '{name}' is lowered to {max}, to agree with the other settings.");
            self.warnings.extend(self.given.get(name).map(|_| warning));
        }
    }

    /// Logs the warnings.
    pub fn warn(&self) {
        self.warnings.iter().for_each(|warning| log::write(Level::Warn, self.table.class, warning));
    }

    /// An error whose message shows config provider placeholders instead of their resolved values.
    pub fn failure(&self, message: &str) -> Failure {
        Failure::message(self.resolved.redact(message))
    }

    /// The value of a key that the tool applies itself, or its default.
    ///
    /// # Panics
    /// When the table has no such key or no default for it, which is a bug of the tool.
    pub fn text(&self, name: &str) -> &str {
        let default = self.table.find(name).and_then(|key| key.default);
        match self.given.get(name).map(str::trim).or(default) {
            Some(value) => value,
            None => panic!("{name} has no default in its table"),
        }
    }

    /// Like [`text`](Self::text), for a number that [`Properties::translate`] has validated.
    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// Like [`text`](Self::text), for a boolean.
    pub fn is(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::record_client::{consumer, producer};

    fn translate(pairs: &[&str]) -> Result<Translated, String> {
        let arguments: Vec<String> = pairs.iter().map(|&pair| pair.to_owned()).collect();
        Properties::of_arguments(&arguments)
            .translate(&producer::TABLE)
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

    /// librdkafka would retry these servers forever.
    #[test]
    fn invalid_or_unresolvable_bootstrap_servers_are_rejected() {
        let checked = |servers: &str| {
            let mut translated = translate(&[&format!("bootstrap.servers={servers}")]).unwrap();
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
    fn boundary_values_are_clamped_to_librdkafkas_ranges() {
        let translated = translate(&["retry.backoff.ms=0", "send.buffer.bytes=-1"]).unwrap();
        assert_eq!(translated.client.get("retry.backoff.ms"), Some("1"));
        assert_eq!(translated.client.get("socket.send.buffer.bytes"), Some("0"));
    }

    #[test]
    fn no_key_is_silently_ignored() {
        assert!(translate(&["interceptor.classes=a.B"]).unwrap_err().contains("interceptor.classes"));
        let mut secured = translate(&["security.protocol=SSL", "ssl.truststore.location=/no/where"]).unwrap();
        assert!(secured.secure("producer").unwrap_err().text().contains("/no/where"));
        for name in ["metric.reporters", "no.such.key"] {
            assert!(translate(&[&format!("{name}=a.B")]).unwrap().warnings[0].contains(name));
        }
    }

    #[test]
    fn librdkafka_gets_plain_bootstrap_addresses() {
        let mut translated = translate(&["bootstrap.servers=:1, INTERNAL://127.0.0.1:2"]).unwrap();
        translated.check_servers("producer").unwrap();
        assert_eq!(translated.client.get("bootstrap.servers"), Some("localhost:1,127.0.0.1:2"));
    }

    #[test]
    fn a_reconnect_backoff_is_constant_without_a_maximum_and_capped_with_one() {
        let backoffs = |pairs: &[&str]| {
            let mut translated = translate(pairs).unwrap();
            translated.cap_intervals();
            ["reconnect.backoff.ms", "reconnect.backoff.max.ms"].map(|name| translated.applied(name).unwrap())
        };
        assert_eq!(backoffs(&["reconnect.backoff.ms=5000"]), [5000, 5000]);
        assert_eq!(backoffs(&["reconnect.backoff.ms=5000", "reconnect.backoff.max.ms=20"]), [20, 20]);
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
    fn keys_are_unique() {
        for table in [&producer::TABLE, &consumer::TABLE] {
            let unused = table.unused.iter().copied().flatten().map(|(name, _)| *name);
            let names: Vec<_> =
                table.keys.iter().copied().flatten().map(|key| key.name).chain(unused).collect();
            for (index, name) in names.iter().enumerate() {
                assert!(!names[..index].contains(name), "{name} twice");
            }
        }
    }
}
