//! Enumerates the inputs for three replicas, and checks each decision against the promise.

use super::Obstacle::{DamagedLeader, Displaced, NoRoom, Others, OutdatedStore, Uncompared, Unreachable};
use super::*;

const BROKERS: [i32; 3] = [1, 2, 3];

/// The partition's history has offsets 0 to 29 in epoch 2, and 30 to 39 in epoch 4. A leader of epoch 3 has written a tail after offset
/// 19 that was never committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Upto(i64),
    Fork,
}

const CONTENTS: [Content; 5] =
    [Content::Upto(0), Content::Upto(20), Content::Upto(30), Content::Upto(40), Content::Fork];

/// The records below this offset are deleted on some replicas.
const DELETED: i64 = 10;

impl Content {
    /// How much of the history it has.
    fn shared(self) -> i64 {
        if let Content::Upto(end) = self { end } else { 20 }
    }

    /// `knows_commits`: its high watermark has reached all that it has of the history.
    fn report(self, knows_commits: bool) -> LogReport {
        let (end, mut epochs) = match self {
            Content::Upto(end) => (end, vec![(2, 0), (4, 30)]),
            Content::Fork => (35, vec![(2, 0), (3, 20)]),
        };
        epochs.retain(|(_, first)| *first < end);
        let (last_epoch, deleted) = (epochs.last().map(|(epoch, _)| *epoch), Some(start(0)));
        let high_watermark = if knows_commits { self.shared() } else { self.shared().min(DELETED) };
        LogReport { end, high_watermark, last_epoch, epochs, deleted, bytes: 100, ..LogReport::default() }
    }
}

