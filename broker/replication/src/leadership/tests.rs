//! Tests of the high watermark and ISR rules.

use super::*;

const LAG_MAX: Duration = Duration::from_secs(30);

fn at(seconds: u64) -> Monotonic {
    Monotonic(0).after(Duration::from_secs(seconds))
}

fn o(offset: i64) -> Offset {
    Offset::new(offset)
}

fn leads(isr: &[i32], end: i64) -> Leadership {
    let assignment = Assignment {
        leader: 1,
        leader_epoch: 4,
        partition_epoch: 7,
        isr: isr.to_vec(),
        replicas: vec![1, 2, 3],
    };
    Leadership::begin(1, Uuid::nil(), assignment, o(end), at(0), LAG_MAX)
}

#[test]
fn the_high_watermark_is_the_lowest_end_offset_in_the_isr() {
    let mut leader = leads(&[1, 2], 10);
    assert_eq!(leader.high_watermark(o(10), at(0)), o(-1), "nothing is known of 2");
    assert!(leader.record_fetch(2, o(8), o(10), at(1)));
    assert_eq!(leader.high_watermark(o(12), at(1)), o(8));
    assert!(leader.record_fetch(2, o(12), o(12), at(2)));
    assert_eq!(leader.high_watermark(o(15), at(2)), o(12), "3 is not in sync, and holds up nobody");
    assert!(!leader.record_fetch(9, o(12), o(12), at(2)), "no replica");
}

#[test]
fn a_throttled_follower_outside_the_isr_holds_up_the_high_watermark_only_briefly() {
    let mut leader = leads(&[1, 2], 10);
    leader.set_throttled(3, true);
    assert!(leader.is_in_sync_or_joining(2, at(1)) && !leader.is_in_sync_or_joining(3, at(1)));
    leader.record_fetch(3, o(10), o(10), at(1));
    leader.record_fetch(2, o(12), o(12), at(2));
    let state =
        |leader: &Leadership, now| (leader.high_watermark(o(12), now), leader.is_in_sync_or_joining(3, now));
    assert_eq!([2, 3].map(|seconds| state(&leader, at(seconds))), [(o(10), true), (o(12), false)]);
    leader.set_throttled(3, false);
    assert_eq!(state(&leader, at(3)), (o(10), true));
}

/// A broker that stopped just before it joined the ISR held up `acks=all` for 30 s.
#[test]
fn a_departed_follower_holds_up_the_high_watermark_only_as_a_member_of_the_isr() {
    let mut leader = leads(&[1, 2], 10);
    leader.record_fetch(3, o(10), o(10), at(1));
    leader.record_fetch(2, o(12), o(12), at(2));
    leader.forget_departed(|_| true);
    assert_eq!(leader.high_watermark(o(14), at(2)), o(10), "3 has caught up, and is about to join");
    leader.begin_proposal(&leader.isr_expansion(o(10)).unwrap());
    leader.forget_departed(|_| false);
    assert_eq!(leader.high_watermark(o(14), at(2)), o(10), "the proposal may have succeeded");
    leader.end_proposal(None);
    leader.forget_departed(|_| false);
    assert_eq!(leader.high_watermark(o(14), at(2)), o(12));
}

#[test]
fn a_follower_behind_the_epoch_start_does_not_join() {
    let mut leader = leads(&[1], 10);
    leader.record_fetch(3, o(5), o(10), at(1));
    assert_eq!(leader.isr_expansion(o(5)), None, "the epoch began at 10");
    leader.record_fetch(3, o(10), o(12), at(2));
    let joined = leader.isr_expansion(o(10)).unwrap();
    assert_eq!((joined.isr.as_slice(), joined.partition_epoch), (&[1, 3][..], 7));
    leader.begin_proposal(&joined);
    assert_eq!(leader.high_watermark(o(12), at(2)), o(10), "it counts from the moment of asking");
    assert_eq!(leader.isr_expansion(o(10)), None, "one proposal at a time");
    leader.end_proposal(Some((joined.isr, 8)));
    assert_eq!(leader.assignment().isr, [1, 3]);
}

