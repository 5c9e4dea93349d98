//! Kafka's broker keys of tiered storage, with the types, defaults and bounds of Kafka 4.4.0.

use crate::bounds::{INDEX_CACHE_BYTES_MAX, QUOTA_WINDOWS_MAX};
use crate::keys::key::{Check, Key, Kind};
use crate::keys::unsupported_keys::THREADS;

/// The only implementation of the list of remote segments.
pub(crate) const TOPIC_BASED_MANAGER: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";

const UNLIMITED: Option<&str> = Some("9223372036854775807");

/// The keys with an effect, sorted by name.
#[rustfmt::skip]
pub(crate) static TIERED_KEYS: &[Key] = &[
    Key::new("follower.fetch.last.tiered.offset.enable", Kind::Boolean, Some("false"), "Whether an empty follower of a tiered partition starts after the last uploaded offset, instead of at the start of the leader's disk."),
    Key::new("log.local.retention.bytes", Kind::Long, Some("-2"), "Default of local.retention.bytes.").check(Check::Min(-2)),
    Key::new("log.local.retention.ms", Kind::Long, Some("-2"), "Default of local.retention.ms.").check(Check::Min(-2)),
    Key::new("log.remote.copy.lag.bytes", Kind::Long, Some("-1"), "Default of remote.copy.lag.bytes.").check(Check::Min(-1)),
    Key::new("log.remote.copy.lag.ms", Kind::Long, Some("0"), "Default of remote.copy.lag.ms.").check(Check::Min(-1)),
    Key::new("remote.fetch.max.wait.ms", Kind::Int, Some("500"), "How long a Fetch waits for records from the store. The download continues, and serves the next Fetch.").check(Check::Min(1)),
    Key::new("remote.list.offsets.request.timeout.ms", Kind::Long, Some("30000"), "The timeout of a lookup by time in remote segments, if the request has none.").check(Check::Min(1)),
    Key::new("remote.log.index.file.cache.total.size.bytes", Kind::Long, Some("1073741824"), "Memory for the manifests and indexes of remote segments, in total for all shards. Kafka keeps them on disk.").check(Check::Min(1)).lowered_to(INDEX_CACHE_BYTES_MAX),
    Key::new("remote.log.index.file.cache.ttl.ms", Kind::Long, Some("900000"), "How long an unused manifest or index stays cached. -1 disables the limit.").check(Check::Min(-1)),
    Key::new("remote.log.manager.copier.thread.pool.size", Kind::Int, Some("10"), "How many segments the broker uploads at a time.").check(Check::Min(1)),
    Key::new("remote.log.manager.copy.max.bytes.per.second", Kind::Long, UNLIMITED, "Limits the broker's uploads to the store.").check(Check::Min(1)),
    Key::new("remote.log.manager.copy.quota.window.num", Kind::Int, Some("11"), "The number of sample windows for remote.log.manager.copy.max.bytes.per.second.").check(Check::Min(1)).lowered_to(QUOTA_WINDOWS_MAX),
    Key::new("remote.log.manager.copy.quota.window.size.seconds", Kind::Int, Some("1"), "The length of one sample window for remote.log.manager.copy.max.bytes.per.second.").check(Check::Min(1)),
    Key::new("remote.log.manager.expiration.thread.pool.size", Kind::Int, Some("10"), "How many remote segments the broker deletes at a time.").check(Check::Min(1)),
    Key::new("remote.log.manager.fetch.max.bytes.per.second", Kind::Long, UNLIMITED, "Limits the broker's reads from the store.").check(Check::Min(1)),
    Key::new("remote.log.manager.fetch.quota.window.num", Kind::Int, Some("11"), "The number of sample windows for remote.log.manager.fetch.max.bytes.per.second.").check(Check::Min(1)).lowered_to(QUOTA_WINDOWS_MAX),
    Key::new("remote.log.manager.fetch.quota.window.size.seconds", Kind::Int, Some("1"), "The length of one sample window for remote.log.manager.fetch.max.bytes.per.second.").check(Check::Min(1)),
    Key::new("remote.log.manager.task.interval.ms", Kind::Long, Some("30000"), "How often the leader of a tiered partition looks for segments to upload or delete.").check(Check::Min(1)),
    Key::new("remote.log.manager.task.retry.backoff.max.ms", Kind::Long, Some("30000"), "The maximum backoff after a failed upload or deletion.").check(Check::Min(1)),
    Key::new("remote.log.manager.task.retry.backoff.ms", Kind::Long, Some("500"), "The initial backoff after a failed upload or deletion. It doubles with each failure.").check(Check::Min(1)),
    Key::new("remote.log.manager.task.retry.jitter", Kind::Double, Some("0.2"), "The fraction by which the backoff varies at random.").check(Check::Fraction(0.0, 0.5)),
    Key::new("remote.log.metadata.custom.metadata.max.bytes", Kind::Int, Some("128"), "The size limit of a segment's custom metadata. An upload with more fails.").check(Check::Min(0)),
    Key::new("remote.log.metadata.manager.class.name", Kind::String, Some(TOPIC_BASED_MANAGER), "The list of remote segments is always in __remote_log_metadata. With another class, tiered storage is unavailable."),
    Key::new("remote.log.metadata.manager.impl.prefix", Kind::String, Some("rlmm.config."), "The prefix of the settings of __remote_log_metadata."),
    Key::new("remote.log.reader.threads", Kind::Int, Some("10"), "How many reads from the store the broker runs at a time.").check(Check::Min(1)),
    Key::new("remote.log.storage.manager.class.name", Kind::String, None, "Optional: io.aiven.kafka.tieredstorage.RemoteStorageManager, whose object layout is built in. With another class, tiered storage is unavailable."),
    Key::new("remote.log.storage.manager.impl.prefix", Kind::String, Some("rsm.config."), "The prefix of the settings of the store."),
    Key::new("remote.log.storage.system.enable", Kind::Boolean, Some("false"), "Whether topics may use tiered storage. It needs a store, which all brokers of a cluster share. KRaft controllers need this setting too."),
];

const BUILT_IN: &str = "No effect: tiered storage is built in, and loads no Java classes.";
pub(super) const INTER_BROKER: &str =
    "No effect: the broker reads and writes __remote_log_metadata through its inter-broker connections.";

/// The keys without effect, sorted by name. `doc` says what happens instead.
#[rustfmt::skip]
pub(crate) static UNSUPPORTED_TIERED_KEYS: &[Key] = &[
    Key::new("remote.log.manager.follower.thread.pool.size", Kind::Int, Some("2"), THREADS).check(Check::Min(1)),
    Key::new("remote.log.manager.thread.pool.size", Kind::Int, Some("2"), THREADS).check(Check::Min(1)),
    Key::new("remote.log.metadata.manager.class.path", Kind::String, None, BUILT_IN),
    Key::new("remote.log.metadata.manager.listener.name", Kind::String, None, INTER_BROKER),
    Key::new("remote.log.reader.max.pending.tasks", Kind::Int, Some("100"), "No effect: remote reads that wait are limited by the memory for chunks.").check(Check::Min(1)),
    Key::new("remote.log.storage.manager.class.path", Kind::String, None, BUILT_IN),
];

/// Whether `name` is one of Kafka's broker keys of tiered storage.
pub(crate) fn contains(name: &str) -> bool {
    TIERED_KEYS.iter().chain(UNSUPPORTED_TIERED_KEYS).any(|key| key.name == name)
}
