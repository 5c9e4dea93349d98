//! The configuration of a topic, by key.
//!
//! Names, types, defaults, bounds and synonyms are those of Apache Kafka 3.2.0's `LogConfig`, plus
//! `durability` and the [`LATER_KEYS`]. Keys without an effect here say so in their description. They are
//! still validated and stored, so that tools which set them work.

use crate::keys::key::{BATCH_BYTES_MAX, Check, Key, Kind, RECORD_BYTES_MAX, SEGMENT_BYTES_MIN};

/// The topic keys, sorted by name.
pub(crate) static TOPIC_KEYS: &[Key] = &[
    Key::new("cleanup.policy", Kind::List, Some("delete"), "How old records are removed: delete removes segments according to retention, compact keeps the latest record of each key.").check(Check::EachOneOf(&["compact", "delete"])).synonym("log.cleanup.policy"),
    Key::new("compression.gzip.level", Kind::Int, Some("-1"), "The level at which the broker recompresses batches for compression.type=gzip. -1 stands for 6.").check(Check::RangeOrMinusOne(1, 9)).synonym("compression.gzip.level"),
    Key::new("compression.lz4.level", Kind::Int, Some("9"), "The level at which the broker recompresses batches for compression.type=lz4. As in Kafka, 9 selects the fast compressor, and any other level the slower high-compression one. Levels above 12 act like 12.").check(Check::Range(1, 17)).synonym("compression.lz4.level"),
    Key::new("compression.type", Kind::String, Some("producer"), "The codec in which batches are stored. producer keeps them as they arrive; any other value recompresses batches that arrive in a different codec.").check(Check::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])).synonym("compression.type"),
    Key::new("compression.zstd.level", Kind::Int, Some("3"), "The level at which the broker recompresses batches for compression.type=zstd. 0 stands for 3, and negative levels are faster.").check(Check::Range(-131_072, 22)).synonym("compression.zstd.level"),
    Key::new("delete.retention.ms", Kind::Long, Some("86400000"), "How long a tombstone is kept after compaction first sees it.").check(Check::Min(0)).synonym("log.cleaner.delete.retention.ms"),
    Key::new("durability", Kind::String, Some("disk"), "What an acknowledgement guarantees. disk: the records are on stable storage and survive a power loss. os: they are in the page cache and survive a crash of the process. memory: they can be lost until they are flushed, which happens within a bounded time.").check(Check::OneOf(&["disk", "os", "memory"])).synonym("durability"),
    Key::new("errors.deadletterqueue.group.enable", Kind::Boolean, Some("false"), "Whether share groups may use this topic for their dead letters."),
    Key::new("file.delete.delay.ms", Kind::Long, Some("60000"), "How long the files of a deleted segment stay on disk. On a full disk, at most five seconds.").check(Check::Min(0)).synonym("log.segment.delete.delay.ms"),
    Key::new("flush.messages", Kind::Long, Some("9223372036854775807"), "Any value below the default implies durability=disk: records are on stable storage before they are acknowledged.").check(Check::Min(0)).synonym("log.flush.interval.messages"),
    Key::new("flush.ms", Kind::Long, Some("9223372036854775807"), "Any value below the default implies durability=disk: records are on stable storage before they are acknowledged.").check(Check::Min(0)).synonym("log.flush.interval.ms"),
    Key::new("follower.replication.throttled.replicas", Kind::List, Some(""), "In a cluster: the followers that follower.replication.throttled.rate throttles while they are out of sync, as * or a list of PARTITION:BROKER.").check(Check::ThrottledReplicas),
    Key::new("index.interval.bytes", Kind::Int, Some("4096"), "Bytes of log between two entries of the offset index.").check(Check::Min(0)).synonym("log.index.interval.bytes"),
    Key::new("leader.replication.throttled.replicas", Kind::List, Some(""), "In a cluster: the leaders that throttle out-of-sync followers to leader.replication.throttled.rate, as * or a list of PARTITION:BROKER.").check(Check::ThrottledReplicas),
    Key::new("max.compaction.lag.ms", Kind::Long, Some("9223372036854775807"), "The maximum time that a record stays ineligible for compaction. The first append after that time rolls its segment.").check(Check::Min(1)).synonym("log.cleaner.max.compaction.lag.ms"),
    Key::new("max.decompressed.message.bytes", Kind::Int, Some("2147483639"), "The maximum size of one record in a compressed batch from a producer, after decompression. A value below the default applies even with compression.validation.enable=false.").check(Check::Range(1, RECORD_BYTES_MAX)).synonym("max.decompressed.message.bytes"),
    Key::new("max.message.bytes", Kind::Int, Some("1048588"), "The maximum size of a record batch, after compression.").check(Check::Min(0)).lowered_to(BATCH_BYTES_MAX).synonym("message.max.bytes"),
    Key::new("message.downconversion.enable", Kind::Boolean, Some("true"), "Whether records are down-converted for clients older than Kafka 0.11. If false, such clients get UNSUPPORTED_VERSION.").synonym("log.message.downconversion.enable"),
    Key::new("message.format.version", Kind::String, Some("3.0-IV1"), "No effect: records are stored in format 2.").check(Check::KafkaVersion).synonym("log.message.format.version"),
    Key::new("message.timestamp.after.max.ms", Kind::Long, Some("3600000"), "How far a record's timestamp may be ahead of the broker's clock. A record from the far future would stop retention. If this is not set and message.timestamp.difference.max.ms is, that applies instead. Ignored with LogAppendTime.").check(Check::Min(0)).synonym("log.message.timestamp.after.max.ms"),
    Key::new("message.timestamp.before.max.ms", Kind::Long, Some("9223372036854775807"), "How far a record's timestamp may be behind the broker's clock. With the default, message.timestamp.difference.max.ms applies. Ignored with LogAppendTime.").check(Check::Min(0)).synonym("log.message.timestamp.before.max.ms"),
    Key::new("message.timestamp.difference.max.ms", Kind::Long, Some("9223372036854775807"), "The maximum difference between a record's timestamp and the broker's clock, in each direction that has no limit of its own. Ignored with LogAppendTime.").check(Check::Min(0)).synonym("log.message.timestamp.difference.max.ms"),
    Key::new("message.timestamp.type", Kind::String, Some("CreateTime"), "The source of a record's timestamp: the producer (CreateTime) or the broker (LogAppendTime).").check(Check::OneOf(&["CreateTime", "LogAppendTime"])).synonym("log.message.timestamp.type"),
    Key::new("min.cleanable.dirty.ratio", Kind::Double, Some("0.5"), "A log is compacted when more than this fraction of its bytes has been written since the last compaction.").check(Check::Fraction(0.0, 1.0)).synonym("log.cleaner.min.cleanable.ratio"),
    Key::new("min.compaction.lag.ms", Kind::Long, Some("0"), "The minimum age of a record before it can be compacted.").check(Check::Min(0)).synonym("log.cleaner.min.compaction.lag.ms"),
    Key::new("min.insync.replicas", Kind::Int, Some("1"), "The minimum size of the ISR for a write with acks=all; with a smaller ISR the write is rejected. Unless it is set here or for the broker, it is 2 for a partition with three or more replicas, in a cluster on etcd or ZooKeeper that has no Kafka broker. A standalone broker has one replica, so with a value above 1 it rejects all those writes. A KRaft node lowers the minimum to the replication factor.").check(Check::Min(1)).synonym("min.insync.replicas"),
    Key::new("preallocate", Kind::Boolean, Some("false"), "Whether the full size of a segment is allocated when it is created, if the disk has room.").synonym("log.preallocate"),
    Key::new("retention.bytes", Kind::Long, Some("-1"), "The size of a partition above which its oldest segments are deleted. -1 disables the limit.").synonym("log.retention.bytes"),
    Key::new("retention.ms", Kind::Long, Some("604800000"), "The age at which segments are deleted. -1 disables the limit.").check(Check::Min(-1)).synonym("log.retention.ms"),
    Key::new("segment.bytes", Kind::Int, Some("1073741824"), "The size at which a new segment is rolled.").check(Check::Min(14)).synonym("log.segment.bytes"),
    Key::new("segment.index.bytes", Kind::Int, Some("10485760"), "The maximum size of a segment's index. A full index rolls the segment.").check(Check::Min(0)).synonym("log.index.size.max.bytes"),
    Key::new("segment.jitter.ms", Kind::Long, Some("0"), "Random reduction of segment.ms, so that not all partitions roll at once.").check(Check::Min(0)).synonym("log.roll.jitter.ms"),
    Key::new("segment.ms", Kind::Long, Some("604800000"), "The age at which a segment is rolled even if it is not full.").check(Check::Min(1)).synonym("log.roll.ms"),
    Key::new("unclean.leader.election.enable", Kind::Boolean, Some("false"), "In a cluster: whether an out-of-sync replica may become leader when no in-sync replica is available. This can lose records.").synonym("unclean.leader.election.enable"),
];

