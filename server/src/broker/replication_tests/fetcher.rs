//! The replica fetcher: the requests that a follower sends to its leader, and how it handles each response.

use std::time::Duration;

use kafka_protocol::error::ResponseError::{
    FencedLeaderEpoch, KafkaStorageError, NotLeaderOrFollower, UnknownLeaderEpoch, UnknownServerError,
    UnknownTopicId,
};
use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::batches;
use super::fixture::{Fixture, PARTITION, Setup, TOPIC_ID, follower, leader, run, run_with};
use super::mock::{MockLog, TIMESTAMP};

/// Replaces the mock leader's log by one with these epochs, and gives the follower time to react.
async fn lead_with(broker: &Fixture, epochs: &[i32]) {
    broker.leader.log(0).epochs = epochs.to_vec();
    broker.pause(2).await;
}

/// The broker follows in epoch 9, and has copied a log with these epochs.
async fn follow_with(broker: &Fixture, epochs: &[i32]) {
    broker.assign(follower(9)).await;
    lead_with(broker, epochs).await;
    assert_eq!(stored(broker).await, epochs);
    broker.leader.log(0).fetches.clear();
}

/// The epoch of each batch in the broker's log.
async fn stored(broker: &Fixture) -> Vec<i32> {
    let (log, mut epochs) = (broker.log(), Vec::new());
    let mut offset = log.log_start().get();
    while offset < log.end().get() {
        let request = ReadRequest { offset, max_bytes: 1 << 20, at_least_one: true, once: false };
        let slice = log.read_isolated(request, Isolation::Replica).await.unwrap();
        epochs.extend(batches(&slice.bytes.concat()).into_iter().map(|(_, epoch)| epoch));
        offset = slice.next_offset;
    }
    epochs
}

/// The fetch offsets that the leader has seen, without repetitions, and the last fetched epoch that each first came with.
fn positions(broker: &Fixture) -> Vec<(i64, i32)> {
    let log = broker.leader.log(0);
    let mut positions: Vec<_> =
        log.fetches.iter().map(|one| (one.fetch_offset, one.last_fetched_epoch)).collect();
    positions.dedup_by_key(|(offset, _)| *offset);
    positions
}

fn end_of(broker: &Fixture, index: i32) -> i64 {
    broker.shard.storage.log(PartitionId { index, ..PARTITION }).unwrap().end().get()
}

#[test]
fn a_follower_copies_batches_with_their_epochs_and_reports_its_position() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 4]).await;
        broker.pause(1).await;
        let (version, request) = broker.leader.last_fetch.take().unwrap();
        assert_eq!((version, request.replica_id.0, request.topics[0].topic_id), (13, 1, TOPIC_ID));
        assert_eq!((request.max_wait_ms, request.min_bytes, request.max_bytes), (500, 1, 10 << 20));
        let requested = &request.topics[0].partitions[0];
        assert_eq!(
            (requested.current_leader_epoch, requested.fetch_offset, requested.last_fetched_epoch),
            (9, 3, 4)
        );
        broker.assign(leader(10, &[1])).await;
        assert_eq!(broker.end_of_epoch(1, 10).await, Ok((1, 2)));
    });
}

#[test]
fn a_follower_takes_the_leaders_high_watermark_as_far_as_it_has_the_records() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 1]).await;
        for (of_leader, expected) in [(2, 2), (1, 2), (7, 3)] {
            broker.leader.log(0).high_watermark = of_leader;
            broker.pause(1).await;
            assert_eq!(broker.log().high_watermark().get(), expected, "after {of_leader}");
        }
    });
}

#[test]
fn a_follower_takes_the_leaders_log_start_offset_and_reports_it() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 1]).await;
        (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (2, 3);
        broker.pause(2).await;
        let reported = broker.leader.log(0).fetches.last().unwrap().log_start_offset;
        assert_eq!((broker.log().log_start().get(), reported), (2, 2));
    });
}

