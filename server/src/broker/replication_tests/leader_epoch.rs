//! The epochs in a request: the current leader epoch (KIP-320), and the epoch of the last fetched batch (KIP-595).

use kafka_protocol::error::ResponseError::{
    FencedLeaderEpoch, NotLeaderOrFollower, OffsetOutOfRange, UnknownLeaderEpoch,
};
use thalweg_replication::DEBUGGING_REPLICA;

use super::client::{CONSUMER, Fetch, LATEST, ListOffsets, batches};
use super::fixture::{Fixture, Outcome, follower, leader, run};

/// Each request that has a current leader epoch: its name, whether a follower serves it, and the outcome.
async fn request_all(broker: &Fixture, leader_epoch: i32) -> [(&'static str, bool, Outcome); 7] {
    let fetch = async |replica, version| {
        broker.fetch(Fetch { version, leader_epoch, ..Fetch::by(replica, 0) }).await.map(drop)
    };
    let list = async |replica| {
        broker.list_offsets(ListOffsets { leader_epoch, ..ListOffsets::by(replica, LATEST) }).await.map(drop)
    };
    [
        ("Fetch 10 by a consumer", false, fetch(CONSUMER, 10).await),
        ("Fetch 11 by a consumer", true, fetch(CONSUMER, 11).await),
        ("Fetch by a follower", false, fetch(3, 13).await),
        ("ListOffsets by a consumer", false, list(CONSUMER).await),
        ("ListOffsets by a follower", false, list(3).await),
        ("ListOffsets for debugging", true, list(DEBUGGING_REPLICA).await),
        ("OffsetForLeaderEpoch", false, broker.end_of_epoch(0, leader_epoch).await.map(drop)),
    ]
}

#[test]
fn the_current_leader_epoch_is_checked_first_and_then_the_role() {
    for state in [leader(5, &[1, 3]), follower(5)] {
        run(async |broker| {
            let leads = state.leader == 1;
            broker.assign(state).await;
            for (epoch, checked) in
                [(-1, Ok(())), (5, Ok(())), (4, Err(FencedLeaderEpoch)), (6, Err(UnknownLeaderEpoch))]
            {
                for (request, any_replica, outcome) in request_all(&broker, epoch).await {
                    let served = if leads || any_replica { Ok(()) } else { Err(NotLeaderOrFollower) };
                    assert_eq!(outcome, checked.and(served), "{request} in epoch {epoch}, leads: {leads}");
                }
            }
        });
    }
}

/// See KAFKA-13837 and KAFKA-14078.
#[test]
fn a_fetch_by_a_non_replica_broker_fails_after_the_epoch_check() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        broker.append(1).await;
        for (leader_epoch, error) in
            [(4, FencedLeaderEpoch), (5, NotLeaderOrFollower), (6, UnknownLeaderEpoch)]
        {
            // Fetch in range, out of range, and with a diverging epoch. The last two would make the fetching
            // broker truncate.
            for (offset, last_fetched_epoch) in [(0, -1), (9, -1), (9, 5)] {
                let fetch = Fetch { leader_epoch, last_fetched_epoch, ..Fetch::by(9, offset) };
                assert_eq!(broker.fetch(fetch).await.err(), Some(error), "{fetch:?}");
            }
        }
    });
}

/// Offsets 0 and 1 are of epoch 1, 2 to 4 of epoch 3, and 5 of epoch 6. Epoch 8 has no record yet.
async fn lead_several_epochs(broker: &Fixture) {
    for (epoch, count) in [(1, 2), (3, 3), (6, 1), (8, 0)] {
        broker.assign(leader(epoch, &[1])).await;
        broker.append(count).await;
    }
}

#[test]
fn a_leader_stamps_batches_with_its_epoch_and_reports_each_epochs_end_offset() {
    run(async |broker| {
        lead_several_epochs(&broker).await;
        let records = broker.fetch(Fetch::by(CONSUMER, 0)).await.unwrap().records.unwrap();
        assert_eq!(batches(&records), [(0, 1), (1, 1), (2, 3), (3, 3), (4, 3), (5, 6)]);
        for (epoch, end) in
            [(0, (0, 0)), (1, (1, 2)), (2, (1, 2)), (3, (3, 5)), (7, (6, 6)), (8, (8, 6)), (9, (-1, -1))]
        {
            assert_eq!(broker.end_of_epoch(epoch, 8).await, Ok(end), "epoch {epoch}");
        }
    });
}

/// The diverging epoch and its end offset.
async fn divergence(broker: &Fixture, last_fetched_epoch: i32, offset: i64) -> Outcome<Option<(i32, i64)>> {
    let data = broker.fetch(Fetch { last_fetched_epoch, ..Fetch::by(CONSUMER, offset) }).await?;
    let found =
        Some((data.diverging_epoch.epoch, data.diverging_epoch.end_offset)).filter(|found| found.0 >= 0);
    assert!(found.is_none() || data.records.unwrap_or_default().is_empty());
    Ok(found)
}

#[test]
fn a_fetch_from_a_diverged_log_gets_the_diverging_epoch() {
    run(async |broker| {
        lead_several_epochs(&broker).await;
        for (epoch, offset, expected) in [
            (1, 2, Ok(None)),
            (3, 3, Ok(None)),
            (6, 6, Ok(None)),
            (1, 3, Ok(Some((1, 2)))),
            (2, 2, Ok(Some((1, 2)))),
            (5, 4, Ok(Some((3, 5)))),
            (8, 9, Ok(Some((8, 6)))),
            (9, 6, Err(OffsetOutOfRange)),
        ] {
            assert_eq!(divergence(&broker, epoch, offset).await, expected, "epoch {epoch}, offset {offset}");
        }
    });
}

#[test]
fn a_fetch_below_the_log_start_is_out_of_range_even_if_it_diverges() {
    run(async |broker| {
        lead_several_epochs(&broker).await;
        broker.delete_records(3).await.unwrap();
        for (epoch, offset, expected) in [
            (1, 2, Err(OffsetOutOfRange)),
            (5, 2, Err(OffsetOutOfRange)),
            (1, 3, Ok(None)),
            (1, 4, Ok(Some((1, 3)))),
            (5, 3, Ok(Some((3, 5)))),
        ] {
            assert_eq!(divergence(&broker, epoch, offset).await, expected, "epoch {epoch}, offset {offset}");
        }
    });
}
