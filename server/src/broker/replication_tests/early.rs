//! Followers fetch batches that the leader has not committed yet.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError::{KafkaStorageError, NotLeaderOrFollower};
use nix::errno::Errno;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::{CONSUMER, Fetch, LATEST, ListOffsets, offsets};
use super::fixture::{
    Fixture, ISR_EXPIRY, Outcome, Setup, Waiting, follower, leader, run, run_with, run_with_min_isr_1,
};

/// Seconds that a stalled commit takes.
const STALL: u64 = 20;

/// Kafka's `zookeeper.session.timeout.ms`, in seconds.
const SESSION_TIMEOUT: u64 = 18;

/// Starts a write with `acks=all` whose journal commit takes `seconds`.
async fn stalled_write(broker: &Rc<Fixture>, seconds: u64) -> Waiting<Outcome<i64>> {
    let stall = Fault::stall(Duration::from_secs(seconds)).on(OpKind::Write).path("thalweg-journal");
    let fault = broker.world.inject(stall);
    let write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
    broker.world.remove_fault(fault);
    write
}

/// Makes the broker the leader in epoch 5, with one record that all of `isr` have.
async fn lead(broker: &Fixture, isr: &[i32]) {
    broker.assign(leader(5, isr)).await;
    broker.append(1).await;
    for follower in &isr[1..] {
        broker.replicate(*follower, 1).await;
    }
    // Wait until the journal has recorded that this commit is complete.
    broker.pause(2).await;
}

async fn fetched(broker: &Fixture, replica: i32, offset: i64) -> Vec<i64> {
    offsets(&broker.fetch(Fetch::by(replica, offset)).await.unwrap())
}

/// Runs `test` after the leader of epoch 5 has lost power.
fn after_a_crash(test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    let world = SimWorld::new(SimOptions::new(1));
    run_with(Setup { world: Some(world.clone()), ..Setup::default() }, async |broker| {
        lead(&broker, &[1, 2]).await;
    });
    run_with(Setup { world: Some(world.power_loss()), ..Setup::default() }, test);
}

fn known(state: LeaderAndIsrPartition) -> LeaderAndIsrPartition {
    LeaderAndIsrPartition { is_new: false, ..state }
}

#[test]
fn a_follower_gets_a_batch_before_its_commit_and_clients_wait_for_both() {
    for topic in ["", r#""durability":"os""#] {
        run_with(Setup { topic, ..Setup::default() }, async |broker| {
            lead(&broker, &[1, 2]).await;
            let read =
                broker.start_waiting(async |broker| broker.fetch(Fetch::by(2, 1).waiting()).await).await;
            let mut write = stalled_write(&broker, STALL).await;
            assert_eq!(offsets(&read.response().await.unwrap()), [1]);
            broker.replicate(2, 2).await;
            write.assert_waits().await;
            assert_eq!((broker.log().committed().get(), fetched(&broker, CONSUMER, 0).await), (1, vec![0]));
            broker.pause(STALL).await;
            assert_eq!(write.response().await, Ok(1), "without another fetch");
        });
    }
}

#[test]
fn a_follower_ahead_of_the_leaders_commit_is_not_told_to_truncate() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        let _write = stalled_write(&broker, STALL).await;
        for epoch in [5, 6] {
            let data = broker.fetch(Fetch { last_fetched_epoch: 5, ..Fetch::by(2, 2) }).await.unwrap();
            assert_eq!((data.diverging_epoch.end_offset, data.high_watermark), (-1, 1));
            assert_eq!(broker.end_of_epoch(5, epoch).await, Ok((5, 2)));
            assert_eq!(broker.list_offsets(ListOffsets::by(2, LATEST)).await, Ok((2, epoch)));
            broker.assign(leader(epoch + 1, &[1, 2])).await;
        }
    });
}

#[test]
fn the_commit_does_not_raise_the_high_watermark_past_a_replica_that_has_joined_since() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        let mut write = stalled_write(&broker, STALL).await;
        broker.replicate(2, 2).await;
        broker.replicate(3, 1).await;
        broker.controller.next().await.accept();
        broker.pause(STALL).await;
        assert_eq!((broker.log().committed().get(), broker.log().high_watermark().get()), (2, 1));
        write.assert_waits().await;
        broker.replicate(3, 2).await;
        assert_eq!(write.response().await, Ok(1));
    });
}

#[test]
fn progress_from_the_previous_epoch_does_not_count_at_the_commit() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        let _write = stalled_write(&broker, STALL).await;
        broker.replicate(2, 2).await;
        broker.assign(follower(6)).await;
        broker.pause(STALL).await;
        assert!(broker.log().high_watermark().get() <= 1);
    });
}

#[test]
fn a_failed_commit_is_not_acknowledged_and_its_offset_is_not_assigned_again() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        let fault = broker.world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("thalweg-journal"));
        assert_eq!(broker.produce(-1).await, Err(KafkaStorageError));
        broker.world.remove_fault(fault);
        broker.replicate(2, 2).await;
        assert_eq!(broker.produce(1).await, Err(KafkaStorageError));
        assert_eq!((broker.log().end().get(), broker.log().high_watermark().get()), (2, 1));
    });
}

