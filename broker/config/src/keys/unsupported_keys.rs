//! Keys of Apache Kafka 3.2.0 that are known and have no effect here, with what happens instead.
//!
//! They are parsed and validated as in Kafka, so an invalid value is still reported. Setting one logs a warning. When a feature is
//! implemented, its keys move to the other table.

use crate::keys::coordinator_keys::UNSUPPORTED_COORDINATOR_KEYS;
use crate::keys::kafka4_keys::UNSUPPORTED_KAFKA4_KEYS;
use crate::keys::key::{Check, Key, Kind};
use crate::keys::tiered_keys::UNSUPPORTED_TIERED_KEYS;

const KERBEROS: &str = "No effect: GSSAPI (Kerberos) is not supported.";
pub(super) const QUORUM: &str =
    "No effect: this node is no KRaft controller, and keeps no copy of a quorum's log.";
pub(super) const KRAFT_BROKER: &str = "No effect: this broker is not in a KRaft cluster.";
const BETWEEN_BROKERS: &str =
    "No effect: brokers communicate through the inter-broker listener, with fixed timeouts.";
const FOLLOWERS: &str = "No effect: the kernel sizes the buffers of a replica fetcher.";
const THROTTLES: &str = "No effect: replication throttles use one-second windows.";
const MOVES: &str =
    "No effect: each shard moves one replica between log directories at a time, and yields to appends.";
const VERSIONS: &str = "No effect: brokers use the inter-broker protocol of Kafka 3.2.";
const CONTROLLED_SHUTDOWN: &str = "No effect: a cluster member always performs a controlled shutdown.";
const COMMITS: &str = "No effect: an offset commit completes when it is on stable storage or has failed.";
const LOADING: &str = "No effect: the offsets topic is loaded with a fixed buffer size.";
const CLEANER: &str = "No effect: every shard cleans its own logs, through buffers of a fixed size.";
pub(super) const METRICS: &str = "No effect: there are no metrics reporters in this version.";
pub(super) const PURGATORY: &str =
    "No effect: a delayed request is removed when it completes, so there is nothing to purge.";
pub(super) const THREADS: &str = "No effect: the shards do this work (num.shards).";
const REQUESTS: &str =
    "No effect: queued requests are limited by size (queued.max.request.bytes) and per connection.";
const PRODUCERS: &str = "No effect: expired producers are removed every log.retention.check.interval.ms.";
const FORMAT: &str = "No effect: records are stored in format 2.";
const CHECKPOINTS: &str = "No effect: the broker writes its own checkpoints.";

