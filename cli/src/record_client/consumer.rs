//! Maps the Java consumer's configuration to librdkafka, and classifies consumer errors for the tools.

use std::sync::mpsc;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;

use super::beginning::Reset;
use super::exception::{self, Exception};
use super::key::{COMMON, Key, Kind, Meaning, Table, key};
use super::log::{self, Level};
use super::property::{Properties, Translated, construction_failure};
use super::{assignor, group_protocol, relay};
use crate::client::unused::{self, Unused};
use crate::failure::Failure;

/// Commits the stored offsets and leaves the group. librdkafka waits for that without a limit, also if it cannot log in. Returns
/// whether it has finished within `timeout`.
pub fn close<C: ConsumerContext + 'static>(consumer: BaseConsumer<C>, timeout: Duration) -> bool {
    let (done, is_done) = mpsc::channel();
    std::thread::spawn(move || {
        drop(consumer);
        done.send(())
    });
    is_done.recv_timeout(timeout).is_ok()
}

/// The keys of the Java consumer.
pub const TABLE: Table = Table {
    class: "org.apache.kafka.clients.consumer.ConsumerConfig",
    keys: &[COMMON, OWN],
    unused: &[unused::COMMON, UNUSED, SHARE],
};

/// The consumer keys without effect. The share consumer uses this list too.
pub const UNUSED: Unused = &[
    ("default.api.timeout.ms", &["60000"]),
    ("internal.throw.on.fetch.stable.offset.unsupported", &["false"]),
];

const SHARE: Unused = &[("share.acknowledgement.mode", &[]), ("share.acquire.mode", &[])];

const NETWORK_CLIENT: &str = "org.apache.kafka.clients.NetworkClient";

const OWN: &[Key] = &[
    key("group.id", Kind::Text, Meaning::As(&["group.id"])),
    key("group.instance.id", Kind::Text, Meaning::As(&["group.instance.id"])),
    key("group.protocol", Kind::Text, Meaning::Tool).or("classic"),
    key("group.remote.assignor", Kind::Text, Meaning::As(&["group.remote.assignor"])),
    key("client.rack", Kind::Text, Meaning::As(&["client.rack"])),
    key(
        "session.timeout.ms",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("session.timeout.ms", 1, 3_600_000)]),
    )
    .or("45000"),
    key(
        "heartbeat.interval.ms",
        Kind::Int { min: i32::MIN as i64 },
        Meaning::Clamped(&[("heartbeat.interval.ms", 1, 3_600_000)]),
    )
    .or("3000"),
    key(
        "max.poll.interval.ms",
        Kind::Int { min: 1 },
        Meaning::Clamped(&[("max.poll.interval.ms", 1, 86_400_000)]),
    )
    .or("300000"),
    key("max.poll.records", Kind::Int { min: 1 }, Meaning::Tool).or("500"),
    key("partition.assignment.strategy", Kind::Text, Meaning::Tool),
    key("enable.auto.commit", Kind::Boolean, Meaning::As(&["enable.auto.commit"])).or("true"),
    key(
        "auto.commit.interval.ms",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("auto.commit.interval.ms", 1, 86_400_000)]),
    )
    .or("5000"),
    key("auto.offset.reset", Kind::Text, Meaning::Tool).or("latest"),
    key("fetch.min.bytes", Kind::Int { min: 0 }, Meaning::Clamped(&[("fetch.min.bytes", 1, 100_000_000)])),
    key(
        "fetch.max.bytes",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("fetch.max.bytes", MESSAGE_BYTES_MIN, i32::MAX as i64 - RESPONSE_OVERHEAD)]),
    )
    .or("52428800"),
    key(
        "max.partition.fetch.bytes",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("fetch.message.max.bytes", 1, 1_000_000_000)]),
    )
    .or("1048576"),
    key("fetch.max.wait.ms", Kind::Int { min: 0 }, Meaning::Clamped(&[("fetch.wait.max.ms", 0, 300_000)])),
    key("check.crcs", Kind::Boolean, Meaning::As(&["check.crcs"])).or("true"),
    key(
        "isolation.level",
        Kind::OneOf(&["read_committed", "read_uncommitted"]),
        Meaning::As(&["isolation.level"]),
    )
    .or("read_uncommitted"),
    key("allow.auto.create.topics", Kind::Boolean, Meaning::As(&["allow.auto.create.topics"])).or("true"),
    key("exclude.internal.topics", Kind::Boolean, Meaning::Tool).or("true"),
    key("request.timeout.ms", Kind::Int { min: 0 }, Meaning::Clamped(&[("socket.timeout.ms", 10, 300_000)]))
        .or("30000"),
    key("key.deserializer", Kind::Text, Meaning::Tool),
    key("value.deserializer", Kind::Text, Meaning::Tool),
];

