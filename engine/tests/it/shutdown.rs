//! A clean shutdown reads no segment, closes its logs concurrently, and leaves no index that would mislead Kafka.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::format::index::OffsetIndexView;
use thalweg_engine_core::format::time_index::TimeIndexView;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_sim::{DiskImage, Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchView;

use crate::derived_files::{Stop, indexed, is_kind, start_on};
use crate::faults::{append, create, numbered};
use crate::harness::{Server, engine_options, split};
use crate::replica::{Batch, NOW_MS, Replica};

/// Checks that each segment has either correct indexes or no offset index, which makes Kafka rebuild all of
/// its indexes.
pub fn check_index_files(image: &DiskImage) {
    for (path, bytes) in image.iter().filter(|(path, _)| is_kind(path, ".log")) {
        let Some(offsets) = image.get(&path.with_extension("index")) else { continue };
        let base_offset = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        for entry in OffsetIndexView::check(base_offset, offsets).unwrap().iter() {
            assert_eq!(
                BatchView::parse(&bytes[entry.position as usize..]).unwrap().last_offset(),
                entry.offset
            );
        }
        let batches = split(bytes);
        let greatest_up_to = |offset| {
            let views = batches.iter().map(|batch| BatchView::parse(batch).unwrap());
            views.filter(|view| view.base_offset() <= offset).map(|view| view.max_timestamp()).max()
        };
        let times = TimeIndexView::check(base_offset, &image[&path.with_extension("timeindex")]).unwrap();
        times
            .iter()
            .for_each(|entry| assert_eq!(Some(entry.timestamp), greatest_up_to(entry.offset), "{path:?}"));
        assert_eq!(times.last().map(|last| last.timestamp), greatest_up_to(i64::MAX), "{path:?}");
    }
}

fn timed(deltas: impl Iterator<Item = i64>) -> Vec<Batch> {
    deltas.map(|delta_ms| Batch::Timed(NOW_MS + delta_ms)).collect()
}

#[test]
fn a_shutdown_reads_no_segment() {
    for stop in Stop::ALL {
        // With the largest count, the segment rolls just before the shutdown.
        for appended in [0, 3, 8] {
            let replica = Replica::new(indexed());
            replica.copy(&timed(10..16));
            let replica = start_on(&stop.image_of(replica), indexed());
            if appended > 0 {
                replica.copy(&timed((0..appended).map(|n| 12 + 2 * n)));
            }
            let read_bytes = replica.server.storages[0].cold_totals().read_bytes;
            replica.world.inject(Fault::error(Errno::EIO).on(OpKind::Read).path(".log"));
            replica.server.shutdown().unwrap();
            assert_eq!(replica.server.storages[0].cold_totals().read_bytes, read_bytes);
            let image = replica.world.power_loss().live_image();
            check_index_files(&image);
            let is_indexed = image.keys().any(|path| is_kind(path, "00.index"));
            assert!(is_indexed || matches!(stop, Stop::Killed | Stop::KafkaCrashed), "{stop:?}, {appended}");
            let found =
                start_on(&image, indexed()).run(async |log| log.offset_for_timestamp(NOW_MS + 15).await);
            assert_eq!(found.unwrap().unwrap().offset, 5);
        }
    }
}

/// Uses the simulated clock and a disk that takes 10 ms per sync. Closing the logs sequentially would take 4 s.
#[test]
fn a_shutdown_closes_logs_concurrently() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    for topic in 1..=100 {
        append(&server, create(&server, topic), numbered(1, 100)).unwrap();
    }
    world.inject(Fault::stall(Duration::from_millis(10)).on(OpKind::Sync));
    let begun = world.now();
    server.shutdown().unwrap();
    assert!(world.now().since(begun) < Duration::from_millis(500), "{:?}", world.now().since(begun));
}

/// Otherwise the end offset would only be in Kafka's offset checkpoint files, which may be deleted.
#[test]
fn a_log_without_records_keeps_its_end_offset_in_a_segment_name() {
    let replica = Replica::new(LogOptions { retention_bytes: Some(0), ..indexed() });
    replica.copy(&timed(0..5));
    replica.log.begin_epoch(2, false);
    replica.commit();
    assert_eq!(replica.files(".log"), [0_i64; 0]);
    assert_eq!(start_on(&Stop::KafkaClean.image_of(replica), indexed()).log.end().get(), 5);
}
