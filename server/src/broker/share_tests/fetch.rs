//! Which records a ShareFetch returns, and when.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use thalweg_engine_core::log::{AppendOptions, TransactionMarker};
use thalweg_engine_core::unit::Offset;
use thalweg_messages::ShareFetchResponse;
use thalweg_protocol::batch::BatchHeaderWalker;
use thalweg_runtime::join_all;
use thalweg_share::bounds::IDLE_MAX;

use super::member::{ACCEPT, RELEASE, RENEW, error, got};
use super::rig::{batch, run};

/// The base offsets of the batches that a response carries.
fn bases(response: &ShareFetchResponse) -> Vec<i64> {
    let records = response.responses[0].partitions.iter().map(|partition| &partition.records);
    records
        .flat_map(|records| BatchHeaderWalker::checked(records))
        .map(|batch| batch.unwrap().base_offset)
        .collect()
}

#[test]
fn a_response_has_only_the_batches_of_the_acquired_records() {
    run(async |rig| {
        rig.produce(4).await;
        let mut member = rig.member("a").await;
        let response =
            member.fetch_with(|fetch| (fetch.max_records, fetch.share_acquire_mode) = (15, 1)).await;
        assert_eq!((got(&response), bases(&response)), (vec![(0, 14, 1)], vec![0, 10]));
        assert_eq!(response.acquisition_lock_timeout_ms, 30_000);
        let response = member.fetch_with(|fetch| fetch.max_records = 6).await;
        assert_eq!((got(&response), bases(&response)), (vec![(15, 19, 1), (20, 29, 1)], vec![10, 20]));
    });
}

#[test]
fn max_bytes_limits_a_response_but_not_its_first_batch() {
    run(async |rig| {
        for _ in 0..12 {
            rig.append(0, batch(0, 1, &[0; 10_000]).build()).await;
        }
        let mut member = rig.member("a").await;
        assert_eq!(got(&member.fetch_with(|fetch| fetch.max_bytes = 1).await), [(0, 0, 1)]);
        assert_eq!(got(&member.fetch_with(|fetch| fetch.max_bytes = 35_000).await), [(1, 3, 1)]);
        assert_eq!(got(&member.fetch_with(|fetch| fetch.max_bytes = 0).await), []);
        assert_eq!(member.fetch(500).await, [(4, 11, 1)]);
    });
}

#[test]
fn partitions_of_both_shards_share_max_records_and_take_turns() {
    run(async |rig| {
        for index in [0, 0, 1, 1] {
            rig.append(index, batch(0, 10, b"v").build()).await;
        }
        let mut member = rig.member("a").await;
        member.partitions = vec![0, 1];
        member.fetch_with(|fetch| fetch.max_wait_ms = 0).await;
        rig.pause(1).await;
        for expected in [[(1, 1)], [(0, 1)]] {
            let response = member.fetch_with(|fetch| fetch.max_records = 10).await;
            let listed = response.responses[0]
                .partitions
                .iter()
                .map(|one| (one.partition_index, one.acquired_records.len()));
            assert_eq!(listed.collect::<Vec<_>>(), expected);
        }
        assert_eq!(member.fetch(500).await, [(10, 19, 1), (10, 19, 1)]);
    });
}

#[test]
fn each_waiting_fetch_is_woken_while_records_are_left() {
    run(async |rig| {
        let waiting = ["a", "b", "c"].map(|id| {
            let rig = rig.clone();
            rig.io.clone().spawn("member", async move {
                let mut member = rig.member(id).await;
                let wait = member.fetch_with(|fetch| {
                    (fetch.max_records, fetch.share_acquire_mode, fetch.max_wait_ms) = (5, 1, 9000)
                });
                let (response, ms) = rig.time(wait).await;
                rig.pause(10).await;
                (ms / 100, got(&response))
            })
        });
        rig.pause(2).await;
        rig.produce(1).await;
        let mut outcomes = join_all(waiting.into()).await;
        outcomes.sort();
        assert_eq!(outcomes, [(20, vec![(0, 4, 1)]), (20, vec![(5, 9, 1)]), (90, vec![])]);
    });
}

#[test]
fn a_fetch_waits_for_min_bytes_without_holding_up_one_that_wants_less() {
    run(async |rig| {
        let (mut waiting, mut eager) = (rig.member("a").await, rig.member("b").await);
        let waiting = rig.io.spawn("member", async move {
            got(&waiting.fetch_with(|fetch| (fetch.min_bytes, fetch.max_wait_ms) = (5000, 5000)).await)
        });
        rig.pause(1).await;
        let eager = rig.io.spawn("member", async move { (eager.fetch(10).await, eager) });
        rig.produce(1).await;
        let ((delivered, _connected), ms) = rig.time(eager).await;
        assert_eq!((delivered, ms / 50), (vec![(0, 9, 1)], 0));
        rig.produce(1).await;
        let (delivered, ms) = rig.time(waiting).await;
        assert!(delivered == [(10, 19, 1)] && ms > 3000, "{delivered:?} after {ms} ms");
    });
}