#[test]
fn the_first_batch_of_an_epoch_waits_for_its_commit() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        broker.assign(leader(6, &[1, 2])).await;
        let _write = stalled_write(&broker, STALL).await;
        assert_eq!(fetched(&broker, 2, 0).await, [0]);
        broker.pause(STALL).await;
        assert_eq!(fetched(&broker, 2, 0).await, [0, 1]);
    });
}

#[test]
fn the_only_isr_member_replicates_nothing_early() {
    run_with_min_isr_1(async |broker| {
        lead(&broker, &[1]).await;
        let _write = stalled_write(&broker, STALL).await;
        assert_eq!(fetched(&broker, 2, 0).await, [0]);
    });
}

#[test]
fn the_isr_shrinks_to_the_leader_only_after_it_has_committed_what_was_fetchable() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        broker.append(1).await;
        broker.pause(2).await;
        let _write = stalled_write(&broker, ISR_EXPIRY + STALL).await;
        assert!(broker.controller.within(ISR_EXPIRY).await.is_none());
        assert_eq!(broker.controller.within(STALL).await.unwrap().isr(), [1]);
    });
}

#[test]
fn the_last_committed_batch_is_deleted_only_after_the_next_commit() {
    run(async |broker| {
        lead(&broker, &[1, 2]).await;
        let _write = stalled_write(&broker, STALL).await;
        let _deletion = broker.start_waiting(async |broker| broker.delete_records(1).await).await;
        assert_eq!(broker.log().log_start().get(), 0);
        broker.pause(STALL).await;
        assert_eq!(broker.log().log_start().get(), 1);
    });
}

#[test]
fn a_restarted_leader_refuses_its_old_epoch_and_takes_the_next() {
    after_a_crash(async |broker| {
        assert_eq!(broker.try_assign(known(leader(5, &[1, 2]))).await, Ok(()));
        assert!(broker.fetch(Fetch::by(2, 1)).await.is_err());
        assert_eq!(broker.try_assign(known(leader(5, &[1, 2]))).await, Err(KafkaStorageError));
        assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
        broker.pause(5).await;
        let events = broker.log_dir_events();
        broker.update_metadata(&follower(6)).await;
        broker.pause(5).await;
        assert!(broker.log_dir_events() > events, "the controller is asked for the role again");
        broker.assign(known(leader(6, &[1, 2]))).await;
        assert_eq!(broker.produce(1).await, Ok(1));
    });
}

/// Kafka's controller would handle a refusal after it has shrunk the ISR, and take the partition offline.
#[test]
fn a_restarted_leader_without_a_live_successor_waits_for_the_next_epoch_without_an_error() {
    after_a_crash(async |broker| {
        broker.update_metadata_with_live(&follower(0), &[1, 3, 7]).await;
        for _ in 0..2 {
            assert_eq!(broker.try_assign(known(leader(5, &[1, 2]))).await, Ok(()));
            assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
        }
        broker.assign(known(leader(6, &[1]))).await;
        assert_eq!(broker.produce(1).await, Ok(1));
    });
}

/// The controller would elect the dead broker, or with unclean elections broker 3, which lacks records.
#[test]
fn a_restarted_leader_does_not_hand_over_to_a_dead_broker_that_is_still_registered() {
    after_a_crash(async |broker| {
        for _ in 0..2 {
            assert_eq!(broker.try_assign(known(leader(5, &[1, 2]))).await, Ok(()));
            assert!(broker.fetch(Fetch::by(3, 0)).await.is_err());
            assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
            broker.pause(SESSION_TIMEOUT).await;
        }
        broker.assign(known(leader(6, &[1]))).await;
        assert_eq!(broker.produce(1).await, Ok(1));
    });
}

/// The metadata that shows the successor may arrive after the role, and the successor may be unable to fetch.
#[test]
fn a_restarted_leader_refuses_its_old_epoch_once_a_successor_is_live() {
    after_a_crash(async |broker| {
        let state = known(leader(5, &[1, 2]));
        broker.update_metadata_with_live(&state, &[1, 7]).await;
        assert_eq!(broker.try_assign(state.clone()).await, Ok(()));
        broker.pause(2 * SESSION_TIMEOUT).await;
        let events = broker.log_dir_events();
        broker.pause(5).await;
        assert_eq!(broker.log_dir_events(), events, "nothing has changed");
        broker.update_metadata(&state).await;
        broker.pause(5).await;
        assert!(broker.log_dir_events() > events, "the controller is asked for the role again");
        assert_eq!(broker.try_assign(state).await, Err(KafkaStorageError));
        assert!(!broker.is_leader());
    });
}

#[test]
fn a_restarted_broker_keeps_its_epoch_as_the_only_isr_member_or_of_a_new_partition() {
    for state in [known(leader(5, &[1])), leader(5, &[1, 2])] {
        after_a_crash(async |broker| {
            broker.assign(state).await;
            assert_eq!(broker.produce(1).await, Ok(1));
            assert_ne!(broker.try_assign(known(leader(5, &[1, 2]))).await, Err(KafkaStorageError));
        });
    }
}
