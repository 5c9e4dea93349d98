//! What Apache Kafka 4.4.0 has changed in the keys of `server.properties`, beyond those of groups and security: the keys that have no
//! effect here, and the defaults of a Kafka 4 node.

use crate::keys::key::{Check, Key, Kind};
use crate::keys::unsupported_keys::{KRAFT_BROKER, METRICS, QUORUM, THREADS};

const MARKERS: &str =
    "No effect: a new transaction waits for the markers of the previous one, without retries.";
const STARTUP: &str = "No effect: startup has no time limit, and background tasks have no such delay.";
const UNSTABLE: &str =
    "No effect: unstable APIs and features, such as two-phase commit (KIP-939), are not supported.";

/// The keys without effect, sorted by name. `doc` says what happens instead. They are described only if they are set.
#[rustfmt::skip]
pub(crate) static UNSUPPORTED_KAFKA4_KEYS: &[Key] = &[
    Key::new("add.partitions.to.txn.retry.backoff.max.ms", Kind::Int, Some("100"), MARKERS).check(Check::Min(0)),
    Key::new("add.partitions.to.txn.retry.backoff.ms", Kind::Int, Some("20"), MARKERS).check(Check::Min(1)),
    Key::new("controller.performance.always.log.threshold.ms", Kind::Long, Some("2000"), QUORUM).check(Check::Min(0)),
    Key::new("controller.performance.sample.period.ms", Kind::Long, Some("60000"), QUORUM).check(Check::Min(100)),
    Key::new("controller.quorum.auto.join.enable", Kind::Boolean, Some("false"), QUORUM),
    Key::new("controller.quorum.bootstrap.servers", Kind::List, Some(""), KRAFT_BROKER),
    Key::new("controller.quorum.fetch.max.bytes", Kind::Int, Some("1048576"), QUORUM).check(Check::Min(1)),
    Key::new("controller.quorum.fetch.snapshot.max.bytes", Kind::Int, Some("1048576"), QUORUM).check(Check::Min(1)),
    Key::new("internal.metadata.delete.delay.millis", Kind::Long, Some("60000"), QUORUM),
    Key::new("internal.metadata.log.segment.bytes", Kind::Int, None, QUORUM),
    Key::new("internal.metadata.max.batch.size.in.bytes", Kind::Int, Some("8388608"), QUORUM),
    Key::new("log.dir.failure.timeout.ms", Kind::Long, Some("30000"), KRAFT_BROKER).check(Check::Min(1)),
    Key::new("log.initial.task.delay.ms", Kind::Long, Some("30000"), STARTUP).check(Check::Min(0)),
    Key::new("metadata.log.max.snapshot.interval.ms", Kind::Long, Some("3600000"), QUORUM).check(Check::Min(0)),
    Key::new("metadata.max.idle.interval.ms", Kind::Int, Some("500"), QUORUM).check(Check::Min(0)),
    Key::new("server.max.startup.time.ms", Kind::Long, Some("9223372036854775807"), STARTUP).check(Check::Min(0)),
    Key::new("telemetry.max.bytes", Kind::Int, Some("1048576"), METRICS).check(Check::Min(1)),
    Key::new("transaction.partition.verification.enable", Kind::Boolean, Some("true"), "No effect: transactional batches are always verified."),
    Key::new("transaction.two.phase.commit.enable", Kind::Boolean, Some("false"), UNSTABLE),
    Key::new("unclean.leader.election.interval.ms", Kind::Long, Some("300000"), QUORUM).check(Check::Min(1)),
    Key::new("unstable.api.versions.enable", Kind::Boolean, Some("false"), UNSTABLE),
    Key::new("unstable.feature.versions.enable", Kind::Boolean, Some("false"), UNSTABLE),
];

/// The definitions that replace those of Kafka 3.2.0 on a Kafka 4 node. None of them affects the deletion of records.
#[rustfmt::skip]
pub(crate) static KAFKA4_DEFAULTS: &[Key] = &[
    Key::new("num.recovery.threads.per.data.dir", Kind::Int, Some("2"), THREADS).check(Check::Min(1)),
];

/// Whether this is a key of this module, or another that only Kafka 4 describes.
pub(crate) fn is_later(name: &str) -> bool {
    name == "max.request.partition.size.limit" || UNSUPPORTED_KAFKA4_KEYS.iter().any(|key| key.name == name)
}
