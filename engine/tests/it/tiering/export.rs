//! What an upload gets: which segments, their bytes, and their indexes.

use std::time::Duration;

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::format::transaction_index;
use thalweg_engine_core::log::{Durability, EpochStart, LocalSegment};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind};

use super::*;
use crate::replica::NOW_MS;

fn uploadable(replica: &Replica) -> Vec<i64> {
    replica.wait(1);
    let segments = replica.run(async |log| log.local_segments().await).unwrap();
    segments.iter().filter(|segment| segment.is_uploadable).map(|segment| segment.base_offset).collect()
}

#[test]
fn a_segment_is_uploadable_once_it_is_stable_and_survives_a_power_loss() {
    for durability in [Durability::Disk, Durability::Os] {
        let options = LogOptions { durability, ..keeping() };
        let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), options);
        replica.try_copy(stored_history().concat()).unwrap();
        // The transactions from offsets 3 and 7 hold the last stable offset until their markers are committed.
        for (high_watermark, bases) in [(0, &[][..]), (12, &[]), (13, &[0]), (17, &[0, 5, 10])] {
            replica.log.advance_high_watermark(Offset::new(high_watermark));
            assert_eq!(uploadable(&replica), bases, "{durability:?} at {high_watermark}");
        }
        let active = replica.run(async |log| log.export_segment(Offset::new(15)).await.map(drop));
        assert!(matches!(active, Err(ReadError::OutOfRange { .. })));
        assert!(after_power_loss(replica).log.end().get() >= 15);
    }
}

/// A change of the leader cancels the uploads. The simulator fails the test if two writes in flight cover one page.
#[test]
fn a_cancelled_listing_keeps_other_writes_from_its_page() {
    let options = LogOptions { durability: Durability::Os, ..keeping() };
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), options);
    replica.copy_history();
    replica.wait(1);
    replica.world.inject(Fault::stall(Duration::from_secs(3)).on(OpKind::Write).path("15.log").nth(1));
    replica.try_copy(Batch::Plain.at(17, 4)).unwrap();
    let io = replica.server.runner.io(0).clone();
    assert!(
        replica.run(async move |log| io.timeout(Duration::from_secs(1), log.local_segments()).await.is_err())
    );
    replica.try_copy(Batch::Plain.at(18, 4)).unwrap();
    replica.run(async |log| log.flush_and_sync().await).unwrap();
    replica.wait(15);
    assert_eq!(after_power_loss(replica).stored().len(), 19);
}

#[test]
fn a_segment_is_not_uploadable_without_a_checkpoint() {
    let replica = fresh();
    replica.wait(6);
    replica.world.inject(Fault::error(nix::errno::Errno::EIO).on(OpKind::Write).path("thalweg-checkpoint"));
    replica.copy_history();
    assert_eq!(uploadable(&replica), []);
}

#[test]
fn an_export_has_the_batches_and_indexes_of_its_segment() {
    let options = LogOptions { index_interval_bytes: 200, ..keeping() };
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), options);
    replica.copy_history();
    let (bytes, indexes) = replica.export(5);
    assert_eq!(bytes, stored_history()[5..10].concat());
    let on_disk = ["index", "timeindex"].map(|kind| replica.world.read_file(file(5, kind)).unwrap());
    assert!(on_disk.iter().all(|index| !index.is_empty()));
    assert_eq!([&indexes.offset[..], &indexes.time[..]], on_disk);
    assert_eq!((&indexes.leader_epochs[..], indexes.transactions), (&epoch_file(&EPOCHS[..2])[..], None));

    replica.world.remove(file(5, "index")).unwrap();
    assert_eq!(replica.export(5).1.offset, on_disk[0]);

    replica.delete_records(11);
    let aborted = transaction_index::decode(&replica.export(10).1.transactions.unwrap()).unwrap();
    assert_eq!(aborted.iter().map(|it| (it.first_offset, it.last_offset)).collect::<Vec<_>>(), [(3, 12)]);
    let export = replica.run(async |log| log.export_segment(Offset::new(10)).await).unwrap();
    assert_eq!(
        export.epochs,
        [(3, 10), (4, 12)].map(|(epoch, start_offset)| EpochStart { epoch, start_offset })
    );
    let LocalSegment { next_offset, max_timestamp_ms, is_active, .. } = export.segment;
    assert_eq!((next_offset, max_timestamp_ms, is_active), (15, NOW_MS, false));
}

#[test]
fn the_producer_snapshot_is_exact_however_its_segment_was_rolled() {
    for (is_tiered, crashes) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut replica = fresh();
        replica.log.set_tiering(is_tiered.then_some(UNLIMITED));
        replica.copy_history();
        if crashes {
            replica.wait(8);
            replica = after_power_loss(replica);
            replica.commit();
        }
        for end in [10, 5, 15] {
            let snapshot = replica.export(end - 5).1.producer_snapshot;
            assert_eq!(producers_in(&snapshot), producers_at(end), "{is_tiered} {crashes} {end}");
        }
    }
}