/// On a full disk, DeleteRecords timed out, and the follower never got its space back.
#[test]
fn a_follower_takes_the_leaders_log_start_offset_although_its_appends_fail() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 1]).await;
        broker.leader.log(0).corrupt_offset = Some(3);
        lead_with(&broker, &[1, 1, 1, 1]).await;
        (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (2, 4);
        broker.pause(5).await;
        let reported = broker.leader.log(0).fetches.last().unwrap().log_start_offset;
        assert_eq!((broker.log().log_start().get()..broker.log().end().get(), reported), (2..3, 2));
    });
}

/// If the follower reported the log start offset from before the truncation, DeleteRecords would be
/// acknowledged too early, and a power loss would bring the records back.
#[test]
fn a_follower_reports_only_a_stored_log_start_offset_after_a_truncation_has_lowered_it() {
    run(async |broker| {
        let reported = || broker.leader.log(0).fetches.last().unwrap().log_start_offset;
        follow_with(&broker, &[1, 1, 1]).await;
        (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (2, 3);
        broker.pause(2).await;
        broker.leader.log(0).start = 0;
        lead_with(&broker, &[1, 5, 5]).await;
        assert_eq!((broker.log().log_start().get(), reported()), (1, 1));
        let fault = broker.world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Write).path("checkpoint"));
        broker.leader.log(0).start = 2;
        broker.pause(2).await;
        assert_eq!((broker.log().log_start().get(), reported()), (2, 1));
        broker.world.remove_fault(fault);
        broker.pause(10).await;
        assert_eq!(reported(), 2);
    });
}

/// With every partition in every request, thousands of idle ones cost CPU at the rate of the busiest (KAFKA-9048).
#[test]
fn an_idle_partition_is_not_fetched_at_the_rate_of_a_busy_one() {
    run(async |broker| {
        follow_with(&broker, &[0]).await;
        broker.assign(LeaderAndIsrPartition { index: 1, ..follower(9) }).await;
        let fetches_under_load = async |milliseconds| {
            (0..2).for_each(|index| broker.leader.log(index).fetches.clear());
            for _ in 0..milliseconds {
                broker.leader.log(0).epochs.push(0);
                broker.shard.io.sleep(Duration::from_millis(1)).await;
            }
            [0, 1].map(|index| broker.leader.log(index).fetches.len())
        };
        broker.leader.delay.set(Duration::from_millis(2));
        fetches_under_load(500).await;
        let [busy, idle] = fetches_under_load(1_000).await;
        // The mock holds a fetch without records for 100 ms.
        assert!(
            busy > 100 && (1..=11).contains(&idle),
            "{busy} fetches of the busy partition, {idle} of the idle one"
        );
    });
}

/// Truncating to the high watermark, which is 0 here, would lose acknowledged records (KIP-101).
#[test]
fn a_new_epoch_alone_truncates_nothing() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 4]).await;
        broker.assign(follower(11)).await;
        broker.pause(2).await;
        assert_eq!(positions(&broker), [(3, 4)]);
        assert_eq!(broker.leader.log(0).fetches.last().unwrap().current_leader_epoch, 11);
    });
}