/// librdkafka's minimum for message.max.bytes, and therefore for fetch.max.bytes.
const MESSAGE_BYTES_MIN: i64 = 1000;

/// The overhead that librdkafka allows for in a fetch response, on top of fetch.max.bytes.
const RESPONSE_OVERHEAD: i64 = 512;

/// The consumer's configuration, checked as the Java client does.
///
/// # Errors
/// If it is invalid, with the Java client's message.
pub fn configure(properties: Properties) -> Result<Translated, Failure> {
    let translated = translate(properties).inspect(Translated::warn)?;
    group_protocol::check_cluster(&translated)?;
    Ok(translated)
}

pub(super) fn translate(properties: Properties) -> Result<Translated, Failure> {
    let mut translated = properties.translate(&TABLE)?;
    let reset = Reset::of(&translated)?;
    assignor::apply(&mut translated)?;
    group_protocol::apply(&mut translated)?;
    if translated.number("heartbeat.interval.ms") >= translated.number("session.timeout.ms") {
        let why = "Heartbeat must be set lower than the session timeout";
        return Err(construction_failure("consumer", &format!("java.lang.IllegalArgumentException: {why}")));
    }
    fit_limits(&mut translated);
    translated.cap_intervals();
    translated
        .client
        .set("auto.offset.reset", reset.for_librdkafka())
        // The tool stores offsets manually after output, because records that were only fetched must not be committed.
        .set("enable.auto.offset.store", "false")
        // Check a full fetch queue again after 10 ms instead of the default of one second.
        .set("fetch.queue.backoff.ms", "10")
        .set("enable.metrics.push", "false");
    translated.check_servers("consumer")?;
    translated.secure("consumer")?;
    Ok(translated)
}

/// Adjusts settings to satisfy librdkafka's constraints between keys, which the Java client does not have.
fn fit_limits(config: &mut Translated) {
    let bytes = config.applied("fetch.max.bytes").unwrap_or(MESSAGE_BYTES_MIN);
    // librdkafka requires message.max.bytes <= fetch.max.bytes, although the former is about producing.
    config.client.set("message.max.bytes", bytes.min(1_000_000).to_string());
    config.client.set("receive.message.max.bytes", (bytes + RESPONSE_OVERHEAD).max(100_000_000).to_string());
    let name = "max.poll.interval.ms";
    if let Some((interval, session)) = config.applied(name).zip(config.applied("session.timeout.ms"))
        && interval < session
    {
        config.client.set(name, session.to_string());
        config
            .warnings
            .push(format!("The configuration '{name}' is raised to {session}, the session timeout."));
    }
}

/// Polls records in batches like the Java consumer's `poll`: waits for the first record, then adds those
/// already available.
#[derive(Debug, Clone, Copy)]
pub struct PollBatch {
    records_max: i64,
}

impl PollBatch {
    pub fn of(config: &Translated) -> PollBatch {
        PollBatch { records_max: config.number("max.poll.records") }
    }

