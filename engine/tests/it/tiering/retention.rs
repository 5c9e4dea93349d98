//! The two starts under retention, DeleteRecords, reads, compaction and a move.

use std::rc::Rc;

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::log::{LogOptions, Tiering};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use super::*;
use crate::replica::{NOW_MS, one_batch};

const HOUR_MS: i64 = 3_600_000;
const ONE_HOUR: Tiering = Tiering { local_retention_ms: Some(HOUR_MS as u64), local_retention_bytes: None };

#[test]
fn local_retention_deletes_only_uploaded_segments_and_keeps_the_log_start() {
    // The total limit alone would delete every closed segment.
    let total = LogOptions { retention_bytes: Some(1), ..keeping() };
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), total);
    replica.log.set_tiering(Some(SMALLEST));
    replica.copy_history();
    assert_eq!(replica.files(".log"), [0, 5, 10, 15]);
    for (uploaded_end, local_start) in [(4, 0), (9, 5), (10, 10), (99, 15)] {
        replica.upload_to(uploaded_end);
        assert_eq!((replica.starts(), replica.files(".log")[0]), ((0, local_start), local_start));
        assert_eq!((replica.epochs(), replica.log.durable_log_start().get()), (EPOCHS.to_vec(), 0));
    }
}

#[test]
fn a_remote_offset_is_not_read_or_found_locally() {
    let replica = tiered(10);
    assert_eq!(
        [-1, 0, 9, 10].map(|offset| replica.log.is_remote(Offset::new(offset))),
        [false, true, true, false]
    );
    let below = replica.run(async |log| log.read(one_batch(9)).await);
    assert!(matches!(below, Err(ReadError::OutOfRange { log_start: 0, high_watermark: 17 })), "{below:?}");
    let first = replica.run(async |log| log.read(one_batch(10)).await).unwrap();
    assert_eq!((first.log_start, first.next_offset), (0, 11));
    let by_time = replica.run(async |log| log.offset_for_timestamp(0).await).unwrap();
    assert_eq!(by_time.map(|found| found.offset), Some(10));
}

#[test]
fn remote_reads_are_throttled_only_while_the_shard_has_producers() {
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &engine_options(1), keeping());
    // A log that has just begun would seem to grow fast, and its readers would get more.
    replica.run(async |log| log.append(idempotent(2, 0).bytes().into()).await).unwrap();
    replica.wait(1);
    let delay_ms = |has_producer: bool| {
        let io = replica.server.runner.io(0).clone();
        replica.run(async move |log| {
            let appending = Rc::clone(&log);
            if has_producer {
                io.spawn("producer", async move { appending.append(idempotent(2, 1).bytes().into()).await })
                    .detach();
                io.yield_now().await;
            }
            let began = io.now();
            for _ in 0..2 {
                log.throttle_remote_read(8 << 20).await;
            }
            io.now().since(began).as_millis()
        })
    };
    // 8 MiB at 256 MiB/s.
    assert_eq!((delay_ms(false), delay_ms(true)), (0, 31));
}

#[test]
fn a_restart_never_raises_the_log_start_to_the_disks() {
    let mut replica = tiered(10);
    for round in 0..4 {
        replica = if round % 2 == 0 { after_power_loss(replica) } else { start(after_clean_stop(replica)) };
        assert_eq!((replica.starts(), replica.epochs()), ((0, 10), EPOCHS.to_vec()));
        assert_eq!(
            (replica.log.durable_log_start().get(), replica.log.uploaded_end().map(Offset::get)),
            (0, None)
        );
        assert_eq!(replica.aborted_at(3), [(3, 12)], "its marker is in a local segment");
    }
}

#[test]
fn a_log_with_a_remote_part_has_no_retention_until_it_is_told_about_its_tiering() {
    let replica = after_power_loss(tiered(5));
    replica.server.set_options(replica.log.id(), LogOptions { retention_bytes: Some(0), ..keeping() });
    replica.commit();
    assert_eq!((replica.files(".log"), replica.starts()), (vec![5, 10, 15], (0, 5)));
    replica.delete_records(5);
    replica.wait(8);
    assert_eq!(replica.starts(), (17, 17), "it is an ordinary log again");
}

#[test]
fn delete_records_moves_the_log_start_through_both_tiers() {
    let mut replica = tiered(10);
    for (before, local_start, first_epoch) in [(2, 10, 1), (7, 10, 3), (10, 10, 3), (16, 16, 4)] {
        replica.commit();
        replica.delete_records(before);
        replica.wait(8);
        assert_eq!(replica.log.durable_log_start().get(), before);
        replica = after_power_loss(replica);
        assert_eq!((replica.starts(), replica.epochs()[0]), ((before, local_start), (first_epoch, before)));
    }
    assert_eq!(replica.files(".log"), [15]);
}

