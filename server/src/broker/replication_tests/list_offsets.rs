//! ListOffsets on a log that is not fully replicated.

use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::error::ResponseError::{LeaderNotAvailable, OffsetNotAvailable};
use kafka_protocol::messages::ListOffsetsRequest;
use thalweg_replication::DEBUGGING_REPLICA;

use super::client::{CONSUMER, EARLIEST, LATEST, ListOffsets};
use super::fixture::{Fixture, Outcome, TOPIC, follower, leader, outcome, run};
use super::mock::TIMESTAMP;

async fn offset(broker: &Fixture, requested: ListOffsets) -> Outcome<i64> {
    broker.list_offsets(requested).await.map(|(offset, _)| offset)
}

#[test]
fn the_latest_offset_depends_on_the_isolation_level_and_the_replica_id() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(1).await;
        broker.begin_transaction(7).await;
        broker.append(2).await;
        broker.replicate(2, 3).await;
        for (replica, read_committed, expected) in [
            (CONSUMER, true, 1),
            (CONSUMER, false, 3),
            (2, false, 4),
            (2, true, 4),
            (DEBUGGING_REPLICA, true, 4),
        ] {
            let requested = ListOffsets { read_committed, ..ListOffsets::by(replica, LATEST) };
            assert_eq!(offset(&broker, requested).await, Ok(expected), "{requested:?}");
            assert_eq!(
                offset(&broker, ListOffsets { timestamp: EARLIEST, ..requested }).await,
                Ok(0),
                "{requested:?}"
            );
        }
    });
}

#[test]
fn a_consumer_finds_no_timestamp_above_the_high_watermark() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(1).await;
        assert_eq!(offset(&broker, ListOffsets::by(CONSUMER, TIMESTAMP)).await, Ok(-1));
        broker.replicate(2, 1).await;
        assert_eq!(offset(&broker, ListOffsets::by(CONSUMER, TIMESTAMP)).await, Ok(0));
    });
}

#[test]
fn a_replica_finds_a_timestamp_above_the_high_watermark() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(1).await;
        assert_eq!(offset(&broker, ListOffsets::by(2, TIMESTAMP)).await, Ok(0));
    });
}

#[test]
fn the_latest_offset_has_the_current_epoch_and_any_other_that_of_its_batch() {
    run(async |broker| {
        broker.assign(leader(3, &[1])).await;
        broker.append(2).await;
        broker.assign(leader(5, &[1])).await;
        for (timestamp, expected) in [(LATEST, (2, 5)), (EARLIEST, (0, 3)), (TIMESTAMP, (0, 3))] {
            assert_eq!(broker.list_offsets(ListOffsets::by(CONSUMER, timestamp)).await, Ok(expected));
        }
    });
}

/// The broker has four records and a high watermark of 2 when it is elected.
async fn take_over(broker: &Fixture) {
    (broker.leader.log(0).epochs, broker.leader.log(0).high_watermark) = (vec![4; 4], 2);
    broker.assign(follower(4)).await;
    broker.pause(1).await;
    broker.assign(leader(5, &[1, 3])).await;
}

/// See KIP-207.
#[test]
fn a_new_leader_withholds_offsets_from_consumers_until_its_high_watermark_has_caught_up() {
    run(async |broker| {
        take_over(&broker).await;
        let latest = ListOffsets::by(CONSUMER, LATEST);
        let cases = [
            (latest, Err(OffsetNotAvailable), 4),
            (ListOffsets { read_committed: true, ..latest }, Err(OffsetNotAvailable), 4),
            (ListOffsets { version: 4, ..latest }, Err(LeaderNotAvailable), 4),
            (ListOffsets { version: 1, ..latest }, Err(LeaderNotAvailable), 4),
            (ListOffsets::by(CONSUMER, TIMESTAMP + 1), Err(OffsetNotAvailable), -1),
            (ListOffsets::by(CONSUMER, TIMESTAMP), Ok(0), 0),
            (ListOffsets::by(CONSUMER, EARLIEST), Ok(0), 0),
            (ListOffsets::by(3, LATEST), Ok(4), 4),
        ];
        broker.replicate(3, 3).await;
        for (requested, before, _) in cases {
            assert_eq!(offset(&broker, requested).await, before, "{requested:?}");
        }
        broker.replicate(3, 4).await;
        for (requested, _, after) in cases {
            assert_eq!(offset(&broker, requested).await, Ok(after), "{requested:?}");
        }
    });
}

/// Kafka exempts version 0 from KIP-207.
#[test]
fn version_0_gets_the_high_watermark_from_a_new_leader() {
    run(async |broker| {
        take_over(&broker).await;
        let mut request = BytesMut::new();
        [CONSUMER, 1].into_iter().for_each(|field| request.put_i32(field));
        request.put_i16(TOPIC.0.len() as i16);
        request.put_slice(TOPIC.0.as_bytes());
        [1, 0].into_iter().for_each(|field| request.put_i32(field));
        request.put_i64(LATEST);
        request.put_i32(1);
        let mut response = broker.exchange::<ListOffsetsRequest>(0, &request).await;
        // Skip the correlation id, one topic with its name, and one partition with its index.
        response.advance(4 + 4 + 2 + TOPIC.0.len() + 4 + 4);
        assert_eq!(outcome(response.get_i16()), Ok(()));
        assert_eq!((response.get_i32(), response.get_i64()), (1, 2));
    });
}
