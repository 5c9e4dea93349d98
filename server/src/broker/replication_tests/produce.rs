//! Writes that wait for followers: Produce with `acks=all`, and DeleteRecords.

use std::time::Duration;

use kafka_protocol::error::ResponseError::{
    InvalidRequiredAcks, NotEnoughReplicas, NotEnoughReplicasAfterAppend, NotLeaderOrFollower,
    OffsetOutOfRange, OutOfOrderSequenceNumber, RequestTimedOut,
};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_replication::{ReplicationWait, WaitCondition};

use super::client::{Fetch, LONG_WAIT_MS};
use super::fixture::{
    Fixture, ISR_EXPIRY, PARTITION, Setup, follower, leader, outcome, run, run_with, run_with_min_isr_1,
};
use super::mock::TIMESTAMP;

const ALL: i16 = -1;

fn with_min_isr_2() -> Setup {
    Setup { topic: r#""min.insync.replicas":"2""#, ..Setup::default() }
}

fn idempotent(sequence: i32) -> Vec<u8> {
    BatchBuilder::new().producer(7, 0, sequence).record(TIMESTAMP, None, None).build()
}

#[test]
fn acks_all_waits_for_every_isr_member_and_acks_1_for_none() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2, 3])).await;
        assert_eq!(broker.produce(1).await, Ok(0));
        let mut write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
        broker.replicate(2, 2).await;
        broker.replicate(3, 1).await;
        write.assert_waits().await;
        broker.replicate(3, 2).await;
        assert_eq!(write.response().await, Ok(1));
    });
}

#[test]
fn an_invalid_acks_value_is_refused() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2, 3])).await;
        assert_eq!((broker.produce(2).await, broker.log().end().get()), (Err(InvalidRequiredAcks), 0));
    });
}

#[test]
fn a_write_that_times_out_stays_in_the_log() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        let write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
        broker.pause(LONG_WAIT_MS as u64 / 1000).await;
        assert_eq!(write.response().await, Err(RequestTimedOut));
        assert_eq!((broker.log().high_watermark().get(), broker.log().end().get()), (0, 1));
    });
}

#[test]
fn a_wait_that_times_out_does_not_fail_the_later_ones_of_its_request() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(2).await;
        broker.replicate(2, 1).await;
        let wait = |last_offset| {
            let until = WaitCondition::Replicated { last_offset, in_sync_min: 1 };
            ReplicationWait { partition: PARTITION, leader_epoch: 5, until }
        };
        for timeout in [Duration::ZERO, Duration::from_secs(1)] {
            let outcomes = broker.shard.replicas.wait_for_all([0, 1, 0].map(wait).into(), timeout).await;
            assert_eq!(outcomes, [Ok(()), Err(RequestTimedOut), Ok(())]);
        }
    });
}

#[test]
fn min_insync_replicas_is_checked_before_and_after_the_append() {
    run_with(with_min_isr_2(), async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        let write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
        broker.controller.within(ISR_EXPIRY).await.unwrap().accept();
        assert_eq!(write.response().await, Err(NotEnoughReplicasAfterAppend));
        assert_eq!((broker.produce(ALL).await, broker.log().end().get()), (Err(NotEnoughReplicas), 1));
        assert_eq!(broker.produce(1).await, Ok(1));
    });
}

#[test]
fn by_default_acks_all_on_three_replicas_needs_two() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        assert_eq!((broker.produce(ALL).await, broker.log().end().get()), (Err(NotEnoughReplicas), 0));
    });
    run_with_min_isr_1(async |broker| {
        broker.assign(leader(5, &[1])).await;
        assert_eq!(broker.produce(ALL).await, Ok(0));
    });
}

#[test]
fn a_partition_that_grows_to_three_replicas_takes_writes_while_they_are_copied() {
    run(async |broker| {
        let mut growing = leader(5, &[1]);
        growing.adding_replicas = vec![2, 3];
        broker.assign(growing).await;
        assert_eq!(broker.produce(ALL).await, Ok(0));
    });
}

#[test]
fn a_waiting_write_outlasts_a_new_epoch_of_the_same_leader() {
    run_with(with_min_isr_2(), async |broker| {
        broker.assign(leader(5, &[1, 2, 3])).await;
        let mut write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
        broker.assign(leader(6, &[1, 2])).await;
        write.assert_waits().await;
        broker.replicate(2, 1).await;
        assert_eq!(write.response().await, Ok(0));
    });
}

#[test]
fn waiting_writes_fail_when_the_broker_stops_leading() {
    for change in ["follow", "stop", "delete"] {
        run(async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            broker.append(1).await;
            broker.replicate(2, 1).await;
            let write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
            let deletion = broker.start_waiting(async |broker| broker.delete_records(1).await).await;
            match change {
                "follow" => broker.assign(follower(6)).await,
                _ => broker.stop(6, change == "delete").await.unwrap(),
            }
            assert_eq!(write.response().await, Err(NotLeaderOrFollower), "{change}");
            assert_eq!(deletion.response().await, Err(NotLeaderOrFollower), "{change}");
        });
    }
}

/// A closed log ends each wait at once, so waiting again in a loop would block the shard's thread, and
/// virtual time with it.
#[test]
fn a_waiting_write_fails_when_the_log_closes_at_shutdown() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        let write = broker.start_waiting(async |broker| broker.produce(ALL).await).await;
        broker.shard.storage.shutdown().await.unwrap();
        assert_eq!(write.response().await, Err(NotLeaderOrFollower));
    });
}

#[test]
fn a_duplicate_waits_until_its_original_is_replicated() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.produce_batch(1, idempotent(0)).await;
        let retry = broker.start_waiting(async |broker| broker.produce_batch(ALL, idempotent(0)).await).await;
        broker.replicate(2, 1).await;
        let response = retry.response().await;
        assert_eq!((response.error_code, response.base_offset, broker.log().end().get()), (0, 0, 1));
    });
}

/// A producer uses the log start offset to distinguish lost records from ones that retention has deleted.
#[test]
fn an_out_of_order_sequence_error_includes_the_log_start_offset() {
    run_with_min_isr_1(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.append(2).await;
        broker.produce_batch(ALL, idempotent(0)).await;
        broker.delete_records(1).await.unwrap();
        let response = broker.produce_batch(ALL, idempotent(5)).await;
        assert_eq!(
            (outcome(response.error_code), response.log_start_offset),
            (Err(OutOfOrderSequenceNumber), 1)
        );
    });
}

async fn lead_with_high_watermark_2(broker: &Fixture) {
    broker.assign(leader(5, &[1, 2])).await;
    broker.append(3).await;
    broker.replicate(2, 2).await;
}

#[test]
fn delete_records_stops_at_the_high_watermark() {
    run(async |broker| {
        lead_with_high_watermark_2(&broker).await;
        assert_eq!(
            (broker.delete_records(3).await, broker.log().log_start().get()),
            (Err(OffsetOutOfRange), 0)
        );
    });
}

#[test]
fn delete_records_waits_for_the_log_start_offsets_of_the_followers() {
    run(async |broker| {
        lead_with_high_watermark_2(&broker).await;
        let mut deletion = broker.start_waiting(async |broker| broker.delete_records(-1).await).await;
        assert_eq!(broker.fetch(Fetch::by(2, 3)).await.unwrap().log_start_offset, 2);
        deletion.assert_waits().await;
        broker.fetch(Fetch { log_start: 2, ..Fetch::by(2, 3) }).await.unwrap();
        assert_eq!(deletion.response().await, Ok(2));
    });
}