#[test]
fn a_log_start_inside_a_segment_stays_when_that_segment_leaves_the_disk() {
    let replica = tiered(0);
    replica.delete_records(2);
    replica.upload_to(5);
    assert_eq!(after_power_loss(replica).starts(), (2, 5));
}

#[test]
fn an_idle_segment_is_rolled_by_local_retention_and_stays_until_it_is_uploaded() {
    let by_size = Tiering { local_retention_ms: None, local_retention_bytes: Some(0) };
    for (tiering, age_ms, is_rolled) in
        [(ONE_HOUR, 0, false), (ONE_HOUR, 2 * HOUR_MS, true), (by_size, 0, true)]
    {
        let replica = fresh();
        replica.log.set_tiering(Some(tiering));
        replica.copy(&[Batch::Timed(NOW_MS - age_ms); 2]);
        replica.commit();
        replica.wait(3);
        let segments = replica.run(async |log| log.local_segments().await).unwrap();
        assert_eq!((segments[0].is_uploadable, replica.starts()), (is_rolled, (0, 0)));
        replica.log.set_uploaded_end(Offset::new(2));
        replica.wait(8);
        let replica = after_power_loss(replica);
        assert_eq!(replica.starts(), (0, if is_rolled { 2 } else { 0 }));
        assert_eq!(replica.produce(Batch::Plain), Ok(2));
    }
}

#[test]
fn a_future_timestamp_does_not_pin_an_uploaded_segment() {
    let replica = fresh();
    replica.log.set_tiering(Some(Tiering { local_retention_ms: Some(60_000), ..UNLIMITED }));
    replica.copy(&[Batch::Timed(NOW_MS + 999 * HOUR_MS); 7]);
    replica.commit();
    replica.log.set_uploaded_end(Offset::new(7));
    replica.wait(30);
    assert_eq!(replica.starts(), (0, 0), "the files are young");
    replica.wait(120);
    assert_eq!(replica.starts(), (0, 7));
}

#[test]
fn no_segment_is_deleted_while_the_snapshot_that_replaces_it_cannot_be_stored() {
    let replica = tiered(0);
    let fault =
        replica.world.inject(Fault::error(nix::errno::Errno::EIO).on(OpKind::Write).path(".snapshot"));
    replica.upload_to(10);
    assert_eq!(replica.starts(), (0, 0));
    replica.world.remove_fault(fault);
    replica.wait(8);
    assert_eq!(replica.starts(), (0, 10));
}

#[test]
fn a_log_with_a_remote_part_is_not_compacted() {
    let keyed = |offset| {
        let batch = thalweg_protocol::batch::BatchBuilder::new().base_offset(offset).leader_epoch(1);
        batch.record(NOW_MS, Some(b"key"), Some(&[7; 100])).build()
    };
    let replica = fresh();
    replica.try_copy((0..30).flat_map(keyed).collect()).unwrap();
    replica.commit();
    replica.upload_to(5);
    replica.log.set_tiering(None);
    replica.server.set_options(replica.log.id(), LogOptions { compact: true, ..keeping() });
    let bytes = replica.log.size_bytes();
    replica.wait(20);
    assert_eq!(replica.log.size_bytes(), bytes);
    replica.delete_records(5);
    replica.wait(20);
    assert!(replica.log.size_bytes() < bytes);
}

#[test]
fn a_move_keeps_the_remote_part_and_forgets_the_upload_position() {
    let engine = EngineOptions { dirs: vec!["/a".into(), "/b".into()], ..in_cluster() };
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &engine, keeping());
    replica.copy_history();
    replica.upload_to(15);
    let target = engine.dirs.iter().find(|dir| !replica.log.directory().starts_with(dir)).unwrap().clone();
    let (storage, dir) = (Rc::clone(&replica.server.storages[0]), target.clone());
    replica.run(async move |log| storage.relocate(log.id(), &dir).await).unwrap();
    replica.server.runner.run_until(crate::harness::LIMIT, || replica.log.relocation().is_none()).unwrap();
    assert_eq!(
        (replica.log.directory().starts_with(&target), replica.log.uploaded_end().map(Offset::get)),
        (true, None)
    );
    let replica = start_with(replica.world.power_loss(), &engine, keeping());
    assert_eq!((replica.starts(), replica.epochs()), ((0, 15), EPOCHS.to_vec()));
    replica.truncate(15);
    assert_eq!(
        replica.log.open_transaction_offset(4).map(Offset::get),
        Some(7),
        "the snapshot has moved too"
    );
}

#[test]
fn a_backup_cut_has_both_starts() {
    let cut = tiered(10).log.cut_for_backup().unwrap().unwrap();
    assert_eq!((cut.remote_start, cut.log_start, cut.epochs[0].start_offset), (Some(0), 10, 0));
}
