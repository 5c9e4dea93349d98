//! The share state after a power loss, with a slow or failing disk, and after a change of the group's offsets.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use nix::errno::Errno;
use thalweg_engine_sim::{Fault, OpKind};

use super::member::{ACCEPT, RELEASE, got};
use super::rig::{Rig, crash_after, run, run_on};

fn slow_down_disk(rig: &Rig) {
    rig.world.inject(Fault::stall(Duration::from_secs(2)).on(OpKind::Write));
}

#[test]
fn after_a_power_loss_only_unaccepted_records_are_redelivered() {
    for is_piggybacked in [false, true] {
        let crashed = crash_after(async move |rig| {
            rig.produce(4).await;
            let mut member = rig.member("a").await;
            member.fetch(30).await;
            assert_eq!(member.acknowledge(20, 24, RELEASE).await, None);
            slow_down_disk(&rig);
            if is_piggybacked {
                let request = member.request(10, Some((10, 19, ACCEPT)));
                assert_eq!(member.send(&request).await.responses[0].partitions[0].acknowledge_error_code, 0);
            } else {
                assert_eq!(member.acknowledge(10, 19, ACCEPT).await, None);
            }
        });
        run_on(&crashed, &[], async |rig| {
            assert_eq!(rig.member("b").await.fetch(500).await, [(0, 9, 1), (20, 24, 2), (25, 39, 1)]);
        });
    }
}

/// Kafka stores no start offset before the first acknowledgement, so its next leader starts at the new end of the log.
#[test]
fn a_group_that_starts_at_the_latest_offset_loses_nothing_in_a_crash() {
    let crashed = crash_after(async |rig| {
        rig.set_group("share.auto.offset.reset", "latest").await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(10).await, []);
        rig.produce(1).await;
        assert_eq!(member.fetch(10).await, [(10, 19, 1)]);
    });
    run_on(&crashed, &[], async |rig| assert_eq!(rig.member("b").await.fetch(500).await, [(10, 19, 1)]));
}

#[test]
fn an_acknowledgement_that_cannot_be_stored_fails() {
    run(async |rig| {
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        rig.world.inject(Fault::error(Errno::EIO).on(OpKind::Write));
        assert_eq!(member.acknowledge(0, 9, ACCEPT).await, Some(ResponseError::CoordinatorNotAvailable));
        assert_eq!((rig.total(|s| s.write_failures), rig.total(|s| s.accepted)), (1, 0));
        assert_eq!(rig.total(|s| s.in_flight_records as u64), 10);
    });
}

#[test]
fn an_acceptance_that_waits_for_the_disk_frees_its_record_locks_at_once() {
    run(async |rig| {
        rig.set_group("share.partition.max.record.locks", "100").await;
        rig.produce(20).await;
        let (mut first, mut second) = (rig.member("a").await, rig.member("b").await);
        assert_eq!(first.fetch(500).await, [(0, 99, 1)]);
        let waiting = rig.io.spawn("member", async move {
            (got(&second.fetch_with(|fetch| fetch.max_wait_ms = 9000).await), second)
        });
        rig.pause(1).await;
        slow_down_disk(&rig);
        let request = first.request(500, Some((0, 99, ACCEPT)));
        let storing = rig.io.spawn("member", async move { got(&first.send(&request).await) });
        let ((delivered, _connected), ms) = rig.time(waiting).await;
        assert_eq!((delivered, ms / 50), (vec![(100, 199, 1)], 0));
        assert_eq!(storing.await, []);
    });
}

#[test]
fn a_reload_waits_for_the_acceptances_that_are_being_stored() {
    run(async |rig| {
        rig.produce(2).await;
        let (mut opener, mut writer) = (rig.member("a").await, rig.member("a").await);
        opener.fetch(10).await;
        slow_down_disk(&rig);
        writer.epoch = 1;
        let storing = rig.io.spawn("member", async move { writer.acknowledge(0, 9, ACCEPT).await });
        rig.io.sleep(Duration::from_millis(100)).await;
        drop(opener);
        rig.io.sleep(Duration::from_millis(300)).await;
        let response = rig.member("b").await.fetch_with(|fetch| fetch.max_wait_ms = 9000).await;
        assert_eq!((storing.await, got(&response)), (None, vec![(10, 19, 1)]));
    });
}

#[test]
fn a_reset_of_the_offsets_fences_an_open_session() {
    run(async |rig| {
        rig.produce(3).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        rig.shards[0].share_state.initialize(&rig.key(0), 2, 5).await.unwrap();
        let request = member.request(10, Some((0, 9, ACCEPT)));
        let response = member.send(&request).await;
        let code = response.responses[0].partitions[0].acknowledge_error_code;
        assert_eq!(code, ResponseError::NotLeaderOrFollower.code());
        assert!(!got(&response).contains(&(10, 19, 1)), "acquired from the old state");
        member.close().await;
        assert_eq!(member.fetch(5).await[0].0, 5);
    });
}

/// Kafka notices only when the connection ends or an acknowledgement is fenced, so at the end of the log it delivers nothing.
#[test]
fn a_new_session_on_an_old_connection_sees_a_reset_or_a_deletion() {
    run(async |rig| {
        rig.produce(2).await;
        let (mut member, state) = (rig.member("a").await, &rig.shards[0].share_state);
        for (deletes, start) in [(false, 0), (false, 5), (true, -1)] {
            if deletes {
                state.delete(&rig.key(0)).await.unwrap();
            }
            state.initialize(&rig.key(0), 2 + i32::from(start != 0), start).await.unwrap();
            assert_eq!(member.fetch(500).await, [(start.max(0), 19, 1)]);
            assert_eq!(member.acknowledge(0, 19, ACCEPT).await, None);
            member.close().await;
        }
    });
}

/// A frozen member is removed from its group, and keeps its session. A group that is created again has the same state epoch.
#[test]
fn a_leftover_session_hides_no_reset_or_deletion_from_a_new_member() {
    for deletes in [false, true] {
        run(async move |rig| {
            rig.produce(2).await;
            let (mut frozen, state) = (rig.member("a").await, &rig.shards[0].share_state);
            state.initialize(&rig.key(0), 2, 0).await.unwrap();
            frozen.fetch(500).await;
            assert_eq!(frozen.acknowledge(0, 19, ACCEPT).await, None);
            if deletes {
                state.delete(&rig.key(0)).await.unwrap();
            }
            state.initialize(&rig.key(0), 2 + i32::from(!deletes), -1).await.unwrap();
            assert_eq!(rig.member("b").await.fetch(500).await, [(0, 19, 1)]);
        });
    }
}
