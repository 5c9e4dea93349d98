//! The properties of the Java share consumer that this client applies. Any other key causes a warning.

use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::BACKOFF_MIN;
use crate::admin::str_bytes;
use crate::base64_id;
use crate::client::Settings;
use crate::client::unused::{self, Unused};
use crate::failure::Failure;
use crate::record_client::consumer;
use crate::record_client::key::{Key, Kind, Meaning, Table, key};
use crate::record_client::log::{self, Level};
use crate::record_client::property::{Properties, config_exception};

pub const TABLE: Table = Table {
    class: "org.apache.kafka.clients.consumer.ShareConsumerConfig",
    keys: &[KEYS],
    unused: &[unused::COMMON, unused::CONNECTION, consumer::UNUSED, UNUSED],
};

const UNUSED: Unused = &[
    ("auto.commit.interval.ms", &["5000"]),
    ("exclude.internal.topics", &["true"]),
    ("max.partition.fetch.bytes", &["1048576"]),
    ("max.poll.interval.ms", &["300000"]),
];

/// Consumer keys that are settings of the group, or have no meaning in a share group.
const UNSUPPORTED: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

const KEYS: &[Key] = &[
    key("bootstrap.servers", Kind::Text, Meaning::Tool).or(""),
    key("client.id", Kind::Text, Meaning::Tool),
    key("client.rack", Kind::Text, Meaning::Tool).or(""),
    key("group.id", Kind::Text, Meaning::Tool).or(""),
    key("security.protocol", Kind::Text, Meaning::Tool),
    key("request.timeout.ms", Kind::Int { min: 0 }, Meaning::Tool),
    key("retry.backoff.ms", Kind::Long { min: 0 }, Meaning::Tool),
    key("retry.backoff.max.ms", Kind::Long { min: 0 }, Meaning::Tool),
    key("socket.connection.setup.timeout.ms", Kind::Long { min: i64::MIN }, Meaning::Tool),
    key("socket.connection.setup.timeout.max.ms", Kind::Long { min: i64::MIN }, Meaning::Tool),
    key("bootstrap.resolve.timeout.ms", Kind::Long { min: 0 }, Meaning::Tool).or("0"),
    key("security.providers", Kind::Text, Meaning::Tool),
    key("metadata.max.age.ms", Kind::Long { min: 0 }, Meaning::Tool).or("300000"),
    key("allow.auto.create.topics", Kind::Boolean, Meaning::Tool).or("true"),
    key("check.crcs", Kind::Boolean, Meaning::Tool).or("true"),
    key("fetch.min.bytes", Kind::Int { min: 0 }, Meaning::Tool).or("1"),
    key("fetch.max.bytes", Kind::Int { min: 0 }, Meaning::Tool).or("52428800"),
    key("fetch.max.wait.ms", Kind::Int { min: 0 }, Meaning::Tool).or("500"),
    key("max.poll.records", Kind::Int { min: 1 }, Meaning::Tool).or("500"),
    key("share.acquire.mode", Kind::AnyCaseOf(&["batch_optimized", "record_limit"]), Meaning::Tool)
        .or("batch_optimized"),
    // Kafka's tool overrides these three.
    key("share.acknowledgement.mode", Kind::Text, Meaning::Tool),
    key("key.deserializer", Kind::Text, Meaning::Tool),
    key("value.deserializer", Kind::Text, Meaning::Tool),
];

/// The validated configuration of a share consumer.
#[derive(Debug)]
pub struct Config {
    pub(super) bootstrap: String,
    pub(crate) settings: Settings,
    pub(super) group: StrBytes,
    /// The member id. The client generates it, and keeps it for its lifetime.
    pub(crate) member: StrBytes,
    pub(super) rack: Option<StrBytes>,
    pub(super) metadata_age: Duration,
    pub(super) creates_topics: bool,
    pub(super) checks_crcs: bool,
    pub(super) fetch_bytes_min: i32,
    pub(super) fetch_bytes_max: i32,
    pub(super) fetch_wait_ms: i32,
    pub(super) records_max: i32,
    /// Whether the broker must not round `records_max` up to the end of a batch.
    pub(super) is_record_limit: bool,
}

impl Config {
    /// # Errors
    /// For a key or value that the Java client rejects, with its message.
    pub fn of(properties: Properties) -> Result<Config, Failure> {
        let config = Config::validate(properties)?;
        config.settings.warnings.iter().for_each(|warning| log::write(Level::Warn, TABLE.class, warning));
        Ok(config)
    }

    pub(crate) fn validate(properties: Properties) -> Result<Config, Failure> {
        let unsupported: Vec<&str> =
            UNSUPPORTED.into_iter().filter(|key| properties.get(key).is_some()).collect();
        if !unsupported.is_empty() {
            return Err(config_exception(&format!(
                "{} cannot be set when using a share group.",
                unsupported.join(", ")
            )));
        }
        let mut given = properties.clone().translate(&TABLE)?;
        if given.text("group.id").is_empty() {
            return Err(Failure::message(
                "org.apache.kafka.common.errors.InvalidGroupIdException: You must provide a valid group.id in the \
                 consumer configuration.",
            ));
        }
        given.check_servers("share consumer")?;
        let settings = Settings::from_properties(
            properties.iter().map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
        let mut settings = settings.map_err(|error| config_exception(&error.cause()))?;
        settings.warnings.append(&mut given.warnings);
        let int = |name| i32::try_from(given.number(name)).unwrap_or(i32::MAX);
        Ok(Config {
            bootstrap: given.text("bootstrap.servers").to_owned(),
            settings,
            group: str_bytes(given.text("group.id")),
            member: str_bytes(&base64_id::text(Uuid::new_v4())),
            rack: Some(str_bytes(given.text("client.rack"))).filter(|rack| !rack.is_empty()),
            metadata_age: Duration::from_millis(given.number("metadata.max.age.ms").unsigned_abs()),
            creates_topics: given.is("allow.auto.create.topics"),
            checks_crcs: given.is("check.crcs"),
            fetch_bytes_min: int("fetch.min.bytes"),
            fetch_bytes_max: int("fetch.max.bytes"),
            fetch_wait_ms: int("fetch.max.wait.ms"),
            records_max: int("max.poll.records"),
            is_record_limit: given.text("share.acquire.mode").eq_ignore_ascii_case("record_limit"),
        })
    }

    pub(super) fn backoff(&self) -> Duration {
        self.settings.retry_backoff.max(BACKOFF_MIN)
    }

    /// How long a response to ShareFetch may take.
    pub(super) fn fetch_timeout(&self) -> Duration {
        self.settings.request_timeout + Duration::from_millis(self.fetch_wait_ms.unsigned_abs().into())
    }
}
