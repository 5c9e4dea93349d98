//! Member sessions: heartbeats, leaving, and timeouts.

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::action::{Action, Clock, Identity, Joined, Synced, Timeout};
use super::join::millis;
use super::state::{Group, Phase};
use crate::bounds::{GROUP_TICK_MEMBERS, GROUP_TICK_MS};
use crate::group::error::GroupError;

impl Group {
    /// Handles a Heartbeat request.
    ///
    /// # Errors
    /// Why the member has to rejoin.
    pub(crate) fn heartbeat(&mut self, clock: Clock, who: &Identity) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::NotAvailable);
        }
        self.check_member(who)?;
        self.check_generation(who)?;
        match self.phase {
            Phase::Empty | Phase::Dead => Err(GroupError::UnknownMember),
            Phase::CompletingRebalance | Phase::Stable => {
                self.renew_session(&who.member_id, clock);
                Ok(())
            }
            Phase::PreparingRebalance => {
                self.renew_session(&who.member_id, clock);
                Err(GroupError::Rebalance)
            }
        }
    }

    /// Restarts the member's session timeout.
    pub(super) fn renew_session(&mut self, id: &StrBytes, clock: Clock) {
        let is_small = self.members.len() < GROUP_TICK_MEMBERS;
        let Some(member) = self.members.get_mut(id.as_bytes()) else { return };
        let due = clock.now.after(millis(member.session_timeout_ms));
        let due = if is_small { due } else { round_up_to_tick(due) };
        member.session_due = Some(due);
        self.arm(due);
    }

    /// Handles a LeaveGroup request. An administrator may name a static member by its instance id only.
    ///
    /// # Errors
    /// If the member is unknown or fenced.
    pub(crate) fn leave(
        &mut self,
        clock: Clock,
        who: &Identity,
        out: &mut Vec<Action>,
    ) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::NotAvailable);
        }
        if who.member_id.is_empty() {
            let instance = who.instance_id.as_ref().ok_or(GroupError::UnknownMember)?;
            let id = self.statics.get(instance.as_bytes()).cloned().ok_or(GroupError::UnknownMember)?;
            self.remove(clock, id.as_bytes(), out);
            return Ok(());
        }
        if self.pending.remove(who.member_id.as_bytes()) {
            self.try_complete_join(clock, out);
            return Ok(());
        }
        self.check_member(who)?;
        self.remove(clock, who.member_id.as_bytes(), out);
        Ok(())
    }

    /// Removes a member and rebalances its partitions.
    pub(super) fn remove(&mut self, clock: Clock, id: &[u8], out: &mut Vec<Action>) {
        if !self.evict(id, out) {
            return;
        }
        match self.phase {
            Phase::Stable | Phase::CompletingRebalance => self.prepare_if_possible(clock, out),
            Phase::PreparingRebalance => self.try_complete_join(clock, out),
            Phase::Empty | Phase::Dead => (),
        }
    }

    /// Removes a member and fails its waiting requests. Returns false if there is no such member.
    pub(super) fn evict(&mut self, id: &[u8], out: &mut Vec<Action>) -> bool {
        let Some(member) = self.take(id) else { return false };
        if let Some(ticket) = member.joining {
            // If the client is still alive, it joins as a new member.
            out.push(Action::RespondToJoin(
                ticket,
                Joined::refused(StrBytes::new(), GroupError::UnknownMember),
            ));
        }
        if let Some(ticket) = member.syncing {
            out.push(Action::RespondToSync(ticket, Synced::refused(GroupError::UnknownMember)));
        }
        true
    }

    /// The partition is being unloaded: waiting requests get NOT_COORDINATOR, and all deadlines are cancelled.
    pub(crate) fn unload(&mut self, clock: Clock, out: &mut Vec<Action>) {
        self.close(GroupError::NotCoordinator, clock, out);
    }

    /// Ends the group. Waiting requests get `error`.
    pub(crate) fn close(&mut self, error: GroupError, clock: Clock, out: &mut Vec<Action>) {
        for member in self.members.values_mut() {
            if let Some(ticket) = member.joining.take() {
                let refused = Joined::refused(member.id.clone(), error);
                out.push(Action::RespondToJoin(ticket, refused));
            }
            if let Some(ticket) = member.syncing.take() {
                out.push(Action::RespondToSync(ticket, Synced::refused(error)));
            }
        }
        self.joining = 0;
        self.due = None;
        self.enter(Phase::Dead, clock);
    }

    /// Handles the deadlines that have passed. Call it when [`due`](Group::due) is reached; an earlier call is harmless.
    pub(crate) fn tick(&mut self, clock: Clock, out: &mut Vec<Action>) {
        let is_due = |at: Monotonic| at <= clock.now;
        let silent: Vec<_> = self
            .members
            .values_mut()
            .filter(|member| member.session_due.is_some_and(is_due))
            .filter_map(|member| {
                member.session_due = None;
                // A member that waits for a response cannot send heartbeats. Its session restarts with the response.
                let waits = !member.is_new && (member.joining.is_some() || member.syncing.is_some());
                (!waits).then(|| member.id.clone())
            })
            .collect();
        for id in silent {
            out.push(Action::TimedOut(id.clone(), Timeout::Heartbeat));
            self.remove(clock, id.as_bytes(), out);
        }
        if self.pending.expire(clock.now) {
            self.try_complete_join(clock, out);
        }
        if self.sync_due.is_some_and(is_due) {
            self.sync_overdue(clock, out);
        }
        if self.window.is_some_and(|window| is_due(window.due)) {
            self.window_closed(clock, out);
        }
        self.due = self.earliest();
    }

    fn earliest(&self) -> Option<Monotonic> {
        let sessions = self.members.values().filter_map(|member| member.session_due);
        let window = self.window.map(|window| window.due);
        sessions.chain(self.pending.earliest()).chain(window).chain(self.sync_due).min()
    }
}

/// Rounds a deadline up to a multiple of `GROUP_TICK_MS`, so that a large group scans its members only a few times a second.
pub(super) fn round_up_to_tick(Monotonic(at_ns): Monotonic) -> Monotonic {
    Monotonic(at_ns.next_multiple_of(GROUP_TICK_MS * 1_000_000))
}
