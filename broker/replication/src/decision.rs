//! What a replica does whose log cannot simply be trusted. Pure.
//!
//! The promise: no acknowledged record that some disk still has is truncated, and no deleted record returns. So only a deletion that was
//! ordered spreads to other replicas, and a partition waits rather than give up what an absent disk may have.
//!
//! The first row that applies decides. A **member** is in the ISR or an eligible leader replica. A replica is **in line** if the
//! controller may elect it, and no other broker leads.
//!
//! | this replica | the others | step |
//! |---|---|---|
//! | in line; unverified, or trimmed and without a role yet | an ISR member has a better log | wait for its election |
//! | | a broker without a session has gone on without this one | wait |
//! | | an ISR member does not respond, and there is time left | wait |
//! | | otherwise | [`Lead`](Step::Lead) |
//! | in line; incomplete | a replica does not respond | wait |
//! | | no member is trusted, and acknowledged records may be only on displaced logs | wait |
//! | | none has a better log | [`Lead`](Step::Lead) |
//! | | another member has a better log | wait: it is elected, or decides in the same way |
//! | | otherwise | [`HandOver`](Step::HandOver) to the best |
//! | damaged, or behind what compaction remembers | the leader is intact, and has dropped this one from the ISR | [`CopyAgain`](Step::CopyAgain) |
//! | trimmed | all respond, and none has the missing records | [`Accept`](Step::Accept) |
//! | | no ISR member has them | [`Keep`](Step::Keep) |
//! | | the ISR needs this replica, or its disk has no room for a copy | [`Follow`](Step::Follow) |
//! | | it has a role | [`Leave`](Step::Leave) |
//! | | otherwise | [`CopyAgain`](Step::CopyAgain) |
//!
//! All replicas [rank](ranking) the logs in the same total order. So no two wait for each other, and no two continue with their own logs.

use std::cmp::Reverse;

use crate::canary::Canary;
use crate::leadership::Assignment;
use crate::replica::NO_LEADER;
use crate::report::{LogReport, LogStart, Trust};

/// Everything that one replica's decision depends on.
#[derive(Clone, Debug)]
pub(crate) struct Situation {
    pub broker: i32,
    pub own: LogReport,
    pub partition: Assignment,
    /// The ISR and the eligible leader replicas.
    pub members: Vec<i32>,
    /// The reports of the registered brokers that respond.
    pub others: Vec<(i32, LogReport)>,
    /// The reports of brokers that respond although the metadata store has no session of theirs.
    pub unregistered: Vec<LogReport>,
    /// The controller may elect this replica.
    pub is_electable: bool,
    pub role: Role,
    /// It cannot follow the leader with this log.
    pub must_copy: bool,
    /// The bytes that its disk can spare.
    pub spare_bytes: u64,
    /// On how many replicas a record is at least, once it is acknowledged with `acks=all`.
    pub copies_min: usize,
    pub accepted_loss: AcceptedLoss,
    /// An unverified log has waited long enough for the other ISR members.
    pub is_overdue: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The replica has taken no role since the broker started.
    NeverTaken,
    Taken,
    Refused,
}

/// Which records an unclean election or `unclean.leader.election.enable` gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcceptedLoss {
    None,
    /// Those of displaced logs. The controller's own unclean election ends the wait for a broker.
    Displaced,
    /// Also those of brokers that do not respond.
    Unreachable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Continue with this log, or an empty one, after deleting what another replica has deleted.
    Lead {
        deleted: Option<LogStart>,
    },
    /// Accept leadership without serving, only to get `to` elected. That one first deletes what another replica has deleted.
    HandOver {
        to: i32,
        deleted: Option<LogStart>,
    },
    /// Set the log aside, and copy the leader's.
    CopyAgain,
    /// Refuse the role, so that the controller takes the replica out of the ISR.
    Leave,
    /// Follow, and lead only as the last resort.
    Follow,
    /// Take any role, and compare again later.
    Keep,
    /// No replica has the trimmed records, so they count as deleted.
    Accept,
    Wait(Obstacle),
}

/// What a replica waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// The controller or another replica is about to act.
    Others,
    /// This broker may have records that the lost log had.
    Unreachable(i32),
    /// This ISR member may have more than the unverified log.
    Uncompared(i32),
    /// The metadata store is older than what a running broker knows.
    OutdatedStore,
    /// The displaced log of this broker may be the only copy of acknowledged records.
    Displaced(i32),
    /// The leader's log, from which a copy would come, is damaged too.
    DamagedLeader,
    NoRoom,
}