/// The keys of tiered storage and for tests. Kafka 3.2.0 shows them only where they are set.
#[rustfmt::skip]
pub(crate) static HIDDEN_TOPIC_KEYS: &[Key] = &[
    Key::new("internal.segment.bytes", Kind::Int, None, "For tests: overrides segment.bytes.").raised_to(SEGMENT_BYTES_MIN),
    Key::new("local.retention.bytes", Kind::Long, Some("-2"), "In a tiered topic: the size of a partition on disk above which its oldest uploaded segments leave the disk. -1 disables the limit, and -2 stands for retention.bytes.").check(Check::Min(-2)).synonym("log.local.retention.bytes"),
    Key::new("local.retention.ms", Kind::Long, Some("-2"), "In a tiered topic: the age at which uploaded segments leave the disk. -1 disables the limit, and -2 stands for retention.ms.").check(Check::Min(-2)).synonym("log.local.retention.ms"),
    Key::new("remote.copy.lag.bytes", Kind::Long, Some("-1"), "In a tiered topic: a closed segment is uploaded once this many bytes follow it, or remote.copy.lag.ms is reached. -1 stands for local.retention.bytes.").check(Check::Min(-1)).synonym("log.remote.copy.lag.bytes"),
    Key::new("remote.copy.lag.ms", Kind::Long, Some("0"), "In a tiered topic: a closed segment is uploaded once its latest record has this age, or remote.copy.lag.bytes is reached. -1 stands for local.retention.ms.").check(Check::Min(-1)).synonym("log.remote.copy.lag.ms"),
    Key::new("remote.log.copy.disable", Kind::Boolean, Some("false"), "In a tiered topic: stops uploads. Remote segments stay readable, and the total retention also applies to the disk."),
    Key::new("remote.log.delete.on.disable", Kind::Boolean, Some("false"), "Must be true when remote.storage.enable is turned off, which deletes the topic's remote segments."),
    Key::new("remote.storage.enable", Kind::Boolean, Some("false"), "Whether closed segments are uploaded to the broker's store. retention.ms and retention.bytes then cover both tiers. Compacted and internal topics cannot be tiered."),
];

