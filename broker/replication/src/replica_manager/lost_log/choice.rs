//! Chooses the leader of a partition whose electable replicas may lack records. Pure.
//!
//! A replica cannot detect whether another ISR member has lost records too. So all members rank the logs in
//! the same total order, and only the member with the best log acts. No two members wait for each other, and
//! no two continue with their own logs.

use std::cmp::Reverse;

/// The last leader epoch of a replica's log, and its end offset. A greater value means a more complete log.
pub(super) type LogEnd = (i32, i64);

/// The decision of a replica that lacks records, based on the logs of all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// This replica's log is the most complete, or all logs are empty.
    Lead,
    /// Another member has a more complete log. The controller elects that member, which makes its own choice
    /// if it lacks records too.
    Wait,
    /// The most complete log is on a replica that the controller would not elect.
    HandOverTo(i32),
}

impl Choice {
    /// The choice of broker `own`. `members` are the ISR and the eligible leader replicas. Both lists include
    /// `own` where applicable, and so does `trimmed`: the replicas whose first segments are missing.
    pub(super) fn of(
        own: i32,
        ends: &[(i32, LogEnd)],
        members: &[i32],
        trimmed: &[i32],
        leader_epoch: i32,
    ) -> Choice {
        let ranked = ranking(ends, members, trimmed, leader_epoch);
        let best_member = ranked.iter().find(|id| members.contains(id));
        match ranked.first().filter(|best| **best != own) {
            None => Choice::Lead,
            Some(_) if best_member.is_some_and(|id| *id != own) => Choice::Wait,
            Some(best) => Choice::HandOverTo(*best),
        }
    }
}

/// The replicas that have records, the most complete first. Among equal logs one that is not trimmed comes first,
/// because the others would delete what the leader lacks. Then comes a member, and then the lowest id.
fn ranking(ends: &[(i32, LogEnd)], members: &[i32], trimmed: &[i32], leader_epoch: i32) -> Vec<i32> {
    // A Kafka broker responds with the partition's current leader epoch rather than its log's last one. Then
    // only offsets are compared.
    let has_epochs = ends.iter().all(|(_, (epoch, _))| *epoch < leader_epoch);
    // A log that retention has emptied has no epoch. Retention deletes only committed records, so that log's
    // end offset is committed.
    let committed = ends.iter().filter(|(_, (epoch, _))| *epoch < 0).map(|(_, (_, end))| *end).max();
    let mut logs: Vec<_> = ends.iter().filter(|(_, (_, end))| *end > 0).collect();
    logs.sort_unstable_by_key(|(id, (epoch, end))| {
        let completeness = (Some(*end) >= committed, has_epochs.then_some(*epoch), *end);
        (Reverse((completeness, !trimmed.contains(id), members.contains(id))), *id)
    });
    logs.into_iter().map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::Choice::{HandOverTo, Lead, Wait};
    use super::*;

    /// The choice of broker 1.
    fn choice(ends: &[(i32, LogEnd)], members: &[i32]) -> Choice {
        Choice::of(1, ends, members, &[], 9)
    }

    #[test]
    fn a_replica_without_a_log_ranks_others_by_isr_then_epoch_then_end_offset() {
        assert_eq!(choice(&[(2, (-1, 0)), (3, (-1, 0))], &[1]), Lead);
        assert_eq!(choice(&[(2, (4, 10)), (3, (4, 12))], &[1]), HandOverTo(3));
        assert_eq!(choice(&[(2, (5, 10)), (3, (4, 12))], &[1]), HandOverTo(2));
        assert_eq!(choice(&[(2, (5, 10)), (3, (4, 8))], &[1, 3]), Wait);
        assert_eq!(choice(&[(2, (5, 10)), (3, (-1, 0))], &[1, 3]), HandOverTo(2));
        assert_eq!(choice(&[(2, (9, 10)), (3, (4, 12))], &[1]), HandOverTo(3), "2 is a Kafka broker");
    }

    #[test]
    fn among_equal_logs_one_with_all_its_segments_leads() {
        assert_eq!(Choice::of(1, &[(2, (4, 10)), (3, (4, 10))], &[1], &[2], 9), HandOverTo(3));
        assert_eq!(Choice::of(1, &[(2, (4, 11)), (3, (4, 10))], &[1], &[2], 9), HandOverTo(2));
        assert_eq!(
            Choice::of(1, &[(1, (4, 10)), (3, (4, 10))], &[1], &[1], 9),
            HandOverTo(3),
            "although 1 is the member"
        );
    }

    #[test]
    fn a_log_emptied_by_retention_ranks_above_one_with_a_lower_end_offset() {
        assert_eq!(choice(&[(2, (6, 7)), (3, (-1, 10))], &[1]), HandOverTo(3));
        assert_eq!(choice(&[(2, (6, 12)), (3, (-1, 10))], &[1]), HandOverTo(2));
    }

    #[test]
    fn an_older_copy_in_the_isr_leads_only_if_no_replica_has_more() {
        assert_eq!(choice(&[(1, (2, 100)), (2, (6, 300))], &[1]), HandOverTo(2));
        assert_eq!(choice(&[(1, (2, 100)), (2, (2, 101))], &[1]), HandOverTo(2));
        assert_eq!(choice(&[(1, (2, 100)), (2, (2, 99))], &[1]), Lead);
        assert_eq!(Choice::of(2, &[(1, (2, 100)), (2, (2, 100))], &[2], &[], 9), Lead);
    }

    /// Tries every combination of four logs on three brokers, with every set of members, all of which lack records.
    #[test]
    fn members_that_all_lack_records_agree_on_one_of_the_most_complete_logs() {
        const LOGS: [LogEnd; 4] = [(-1, 0), (2, 100), (2, 200), (4, 150)];
        for (logs, set) in (1..64_usize).flat_map(|logs| (1..8).map(move |set| (logs, set))) {
            let log_of = |id: i32| LOGS[(logs >> (2 * (id - 1))) & 3];
            let members: Vec<i32> = (1..=3).filter(|id| set & (1 << (id - 1)) != 0).collect();
            let leader = |own: &i32| {
                // Each broker lists its own log last.
                let mut ends = [1, 2, 3].map(|id| (id, log_of(id)));
                ends.sort_by_key(|(id, _)| id == own);
                match Choice::of(*own, &ends, &members, &[], 9) {
                    Lead => Some(*own),
                    Wait => None,
                    HandOverTo(best) => Some(best),
                }
            };
            let mut leaders: Vec<i32> = members.iter().filter_map(leader).collect();
            leaders.dedup();
            let (all, chosen) = ([1, 2, 3].map(log_of), Vec::from_iter(leaders.into_iter().map(log_of)));
            assert_eq!(chosen, Vec::from_iter(all.into_iter().max()), "logs {all:?}, members {members:?}");
        }
    }
}
