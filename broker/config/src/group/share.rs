//! The broker's settings of share groups (KIP-932) and of the share coordinator.

use std::time::Duration;

use thalweg_protocol::batch::Codec;

use super::bounded::{Bounded, MembershipConfig, Order, require};
use crate::error::ConfigError;
use crate::reader::Reader;

/// Settings of share groups. The assignor is always `simple`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.enable`. The feature levels in the metadata image decide whether share groups are on.
    pub enabled: bool,
    /// `group.share.max.size`.
    pub size_max: usize,
    /// `group.share.max.share.sessions`: per broker.
    pub sessions_max: usize,
    /// `group.share.initialize.retry.interval.ms`.
    pub initialize_retry_interval: Duration,
    /// `errors.deadletterqueue.auto.create.topics.enable`; dynamic.
    pub dead_letter_auto_create: bool,
    /// `errors.deadletterqueue.topic.name.prefix`; dynamic. Empty allows any name.
    pub dead_letter_topic_prefix: String,
    pub membership: MembershipConfig,
    pub lock_duration_ms: Bounded,
    pub delivery_count_limit: Bounded,
    pub record_locks_max: Bounded,
}

impl Default for ShareGroupConfig {
    fn default() -> ShareGroupConfig {
        super::defaults(resolve)
    }
}

/// Settings of the share coordinator and of `__share_group_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    /// `share.coordinator.state.topic.compression.codec`.
    pub topic_codec: Codec,
    /// `share.coordinator.state.topic.num.partitions`.
    pub topic_partitions: i32,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub topic_segment_bytes: i32,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval: Duration,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval: Duration,
}

impl Default for ShareCoordinatorConfig {
    fn default() -> ShareCoordinatorConfig {
        super::defaults(resolve_coordinator)
    }
}

pub(super) fn resolve(reader: &Reader<'_>) -> Result<ShareGroupConfig, ConfigError> {
    require(reader, "group.share.max.share.sessions", Order::AtLeast, "group.share.max.size")?;
    Ok(ShareGroupConfig {
        enabled: reader.flag("group.share.enable")?,
        size_max: reader.size("group.share.max.size")?,
        sessions_max: reader.size("group.share.max.share.sessions")?,
        initialize_retry_interval: reader.millis("group.share.initialize.retry.interval.ms")?,
        dead_letter_auto_create: reader.flag("errors.deadletterqueue.auto.create.topics.enable")?,
        dead_letter_topic_prefix: reader
            .text("errors.deadletterqueue.topic.name.prefix")?
            .unwrap_or_default(),
        membership: MembershipConfig::resolve(reader, "share")?,
        lock_duration_ms: Bounded::resolve(reader, "share", "record.lock.duration.ms")?,
        delivery_count_limit: Bounded::resolve_widening(reader, "share", "delivery.count.limit")?,
        record_locks_max: Bounded::resolve_widening(reader, "share", "partition.max.record.locks")?,
    })
}

pub(crate) fn resolve_coordinator(reader: &Reader<'_>) -> Result<ShareCoordinatorConfig, ConfigError> {
    Ok(ShareCoordinatorConfig {
        topic_codec: super::codec(reader, "share.coordinator.state.topic.compression.codec")?,
        topic_partitions: reader.int("share.coordinator.state.topic.num.partitions")?,
        topic_segment_bytes: reader.int("share.coordinator.state.topic.segment.bytes")?,
        updates_per_snapshot: reader
            .int("share.coordinator.snapshot.update.records.per.snapshot")?
            .unsigned_abs(),
        write_timeout: reader.millis("share.coordinator.write.timeout.ms")?,
        prune_interval: reader.millis("share.coordinator.state.topic.prune.interval.ms")?,
        cold_snapshot_interval: reader.millis("share.coordinator.cold.partition.snapshot.interval.ms")?,
    })
}