#[test]
fn a_lagging_follower_holds_the_high_watermark_until_its_removal_is_confirmed() {
    let mut leader = leads(&[1, 2], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    assert_eq!(leader.isr_shrink(o(20), at(31)), None, "it had everything 30 s ago");
    assert_eq!(leader.isr_shrink(o(10), at(99)), None, "there was nothing to fetch since");
    let left = leader.isr_shrink(o(20), at(32)).unwrap();
    assert_eq!(left.isr, [1]);
    leader.begin_proposal(&left);
    assert_eq!(leader.high_watermark(o(20), at(32)), o(10));
    leader.end_proposal(None);
    assert_eq!(leader.assignment().isr, [1, 2], "a refusal changes nothing");
    leader.begin_proposal(&left);
    leader.end_proposal(Some((left.isr, 8)));
    assert_eq!(leader.high_watermark(o(20), at(32)), o(20));
    assert!(!leader.waits_for_followers(at(32)));
}

#[test]
fn the_preferred_read_replica_is_in_the_consumers_rack_and_has_the_offset() {
    let mut leader = leads(&[1, 2, 3], 10);
    assert_eq!(leader.preferred_read_replica(&[2, 3], o(5)), None, "nothing is known of them");
    leader.record_fetch(2, o(10), o(10), at(1));
    leader.record_fetch(3, o(8), o(10), at(1));
    assert_eq!(leader.preferred_read_replica(&[2, 3], o(5)), Some(2), "who has most");
    assert_eq!(leader.preferred_read_replica(&[3], o(8)), Some(3));
    assert_eq!(leader.preferred_read_replica(&[3], o(9)), None, "3 does not have it yet");
    assert_eq!(leader.preferred_read_replica(&[1, 2], o(5)), None, "the leader is there itself");
    leader.record_log_start(2, o(6));
    assert_eq!(leader.preferred_read_replica(&[2], o(5)), None, "2 has deleted it");
    leader.end_proposal(Some((vec![1, 2], 8)));
    assert_eq!(leader.preferred_read_replica(&[3], o(5)), None, "3 is not in sync");
}

#[test]
fn a_follower_that_the_controller_has_removed_is_not_awaited() {
    let mut leader = leads(&[1, 2, 3], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    leader.record_fetch(3, o(10), o(10), at(1));
    assert_eq!(leader.high_watermark(o(12), at(2)), o(10));
    let assignment = Assignment { leader_epoch: 5, isr: vec![1, 2], ..leader.assignment().clone() };
    leader.reassign(assignment, o(12), at(2));
    leader.record_fetch(2, o(12), o(12), at(2));
    assert_eq!(leader.high_watermark(o(12), at(2)), o(12), "3 had everything a second ago, and died");
}

/// Regression: a broker came back with an empty disk, and joined the ISR based on its fetches from before the restart.
#[test]
fn a_follower_does_not_join_on_progress_from_an_earlier_epoch() {
    let mut leader = leads(&[1, 2], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    leader.reassign(
        Assignment { leader_epoch: 5, isr: vec![1], ..leader.assignment().clone() },
        o(10),
        at(2),
    );
    assert_eq!(leader.isr_expansion(o(10)), None);
    leader.record_fetch(2, o(0), o(10), at(3));
    assert_eq!(leader.isr_expansion(o(10)), None);
    leader.record_fetch(2, o(10), o(10), at(4));
    assert_eq!(leader.isr_expansion(o(10)).unwrap().isr, [1, 2]);
}

#[test]
fn a_refused_follower_is_proposed_again_only_after_another_fetch() {
    let mut leader = leads(&[1], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    leader.begin_proposal(&leader.isr_expansion(o(10)).unwrap());
    leader.end_proposal(Some((vec![1], 7)));
    assert_eq!(leader.isr_expansion(o(10)), None);
    leader.record_fetch(2, o(10), o(10), at(2));
    assert!(leader.isr_expansion(o(10)).is_some());
}

#[test]
fn a_follower_that_still_has_deleted_records_does_not_join() {
    let mut leader = leads(&[1], 10);
    leader.require_start(o(4));
    leader.record_fetch(2, o(10), o(10), at(1));
    assert_eq!(leader.isr_expansion(o(10)), None);
    assert!(!leader.has_deleted_below(o(4), &[], |_| true) && leader.has_deleted_below(o(4), &[], |_| false));
    leader.record_log_start(2, o(4));
    assert!(leader.isr_expansion(o(10)).is_some() && leader.has_deleted_below(o(4), &[], |_| true));
}

/// Its fetcher may still be stuck on a broken connection.
#[test]
fn a_follower_that_was_ill_is_awaited_again_only_once_it_fetches() {
    let mut leader = leads(&[1], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    leader.avoid(&[2].into(), || 1);
    leader.avoid(&[].into(), || 1);
    assert_eq!((leader.high_watermark(o(20), at(2)), leader.isr_expansion(o(10))), (o(20), None));
    leader.record_fetch(2, o(20), o(20), at(3));
    assert_eq!(leader.high_watermark(o(30), at(3)), o(20));
}

#[test]
fn a_follower_that_keeps_pace_without_ever_reaching_the_end_is_in_sync() {
    let mut leader = leads(&[1, 2], 0);
    for second in 1..100 {
        let end = i64::try_from(second).unwrap() * 10;
        leader.record_fetch(2, o(end - 10), o(end), at(second));
    }
    assert_eq!(leader.isr_shrink(o(1_000), at(100)), None);
}

/// What it has stored is always behind the leader's end at its previous fetch.
#[test]
fn a_follower_that_keeps_pace_by_fetching_ahead_is_in_sync_and_counts_with_what_it_has_stored() {
    let mut leader = leads(&[1, 2], 0);
    for second in 2..100 {
        let end = i64::try_from(second).unwrap() * 10;
        leader.record_fetch(2, Fetched { stored: o(end - 20), received: o(end - 10) }, o(end), at(second));
    }
    assert_eq!(leader.isr_shrink(o(1_000), at(100)), None);
    assert_eq!(leader.high_watermark(o(1_000), at(100)), o(970));
}

const ACTIVE: Option<Registration> = Some(Registration { epoch: 20, is_active: true });
const FENCED: Option<Registration> = Some(Registration { epoch: 20, is_active: false });

/// A partition state with the leader's current epoch.
fn record(leader: &Leadership, partition_epoch: i32, isr: &[i32]) -> Assignment {
    Assignment { partition_epoch, isr: isr.to_vec(), ..leader.assignment().clone() }
}

/// KAFKA-13790: the leader reset the followers' progress on each ISR change, which stalled its high watermark.
#[test]
fn an_isr_change_within_the_epoch_keeps_the_progress_and_the_epoch_start() {
    let mut leader = leads(&[1, 2, 3], 10);
    leader.record_fetch(2, o(14), o(14), at(1));
    leader.record_fetch(3, o(12), o(12), at(1));
    leader.update(record(&leader, 8, &[1, 2]));
    assert_eq!((leader.high_watermark(o(15), at(2)), leader.epoch_start()), (o(14), o(10)));
    assert_eq!(leader.isr_expansion(o(12)), None, "3 does not rejoin on a fetch from before its removal");
}

#[test]
fn only_a_later_partition_epoch_ends_a_proposal() {
    let mut leader = leads(&[1], 10);
    leader.record_fetch(2, o(10), o(10), at(1));
    let proposal = leader.isr_expansion(o(10)).unwrap();
    leader.begin_proposal(&proposal);
    for partition_epoch in [6, 7] {
        leader.update(record(&leader, partition_epoch, &[1]));
        assert!(leader.is_based_on(&proposal));
        assert_eq!(leader.high_watermark(o(12), at(99)), o(10), "2 may be in the ISR by now");
    }
    leader.update(record(&leader, 8, &[1]));
    assert!(!leader.is_based_on(&proposal));
    assert_eq!(leader.high_watermark(o(12), at(99)), o(12));
}

#[test]
fn a_reassignment_adds_a_follower_within_the_epoch() {
    let mut leader = leads(&[1], 10);
    assert!(!leader.identify(4, 20, ACTIVE));
    leader.update(Assignment { replicas: vec![1, 2, 3, 4], ..record(&leader, 8, &[1]) });
    assert!(leader.identify(4, 20, ACTIVE) && leader.record_fetch(4, o(10), o(10), at(1)));
    assert_eq!(leader.isr_expansion(o(10)).unwrap().isr, [1, 4]);
}

/// See KAFKA-15583.
#[test]
fn the_high_watermark_does_not_advance_until_the_minimum_isr_is_confirmed() {
    let mut leader = leads(&[1], 10);
    leader.set_min_isr(2);
    assert!(leader.waits_for_followers(at(0)), "the leader's commits alone do not advance it");
    leader.record_fetch(2, o(12), o(12), at(1));
    leader.begin_proposal(&leader.isr_expansion(o(10)).unwrap());
    assert_eq!(leader.high_watermark(o(12), at(1)), o(-1), "the eligible leader replica 3 has only 10");
    leader.update(record(&leader, 8, &[1, 2]));
    assert_eq!(leader.high_watermark(o(12), at(1)), o(12));
}

#[test]
fn a_fenced_or_unregistered_follower_neither_joins_nor_holds_the_high_watermark() {
    for registration in [FENCED, None] {
        let mut leader = leads(&[1], 10);
        assert!(leader.identify(2, 20, registration) && leader.record_fetch(2, o(10), o(10), at(1)));
        assert_eq!((leader.isr_expansion(o(10)), leader.high_watermark(o(12), at(1))), (None, o(12)));
        leader.update_registrations(|_| ACTIVE);
        assert_eq!(leader.isr_expansion(o(10)).unwrap().isr, [1, 2], "it need not fetch again");
    }
}

/// KAFKA-14139, KAFKA-15221: a delayed fetch brought a broker into the ISR that had restarted with an empty disk.
#[test]
fn a_follower_joins_only_with_the_broker_epoch_of_the_metadata() {
    let mut leader = leads(&[1, 3], 10);
    assert!(!leader.identify(2, 19, ACTIVE), "the metadata has a later registration");
    assert!(leader.identify(2, 21, ACTIVE) && leader.record_fetch(2, o(10), o(10), at(1)));
    assert_eq!(leader.isr_expansion(o(10)), None, "the metadata is behind");
    assert!(!leader.identify(2, 20, ACTIVE), "a later incarnation has fetched");
    leader.update_registrations(|_| Some(Registration { epoch: 22, is_active: true }));
    assert_eq!(leader.isr_expansion(o(10)), None, "it has restarted since");
    leader.update_registrations(|_| Some(Registration { epoch: 21, is_active: true }));
    let proposal = leader.isr_expansion(o(10)).unwrap();
    assert_eq!((proposal.isr, proposal.broker_epochs), (vec![1, 3, 2], vec![-1, -1, 21]));
}
