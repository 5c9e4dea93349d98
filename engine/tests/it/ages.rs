//! A segment's age comes from its record timestamps, because restarts and copies change the modification
//! times of its files.

use crate::canary::Canary;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_sim::{DiskImage, SimOptions, SimWorld};

use crate::derived_files::{Stop, indexed, is_kind};
use crate::replica::{Batch, Replica};

const HOUR_MS: i64 = 3_600_000;

/// A log with records of these ages, in hours.
fn stopped(stop: Stop, ages: &[i64]) -> DiskImage {
    let replica = Replica::new(indexed());
    let now_ms = replica.server.runner.io(0).wall_clock_ms();
    replica.copy(&ages.iter().map(|age| Batch::Timed(now_ms - age * HOUR_MS)).collect::<Vec<_>>());
    replica.commit();
    stop.image_of(replica)
}

/// The log start offset after a retention of ten hours is applied to files that were copied `files_age` hours ago.
fn log_start_after_retention(image: &DiskImage, files_age: i64) -> i64 {
    let world = SimWorld::new(SimOptions::new(2));
    world.step_wall_clock(-files_age * HOUR_MS);
    image.iter().for_each(|(path, bytes)| world.put_file(path, bytes).unwrap());
    world.step_wall_clock(files_age * HOUR_MS);
    let replica = Replica::start(world, LogOptions { retention_ms: Some(10 * HOUR_MS as u64), ..indexed() });
    replica.log.begin_epoch(2, false);
    replica.commit();
    replica.wait(20);
    replica.log.log_start().get()
}

#[test]
fn the_active_segment_expires_by_its_records_after_a_restart() {
    for stop in Stop::ALL {
        for (ages, log_start) in [([20, 15, 12], 3), ([20, 1, 12], 0), ([1, 15, 12], 0), ([20, 15, 1], 0)] {
            let image = stopped(stop, &ages);
            for files_age in [0, 100] {
                assert_eq!(
                    log_start_after_retention(&image, files_age),
                    log_start,
                    "{stop:?}, {ages:?}, {files_age}"
                );
            }
        }
    }
}

#[test]
fn the_canary_that_takes_the_age_from_the_file_time_is_detected() {
    let image = stopped(Stop::Clean, &[20, 15, 12]);
    Canary::AgeFromFileTime.activate();
    assert_eq!(log_start_after_retention(&image, 0) == 0, Canary::ARE_BUILT_IN);
}

#[test]
fn a_truncated_time_index_does_not_make_a_segment_expire() {
    let ages: Vec<i64> = (0..30).map(|offset| (18 - offset).max(1)).collect();
    for kept_entries in 0..4 {
        let mut image = stopped(Stop::Clean, &ages);
        let time_indexes = image.iter_mut().filter(|(path, _)| is_kind(path, ".timeindex"));
        time_indexes.for_each(|(_, bytes)| bytes.truncate(12 * kept_entries));
        assert_eq!(log_start_after_retention(&image, 100), 0, "{kept_entries} entries");
    }
}

/// As in Kafka, the age of such records is the modification time of their file.
#[test]
fn a_shutdown_does_not_renew_the_age_of_records_without_timestamps() {
    let options = || LogOptions { retention_ms: Some(10 * HOUR_MS as u64), ..indexed() };
    let mut replica = Replica::new(options());
    replica.copy(&[Batch::Timed(-1); 3]);
    for log_start in [0, 3] {
        replica.server.shutdown().unwrap();
        let world = replica.world.process_kill();
        drop(replica);
        world.step_wall_clock(6 * HOUR_MS);
        replica = Replica::start(world, options());
        replica.log.begin_epoch(2, false);
        replica.commit();
        replica.wait(20);
        assert_eq!(replica.log.log_start().get(), log_start);
    }
}