#[test]
fn a_diverging_follower_truncates_to_where_the_logs_agree_and_no_further() {
    type Case = (&'static [i32], &'static [i32], &'static [(i64, i32)]);
    // The follower's log, the leader's, and the positions that the follower fetches from.
    let cases: [Case; 5] = [
        (&[1, 1, 1], &[1, 1], &[(3, 1), (2, 1)]),
        (&[1, 1, 1], &[1, 5, 5, 5], &[(3, 1), (1, 1), (4, 5)]),
        (&[1, 3, 3], &[1, 1, 1, 5], &[(3, 3), (1, 1), (4, 5)]),
        // Each has epochs that the other lacks, which takes two rounds (KIP-279).
        (&[1, 1, 3, 5], &[1, 2, 4, 4, 6], &[(4, 5), (3, 3), (2, 1), (1, 1), (5, 6)]),
        (&[3, 3], &[2, 2, 2], &[(2, 3), (0, -1), (3, 2)]),
    ];
    for (ours, theirs, expected) in cases {
        run(async move |broker| {
            follow_with(&broker, ours).await;
            lead_with(&broker, theirs).await;
            assert_eq!((&stored(&broker).await[..], &positions(&broker)[..]), (theirs, expected));
        });
    }
}

#[test]
fn a_former_leader_truncates_unreplicated_records_and_an_epoch_without_records() {
    for written in [0, 2] {
        run(async move |broker| {
            follow_with(&broker, &[1, 1]).await;
            broker.assign(leader(10, &[1, 2])).await;
            broker.append(written).await;
            broker.assign(follower(11)).await;
            lead_with(&broker, &[1, 1, 11]).await;
            assert_eq!(stored(&broker).await, [1, 1, 11]);
        });
    }
}

/// Otherwise it would fetch from below that batch, skip the new leader's batch at that offset as a duplicate,
/// and append the next one.
#[test]
fn a_former_leader_drops_a_batch_that_its_slow_disk_commits_after_the_failover() {
    run(async |broker| {
        broker.assign(leader(10, &[1, 2])).await;
        broker.append(1).await;
        let stall =
            broker.world.inject(Fault::stall(Duration::from_secs(5)).on(OpKind::Write).path("journal"));
        let _write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.world.remove_fault(stall);
        broker.assign(follower(11)).await;
        lead_with(&broker, &[10, 11, 11]).await;
        assert_eq!(broker.log().committed().get(), 1);
        broker.pause(10).await;
        assert_eq!(stored(&broker).await, [10, 11, 11]);
    });
}

#[test]
fn a_follower_beyond_the_leaders_end_truncates_to_it() {
    run(async |broker| {
        follow_with(&broker, &[1, 1, 1]).await;
        broker.leader.log(0).ignores_epochs = true;
        lead_with(&broker, &[1]).await;
        assert_eq!(positions(&broker), [(3, 1), (1, 1)]);
    });
}

#[test]
fn a_follower_below_the_leaders_start_drops_its_log_and_begins_there() {
    run(async |broker| {
        follow_with(&broker, &[1, 1]).await;
        broker.leader.log(0).start = 4;
        lead_with(&broker, &[1, 1, 1, 1, 4, 4]).await;
        assert_eq!((broker.log().log_start().get(), broker.log().high_watermark().get()), (4, 4));
        assert_eq!(stored(&broker).await, [4, 4]);
    });
}

/// The follower joined the ISR without the records below its old log start offset, and deleted them everywhere once it led.
#[test]
fn a_follower_without_records_fetches_those_that_an_unclean_election_has_put_at_its_deleted_offsets() {
    for (has_led, theirs) in [false, true].into_iter().flat_map(|has_led| [3, 4, 6].map(|end| (has_led, end)))
    {
        run(async move |broker| {
            follow_with(&broker, &[1; 4]).await;
            (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (4, 4);
            broker.pause(2).await;
            if has_led {
                broker.assign(leader(10, &[1, 2])).await;
            }
            *broker.leader.log(0) =
                MockLog { epochs: [vec![1], vec![12; theirs - 1]].concat(), ..MockLog::default() };
            broker.assign(follower(12)).await;
            broker.pause(3).await;
            assert_eq!(
                (broker.log().log_start().get(), stored(&broker).await),
                (1, vec![12; theirs - 1]),
                "{has_led}"
            );
        });
    }
}

#[test]
fn a_new_replica_of_an_emptied_log_takes_its_leaders_epoch() {
    run(async |broker| {
        *broker.leader.log(0) =
            MockLog { start: 4, high_watermark: 4, epochs: vec![9; 4], ..MockLog::default() };
        broker.assign(follower(9)).await;
        broker.pause(3).await;
        assert_eq!(positions(&broker), [(0, -1), (4, -1)]);
        assert_eq!(broker.leader.log(0).fetches.last().unwrap().last_fetched_epoch, 9);
    });
}

#[test]
fn a_follower_whose_log_starts_after_the_leaders_end_fetches_all_of_the_leaders_records() {
    run(async |broker| {
        follow_with(&broker, &[1; 4]).await;
        (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (4, 4);
        broker.pause(2).await;
        *broker.leader.log(0) = MockLog { ignores_epochs: true, ..MockLog::default() };
        lead_with(&broker, &[9, 9]).await;
        assert_eq!((broker.log().log_start().get(), stored(&broker).await), (0, vec![9, 9]));
    });
}

/// The leader no longer knows the epochs below its log start offset. Kafka keeps the producer state of those batches.
#[test]
fn a_follower_forgets_uncommitted_batches_at_offsets_that_the_new_leader_has_deleted() {
    for (own, high_watermark, is_kept) in [(1, 0, false), (2, 0, false), (1, 1, true), (2, 1, true)] {
        run(async move |broker| {
            broker.assign(leader(1, &[1, 2])).await;
            for sequence in 0..own {
                let batch =
                    BatchBuilder::new().producer(7, 0, sequence).record(TIMESTAMP, None, None).build();
                broker.log().append(batch.into()).await.unwrap();
            }
            broker.log().advance_high_watermark(Offset::new(high_watermark));
            (broker.leader.log(0).start, broker.leader.log(0).high_watermark) = (1, 1);
            broker.leader.log(0).epochs = vec![1, 4];
            broker.assign(follower(9)).await;
            broker.pause(3).await;
            assert_eq!((broker.log().log_start().get(), stored(&broker).await), (1, vec![4]));
            assert_eq!(
                broker.log().active_producers().len(),
                usize::from(is_kept),
                "{own}, {high_watermark}"
            );
        });
    }
}

#[test]
fn an_offset_out_of_range_truncates_nothing_until_the_leader_lists_its_offsets() {
    for error in [FencedLeaderEpoch, UnknownLeaderEpoch] {
        run(async move |broker| {
            follow_with(&broker, &[1, 1, 1]).await;
            (broker.leader.log(0).ignores_epochs, broker.leader.log(0).list_offsets_error) =
                (true, Some(error));
            lead_with(&broker, &[1]).await;
            assert_eq!(broker.log().end().get(), 3);
            broker.leader.log(0).list_offsets_error = None;
            broker.pause(1).await;
            assert_eq!(broker.log().end().get(), 1);
        });
    }
}

#[test]
fn a_partition_with_an_error_backs_off_and_does_not_hold_up_the_others() {
    for error in [
        FencedLeaderEpoch,
        UnknownLeaderEpoch,
        NotLeaderOrFollower,
        UnknownTopicId,
        KafkaStorageError,
        UnknownServerError,
    ] {
        run(async move |broker| {
            follow_with(&broker, &[1, 1]).await;
            broker.assign(LeaderAndIsrPartition { index: 1, ..follower(9) }).await;
            (broker.leader.log(0).fetch_error, broker.leader.log(1).epochs) = (Some(error), vec![1; 5]);
            lead_with(&broker, &[1, 1, 1]).await;
            assert_eq!((end_of(&broker, 0), end_of(&broker, 1)), (2, 5), "{error}");
            // Each of the three connections may try once in `replica.fetch.backoff.ms`.
            assert!(broker.leader.log(0).fetches.len() <= 3 * 11, "{error}");
            broker.leader.log(0).fetch_error = None;
            broker.pause(1).await;
            assert_eq!(end_of(&broker, 0), 3, "{error}");
        });
    }
}

#[test]
fn a_corrupt_batch_is_fetched_again_and_does_not_hold_up_other_partitions() {
    run(async |broker| {
        follow_with(&broker, &[1]).await;
        broker.assign(LeaderAndIsrPartition { index: 1, ..follower(9) }).await;
        (broker.leader.log(0).corrupt_offset, broker.leader.log(1).epochs) = (Some(2), vec![1; 5]);
        lead_with(&broker, &[1, 1, 1, 1]).await;
        assert_eq!((end_of(&broker, 0), end_of(&broker, 1)), (2, 5));
        broker.leader.log(0).corrupt_offset = None;
        broker.pause(1).await;
        assert_eq!(stored(&broker).await, [1, 1, 1, 1]);
    });
}

#[test]
fn a_follower_reconnects_until_its_leader_responds() {
    run(async |broker| {
        follow_with(&broker, &[1]).await;
        broker.leader.disconnects.set(true);
        lead_with(&broker, &[1, 1]).await;
        assert_eq!(broker.log().end().get(), 1);
        broker.leader.disconnects.set(false);
        broker.pause(1).await;
        assert_eq!(broker.log().end().get(), 2);
    });
}

/// A healthy leader may close an idle connection. The follower must not treat that as a failure, warn and back off.
#[test]
fn a_follower_replaces_a_closed_connection_without_a_backoff() {
    let setup = Setup { broker: &[("replica.fetch.backoff.ms", "60000")], ..Setup::default() };
    run_with(setup, async |broker| {
        follow_with(&broker, &[1]).await;
        broker.pause(5).await;
        broker.leader.disconnects_once.set(true);
        broker.pause(1).await;
        assert!(!broker.leader.disconnects_once.get(), "the leader has closed a connection");
        lead_with(&broker, &[1, 1]).await;
        assert_eq!(broker.log().end().get(), 2);
    });
}

#[test]
fn a_response_that_arrives_after_a_role_change_is_ignored() {
    // The cases are responses with records, with a diverging epoch, and with OFFSET_OUT_OF_RANGE.
    for (theirs, ignores_epochs) in [(&[1, 1, 1][..], false), (&[1], false), (&[1], true)] {
        for change in ["follow", "lead", "stop"] {
            run(async move |broker| {
                follow_with(&broker, &[1, 1]).await;
                broker.leader.delay.set(Duration::from_secs(5));
                broker.leader.log(0).ignores_epochs = ignores_epochs;
                lead_with(&broker, theirs).await;
                // Fail all further fetches, so that they cannot repair the log.
                broker.leader.log(0).fetch_error = Some(UnknownLeaderEpoch);
                match change {
                    "follow" => broker.assign(follower(10)).await,
                    "lead" => broker.assign(leader(10, &[1, 2])).await,
                    _ => broker.stop(10, false).await.unwrap(),
                }
                broker.pause(20).await;
                assert_eq!(stored(&broker).await, [1, 1], "{change} with {theirs:?}");
            });
        }
    }
}

#[test]
fn a_follower_that_is_elected_while_it_lists_offsets_does_not_truncate() {
    run(async |broker| {
        follow_with(&broker, &[1, 1]).await;
        broker.leader.delay.set(Duration::from_secs(5));
        broker.leader.log(0).ignores_epochs = true;
        lead_with(&broker, &[1]).await;
        broker.pause(5).await;
        broker.assign(leader(10, &[1, 2])).await;
        broker.pause(20).await;
        assert_eq!(stored(&broker).await, [1, 1]);
    });
}

/// A leader fills its response in the order of the request, and only the first partition with records may exceed its limit.
#[test]
fn busy_partitions_take_turns_at_the_front_of_the_request() {
    run(async |broker| {
        follow_with(&broker, &[0]).await;
        broker.assign(LeaderAndIsrPartition { index: 1, ..follower(9) }).await;
        broker.leader.delay.set(Duration::from_millis(20));
        broker.leader.is_under_load.set(true);
        broker.pause(2).await;
        broker.leader.serves_one_partition.set(true);
        for _ in 0..10 {
            let before = [0, 1].map(|index| end_of(&broker, index));
            broker.shard.io.sleep(Duration::from_millis(200)).await;
            assert!(end_of(&broker, 0) > before[0] && end_of(&broker, 1) > before[1]);
        }
    });
}