fn start(offset: i64) -> LogStart {
    LogStart { offset, leader_epoch: 2 }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Front {
    Whole,
    Deleted,
    Trimmed,
}

fn with_front(log: LogReport, front: Front) -> LogReport {
    match front {
        _ if log.end == 0 => log,
        Front::Whole => log,
        Front::Deleted => LogReport { start: DELETED, deleted: Some(start(DELETED)), ..log },
        Front::Trimmed => LogReport { start: 15, deleted: None, is_trimmed: true, ..log },
    }
}

/// Every way to give each of the three brokers one of `values`.
fn triples<T: Clone>(values: &[T]) -> impl Iterator<Item = [T; 3]> {
    let count = values.len();
    (0..count.pow(3))
        .map(move |at| [at % count, at / count % count, at / count / count].map(|at| values[at].clone()))
}

fn subsets() -> impl Iterator<Item = Vec<i32>> {
    (1..8).map(|set| BROKERS.into_iter().filter(|id| set & (1 << (id - 1)) != 0).collect())
}

/// Broker `own` has no role yet, and all respond.
fn situation(own: i32, logs: &[LogReport; 3], leader: i32, isr: &[i32]) -> Situation {
    let others = BROKERS.into_iter().zip(logs.clone()).filter(|(id, _)| *id != own);
    Situation {
        broker: own,
        own: logs[own as usize - 1].clone(),
        partition: Assignment {
            leader,
            leader_epoch: 9,
            partition_epoch: 9,
            isr: isr.into(),
            replicas: BROKERS.into(),
        },
        members: isr.into(),
        others: others.collect(),
        unregistered: Vec::new(),
        is_electable: isr.contains(&own),
        role: Role::NeverTaken,
        must_copy: false,
        spare_bytes: 1000,
        copies_min: 2,
        accepted_loss: AcceptedLoss::None,
        is_overdue: false,
    }
}

/// The brokers that would lead a partition whose members have all lost records, each with the log start that it gets.
fn successors(logs: &[LogReport; 3], isr: &[i32], copies_min: usize) -> Vec<(i32, i64)> {
    let successor =
        |own: &i32| match decide(&Situation { copies_min, ..situation(*own, logs, NO_LEADER, isr) }) {
            Step::Lead { deleted } => Some((*own, deleted)),
            Step::HandOver { to, deleted } => Some((to, deleted)),
            Step::Wait(_) => None,
            step => panic!("{step:?} in a partition without a leader"),
        };
    let started = |(id, deleted): (i32, Option<LogStart>)| {
        (id, logs[id as usize - 1].start.max(deleted.map_or(0, |deleted| deleted.offset)))
    };
    isr.iter().filter_map(successor).map(started).collect()
}

#[test]
fn after_a_loss_one_log_leads_that_has_every_committed_record_and_no_deleted_one() {
    let fronts = [Front::Whole, Front::Deleted, Front::Trimmed];
    let kinds = CONTENTS.iter().flat_map(|content| [true, false].map(|knows| (*content, knows)));
    let kinds =
        Vec::from_iter(kinds.flat_map(|(content, knows)| fronts.map(|front| (content, knows, front))));
    for (kinds, isr) in triples(&kinds).flat_map(|kinds| subsets().map(move |isr| (kinds, isr))) {
        let mut logs = kinds.map(|(content, knows, front)| with_front(content.report(knows), front));
        isr.iter().for_each(|id| logs[*id as usize - 1].trust = Trust::Incomplete);
        let mut chosen = successors(&logs, &isr, 2);
        if logs.iter().all(|log| log.end == 0) {
            assert_eq!(chosen.len(), isr.len(), "any empty log may lead");
            continue;
        }
        chosen.dedup();
        let context = format!("{kinds:?} with ISR {isr:?} elects {chosen:?}");
        let (leader, log_start) = chosen.pop().unwrap_or_else(|| panic!("{context}"));
        assert!(chosen.is_empty(), "{context}");
        let (content, log) = (kinds[leader as usize - 1].0, &logs[leader as usize - 1]);
        assert!(logs.iter().all(|other| other.high_watermark <= content.shared()), "{context}");
        // Only a high watermark tells the history from a fork of a later epoch.
        let has_most = kinds.iter().all(|(other, ..)| other.shared() <= content.shared());
        assert!(has_most || content == Content::Fork, "{context}");
        let intact = logs.iter().filter(|other| other.trust == Trust::Complete);
        assert!(intact.flat_map(|other| other.deleted).all(|it| it.offset <= log_start), "{context}");
        let is_equal = |other: &&LogReport| (other.last_epoch, other.end) == (log.last_epoch, log.end);
        assert!(!log.is_trimmed || logs.iter().filter(is_equal).all(|other| other.is_trimmed), "{context}");
    }
}

/// Each replica has had some of the history. A record is acknowledged if `copies_min` have had it, which every member has.
#[test]
fn no_log_leads_that_lacks_an_acknowledged_record_of_an_absent_disk_or_broker() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fate {
        Intact,
        Lost,
        Unmounted,
        Down,
    }
    let fates = [Fate::Intact, Fate::Lost, Fate::Unmounted, Fate::Down];
    let kinds = Vec::from_iter([0, 20, 30, 40].into_iter().flat_map(|end| fates.map(|fate| (end, fate))));
    let mut held = 0;
    for (kinds, isr) in triples(&kinds).flat_map(|kinds| subsets().map(move |isr| (kinds, isr))) {
        let logs = kinds.map(|(end, fate)| match fate {
            Fate::Intact | Fate::Down => Content::Upto(end).report(false),
            Fate::Lost => LogReport { trust: Trust::Incomplete, ..LogReport::default() },
            Fate::Unmounted => LogReport { trust: Trust::Displaced, ..LogReport::default() },
        });
        let of = |id: i32| kinds[id as usize - 1];
        for (copies_min, own) in (1..=3).flat_map(|copies_min| isr.iter().map(move |own| (copies_min, *own)))
        {
            let is_acknowledged = |end: &i64| {
                kinds.iter().filter(|(had, _)| had >= end).count() >= copies_min
                    && isr.iter().all(|id| of(*id).0 >= *end)
            };
            let surviving = kinds.iter().filter(|(_, fate)| *fate != Fate::Lost).map(|(end, _)| *end).max();
            let promised = [0, 20, 30, 40].into_iter().filter(is_acknowledged).max().min(surviving);
            let mut now = Situation { copies_min, ..situation(own, &logs, NO_LEADER, &isr) };
            now.others.retain(|(id, _)| of(*id).1 != Fate::Down);
            let leader = match decide(&now) {
                Step::Lead { .. } => own,
                Step::HandOver { to, .. } => to,
                step => {
                    held += usize::from(matches!(step, Step::Wait(Displaced(_))));
                    continue;
                }
            };
            let end = logs[leader as usize - 1].end;
            assert!(
                Some(end) >= promised,
                "{kinds:?}, ISR {isr:?}, {copies_min} copies: {own} elects {leader}"
            );
        }
    }
    assert!(held > 0);
}

#[test]
fn a_log_is_set_aside_only_outside_the_isr_and_for_a_copy_of_an_intact_leader() {
    let fronts = [Front::Whole, Front::Deleted, Front::Trimmed];
    let trusts = [Trust::Complete, Trust::Incomplete];
    let kinds = fronts.iter().flat_map(|front| [true, false].map(|is_damaged| (*front, is_damaged)));
    let logs = Vec::from_iter(kinds.flat_map(|(front, is_damaged)| {
        trusts.map(|trust| LogReport {
            trust,
            is_damaged,
            ..with_front(Content::Upto(40).report(true), front)
        })
    }));
    let mut copies = 0;
    for (logs, isr) in triples(&logs).flat_map(|logs| subsets().map(move |isr| (logs.clone(), isr))) {
        for (leader, role) in
            isr.iter().flat_map(|id| [Role::NeverTaken, Role::Taken, Role::Refused].map(|role| (*id, role)))
        {
            let now = Situation { role, ..situation(1, &logs, leader, &isr) };
            let (own, source) = (&logs[0], &logs[leader as usize - 1]);
            match decide(&now) {
                Step::CopyAgain => {
                    assert!(!isr.contains(&1) && role != Role::Taken, "{now:?}");
                    assert!(source.trust == Trust::Complete && !source.is_damaged, "{now:?}");
                    assert!(own.is_damaged || source.start < own.start, "{now:?}");
                    copies += 1;
                }
                Step::Accept => assert!(logs.iter().all(|log| log.start >= own.start), "{now:?}"),
                Step::Leave => {
                    assert!(isr != [1] && (leader == 1 || !isr.contains(&1) || isr.len() > 2), "{now:?}")
                }
                _ => (),
            }
        }
    }
    assert!(copies > 0);
}

