//! The offset rules of a consumer group: who may commit and fetch offsets, and which topics are in use.

use uuid::Uuid;

use super::member::Member;
use super::state::ConsumerGroup;
use crate::group::classic::Identity;
use crate::group::error::GroupError;

/// The first version of OffsetCommit whose generation may be a member epoch.
const MEMBER_EPOCH_VERSION: i16 = 9;

/// The request that commits offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitKind {
    Plain { version: i16 },
    Transactional,
}

impl ConsumerGroup {
    /// Validates the sender of a commit for `partitions`, which are topic ids with indexes. The current member epoch may commit any
    /// partition. An older one may commit those that the member has owned since then (KIP-1251).
    ///
    /// # Errors
    /// An error for the whole request.
    pub(crate) fn check_commit(
        &self,
        who: &Identity,
        kind: CommitKind,
        partitions: &mut dyn Iterator<Item = (Uuid, i32)>,
    ) -> Result<(), GroupError> {
        // Producers from before KIP-447 name no member.
        let is_anonymous = who.generation == -1 && who.member_id.is_empty() && who.instance_id.is_none();
        if who.generation < 0 && self.members.is_empty() || is_anonymous && kind == CommitKind::Transactional
        {
            return Ok(());
        }
        let member = self.members.get(&who.member_id).ok_or(GroupError::UnknownMember)?;
        if matches!(kind, CommitKind::Plain { version } if version < MEMBER_EPOCH_VERSION)
            && !member.is_classic()
        {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = &member.current;
        let mut assigned_in =
            partitions.map(|it| current.assigned.epoch_of(it).or_else(|| current.revoking.epoch_of(it)));
        let is_valid = who.generation == current.epoch
            || who.generation < current.epoch
                && assigned_in.all(|epoch| epoch.is_some_and(|it| it <= who.generation));
        if is_valid { Ok(()) } else { Err(stale(member)) }
    }

    /// Validates the sender of an OffsetFetch request. An administrator names no member.
    ///
    /// # Errors
    /// The member is unknown, or its epoch is not the current one.
    pub(crate) fn check_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), GroupError> {
        if member_id.is_none() && member_epoch < 0 {
            return Ok(());
        }
        let member =
            member_id.and_then(|id| self.members.get(id.as_bytes())).ok_or(GroupError::UnknownMember)?;
        if member.current.epoch == member_epoch { Ok(()) } else { Err(stale(member)) }
    }

    /// Whether a member subscribes to the topic. Its offsets then neither expire nor may be deleted.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscriptions.names().count(topic.as_bytes()) > 0
    }
}

/// The error for a stale epoch. A classic client does not support STALE_MEMBER_EPOCH.
fn stale(member: &Member) -> GroupError {
    if member.is_classic() { GroupError::IllegalGeneration } else { GroupError::StaleMemberEpoch }
}