/// The keys without effect, sorted by name. `doc` says what happens instead.
static UNSUPPORTED_KEYS: &[Key] = &[
    Key::new("alter.log.dirs.replication.quota.window.num", Kind::Int, Some("11"), MOVES)
        .check(Check::Min(1)),
    Key::new("alter.log.dirs.replication.quota.window.size.seconds", Kind::Int, Some("1"), MOVES)
        .check(Check::Min(1)),
    Key::new("background.threads", Kind::Int, Some("10"), THREADS).check(Check::Min(1)),
    Key::new("broker.heartbeat.interval.ms", Kind::Int, Some("2000"), KRAFT_BROKER),
    Key::new("broker.session.timeout.ms", Kind::Int, Some("9000"), KRAFT_BROKER),
    Key::new("control.plane.listener.name", Kind::String, None, BETWEEN_BROKERS),
    Key::new("controlled.shutdown.enable", Kind::Boolean, Some("true"), CONTROLLED_SHUTDOWN),
    Key::new("controlled.shutdown.max.retries", Kind::Int, Some("3"), CONTROLLED_SHUTDOWN),
    Key::new("controlled.shutdown.retry.backoff.ms", Kind::Long, Some("5000"), CONTROLLED_SHUTDOWN),
    Key::new("controller.quorum.append.linger.ms", Kind::Int, Some("25"), QUORUM),
    Key::new("controller.quorum.election.backoff.max.ms", Kind::Int, Some("1000"), QUORUM),
    Key::new("controller.quorum.election.timeout.ms", Kind::Int, Some("1000"), QUORUM),
    Key::new("controller.quorum.fetch.timeout.ms", Kind::Int, Some("2000"), KRAFT_BROKER),
    Key::new("controller.quorum.request.timeout.ms", Kind::Int, Some("2000"), KRAFT_BROKER),
    Key::new("controller.quorum.retry.backoff.ms", Kind::Int, Some("20"), KRAFT_BROKER),
    Key::new("controller.quorum.voters", Kind::List, Some(""), KRAFT_BROKER),
    Key::new("controller.socket.timeout.ms", Kind::Int, Some("30000"), BETWEEN_BROKERS),
    Key::new("delete.records.purgatory.purge.interval.requests", Kind::Int, Some("1"), PURGATORY),
    Key::new("early.start.listeners", Kind::List, None, QUORUM),
    Key::new("fetch.purgatory.purge.interval.requests", Kind::Int, Some("1000"), PURGATORY),
    Key::new("initial.broker.registration.timeout.ms", Kind::Int, Some("60000"), KRAFT_BROKER),
    Key::new("inter.broker.protocol.version", Kind::String, Some("3.2-IV0"), VERSIONS)
        .check(Check::KafkaVersion),
    Key::new("kafka.metrics.polling.interval.secs", Kind::Int, Some("10"), METRICS).check(Check::Min(1)),
    Key::new("kafka.metrics.reporters", Kind::List, Some(""), METRICS),
    Key::new("log.cleaner.io.buffer.size", Kind::Int, Some("524288"), CLEANER).check(Check::Min(0)),
    Key::new("log.cleaner.threads", Kind::Int, Some("1"), CLEANER).check(Check::Min(0)),
    Key::new("log.flush.offset.checkpoint.interval.ms", Kind::Int, Some("60000"), CHECKPOINTS)
        .check(Check::Min(0)),
    Key::new("log.flush.start.offset.checkpoint.interval.ms", Kind::Int, Some("60000"), CHECKPOINTS)
        .check(Check::Min(0)),
    Key::new("log.message.format.version", Kind::String, Some("3.0-IV1"), FORMAT).check(Check::KafkaVersion),
    Key::new("metadata.log.dir", Kind::String, None, QUORUM),
    Key::new("metadata.log.segment.bytes", Kind::Int, Some("1073741824"), QUORUM).check(Check::Min(12)),
    Key::new("metadata.log.segment.min.bytes", Kind::Int, Some("8388608"), QUORUM).check(Check::Min(12)),
    Key::new("metadata.log.segment.ms", Kind::Long, Some("604800000"), QUORUM),
    Key::new("metadata.max.retention.bytes", Kind::Long, Some("-1"), QUORUM),
    Key::new("metadata.max.retention.ms", Kind::Long, Some("604800000"), QUORUM),
    Key::new("metric.reporters", Kind::List, Some(""), METRICS),
    Key::new("metrics.num.samples", Kind::Int, Some("2"), METRICS).check(Check::Min(1)),
    Key::new("metrics.recording.level", Kind::String, Some("INFO"), METRICS),
    Key::new("metrics.sample.window.ms", Kind::Long, Some("30000"), METRICS).check(Check::Min(1)),
    Key::new("num.network.threads", Kind::Int, Some("3"), THREADS).check(Check::Min(1)),
    Key::new("num.recovery.threads.per.data.dir", Kind::Int, Some("1"), THREADS).check(Check::Min(1)),
    Key::new("num.replica.alter.log.dirs.threads", Kind::Int, None, MOVES),
    Key::new("offsets.commit.required.acks", Kind::Short, Some("-1"), COMMITS),
    Key::new("offsets.commit.timeout.ms", Kind::Int, Some("5000"), COMMITS).check(Check::Min(1)),
    Key::new("offsets.load.buffer.size", Kind::Int, Some("5242880"), LOADING).check(Check::Min(1)),
    Key::new("process.roles", Kind::List, Some(""), KRAFT_BROKER)
        .check(Check::EachOneOf(&["broker", "controller"])),
    Key::new("producer.id.expiration.check.interval.ms", Kind::Int, Some("600000"), PRODUCERS)
        .check(Check::Min(1)),
    Key::new("producer.purgatory.purge.interval.requests", Kind::Int, Some("1000"), PURGATORY),
    Key::new("queued.max.requests", Kind::Int, Some("500"), REQUESTS).check(Check::Min(1)),
    Key::new("replica.alter.log.dirs.io.max.bytes.per.second", Kind::Long, None, MOVES).check(Check::Min(0)),
    Key::new("replica.high.watermark.checkpoint.interval.ms", Kind::Long, Some("5000"), CHECKPOINTS),
    Key::new("replica.socket.receive.buffer.bytes", Kind::Int, Some("65536"), FOLLOWERS),
    Key::new("replication.quota.window.num", Kind::Int, Some("11"), THROTTLES).check(Check::Min(1)),
    Key::new("replication.quota.window.size.seconds", Kind::Int, Some("1"), THROTTLES).check(Check::Min(1)),
    Key::new("request.timeout.ms", Kind::Int, Some("30000"), BETWEEN_BROKERS),
    Key::new("sasl.kerberos.kinit.cmd", Kind::String, Some("/usr/bin/kinit"), KERBEROS),
    Key::new("sasl.kerberos.min.time.before.relogin", Kind::Long, Some("60000"), KERBEROS),
    Key::new("sasl.kerberos.principal.to.local.rules", Kind::List, Some("DEFAULT"), KERBEROS),
    Key::new("sasl.kerberos.service.name", Kind::String, None, KERBEROS),
    Key::new("sasl.kerberos.ticket.renew.jitter", Kind::Double, Some("0.05"), KERBEROS),
    Key::new("sasl.kerberos.ticket.renew.window.factor", Kind::Double, Some("0.8"), KERBEROS),
    Key::new("sasl.mechanism.controller.protocol", Kind::String, Some("GSSAPI"), KRAFT_BROKER),
    Key::new("socket.connection.setup.timeout.max.ms", Kind::Long, Some("30000"), BETWEEN_BROKERS),
    Key::new("socket.connection.setup.timeout.ms", Kind::Long, Some("10000"), BETWEEN_BROKERS),
    Key::new(
        "transaction.state.log.load.buffer.size",
        Kind::Int,
        Some("5242880"),
        "No effect: a fixed amount is read at a time.",
    )
    .check(Check::Min(1)),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Key> {
    UNSUPPORTED_KEYS
        .iter()
        .chain(UNSUPPORTED_COORDINATOR_KEYS)
        .chain(UNSUPPORTED_KAFKA4_KEYS)
        .chain(UNSUPPORTED_TIERED_KEYS)
}

/// The definition of the unsupported key `name`.
pub(crate) fn find(name: &str) -> Option<&'static Key> {
    all().find(|key| key.name == name)
}
