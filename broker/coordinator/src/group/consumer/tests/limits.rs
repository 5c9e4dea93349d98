//! Tests of limits, memory usage, and the cost of a large group.

use super::*;
use crate::bounds::{GROUP_REGEXES_MAX, MEMBER_TEXT_BYTES_MAX, REGEX_BYTES_MAX};

#[test]
fn a_full_group_refuses_new_members_only() {
    let mut f = Fixture::with_a();
    f.env.settings.members_max = 1;
    let message = "The consumer group has reached its maximum capacity of 1 members.";
    assert_eq!(f.refused(join("b", &["t"])), (GroupError::Full, message.into()));
    assert_eq!(f.ok(join("a", &["t"])).0, 2);
}

#[test]
fn strings_that_no_record_can_hold_are_refused() {
    let error = |request: Heartbeat| request.validate("g", &[]).map_err(|refusal| refusal.error);
    let (longest, longer) = ("x".repeat(MEMBER_TEXT_BYTES_MAX), "x".repeat(MEMBER_TEXT_BYTES_MAX + 1));
    assert_eq!(error(join(&longer, &["t"])), Err(GroupError::InvalidRequest));
    assert_eq!(error(join("a", &[&longer])), Err(GroupError::InvalidRequest));
    let regex = Some(own(&longer[..=REGEX_BYTES_MAX]));
    assert_eq!(error(Heartbeat { regex, ..join("a", &[]) }), Err(GroupError::InvalidRegex));
    assert_eq!(error(join(&longest, &[&longest])), Ok(()));
    assert_eq!(Fixture::new().ok(join(&longest, &[&longest])).0, 2);
}

#[test]
fn the_regular_expressions_of_a_group_are_bounded() {
    let mut f = Fixture::new();
    let with = |id: usize, regex: usize| Heartbeat {
        regex: Some(format!("r{regex}").into()),
        ..join(&id.to_string(), &[])
    };
    for id in 0..GROUP_REGEXES_MAX {
        f.ok(with(id, id));
    }
    assert_eq!(f.refused(with(1000, 1000)).0, GroupError::InvalidRegex);
    f.ok(with(1000, 0));
    f.ok(with(1, 1000));
}

#[test]
fn without_memory_a_join_is_refused_and_existing_members_keep_working() {
    let mut f = Fixture::with_a();
    f.env.room = 0;
    assert_eq!(f.refused(join("b", &["t"])).0, GroupError::NotAvailable);
    assert_eq!(f.ok(join("a", &["t"])).0, 2);
    (f.env.room, f.env.settings.member_bytes_max) = (usize::MAX, f.group.held_bytes());
    assert_eq!(f.refused(join("b", &["t"])).0, GroupError::Full);
}

#[test]
fn members_with_the_same_topics_share_their_memory() {
    let topics: Vec<_> = (0..200).map(|index| format!("topic-{index}")).collect();
    let topics: Vec<_> = topics.iter().map(String::as_str).collect();
    let mut f = Fixture::new();
    f.ok(join("a", &topics));
    let first = f.group.held_bytes();
    f.env.room = first / 10;
    f.ok(join("b", &topics));
    assert!(f.group.held_bytes() <= first + f.env.room);
    assert_eq!(f.refused(join("c", &topics[1..])).0, GroupError::NotAvailable);
}

#[test]
fn a_subscription_that_exceeds_a_batch_is_refused() {
    let mut f = Fixture::with_a();
    f.env.settings.record_set_bytes_max = 2_000;
    let (error, message) = f.refused(join("b", &[&"x".repeat(2_000)]));
    assert!(error == GroupError::Internal && message.contains("max.message.bytes"), "{message}");
}

#[test]
fn an_assignment_that_exceeds_a_batch_is_not_stored_and_owners_keep_working() {
    let mut f = Fixture::with_a();
    f.env.settings.record_set_bytes_max = 2_000;
    f.env.topics.set("t", 1_000);
    assert_eq!((f.ok(beat("a", 2)), &f.written[..], f.notices.len()), ((2, None), &[3][..], 1));
    assert_eq!(f.send(join("b", &["t"])).unwrap_err().error, GroupError::Internal);
    f.env.settings.record_set_bytes_max = 1 << 20;
    f.pass_ms(5_000);
    assert_eq!((f.ok(beat("a", 2)), f.notices.len()), ((2, None), 0));
    f.pass_ms(5_000);
    assert_eq!(f.ok(beat("a", 2)).1.unwrap().len(), 1_000);
}

/// One more member takes nine partitions, from at most nine others.
#[test]
fn a_thousand_members_converge_and_a_new_one_rewrites_only_the_targets_that_change() {
    let mut f = Fixture::new();
    f.env.topics.set("t", 10_000);
    f.env.settings.assignment_interval = Duration::from_secs(1);
    let mut members: Vec<_> = (0..1_000).map(|id| (id.to_string(), 0, Vec::new())).collect();
    for _round in 0..4 {
        for (id, epoch, owned) in &mut members {
            let (next, assignment) =
                f.ok(if *epoch == 0 { join(id, &["t"]) } else { f.owning(id, *epoch, owned) });
            *epoch = next;
            *owned = assignment.unwrap_or_else(|| owned.clone());
        }
        f.pass_ms(1_000);
    }
    assert_eq!(f.group.state_name(), "Stable");
    assert!(members.iter().all(|(_, _, owned)| owned.len() == 10));
    f.ok(join("new", &["t"]));
    assert_eq!(f.written.iter().filter(|kind| **kind == 7).count(), 10);
    f.pass_ms(10_000);
    assert_eq!((f.group.epoch(), f.written.iter().filter(|kind| **kind == 3).count()), (2_003, 1));
}
