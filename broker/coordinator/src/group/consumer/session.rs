//! The deadlines of members, and their removal when they leave or miss one. Deadlines are not stored.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::Context;
use super::member::MemberState;
use super::record::Record;
use super::state::ConsumerGroup;
use crate::group::classic::Identity;
use crate::group::error::GroupError;
use crate::group::machine::Output;

/// The deadlines of one member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deadlines {
    pub session: Option<Monotonic>,
    pub revoke: Option<Monotonic>,
    /// The deadlines for JoinGroup and SyncGroup, which only classic members have.
    pub join: Option<Monotonic>,
    pub sync: Option<Monotonic>,
}

impl Deadlines {
    /// Renews the session after a ConsumerGroupHeartbeat request.
    pub(super) fn renew(&mut self, session: Monotonic) {
        *self = Deadlines { session: Some(session), revoke: self.revoke, join: None, sync: None };
    }

    /// The earliest deadline, and why the member is removed if it passes.
    fn earliest(&self) -> Option<(Monotonic, &'static str)> {
        let all = [
            (self.session, "it sent no heartbeat within the session timeout"),
            (
                self.revoke,
                "it did not revoke its partitions within the rebalance timeout (max.poll.interval.ms)",
            ),
            (self.join, "it did not rejoin within the rebalance timeout (max.poll.interval.ms)"),
            (self.sync, "it sent no SyncGroup request within the rebalance timeout (max.poll.interval.ms)"),
        ];
        all.into_iter().filter_map(|(at, reason)| Some((at?, reason))).min_by_key(|(at, _)| *at)
    }
}

/// Converts a timeout from a request. A negative one counts as already expired.
pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

impl ConsumerGroup {
    /// When [`tick`](Self::tick) has to be called next.
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// When the last session expires. After that, no member may rely on its partitions unless it sends another request.
    pub(crate) fn last_session_end(&self) -> Option<Monotonic> {
        self.members.values().filter_map(|member| member.deadlines.session).max()
    }

    /// Removes the members that have missed a deadline. An early call is harmless.
    pub(crate) fn tick(&mut self, cx: &Context, out: &mut Output) {
        let passed = self.deadlines.iter().take_while(|(at, _)| *at <= cx.clock.now);
        let late: BTreeSet<StrBytes> = passed.map(|(_, id)| id.clone()).collect();
        for id in &late {
            if let Some((_, reason)) = self.members.get(id).and_then(|member| member.deadlines.earliest()) {
                out.notice(format!("Removed member {id}: {reason}."));
            }
        }
        // Bump the epoch once per member, as Kafka does, which removes them one by one.
        self.remove(&late, u32::try_from(late.len()).unwrap_or(u32::MAX), cx, out);
    }

    pub(super) fn set_deadlines(&mut self, id: &StrBytes, change: impl FnOnce(&mut Deadlines)) {
        let Some(member) = self.members.get_mut(id) else { return };
        if let Some((at, _)) = member.deadlines.earliest() {
            self.deadlines.remove(&(at, id.clone()));
        }
        change(&mut member.deadlines);
        if let Some((at, _)) = member.deadlines.earliest() {
            self.deadlines.insert((at, id.clone()));
        }
    }

    /// Gives every member its full timeouts, after a load or a conversion.
    pub(super) fn start_sessions(&mut self, cx: &Context) {
        for (id, member) in &mut self.members {
            let own_timeout =
                member.profile.classic.as_ref().map(|classic| millis(classic.session_timeout_ms));
            let revokes =
                member.current.state == MemberState::Unrevoked && !member.current.revoking.is_empty();
            member.deadlines = Deadlines {
                session: Some(cx.clock.now.after(own_timeout.unwrap_or(cx.settings.session_timeout))),
                revoke: revokes.then(|| cx.clock.now.after(millis(member.profile.rebalance_timeout_ms))),
                ..Deadlines::default()
            };
            self.deadlines.extend(member.deadlines.earliest().map(|(at, _)| (at, id.clone())));
        }
    }

    /// Handles a LeaveGroup request, from a classic member or an administrator, who may name a static member by its instance id
    /// only. Returns one result per member.
    pub(crate) fn leave(
        &mut self,
        members: &[Identity],
        cx: &Context,
        out: &mut Output,
    ) -> Vec<Result<(), GroupError>> {
        let mut leaving = BTreeSet::new();
        let results = members.iter().map(|who| {
            let instance_id = who.instance_id.as_ref();
            let (id, _) = match self.static_member(instance_id).filter(|_| who.member_id.is_empty()) {
                Some(found) => found,
                None => {
                    self.identify(&who.member_id, instance_id, cx.name).map_err(|refusal| refusal.error)?
                }
            };
            leaving.insert(id.clone());
            Ok(())
        });
        let results = results.collect();
        self.remove(&leaving, 1, cx, out);
        results
    }

    /// Removes members and raises the group epoch by `epochs`. If only classic members remain, the group becomes a classic one.
    pub(super) fn remove(&mut self, ids: &BTreeSet<StrBytes>, epochs: u32, cx: &Context, out: &mut Output) {
        if ids.is_empty() || self.downgrade_without(ids, cx, out) {
            return;
        }
        for id in ids {
            self.delete_member(id, cx, out);
        }
        self.raise_epoch(epochs, cx, out);
        if self.members.is_empty() {
            self.write(Record::target_epoch(self.epoch, 0), cx, out);
        }
    }
}