#[test]
fn an_expired_lock_wakes_a_waiting_fetch_and_a_renewal_delays_the_expiry() {
    run(async |rig| {
        rig.produce(1).await;
        let (mut slow, mut other) = (rig.member("a").await, rig.member("b").await);
        assert_eq!(slow.fetch(10).await, [(0, 9, 1)]);
        rig.pause(20).await;
        assert_eq!(slow.acknowledge(0, 4, RENEW).await, None);
        let (response, ms) = rig.time(other.fetch_with(|fetch| fetch.max_wait_ms = 60_000)).await;
        assert_eq!((got(&response), ms.div_ceil(500) / 2), (vec![(5, 9, 2)], 10));
        assert_eq!(slow.acknowledge(0, 9, ACCEPT).await, Some(ResponseError::InvalidRecordState));
        assert_eq!(slow.acknowledge(0, 4, ACCEPT).await, None);
        assert_eq!(
            (rig.total(|s| s.lock_timeouts), rig.total(|s| s.renewed), rig.total(|s| s.accepted)),
            (5, 5, 5)
        );
    });
}

#[test]
fn a_fetch_with_acknowledgements_reports_on_both() {
    run(async |rig| {
        rig.produce(2).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        let request = member.request(10, Some((0, 10, ACCEPT)));
        let response = member.send(&request).await;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(
            (got(&response), error(partition.acknowledge_error_code)),
            (vec![(10, 19, 1)], Some(ResponseError::InvalidRequest))
        );
        assert!(partition.acknowledge_error_message.as_ref().unwrap().contains("past acquired records"));
        let request = member.request(10, Some((0, 9, RELEASE)));
        assert_eq!(got(&member.send(&request).await), [(0, 9, 2)]);
    });
}

#[test]
fn read_committed_stops_at_an_open_transaction_and_skips_an_aborted_one() {
    run(async |rig| {
        rig.set_group("share.isolation.level", "read_committed").await;
        let transactional = batch(0, 3, b"v").producer(7, 0, 0).transactional().build();
        rig.with_log(("work", 0), async |log| {
            let origin = thalweg_engine_core::log::Origin::Producer(log.verification_guard(7));
            log.append_with(origin, transactional.into(), &AppendOptions::DEFAULT).await.unwrap()
        })
        .await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(500).await, []);
        let marker = TransactionMarker { producer_id: 7, epoch: 0, coordinator_epoch: 0, commits: false };
        rig.with_log(("work", 0), async move |log| log.end_transaction(marker, false).await.unwrap()).await;
        assert_eq!(member.fetch(500).await, [(3, 13, 1)]);
    });
}

#[test]
fn deleted_records_are_skipped_without_an_error() {
    run(async |rig| {
        rig.produce(3).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        rig.with_log(("work", 0), async |log| log.delete_records(Offset::new(25)).await.unwrap().get()).await;
        assert_eq!((member.fetch(500).await, member.fetch(500).await), (vec![], vec![(25, 29, 1)]));
        assert_eq!(member.acknowledge(0, 9, ACCEPT).await, None);
    });
}

#[test]
fn by_duration_starts_at_the_first_recent_record_or_else_at_the_end() {
    run(async |rig| {
        rig.set_group("share.auto.offset.reset", "by_duration:PT1M").await;
        let old = batch(rig.io.wall_clock_ms() - 61_000, 10, b"v").build();
        rig.append(0, old.clone()).await;
        rig.append(1, old.clone()).await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        member.partitions = vec![1, 0];
        assert_eq!(member.fetch(500).await, [(10, 19, 1)]);
        rig.pause(1).await;
        rig.append(1, old).await;
        assert_eq!(member.fetch(500).await, [(10, 19, 1)]);
    });
}

#[test]
fn a_throttled_fetch_locks_nothing_and_counts_no_delivery() {
    run(async |rig| {
        for _ in 0..2 {
            rig.append(0, batch(0, 1, &[0; 8000]).build()).await;
        }
        let mut member = rig.member("a").await;
        let entity =
            EntityData::default().with_entity_type("client-id".into()).with_entity_name(Some("test".into()));
        let rate = OpData::default().with_key("consumer_byte_rate".into()).with_value(1000.0);
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![rate]);
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let _: AlterClientQuotasResponse = member.peer.client_request(49, 1, &request).await.unwrap();
        assert_eq!(member.fetch(1).await, [(0, 0, 1)]);
        let response = member.fetch_with(|_| ()).await;
        assert!(response.throttle_time_ms > 0 && response.responses.is_empty(), "{response:?}");
        rig.pause(15).await;
        assert_eq!(member.fetch(1).await, [(1, 1, 1)]);
    });
}

#[test]
fn an_idle_share_partition_is_evicted_and_reloaded() {
    run(async |rig| {
        rig.produce(2).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        member.acknowledge(0, 9, ACCEPT).await;
        member.close().await;
        rig.pause(IDLE_MAX.as_secs() - 20).await;
        assert_eq!(rig.total(|s| s.partitions as u64), 1);
        member.fetch_with(|fetch| fetch.topics.clear()).await;
        rig.pause(21).await;
        assert_eq!(rig.total(|s| s.partitions as u64), 0);
        assert_eq!(member.fetch(10).await, [(10, 19, 1)]);
    });
}