impl Situation {
    fn report_of(&self, broker: i32) -> Option<&LogReport> {
        let other = || self.others.iter().find(|(id, _)| *id == broker).map(|(_, report)| report);
        if broker == self.broker { Some(&self.own) } else { other() }
    }

    /// The reports of those `brokers` that have one, which includes this replica.
    fn reports_of<'a>(&'a self, brokers: &'a [i32]) -> impl Iterator<Item = (i32, &'a LogReport)> {
        brokers.iter().filter_map(|id| Some((*id, self.report_of(*id)?)))
    }

    fn first_silent(&self, brokers: &[i32]) -> Option<i32> {
        brokers.iter().copied().find(|id| self.report_of(*id).is_none())
    }

    /// The highest log start that a deletion has set on another replica. The log in doubt may have lost its first segments too.
    fn deleted(&self) -> Option<LogStart> {
        self.others.iter().filter_map(|(_, report)| report.deleted).max_by_key(|deleted| deleted.offset)
    }

    /// The log of the other broker that leads, unless that only hands over.
    fn leader(&self) -> Option<&LogReport> {
        let leader = self.partition.leader;
        self.report_of(leader).filter(|report| leader != self.broker && report.trust == Trust::Complete)
    }
}

pub(crate) fn decide(now: &Situation) -> Step {
    let is_in_line = now.is_electable && [NO_LEADER, now.broker].contains(&now.partition.leader);
    match now.own.trust {
        Trust::Incomplete | Trust::Displaced if is_in_line => succeed_lost_log(now),
        Trust::Unverified if is_in_line => verify(now),
        _ if now.own.is_damaged || now.must_copy => copy_again(now),
        _ if now.own.is_trimmed && is_in_line && now.role == Role::NeverTaken => verify(now),
        _ if now.own.is_trimmed => restore_first_segments(now),
        _ => Step::Wait(Obstacle::Others),
    }
}

/// Replicas outside the ISR do not count: a later epoch in their logs may never have been committed. A log that the controller cannot
/// elect, or that would hand over at once, counts only with what it knows to be committed.
fn verify(now: &Situation) -> Step {
    let (isr, is_ahead) = (&now.partition.isr, |report: &LogReport| report.high_watermark > now.own.end);
    let has_gone_on =
        |report: &LogReport| report.leads.as_ref().is_some_and(|isr| !isr.contains(&now.broker));
    let competes =
        |(id, report): &(i32, &LogReport)| *id == now.broker || !report.is_damaged || is_ahead(report);
    // As the only member, this replica wins every tie.
    let ranked =
        ranking(now.reports_of(isr).filter(competes).collect(), &[now.broker], now.partition.leader_epoch);
    if ranked.first().is_some_and(|best| *best != now.broker) {
        return Step::Wait(Obstacle::Others);
    }
    if now.unregistered.iter().any(|report| is_ahead(report) || has_gone_on(report)) {
        return Step::Wait(Obstacle::OutdatedStore);
    }
    match now.first_silent(isr).filter(|_| !now.is_overdue) {
        Some(broker) => Step::Wait(Obstacle::Uncompared(broker)),
        None => Step::Lead { deleted: None },
    }
}

fn succeed_lost_log(now: &Situation) -> Step {
    let replicas = &now.partition.replicas;
    if let Some(broker) =
        now.first_silent(replicas).filter(|_| now.accepted_loss != AcceptedLoss::Unreachable)
    {
        return Step::Wait(Obstacle::Unreachable(broker));
    }
    if let Some(broker) = only_copy(now).filter(|_| now.accepted_loss == AcceptedLoss::None) {
        return Step::Wait(Obstacle::Displaced(broker));
    }
    let ranked = ranking(now.reports_of(replicas).collect(), &now.members, now.partition.leader_epoch);
    let best_member = ranked.iter().find(|id| now.members.contains(id));
    let deleted = now.deleted().filter(|_| !Canary::SuccessorKeepsDeletedRecords.is_active());
    match ranked.first().filter(|best| **best != now.broker) {
        None => Step::Lead { deleted },
        Some(_) if best_member.is_some_and(|id| *id != now.broker) => Step::Wait(Obstacle::Others),
        Some(&to) => Step::HandOver { to, deleted },
    }
}

