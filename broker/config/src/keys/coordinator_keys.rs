//! The keys of `server.properties` for consumer groups of KIP-848 and for share groups, which Kafka 3.2.0 lacks.
//!
//! Names, types, defaults and bounds are those of Apache Kafka 4.4.0, which no longer has `group.share.enable`.

use crate::keys::key::{Check, Key, Kind, SEGMENT_BYTES_MIN};
use crate::keys::unsupported_keys::{PURGATORY, THREADS};

const fn int(name: &'static str, default: &'static str, check: Check, doc: &'static str) -> Key {
    Key::new(name, Kind::Int, Some(default), doc).check(check)
}

const fn without_effect(name: &'static str, default: &'static str, min: i64, doc: &'static str) -> Key {
    int(name, default, Check::Min(min), doc)
}

/// The supported keys, sorted by name.
#[rustfmt::skip]
pub(crate) static COORDINATOR_KEYS: &[Key] = &[
    Key::new("errors.deadletterqueue.auto.create.topics.enable", Kind::Boolean, Some("false"), "Whether a share group's dead-letter topic is created if it does not exist."),
    Key::new("errors.deadletterqueue.topic.name.prefix", Kind::String, Some("dlq."), "The prefix that the name of a dead-letter topic must have. If empty, any name is allowed."),
    int("group.consumer.assignment.interval.ms", "1000", Check::Min(0), "Default of the group's consumer.assignment.interval.ms."),
    Key::new("group.consumer.assignors", Kind::List, Some("uniform,range"), "The assignors that members may choose from: uniform and range. The first is the default. Other Java classes than these two of Kafka are skipped with a warning."),
    int("group.consumer.heartbeat.interval.ms", "5000", Check::Min(1), "Default of the group's consumer.heartbeat.interval.ms."),
    int("group.consumer.max.assignment.interval.ms", "15000", Check::Min(0), "The maximum of consumer.assignment.interval.ms."),
    int("group.consumer.max.heartbeat.interval.ms", "15000", Check::Min(1), "The maximum of consumer.heartbeat.interval.ms."),
    int("group.consumer.max.session.timeout.ms", "60000", Check::Min(1), "The maximum of consumer.session.timeout.ms."),
    int("group.consumer.max.size", "2147483647", Check::Min(1), "The maximum number of members in a group with the consumer protocol."),
    Key::new("group.consumer.migration.policy", Kind::String, Some("bidirectional"), "In which direction a group with members may be converted: upgrade is from the classic to the consumer protocol, and downgrade is back. An empty group can always change its protocol.").check(Check::OneOfAnyCase(&["bidirectional", "upgrade", "downgrade", "disabled"])),
    int("group.consumer.min.assignment.interval.ms", "0", Check::Min(0), "The minimum of consumer.assignment.interval.ms."),
    int("group.consumer.min.heartbeat.interval.ms", "5000", Check::Min(1), "The minimum of consumer.heartbeat.interval.ms."),
    int("group.consumer.min.session.timeout.ms", "45000", Check::Min(1), "The minimum of consumer.session.timeout.ms."),
    int("group.consumer.regex.refresh.interval.ms", "600000", Check::Min(10_000), "How often subscriptions by regular expression are resolved again, even if no topic was created or deleted."),
    int("group.consumer.session.timeout.ms", "45000", Check::Min(1), "Default of the group's consumer.session.timeout.ms."),
    Key::new("group.coordinator.rebalance.protocols", Kind::List, Some("classic,consumer,streams"), "The group protocols that this broker offers. classic is required, and a list without consumer disables the consumer protocol (KIP-848). share and streams have no effect: see group.share.enable, and there are no streams groups.").check(Check::EachOneOf(&["consumer", "classic", "share", "streams"])),
    int("group.share.assignment.interval.ms", "1000", Check::Min(0), "Default of the group's share.assignment.interval.ms."),
    int("group.share.delivery.count.limit", "5", Check::Range(2, 10), "Default of the group's share.delivery.count.limit."),
    Key::new("group.share.enable", Kind::Boolean, Some("true"), "Whether this broker offers share groups (KIP-932)."),
    int("group.share.heartbeat.interval.ms", "5000", Check::Min(1), "Default of the group's share.heartbeat.interval.ms."),
    int("group.share.initialize.retry.interval.ms", "30000", Check::Min(1), "How long the group coordinator waits before it tries again to initialize the state of a share partition."),
    int("group.share.max.assignment.interval.ms", "15000", Check::Min(0), "The maximum of share.assignment.interval.ms."),
    int("group.share.max.delivery.count.limit", "10", Check::Range(5, 25), "The maximum of share.delivery.count.limit."),
    int("group.share.max.heartbeat.interval.ms", "15000", Check::Min(1), "The maximum of share.heartbeat.interval.ms."),
    int("group.share.max.partition.max.record.locks", "4000", Check::Range(2000, 10_000), "The maximum of share.partition.max.record.locks. If it is not set, it is at least group.share.partition.max.record.locks."),
    int("group.share.max.record.lock.duration.ms", "60000", Check::Range(30_000, 3_600_000), "The maximum of share.record.lock.duration.ms."),
    int("group.share.max.session.timeout.ms", "60000", Check::Min(1), "The maximum of share.session.timeout.ms."),
    int("group.share.max.share.sessions", "2000", Check::Min(1), "The maximum number of share sessions on this broker. It must be at least group.share.max.size."),
    int("group.share.max.size", "200", Check::Range(1, 1000), "The maximum number of members in a share group."),
    int("group.share.min.assignment.interval.ms", "0", Check::Min(0), "The minimum of share.assignment.interval.ms."),
    int("group.share.min.delivery.count.limit", "2", Check::Range(2, 5), "The minimum of share.delivery.count.limit."),
    int("group.share.min.heartbeat.interval.ms", "5000", Check::Min(1), "The minimum of share.heartbeat.interval.ms."),
    int("group.share.min.partition.max.record.locks", "100", Check::Range(100, 2000), "The minimum of share.partition.max.record.locks."),
    int("group.share.min.record.lock.duration.ms", "15000", Check::Range(1000, 30_000), "The minimum of share.record.lock.duration.ms."),
    int("group.share.min.session.timeout.ms", "45000", Check::Min(1), "The minimum of share.session.timeout.ms."),
    int("group.share.partition.max.record.locks", "2000", Check::Range(100, 10_000), "Default of the group's share.partition.max.record.locks."),
    int("group.share.record.lock.duration.ms", "30000", Check::Range(1000, 3_600_000), "Default of the group's share.record.lock.duration.ms."),
    int("group.share.session.timeout.ms", "45000", Check::Min(1), "Default of the group's share.session.timeout.ms."),
    int("group.streams.session.timeout.ms", "45000", Check::Min(1), "Default of the group's streams.session.timeout.ms."),
    int("share.coordinator.cold.partition.snapshot.interval.ms", "300000", Check::Min(1), "How often the state of idle share partitions is written again, so that older records of __share_group_state can be deleted."),
    int("share.coordinator.snapshot.update.records.per.snapshot", "500", Check::Range(0, 500), "The number of updates of a share partition's state between two snapshots."),
    int("share.coordinator.state.topic.compression.codec", "0", Check::Range(0, 4), "The codec of the batches in __share_group_state, numbered as for offsets.topic.compression.codec."),
    Key::new("share.coordinator.state.topic.min.isr", Kind::Short, Some("2"), "In a cluster: the min.insync.replicas with which __share_group_state is created. If unset, 2 with three replicas and 1 with fewer.").check(Check::Min(1)),
    int("share.coordinator.state.topic.num.partitions", "50", Check::Min(1), "The number of partitions with which __share_group_state is created."),
    int("share.coordinator.state.topic.prune.interval.ms", "300000", Check::Min(1), "How often the records of __share_group_state that snapshots have replaced are deleted."),
    Key::new("share.coordinator.state.topic.replication.factor", Kind::Short, Some("3"), "The replication factor of __share_group_state in a cluster. If unset, 3; with ZooKeeper or etcd, at most the number of brokers. A standalone broker always uses 1.").check(Check::Min(1)),
    int("share.coordinator.state.topic.segment.bytes", "104857600", Check::Min(1), "The segment size with which __share_group_state is created.").raised_to(SEGMENT_BYTES_MIN),
    int("share.coordinator.write.timeout.ms", "5000", Check::Min(1), "How long the share coordinator waits for the replicas of __share_group_state to store a write."),
];

