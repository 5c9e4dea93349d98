//! Settings of groups and of `__consumer_offsets`: the broker's, and those of a single group.

mod bounded;
pub(crate) mod consumer;
mod settings;
pub(crate) mod share;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use bounded::{Bounded, MembershipConfig};
pub use consumer::{ConsumerAssignor, ConsumerGroupConfig, MigrationPolicy};
pub use settings::{ConsumerGroupSettings, GroupOverrides, GroupSettings, ShareGroupSettings};
pub use share::{ShareCoordinatorConfig, ShareGroupConfig};
use thalweg_protocol::batch::Codec;

use crate::error::ConfigError;
use crate::properties::Properties;
use crate::reader::Reader;

/// The broker's group settings. The first four fields are for groups with the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// `group.max.size`.
    pub size_max: usize,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `offsets.topic.compression.codec`.
    pub topic_codec: Codec,
    /// `offsets.topic.num.partitions`.
    pub topic_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub topic_segment_bytes: i32,
    /// `group.streams.session.timeout.ms`.
    pub streams_session_timeout: Duration,
    pub consumer: ConsumerGroupConfig,
    pub share: ShareGroupConfig,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<GroupConfig, ConfigError> {
    Ok(GroupConfig {
        session_timeout_min_ms: reader.int("group.min.session.timeout.ms")?,
        session_timeout_max_ms: reader.int("group.max.session.timeout.ms")?,
        size_max: reader.size("group.max.size")?,
        initial_rebalance_delay: reader.millis("group.initial.rebalance.delay.ms")?,
        offset_metadata_max: reader.size("offset.metadata.max.bytes")?,
        offsets_retention: Duration::from_secs(60 * reader.unsigned("offsets.retention.minutes")?),
        retention_check_interval: reader.millis("offsets.retention.check.interval.ms")?,
        topic_codec: codec(reader, "offsets.topic.compression.codec")?,
        topic_partitions: reader.int("offsets.topic.num.partitions")?,
        topic_replication_factor: i16::try_from(reader.number("offsets.topic.replication.factor")?)
            .unwrap_or(i16::MAX),
        topic_segment_bytes: reader.int("offsets.topic.segment.bytes")?,
        streams_session_timeout: reader.millis("group.streams.session.timeout.ms")?,
        consumer: consumer::resolve(reader)?,
        share: share::resolve(reader)?,
    })
}

/// The codec whose id is the value of the key `name`, which is checked to be an assigned one.
fn codec(reader: &Reader<'_>, name: &str) -> Result<Codec, ConfigError> {
    Ok(i16::try_from(reader.int(name)?).ok().and_then(Codec::from_attributes).unwrap_or(Codec::None))
}

/// The result of `resolve` for an empty configuration file.
fn defaults<T>(resolve: fn(&Reader<'_>) -> Result<T, ConfigError>) -> T {
    let resolved = resolve(&Reader::new(&Properties::default()));
    resolved.unwrap_or_else(|error| unreachable!("the defaults are valid: {error}"))
}
