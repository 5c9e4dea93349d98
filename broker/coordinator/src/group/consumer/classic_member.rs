//! Members with the classic protocol in a consumer group, as during a rolling upgrade of the clients.
//!
//! JoinGroup acts as their heartbeat and makes no member the leader, SyncGroup returns their assignment, and
//! Heartbeat signals when to rejoin. Their generation is their member epoch. No request waits for another
//! member.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::MigrationPolicy;

use super::Context;
use super::admission::{Sender, fresh_member_id, kept, kept_optional, too_large};
use super::embedded::{CONSUMER, Subscription, decode_subscription, encode_assignment};
use super::member::{Classic, Member, MemberState, Profile, by_topic, partitions_of};
use super::reconcile::Reported;
use super::session::millis;
use super::state::ConsumerGroup;
use crate::group::classic::{Identity, Join, Joined, Sync, Synced};
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Output, own};

impl ConsumerGroup {
    /// Handles a JoinGroup request to a group that has members.
    pub(crate) fn classic_join(&mut self, join: &Join, cx: &Context, out: &mut Output) -> Joined {
        let id =
            if join.member_id.is_empty() { fresh_member_id(join.random_id) } else { join.member_id.clone() };
        match self.check_join(&id, join, cx).and_then(|()| self.join(&id, join, cx, out)) {
            Ok(generation) => Joined {
                error: None,
                generation,
                protocol_type: Some(StrBytes::from_static_str(CONSUMER)),
                protocol: join.protocols.first().map(|(name, _)| name.clone()),
                ..Joined::refused(id, GroupError::Rebalance)
            },
            Err(Refusal { error: error @ GroupError::MemberIdRequired, .. }) => Joined::refused(id, error),
            Err(refusal) => Joined::refused(StrBytes::new(), refusal.error),
        }
    }

    fn check_join(&self, id: &StrBytes, join: &Join, cx: &Context) -> Result<(), Refusal> {
        if cx.settings.migration_policy == MigrationPolicy::Disabled {
            return Err(GroupError::InconsistentProtocol.into());
        }
        self.check_size(id, join.instance_id.as_ref(), cx)?;
        if join.protocol_type.as_str() != CONSUMER
            || !join.protocols.iter().any(|(name, _)| self.is_common(name))
        {
            return Err(GroupError::InconsistentProtocol.into());
        }
        match join.requires_member_id && join.member_id.is_empty() && join.instance_id.is_none() {
            true => Err(GroupError::MemberIdRequired.into()),
            false => Ok(()),
        }
    }

    /// Whether all classic members support a protocol. They need a common one to become a classic group again.
    fn is_common(&self, protocol: &StrBytes) -> bool {
        self.index.protocols.count(protocol) == self.index.classic_members
    }

    /// Joins a classic member, and returns its generation.
    fn join(&mut self, id: &StrBytes, join: &Join, cx: &Context, out: &mut Output) -> Result<i32, Refusal> {
        let sender = self.classic_sender(id, join, cx)?;
        if join.protocols.iter().any(|(_, data)| data.len() > cx.settings.record_set_bytes_max) {
            // It could not be stored, and would take long to decode.
            return Err(too_large("The subscription"));
        }
        let subscription = join.protocols.first().and_then(|(_, data)| decode_subscription(data, cx.topics));
        let subscription = subscription.ok_or(GroupError::InconsistentProtocol)?;
        let was_classic = self.known_member(&sender).is_none_or(Member::is_classic);
        let (generation, may_refresh) = (self.epoch, self.may_refresh_regexes(cx));
        let change = self.admit(&sender, self.classic_profile(&sender, join, &subscription), cx, out)?;
        self.set_deadlines(&sender.id, |deadlines| {
            deadlines.session = Some(cx.clock.now.after(millis(join.session_timeout_ms)));
            deadlines.sync = Some(cx.clock.now.after(millis(join.rebalance_timeout_ms)));
            deadlines.join = None;
        });
        self.update_epoch(change.needs_epoch, cx, out);
        let owned: Vec<_> = by_topic(subscription.owned.into_iter()).into_iter().collect();
        let reported = Reported(Some(&owned));
        let may_downgrade = !was_classic && join.instance_id.is_some() && self.may_downgrade(0, 0, cx);
        if may_downgrade && self.epoch == self.assignment_epoch {
            self.reconcile(&sender.id, change.subscription, reported, cx, out);
        }
        if !(may_downgrade && self.downgrade_after_replacement(generation, cx, out)) {
            if may_refresh {
                self.request_regexes(cx);
            }
            self.update_target(&sender.id, cx, out)?;
            self.reconcile(&sender.id, change.subscription, reported, cx, out);
        }
        Ok(self.member(id, cx.name)?.1.current.epoch)
    }

    fn classic_sender(&self, id: &StrBytes, join: &Join, cx: &Context) -> Result<Sender, Refusal> {
        if join.instance_id.is_none() || join.member_id.is_empty() {
            return Ok(self.joining(id, join.instance_id.as_ref()));
        }
        let (id, _) = self.identify(id, join.instance_id.as_ref(), cx.name)?;
        Ok(Sender { id: id.clone(), known_as: Some(id.clone()), returns: false })
    }