/// The keys that Kafka added after 3.2.0.
const LATER_KEYS: &[&str] = &[
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "errors.deadletterqueue.group.enable",
    "internal.segment.bytes",
    "max.decompressed.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
];

/// Whether `name` is a topic key that Kafka 3.2.0 lacks, or the broker key that holds the default of such a key.
pub(crate) fn is_later(name: &str) -> bool {
    LATER_KEYS.contains(&name.strip_prefix("log.").unwrap_or(name))
}

/// The definition of the topic key `name`.
pub(crate) fn find(name: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS).find(|key| key.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every topic config of Kafka 3.2.0 (`TopicConfig`, `LogConfig`), with those that it hides.
    const KAFKA_TOPIC_KEYS: &[&str] = &[
        "cleanup.policy",
        "compression.type",
        "delete.retention.ms",
        "file.delete.delay.ms",
        "flush.messages",
        "flush.ms",
        "follower.replication.throttled.replicas",
        "index.interval.bytes",
        "leader.replication.throttled.replicas",
        "local.retention.bytes",
        "local.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.downconversion.enable",
        "message.format.version",
        "message.timestamp.difference.max.ms",
        "message.timestamp.type",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
        "min.insync.replicas",
        "preallocate",
        "remote.storage.enable",
        "retention.bytes",
        "retention.ms",
        "segment.bytes",
        "segment.index.bytes",
        "segment.jitter.ms",
        "segment.ms",
        "unclean.leader.election.enable",
    ];

    #[test]
    fn the_topic_keys_are_kafkas_plus_durability() {
        let mut known: Vec<_> = TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS).map(|key| key.name).collect();
        known.sort_unstable();
        let mut expected = KAFKA_TOPIC_KEYS.to_vec();
        expected.push("durability");
        expected.extend(LATER_KEYS);
        expected.sort_unstable();
        assert_eq!(known, expected);
    }

    #[test]
    fn keys_without_effect_are_listed_in_the_docs() {
        let docs = include_str!("../../../../docs/kafka.md");
        for key in TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS).filter(|key| !key.has_effect()) {
            assert!(docs.contains(&format!("`{}`", key.name)), "{}", key.name);
        }
    }
}