/// Otherwise every restart would make a broker read all of its disks.
#[test]
fn an_exact_snapshot_is_not_computed_again_after_a_restart() {
    let replica = start(after_clean_stop(tiered(0)));
    for base_offset in [0, 5] {
        replica.world.corrupt(file(base_offset, "log"), 100, 1).unwrap();
    }
    replica.world.remove(file(10, "snapshot")).unwrap();
    assert_eq!(producers_in(&replica.export(10).1.producer_snapshot), producers_at(15));
}

/// An export that found the list empty replayed the log from its first segment, and failed if retention deleted that.
#[test]
fn an_export_waits_for_a_rewrite_of_the_snapshot_list() {
    let replica = tiered(0);
    assert_eq!(uploadable(&replica), [0, 5, 10]);
    let list = format!("{DIRECTORY}/thalweg.snapshots");
    replica.world.inject(Fault::stall(Duration::from_secs(15)).on(OpKind::Write).path(&list).nth(1));
    replica.try_copy((17..22).flat_map(|offset| Batch::Plain.at(offset, 4)).collect()).unwrap();
    replica.wait(8);
    assert!(replica.world.read_file(&list).unwrap().is_empty(), "the roll is rewriting the list");

    // Only a replay from the first segment opens this file.
    let first = "00000000000000000000.snapshot";
    replica.world.inject(Fault::error(nix::errno::Errno::EMFILE).on(OpKind::Open).path(first));
    let export = replica.run(async |log| log.export_segment(Offset::new(10)).await).unwrap();
    assert_eq!(producers_in(&export.indexes.producer_snapshot), producers_at(15));
}

#[test]
fn a_missing_producer_snapshot_does_not_stop_uploads() {
    let world = after_clean_stop(tiered(5));
    [5, 10, 15].into_iter().for_each(|offset| world.remove(file(offset, "snapshot")).unwrap());
    let snapshot = start(world).export(5).1.producer_snapshot;
    assert_eq!(producers_in(&snapshot), [(2, 1, 6, -1), (4, 0, 7, 7)], "what the disk still shows");
}

/// Taken for a missing file, the error would cost every later snapshot the producers of the remote part.
#[test]
fn a_lack_of_file_descriptors_delays_an_export_and_leaves_its_snapshot_exact() {
    let replica = start(after_clean_stop(tiered(5)));
    replica.world.remove(file(10, "snapshot")).unwrap();
    let fault =
        replica.world.inject(Fault::error(nix::errno::Errno::EMFILE).on(OpKind::Open).path(".snapshot"));
    let short = replica.run(async |log| log.export_segment(Offset::new(5)).await.map(drop));
    assert!(matches!(short, Err(ReadError::Io(_))), "{short:?}");
    replica.world.remove_fault(fault);
    assert_eq!(producers_in(&replica.export(5).1.producer_snapshot), producers_at(10));
}

#[test]
fn a_damaged_segment_is_not_exported_and_does_not_stop_the_next() {
    let replica = fresh();
    replica.copy_history();
    let world = after_clean_stop(replica);
    world.corrupt(file(0, "log"), 300, 1).unwrap();
    let replica = start(world);
    let damaged = replica.run(async |log| {
        let mut export = log.export_segment(Offset::ZERO).await?;
        while !export.read(1 << 20).await?.is_empty() {}
        Ok(())
    });
    assert!(matches!(damaged, Err(ReadError::Corrupt(_))), "{damaged:?}");
    let (bytes, indexes) = replica.export(5);
    assert_eq!(bytes, stored_history()[5..10].concat());
    assert!(producers_in(&indexes.producer_snapshot).iter().all(|(_, _, last_offset, _)| *last_offset < 10));
}

#[test]
fn the_space_that_kafka_has_preallocated_is_not_exported() {
    let world = after_clean_stop(tiered(0));
    let batches = stored_history()[..5].concat();
    world.put_file(file(0, "log"), &[&batches[..], &[0; 9_000]].concat()).unwrap();
    assert_eq!(start(world).export(0).0, batches);
}

#[test]
fn an_export_fails_after_a_truncation_or_a_deletion() {
    for truncates in [true, false] {
        let replica = tiered(0);
        let next = replica.run(async move |log| {
            let mut export = log.export_segment(Offset::new(5)).await.unwrap();
            assert_eq!(export.read(1).await.unwrap().concat(), stored_history()[5]);
            match truncates {
                true => log.truncate_to(Offset::new(8)).await.map(drop).unwrap(),
                false => log.delete_records(Offset::new(10)).await.map(drop).unwrap(),
            }
            export.read(1).await
        });
        assert!(matches!(next, Err(ReadError::OutOfRange { .. })), "{next:?}");
    }
}

#[test]
fn a_segment_of_many_chunks_is_exported_whole_and_leaves_the_cache_as_it_was() {
    let options = LogOptions { segment_bytes: 700_000, ..keeping() };
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), options);
    replica.copy(&[Batch::Plain; 5_000]);
    replica.commit();
    let replica = start(after_clean_stop(replica));
    assert_eq!(replica.export(0).0, replica.world.read_file(file(0, "log")).unwrap());
    assert!(replica.server.storages[0].cache_bytes() < 100_000);
}