    fn classic_profile(&self, sender: &Sender, join: &Join, subscription: &Subscription) -> Profile {
        let old = self.profile_of(sender);
        let timeout_ms = Some(join.rebalance_timeout_ms).filter(|ms| *ms != -1);
        let protocols = join.protocols.iter().map(|(name, data)| (own(name), Bytes::copy_from_slice(data)));
        Profile {
            instance_id: kept_optional(&old.instance_id, &join.instance_id),
            rack_id: kept_optional(&old.rack_id, &subscription.rack_id),
            client_id: kept(&old.client_id, &join.client_id),
            client_host: kept(&old.client_host, &join.client_host),
            topics: self.subscriptions.list_for(&subscription.topics),
            regex: StrBytes::new(),
            rebalance_timeout_ms: timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: old.assignor,
            classic: Some(Classic {
                session_timeout_ms: join.session_timeout_ms,
                protocols: protocols.collect(),
            }),
        }
    }

    /// Handles a SyncGroup request.
    pub(crate) fn classic_sync(&mut self, sync: &Sync, cx: &Context) -> Synced {
        match self.sync(sync, cx) {
            Ok(assignment) => Synced {
                error: None,
                protocol_type: sync.protocol_type.clone(),
                protocol: sync.protocol.clone(),
                assignment,
            },
            Err(error) => Synced::refused(error),
        }
    }

    fn sync(&mut self, sync: &Sync, cx: &Context) -> Result<Bytes, GroupError> {
        let (id, member) = self.classic_member(&sync.member, cx)?;
        let (protocol, subscription) = member.profile.protocols().first().ok_or(GroupError::UnknownMember)?;
        if sync.protocol_type.as_deref().is_some_and(|kind| kind != CONSUMER)
            || sync.protocol.as_ref().is_some_and(|name| name != protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        let current = &member.current;
        if current.epoch < self.assignment_epoch && current.state != MemberState::Unrevoked {
            return Err(self.require_rejoin(&id, cx));
        }
        let assignment = encode_assignment(&current.assignment(), subscription, cx.topics);
        self.renew_classic_session(&id, cx);
        self.set_deadlines(&id, |deadlines| deadlines.sync = None);
        Ok(assignment)
    }

    /// Handles a Heartbeat request.
    ///
    /// # Errors
    /// Why the member has to rejoin.
    pub(crate) fn classic_heartbeat(&mut self, who: &Identity, cx: &Context) -> Result<(), GroupError> {
        let (id, member) = self.classic_member(who, cx)?;
        let has_next_step = match member.current.state {
            _ if member.current.epoch < self.assignment_epoch => true,
            MemberState::Stable => false,
            MemberState::Unreleased => !self.waits_for_release(member),
            MemberState::Unrevoked | MemberState::Unknown => true,
        };
        self.renew_classic_session(&id, cx);
        // Only ConsumerGroupHeartbeat and JoinGroup recompute the target assignment. If all members are
        // classic, one has to rejoin to trigger that.
        let renews_target = self.index.classic_members == self.members.len()
            && (self.is_target_due(cx) || self.is_epoch_outdated(cx.topics));
        if has_next_step || renews_target { Err(self.require_rejoin(&id, cx)) } else { Ok(()) }
    }

    /// The sender of a SyncGroup or Heartbeat request, if its generation is current.
    fn classic_member(&self, who: &Identity, cx: &Context) -> Result<(StrBytes, &Member), GroupError> {
        match self.identify(&who.member_id, who.instance_id.as_ref(), cx.name) {
            Err(refusal) => Err(refusal.error),
            Ok((_, member)) if !member.is_classic() => Err(GroupError::UnknownMember),
            Ok((_, member)) if member.current.epoch != who.generation => Err(GroupError::IllegalGeneration),
            Ok((id, member)) => Ok((id.clone(), member)),
        }
    }

    /// Whether another member still owns a partition of this member's target. A rejoin is costly, so it waits
    /// until all of them are free.
    fn waits_for_release(&self, member: &Member) -> bool {
        partitions_of(member.target()).any(|partition| {
            member.current.assigned.epoch_of(partition).is_none() && self.index.owned.is_owned(partition)
        })
    }

    fn renew_classic_session(&mut self, id: &StrBytes, cx: &Context) {
        let classic = self.members.get(id).and_then(|member| member.profile.classic.as_ref());
        let due = classic.map(|classic| cx.clock.now.after(millis(classic.session_timeout_ms)));
        self.set_deadlines(id, |deadlines| deadlines.session = due);
    }

    /// Returns the error that makes the member rejoin, and starts its rebalance timeout unless that is running.
    fn require_rejoin(&mut self, id: &StrBytes, cx: &Context) -> GroupError {
        let due = self
            .members
            .get(id)
            .map(|member| cx.clock.now.after(millis(member.profile.rebalance_timeout_ms)));
        self.set_deadlines(id, |deadlines| deadlines.join = deadlines.join.or(due));
        GroupError::Rebalance
    }
}
