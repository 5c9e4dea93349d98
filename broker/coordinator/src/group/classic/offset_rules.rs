//! The offset rules of a classic group: who may commit, when offsets expire, and when they may be deleted.

use kafka_protocol::protocol::StrBytes;

use super::action::{Clock, Identity};
use super::state::{CONSUMER, Group, Phase};
use crate::group::error::GroupError;
use crate::offset::Offsets;

impl Group {
    /// Validates the sender of a commit.
    ///
    /// # Errors
    /// Only members may commit, except that an empty group accepts commits without a generation.
    pub(crate) fn check_commit(&mut self, clock: Clock, who: &Identity) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::NotAvailable);
        }
        if who.generation < 0 && self.phase == Phase::Empty {
            return Ok(());
        }
        if who.generation < 0 && who.member_id.is_empty() && who.instance_id.is_none() {
            return Err(GroupError::UnknownMember);
        }
        self.check_member(who)?;
        self.check_generation(who)?;
        match self.phase {
            Phase::Empty | Phase::Dead => Ok(()),
            // During a rebalance a member may still commit until it rejoins.
            Phase::Stable | Phase::PreparingRebalance => {
                self.renew_session(&who.member_id, clock);
                Ok(())
            }
            Phase::CompletingRebalance => Err(GroupError::Rebalance),
        }
    }

    /// Validates the sender of a transactional commit. Producers from before KIP-447 name no member.
    ///
    /// # Errors
    /// If it names a member or generation that is not current.
    pub(crate) fn check_transactional_commit(&self, who: &Identity) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::NotAvailable);
        }
        let is_member = who.generation >= 0 || !who.member_id.is_empty() || who.instance_id.is_some();
        if !is_member || who.generation < 0 && self.phase == Phase::Empty {
            return Ok(());
        }
        self.check_member(who)?;
        self.check_generation(who)
    }

    /// The offsets whose retention has expired (KIP-211). Retention starts when the group becomes empty. It
    /// starts at the commit if the group never had members, or if its consumers are no longer subscribed to
    /// the topic.
    pub(crate) fn expired_offsets(
        &self,
        offsets: &Offsets,
        now_ms: i64,
        retention_ms: i64,
    ) -> Vec<(StrBytes, i32)> {
        offsets.expired(now_ms, retention_ms, |topic, committed| match self.protocol_type.as_deref() {
            Some(_) if self.phase == Phase::Empty => Some(self.phase_since_ms.unwrap_or(committed.commit_ms)),
            Some(CONSUMER) if self.phase == Phase::Stable && !self.is_subscribed(topic) => {
                Some(committed.commit_ms)
            }
            Some(_) => None,
            None => Some(committed.commit_ms),
        })
    }

    /// Checks that the offsets of a topic may be deleted.
    ///
    /// # Errors
    /// [`GroupError::NonEmpty`] for the whole request, [`GroupError::Subscribed`] for the topic.
    pub(crate) fn check_offset_delete(&self, topic: &str) -> Result<(), GroupError> {
        match self.phase {
            Phase::Dead => Err(GroupError::NotFound),
            Phase::Empty => Ok(()),
            _ if self.protocol_type.as_deref() != Some(CONSUMER) => Err(GroupError::NonEmpty),
            _ if self.is_subscribed(topic) => Err(GroupError::Subscribed),
            _ => Ok(()),
        }
    }

    /// Marks a group without members as dead. It then accepts no requests.
    ///
    /// # Errors
    /// [`GroupError::NonEmpty`], [`GroupError::NotFound`].
    pub(crate) fn begin_deletion(&mut self, clock: Clock) -> Result<(), GroupError> {
        match self.phase {
            Phase::Empty => {
                self.enter(Phase::Dead, clock);
                Ok(())
            }
            Phase::Dead => Err(GroupError::NotFound),
            Phase::PreparingRebalance | Phase::CompletingRebalance | Phase::Stable => {
                Err(GroupError::NonEmpty)
            }
        }
    }

    /// Revives the group after its tombstones failed to be stored.
    pub(crate) fn undo_deletion(&mut self, clock: Clock) {
        if self.phase == Phase::Dead {
            self.enter(Phase::Empty, clock);
        }
    }
}
