//! Share state after the log has lost records. With a `durability` below `disk`, an acceptance can outlive
//! its record, whose offset the next record then gets.

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_metadata::ConfigResource;

use super::member::ACCEPT;
use super::rig::{Rig, run_on};

async fn set_durability(rig: &Rig, value: &str) {
    rig.set(ConfigResource::Topic("work".to_owned()), "durability", value).await;
}

/// Cuts the power when `test` returns. Of the possible outcomes for unsynced data, it takes one in which the log ends at `end`.
fn crash_back_to(end: i64, test: impl AsyncFnOnce(Rig) + 'static) -> SimWorld {
    let world = SimWorld::new(SimOptions::new(1));
    run_on(&world, &[], test);
    let ends_there = |seed: &u64| {
        let found = Rc::new(Cell::new(-1));
        let seen = Rc::clone(&found);
        run_on(&world.fork(*seed).power_loss(), &[], async move |rig| {
            seen.set(rig.with_log(("work", 0), async |log| log.end().get()).await);
        });
        found.get() == end
    };
    world.fork((0..100).find(ends_there).expect("a power loss that takes the unsynced records")).power_loss()
}

/// The log keeps the records 0 to 9 and loses 10 to 29. The group has accepted those from `first` on.
fn crashed_after_accepting(first: i64) -> SimWorld {
    crash_back_to(10, async move |rig| {
        rig.produce(1).await;
        set_durability(&rig, "memory").await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(10).await, [(0, 9, 1)]);
        rig.produce(2).await;
        assert_eq!(member.fetch(20).await, [(10, 29, 1)]);
        assert_eq!(member.acknowledge(first, 19, ACCEPT).await, None);
        assert_eq!(member.acknowledge(20, 29, ACCEPT).await, None);
    })
}

/// Writes the records 10 to 39 durably.
async fn grow_past_the_state(rig: &Rig) {
    assert_eq!(rig.with_log(("work", 0), async |log| log.end().get()).await, 10);
    set_durability(rig, "disk").await;
    rig.produce(3).await;
}

#[test]
fn new_records_at_lost_offsets_are_delivered_although_they_precede_the_first_fetch() {
    run_on(&crashed_after_accepting(0), &[], async |rig| {
        grow_past_the_state(&rig).await;
        assert_eq!(rig.member("b").await.fetch(500).await, [(10, 39, 1)]);
    });
}

#[test]
fn the_remaining_records_keep_their_state() {
    run_on(&crashed_after_accepting(5), &[], async |rig| {
        grow_past_the_state(&rig).await;
        assert_eq!(rig.member("b").await.fetch(500).await, [(0, 4, 1), (10, 39, 1)]);
    });
}

#[test]
fn a_group_that_is_idle_until_the_next_restart_gets_the_new_records() {
    let crashed = crashed_after_accepting(0);
    run_on(&crashed, &[], async |rig| grow_past_the_state(&rig).await);
    run_on(&crashed.power_loss(), &[], async |rig| {
        assert_eq!(rig.member("b").await.fetch(500).await, [(10, 39, 1)])
    });
}

/// The log loses all its records, 0 to 19, which the group has accepted.
fn crashed_with_an_empty_log() -> SimWorld {
    crash_back_to(0, async |rig| {
        set_durability(&rig, "memory").await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(10).await, []);
        rig.produce(2).await;
        assert_eq!(member.fetch(20).await, [(0, 19, 1)]);
        assert_eq!(member.acknowledge(0, 19, ACCEPT).await, None);
    })
}

/// The broker also creates an empty log for a partition whose directory is missing, and that directory may come back.
#[test]
fn the_state_of_an_empty_log_is_kept_until_its_first_append() {
    run_on(&crashed_with_an_empty_log(), &[], async |rig| {
        let mut member = rig.member("b").await;
        assert_eq!(member.fetch(500).await, []);
        rig.pause(5).await;
        let epoch = rig.with_log(("work", 0), async |log| log.leader_epoch()).await;
        let stored = rig.shards[0].share_state.read(&rig.key(0), epoch).await.unwrap();
        assert_eq!(stored.batches.last().map_or(stored.start_offset, |batch| batch.last_offset + 1), 20);
        rig.produce(3).await;
        assert_eq!(member.fetch(500).await, [(0, 29, 1)]);
    });
}

#[test]
fn the_first_append_to_an_empty_log_truncates_the_state_of_an_idle_group() {
    let crashed = crashed_with_an_empty_log();
    run_on(&crashed, &[], async |rig| {
        set_durability(&rig, "disk").await;
        rig.produce(3).await;
        rig.pause(1).await;
    });
    run_on(&crashed.power_loss(), &[], async |rig| {
        assert_eq!(rig.member("b").await.fetch(500).await, [(0, 29, 1)])
    });
}