    /// Passes each record to `visit`. An error ends the batch.
    pub fn take<C: ConsumerContext>(
        self,
        consumer: &BaseConsumer<C>,
        wait: Duration,
        mut visit: impl FnMut(BorrowedMessage<'_>),
    ) -> Option<KafkaError> {
        let mut pause = wait;
        for _ in 0..self.records_max {
            match consumer.poll(pause)? {
                Ok(message) => visit(message),
                Err(error) => return Some(error),
            }
            pause = Duration::ZERO;
        }
        None
    }
}

/// The size of a record's key and value.
pub fn payload_bytes(message: &BorrowedMessage<'_>) -> u64 {
    (message.key_len() + message.payload_len()) as u64
}

/// How a tool must react to an error from `poll`.
#[derive(Debug)]
pub enum PollError {
    /// The error is transient, or needs a fix on the broker. It has been logged, and the tool continues.
    Transient,
    /// The error is fatal: the Java client would throw this exception.
    Fatal(Exception),
}

/// Classifies an error from `poll`, and logs a transient one as a warning.
pub fn classify(error: &KafkaError, client_id: &str, topic: &str) -> PollError {
    if let Some(exception) = relay::refusal() {
        return PollError::Fatal(exception);
    }
    let Some(code) = error.rdkafka_error_code() else { return PollError::Fatal(exception::of(error)) };
    if matches!(error, KafkaError::MessageConsumptionFatal(_)) {
        return PollError::Fatal(exception::of_code(code));
    }
    match code {
        RDKafkaErrorCode::UnknownTopicOrPartition
        | RDKafkaErrorCode::UnknownTopic
        | RDKafkaErrorCode::UnknownPartition
        | RDKafkaErrorCode::LeaderNotAvailable => {
            let name = exception::code_name(code);
            warn(client_id, &format!("Error while fetching metadata : {{{topic}={name}}}"));
            PollError::Transient
        }
        RDKafkaErrorCode::InvalidTopic => PollError::Fatal(invalid_topic(topic)),
        RDKafkaErrorCode::AutoOffsetReset | RDKafkaErrorCode::NoOffset => PollError::Fatal(Exception::new(
            "org.apache.kafka.clients.consumer.NoOffsetForPartitionException",
            format!("Undefined offset with no reset policy for partitions of {topic}"),
        )),
        RDKafkaErrorCode::TopicAuthorizationFailed
        | RDKafkaErrorCode::GroupAuthorizationFailed
        | RDKafkaErrorCode::InconsistentGroupProtocol
        | RDKafkaErrorCode::InvalidSessionTimeout
        | RDKafkaErrorCode::InvalidGroupId
        | RDKafkaErrorCode::GroupMaxSizeReached
        | RDKafkaErrorCode::FencedInstanceId
        | RDKafkaErrorCode::UnsupportedVersion
        | RDKafkaErrorCode::Fatal => PollError::Fatal(exception::of_code(code)),
        // librdkafka would skip a batch that it cannot read, or fetch it again forever.
        RDKafkaErrorCode::BadMessage
        | RDKafkaErrorCode::BadCompression
        | RDKafkaErrorCode::NotImplemented => PollError::Fatal(Exception::new(
            "org.apache.kafka.common.KafkaException",
            format!(
                "Received exception when fetching the next record from {topic}: {code}. If needed, seek past the batch to \
                     continue consumption."
            ),
        )),
        RDKafkaErrorCode::AllBrokersDown
        | RDKafkaErrorCode::BrokerTransportFailure
        | RDKafkaErrorCode::Resolve => PollError::Transient,
        other => {
            warn(client_id, &exception::of_code(other).to_string());
            PollError::Transient
        }
    }
}

/// The exception that the Java client throws for an invalid topic name.
pub fn invalid_topic(topic: &str) -> Exception {
    let class = "org.apache.kafka.common.errors.InvalidTopicException";
    Exception::new(class, format!("Invalid topics: [{topic}]"))
}

fn warn(client_id: &str, what: &str) {
    log::write(Level::Warn, NETWORK_CLIENT, format!("[Consumer clientId={client_id}] {what}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(pair: &str) -> Result<Translated, String> {
        configure(Properties::of_arguments(&[pair.to_owned()])).map_err(|failure| format!("{failure:?}"))
    }

    #[test]
    fn a_poll_interval_below_the_session_timeout_is_raised() {
        let config = configured("max.poll.interval.ms=30000").unwrap();
        assert_eq!((config.applied("max.poll.interval.ms"), config.warnings.len()), (Some(45_000), 1));
    }

    #[test]
    fn java_defaults_apply_where_librdkafka_differs() {
        let config = configured("client.id=x").unwrap().client;
        for (key, value) in [
            ("isolation.level", "read_uncommitted"),
            ("auto.offset.reset", "latest"),
            ("session.timeout.ms", "45000"),
        ] {
            assert_eq!(config.get(key), Some(value));
        }
        assert_eq!(
            configured("auto.offset.reset=none").unwrap().client.get("auto.offset.reset"),
            Some("error")
        );
    }

    #[test]
    fn a_batch_that_cannot_be_read_ends_the_consumer_instead_of_being_skipped() {
        let is_fatal =
            |code| matches!(classify(&KafkaError::MessageConsumption(code), "c", "t"), PollError::Fatal(_));
        assert!(is_fatal(RDKafkaErrorCode::BadMessage) && is_fatal(RDKafkaErrorCode::BadCompression));
        assert!(is_fatal(RDKafkaErrorCode::NotImplemented) && !is_fatal(RDKafkaErrorCode::AllBrokersDown));
    }
}