/// A broker whose displaced log may have the only copy of acknowledged records: each is on `copies_min` replicas, and that many have
/// lost theirs. A member that can be trusted has them all.
fn only_copy(now: &Situation) -> Option<i32> {
    let all = || now.reports_of(&now.partition.replicas);
    let has_lost = |report: &LogReport| matches!(report.trust, Trust::Incomplete | Trust::Displaced);
    let is_covered = all().any(|(id, report)| now.members.contains(&id) && !has_lost(report))
        || all().filter(|(_, report)| has_lost(report)).count() < now.copies_min
        || Canary::DisplacedLogGivenUp.is_active();
    let displaced = all().filter(|(_, report)| report.trust == Trust::Displaced).map(|(id, _)| id);
    displaced.min_by_key(|id| *id != now.broker).filter(|_| !is_covered)
}

/// The log is set aside only once no controller can elect it, and the leader cannot add it to the ISR on the strength of earlier fetches.
fn copy_again(now: &Situation) -> Step {
    let Some(leader) = now.leader() else { return Step::Wait(Obstacle::Others) };
    let is_in_isr = now.partition.isr.iter().chain(leader.leads.iter().flatten()).any(|id| *id == now.broker);
    if is_in_isr || now.role == Role::Taken {
        Step::Wait(Obstacle::Others)
    } else if leader.is_damaged {
        Step::Wait(Obstacle::DamagedLeader)
    } else if leader.bytes > now.spare_bytes {
        Step::Wait(Obstacle::NoRoom)
    } else {
        Step::CopyAgain
    }
}

fn restore_first_segments(now: &Situation) -> Step {
    let Assignment { leader, isr, replicas, .. } = &now.partition;
    let deleted = now.deleted().map_or(0, |deleted| deleted.offset);
    let has_them = |report: &LogReport| report.start.max(deleted) < now.own.start.min(report.end);
    let may_return = |report: &LogReport| has_them(report) || report.trust == Trust::Displaced;
    if now.first_silent(replicas).is_none() && !now.others.iter().any(|(_, report)| may_return(report)) {
        return Step::Accept;
    }
    let is_source =
        |report: &LogReport| has_them(report) && !report.is_damaged && report.trust == Trust::Complete;
    if !now.reports_of(isr).any(|(_, report)| is_source(report)) {
        return Step::Keep;
    }
    let is_needed = isr.contains(&now.broker) && isr.len() <= now.copies_min;
    let can_copy = now.leader().is_some_and(|leader| is_source(leader) && leader.bytes <= now.spare_bytes);
    match copy_again(now) {
        _ if *leader == now.broker => Step::Leave,
        _ if is_needed || !can_copy => Step::Follow,
        Step::CopyAgain => Step::CopyAgain,
        _ => Step::Leave,
    }
}

/// The replicas that have records, the best first: one that has every record known to be committed, then by last epoch and end offset.
/// Among equal logs an intact one comes first, then a member, and then the lowest id.
fn ranking(mut logs: Vec<(i32, &LogReport)>, members: &[i32], leader_epoch: i32) -> Vec<i32> {
    let last_committed = |log: &LogReport| (log.epoch_at(log.high_watermark - 1), log.high_watermark - 1);
    let (epoch, offset) = logs.iter().map(|(_, log)| last_committed(log)).max().unwrap_or((None, -1));
    // A log that retention has emptied may have no epoch. Retention deletes only committed records.
    let emptied_end = logs.iter().filter(|(_, log)| log.last_epoch.is_none()).map(|(_, log)| log.end).max();
    // With a Kafka broker's response, only offsets can be compared.
    let has_epochs = logs.iter().all(|(_, log)| log.last_epoch < Some(leader_epoch));
    logs.retain(|(_, log)| log.end > 0);
    logs.sort_unstable_by_key(|(id, log)| {
        let extent = (Some(log.end) >= emptied_end, log.last_epoch.filter(|_| has_epochs), log.end);
        (
            Reverse((log.has(offset, epoch), extent, !log.is_damaged, !log.is_trimmed, members.contains(id))),
            *id,
        )
    });
    logs.into_iter().map(|(id, _)| id).collect()
}

#[cfg(test)]
mod tests;