const LINGER: &str = "No effect: a coordinator's records that arrive during one write form the next batch.";
const BUFFERS: &str = "No effect: coordinators size their own buffers.";
const CLASSES: &str =
    "No effect: share groups use the built-in assignor simple, persister and dead-letter queue.";
pub(super) const OFFLOAD: &str = "No effect: the coordinator's shard computes assignments.";
pub(super) const STREAMS: &str =
    "No effect: there are no streams groups (KIP-1071). Kafka Streams works with group.protocol=classic.";

/// The keys without effect, sorted by name. `doc` says what happens instead.
#[rustfmt::skip]
pub(crate) static UNSUPPORTED_COORDINATOR_KEYS: &[Key] = &[
    Key::new("group.consumer.assignor.offload.enable", Kind::Boolean, Some("true"), OFFLOAD),
    without_effect("group.coordinator.append.linger.ms", "-1", -1, LINGER),
    without_effect("group.coordinator.background.threads", "2", 1, THREADS),
    without_effect("group.coordinator.cached.buffer.max.bytes", "1048588", 524_288, BUFFERS),
    without_effect("group.coordinator.threads", "4", 1, THREADS),
    Key::new("group.share.assignor.offload.enable", Kind::Boolean, Some("true"), OFFLOAD),
    Key::new("group.share.assignors", Kind::List, Some("simple"), CLASSES),
    Key::new("group.share.dlq.manager.class.name", Kind::String, Some("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"), CLASSES),
    Key::new("group.share.persister.class.name", Kind::String, Some("org.apache.kafka.server.share.persister.DefaultStatePersister"), CLASSES),
    Key::new("group.streams.acceptable.recovery.lag", Kind::Long, Some("10000"), STREAMS).check(Check::Min(0)),
    without_effect("group.streams.assignment.interval.ms", "1000", 0, STREAMS),
    Key::new("group.streams.assignor.offload.enable", Kind::Boolean, Some("true"), STREAMS),
    Key::new("group.streams.assignors", Kind::List, Some("sticky"), STREAMS),
    without_effect("group.streams.heartbeat.interval.ms", "5000", 1, STREAMS),
    without_effect("group.streams.initial.rebalance.delay.ms", "3000", 0, STREAMS),
    without_effect("group.streams.max.assignment.interval.ms", "15000", 0, STREAMS),
    without_effect("group.streams.max.heartbeat.interval.ms", "15000", 1, STREAMS),
    without_effect("group.streams.max.session.timeout.ms", "60000", 1, STREAMS),
    without_effect("group.streams.max.size", "2147483647", 1, STREAMS),
    without_effect("group.streams.max.standby.replicas", "2", 0, STREAMS),
    without_effect("group.streams.max.warmup.replicas", "20", 0, STREAMS),
    without_effect("group.streams.min.assignment.interval.ms", "0", 0, STREAMS),
    without_effect("group.streams.min.heartbeat.interval.ms", "5000", 1, STREAMS),
    without_effect("group.streams.min.session.timeout.ms", "45000", 1, STREAMS),
    without_effect("group.streams.min.task.offset.interval.ms", "15000", 1, STREAMS),
    without_effect("group.streams.num.standby.replicas", "0", 0, STREAMS),
    without_effect("group.streams.num.warmup.replicas", "2", 0, STREAMS),
    Key::new("group.streams.rack.aware.assignment.tags", Kind::List, Some(""), STREAMS),
    without_effect("group.streams.task.offset.interval.ms", "60000", 1, STREAMS),
    Key::new("group.streams.topology.description.plugin.class", Kind::Class, None, STREAMS),
    without_effect("share.coordinator.append.linger.ms", "-1", -1, LINGER),
    without_effect("share.coordinator.cached.buffer.max.bytes", "1048588", 524_288, BUFFERS),
    without_effect("share.coordinator.load.buffer.size", "5242880", 1, BUFFERS),
    without_effect("share.coordinator.threads", "1", 1, THREADS),
    Key::new("share.fetch.purgatory.purge.interval.requests", Kind::Int, Some("1000"), PURGATORY),
];
