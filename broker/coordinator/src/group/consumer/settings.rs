//! The settings and limits that apply to one consumer group during one event.

use std::time::Duration;

use thalweg_config::MigrationPolicy;
use thalweg_metadata::MetadataImage;

use crate::bounds::{GROUP_MEMBER_BYTES_MAX, GROUP_MEMBERS_MAX};
use crate::group::assignor::Assignor;

/// The settings and limits of one consumer group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The minimum time between two target assignments.
    pub assignment_interval: Duration,
    pub regex_refresh_interval: Duration,
    /// The assignor of a group whose members name none.
    pub default_assignor: Assignor,
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.max.size`, capped by the broker's own limit.
    pub members_max: usize,
    /// `group.max.size`. A larger group is not converted to a classic one.
    pub classic_members_max: usize,
    /// The memory limit for all members together.
    pub member_bytes_max: usize,
    /// The most bytes that one batch of the offsets topic can hold.
    pub record_set_bytes_max: usize,
}

impl Settings {
    pub(crate) fn of(image: &MetadataImage, group: &str, record_set_bytes_max: usize) -> Settings {
        let groups = &image.config.groups;
        let own = image.group_settings(group).consumer;
        let first = groups.consumer.assignors.first().and_then(|assignor| Assignor::named(assignor.name()));
        Settings {
            session_timeout: own.session_timeout,
            heartbeat_interval: own.heartbeat_interval,
            assignment_interval: own.assignment_interval,
            regex_refresh_interval: groups.consumer.regex_refresh_interval,
            default_assignor: first.unwrap_or(Assignor::Uniform),
            migration_policy: groups.consumer.migration_policy,
            members_max: groups.consumer.size_max.min(GROUP_MEMBERS_MAX),
            classic_members_max: groups.size_max,
            member_bytes_max: GROUP_MEMBER_BYTES_MAX,
            record_set_bytes_max,
        }
    }
}
