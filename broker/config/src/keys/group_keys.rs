//! The group configuration keys of Apache Kafka 4.4.0. The broker's settings bound some of them further.

use crate::keys::coordinator_keys::{OFFLOAD, STREAMS};
use crate::keys::key::{Check, Key, Kind};

const fn int(name: &'static str, default: &'static str, min: i64, doc: &'static str) -> Key {
    Key::new(name, Kind::Int, Some(default), doc).check(Check::Min(min))
}

/// The group keys, sorted by name.
#[rustfmt::skip]
pub(crate) static GROUP_KEYS: &[Key] = &[
    int("consumer.assignment.interval.ms", "1000", 0, "The minimum time between two computations of a consumer group's assignment.").synonym("group.consumer.assignment.interval.ms"),
    int("consumer.heartbeat.interval.ms", "5000", 1, "How often the members of a consumer group send a heartbeat.").synonym("group.consumer.heartbeat.interval.ms"),
    int("consumer.session.timeout.ms", "45000", 1, "How long a member stays in a consumer group without a heartbeat.").synonym("group.consumer.session.timeout.ms"),
    Key::new("errors.deadletterqueue.copy.record.enable", Kind::Boolean, Some("false"), "Whether a dead letter has the key and value of its record, or only headers that identify it."),
    Key::new("errors.deadletterqueue.topic.name", Kind::String, Some(""), "The topic for records that a share group has rejected or delivered too often. It needs errors.deadletterqueue.group.enable=true. If empty, there is none."),
    int("share.assignment.interval.ms", "1000", 0, "The minimum time between two computations of a share group's assignment.").synonym("group.share.assignment.interval.ms"),
    Key::new("share.auto.offset.reset", Kind::String, Some("latest"), "Where a share group starts in a partition that is new to it: latest, earliest, or by_duration:PT1H for the records of the last hour (any ISO 8601 duration).").check(Check::OffsetReset),
    int("share.delivery.count.limit", "5", 2, "How often a record is delivered at most.").synonym("group.share.delivery.count.limit"),
    int("share.heartbeat.interval.ms", "5000", 1, "How often the members of a share group send a heartbeat.").synonym("group.share.heartbeat.interval.ms"),
    Key::new("share.isolation.level", Kind::String, Some("read_uncommitted"), "Whether a share group also gets the records of open and aborted transactions (read_uncommitted).").check(Check::OneOf(&["read_committed", "read_uncommitted"])),
    int("share.partition.max.record.locks", "2000", 100, "The maximum number of records of one partition that are in flight in a share group.").synonym("group.share.partition.max.record.locks"),
    int("share.record.lock.duration.ms", "30000", 1000, "How long a member holds a record before it is delivered again.").synonym("group.share.record.lock.duration.ms"),
    Key::new("share.renew.acknowledge.enable", Kind::Boolean, Some("true"), "Whether a member may renew the lock of a record."),
    int("share.session.timeout.ms", "45000", 1, "How long a member stays in a share group without a heartbeat.").synonym("group.share.session.timeout.ms"),
    int("streams.assignment.interval.ms", "1000", 0, STREAMS).synonym("group.streams.assignment.interval.ms"),
    Key::new("streams.assignor.name", Kind::String, None, STREAMS).synonym("group.streams.assignors"),
    int("streams.heartbeat.interval.ms", "5000", 1, STREAMS).synonym("group.streams.heartbeat.interval.ms"),
    int("streams.initial.rebalance.delay.ms", "3000", 0, STREAMS).synonym("group.streams.initial.rebalance.delay.ms"),
    int("streams.num.standby.replicas", "0", 0, STREAMS).synonym("group.streams.num.standby.replicas"),
    Key::new("streams.rack.aware.assignment.tags", Kind::List, Some(""), STREAMS).synonym("group.streams.rack.aware.assignment.tags"),
    int("streams.session.timeout.ms", "45000", 1, "How long the stored members of a streams group, which is not served, keep it from being deleted or joined with the classic protocol.").synonym("group.streams.session.timeout.ms"),
];

/// Keys that Kafka accepts, and shows only where they are set for the group or the broker.
#[rustfmt::skip]
pub(crate) static HIDDEN_GROUP_KEYS: &[Key] = &[
    Key::new("consumer.assignor.offload.enable", Kind::Boolean, Some("true"), OFFLOAD).synonym("group.consumer.assignor.offload.enable"),
    Key::new("share.assignor.offload.enable", Kind::Boolean, Some("true"), OFFLOAD).synonym("group.share.assignor.offload.enable"),
    Key::new("streams.acceptable.recovery.lag", Kind::Long, Some("10000"), STREAMS).check(Check::Min(0)).synonym("group.streams.acceptable.recovery.lag"),
    Key::new("streams.assignor.offload.enable", Kind::Boolean, Some("true"), STREAMS).synonym("group.streams.assignor.offload.enable"),
    int("streams.num.warmup.replicas", "2", 0, STREAMS).synonym("group.streams.num.warmup.replicas"),
    int("streams.task.offset.interval.ms", "60000", 1, STREAMS).synonym("group.streams.task.offset.interval.ms"),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Key> {
    GROUP_KEYS.iter().chain(HIDDEN_GROUP_KEYS)
}

/// The definition of the group key `name`.
pub(crate) fn find(name: &str) -> Option<&'static Key> {
    all().find(|key| key.name == name)
}