fn log(epoch: i32, end: i64) -> LogReport {
    LogReport { last_epoch: Some(epoch).filter(|epoch| *epoch >= 0), end, ..LogReport::default() }
}

fn lost() -> LogReport {
    LogReport { trust: Trust::Incomplete, ..LogReport::default() }
}

fn successor(second: LogReport, third: LogReport) -> Vec<i32> {
    successors(&[lost(), second, third], &[1], 2).into_iter().map(|(id, _)| id).collect()
}

#[test]
fn beside_a_kafka_broker_only_offsets_are_compared() {
    assert_eq!(successor(log(5, 10), log(4, 12)), [2]);
    assert_eq!(successor(log(9, 10), log(4, 12)), [3], "Kafka responds with the current epoch");
}

#[test]
fn a_log_emptied_by_retention_ranks_above_one_with_a_lower_end_offset() {
    assert_eq!(successor(log(6, 7), log(-1, 10)), [3]);
    assert_eq!(successor(log(6, 12), log(-1, 10)), [2]);
}

#[test]
fn an_unclean_election_setting_ends_the_waits_after_a_loss() {
    let logs = [LogReport { trust: Trust::Displaced, ..lost() }, log(4, 10), log(4, 12)];
    let mut now = Situation { copies_min: 1, ..situation(1, &logs, NO_LEADER, &[1]) };
    let decided = |now: &Situation, accepted_loss| decide(&Situation { accepted_loss, ..now.clone() });
    assert_eq!(decided(&now, AcceptedLoss::None), Step::Wait(Displaced(1)));
    assert_eq!(decided(&now, AcceptedLoss::Displaced), Step::HandOver { to: 3, deleted: None });
    now.others.pop();
    assert_eq!(decided(&now, AcceptedLoss::Displaced), Step::Wait(Unreachable(3)));
    assert_eq!(decided(&now, AcceptedLoss::Unreachable), Step::HandOver { to: 2, deleted: None });
}

#[test]
fn an_unverified_log_yields_only_to_a_better_isr_member() {
    let own = LogReport { trust: Trust::Unverified, ..log(4, 10) };
    let with = |second, isr| situation(1, &[own.clone(), second, log(5, 200)], NO_LEADER, isr);
    assert_eq!(decide(&with(log(4, 10), &[1, 2])), Step::Lead { deleted: None });
    assert_eq!(decide(&with(log(4, 11), &[1, 2])), Step::Wait(Others));
    let damaged = LogReport { is_damaged: true, ..log(4, 11) };
    assert_eq!(decide(&with(damaged, &[1, 2])), Step::Lead { deleted: None }, "it would hand over");
    let alone = Situation { others: Vec::new(), ..with(log(4, 11), &[1, 2]) };
    assert_eq!(decide(&alone), Step::Wait(Uncompared(2)));
    assert_eq!(decide(&Situation { is_overdue: true, ..alone }), Step::Lead { deleted: None });
}

/// After etcd's quorum was recovered from an outdated member, a former leader acknowledged records beside the real one.
#[test]
fn a_broker_believes_a_running_peer_over_an_outdated_store() {
    let logs = [LogReport { trust: Trust::Unverified, ..log(4, 10) }, log(4, 10), log(4, 10)];
    let beside = |peer| {
        let now = situation(1, &logs, 1, &BROKERS);
        decide(&Situation { others: Vec::new(), unregistered: vec![peer], is_overdue: true, ..now })
    };
    assert_eq!(beside(LogReport { leads: Some(vec![2, 3]), ..log(4, 10) }), Step::Wait(OutdatedStore));
    assert_eq!(beside(LogReport { high_watermark: 30, ..log(5, 30) }), Step::Wait(OutdatedStore));
    assert_eq!(beside(LogReport { high_watermark: 10, ..log(4, 30) }), Step::Lead { deleted: None });
}

#[test]
fn a_copy_needs_room_and_an_intact_leader() {
    let whole = Content::Upto(40).report(true);
    let (damaged, trimmed) =
        (LogReport { is_damaged: true, ..whole.clone() }, with_front(whole.clone(), Front::Trimmed));
    let decided = |own: &LogReport, leader: &LogReport, spare_bytes| {
        decide(&Situation {
            spare_bytes,
            ..situation(1, &[own.clone(), leader.clone(), whole.clone()], 2, &[2, 3])
        })
    };
    assert_eq!([100, 99].map(|room| decided(&damaged, &whole, room)), [Step::CopyAgain, Step::Wait(NoRoom)]);
    assert_eq!([100, 99].map(|room| decided(&trimmed, &whole, room)), [Step::CopyAgain, Step::Follow]);
    assert_eq!(decided(&damaged, &damaged, 100), Step::Wait(DamagedLeader));
    let proposing = LogReport { leads: Some(BROKERS.into()), ..whole.clone() };
    assert_eq!(decided(&damaged, &proposing, 100), Step::Wait(Others));
}
