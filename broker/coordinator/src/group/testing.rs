//! Access to the internals of a group coordinator, for tests that run a whole broker. The group must be on the given shard.

use std::rc::Rc;

use uuid::Uuid;

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::GroupError;
use super::slot::Group;
use super::topics::{TopicInfo, Topics};
use super::{classic, consumer};
pub use crate::bounds::{GROUPS_RESPONSE_BYTES_MAX, LOAD_BACKOFF_MAX};
use crate::offset::{Commit, Offsets};
use crate::runtime::LoadState;
use thalweg_engine_core::log::Log;

/// The number of groups on the shard.
pub fn group_count(groups: &GroupCoordinator) -> usize {
    groups.state.count.get()
}

/// The bytes that the shard has charged for its groups and their offsets.
pub fn offset_bytes(groups: &GroupCoordinator) -> usize {
    groups.state.offset_bytes.get()
}

/// The log that stores `group`.
///
/// # Errors
/// If its partition is not loaded.
pub fn log_of(groups: &Rc<GroupCoordinator>, group: &str) -> Result<Rc<Log>, GroupError> {
    Ok(Rc::clone(&partition(groups, group)?.log))
}

/// Marks the partition of `group` as one that failed to load.
///
/// # Errors
/// If that partition is not loaded.
pub fn fail_partition(groups: &Rc<GroupCoordinator>, group: &str) -> Result<(), GroupError> {
    partition(groups, group)?.load_state.set(LoadState::Failed);
    Ok(())
}

/// Creates a group with one offset in memory, bypassing the log and all limits.
///
/// # Errors
/// If its partition is not loaded.
pub fn insert_group(
    groups: &Rc<GroupCoordinator>,
    group: &str,
    (topic, index, committed): Commit,
) -> Result<(), GroupError> {
    let (partition, mut offsets) = (partition(groups, group)?, Offsets::default());
    offsets.load(&topic, index, committed);
    groups.insert(&partition, group, Group::Classic(classic::Group::new(groups.limits())), offsets);
    Ok(())
}

fn partition(groups: &Rc<GroupCoordinator>, group: &str) -> Result<Rc<GroupPartition>, GroupError> {
    Ok(groups.partition(groups.locate_group(group)?)?)
}

/// Runs the decoders of what classic members embed in their requests to a consumer group.
///
/// # Panics
/// If a decoder is faulty.
pub fn check_embedded_protocol(bytes: &[u8]) {
    consumer::check_embedded(bytes, &OneTopic);
}

/// Metadata in which every name stands for the same large topic.
struct OneTopic;

impl Topics for OneTopic {
    fn get(&self, _name: &str) -> Option<TopicInfo> {
        Some(TopicInfo { id: Uuid::max(), partitions: i32::MAX })
    }

    fn by_id(&self, _id: Uuid) -> Option<(&str, TopicInfo)> {
        self.get("t").map(|topic| ("t", topic))
    }

    fn version(&self) -> u64 {
        1
    }
}
