//! Keeps a sweep's own brokers from filling the disk of `--data`, which other programs may need too.

use std::path::{Path, PathBuf};

use crate::budget::{self, ALMOST_FULL};
use crate::cli::RunOptions;
use crate::units::decimal_size as size;

const FIX: &str = "shorten --duration, lower --rate, add --topic-config retention.bytes=SIZE, or name a larger \
                   disk with --data";

/// The free space of the disk that holds a directory.
#[derive(Debug)]
pub struct Space {
    directory: PathBuf,
    free_at_start: u64,
    reserve: u64,
}

impl Space {
    /// `None` if the file system does not report its size.
    pub fn of(directory: &Path) -> Option<Self> {
        let (total, free_at_start) = total_and_free_bytes(directory)?;
        let reserve = budget::reserve(total, free_at_start);
        Some(Self { directory: directory.to_path_buf(), free_at_start, reserve })
    }

    /// Fails if a measurement that writes `bytes` would not fit.
    pub fn check_fits(&self, bytes: f64) -> Result<(), String> {
        let usable = self.free_at_start - self.reserve;
        if bytes <= usable as f64 {
            return Ok(());
        }
        let (bytes, usable, directory) = (size(bytes), size(usable as f64), self.directory.display());
        Err(format!(
            "a measurement writes about {bytes}, but the disk of {directory} has room for {usable}: {FIX}"
        ))
    }

    /// The reason to stop the load, once the disk is down to its reserve.
    pub fn exhausted(&self) -> Option<String> {
        let free = free_bytes(&self.directory).filter(|free| *free <= self.reserve)?;
        let (directory, free) = (self.directory.display(), size(free as f64));
        Some(format!(
            "the disk of {directory} {ALMOST_FULL} ({free} free), so the measurement was stopped: {FIX}"
        ))
    }

    /// Whether a quarter of the space is gone. Brokers remove the files of deleted topics only after a delay.
    pub fn is_shrinking(&self) -> bool {
        free_bytes(&self.directory).is_some_and(|free| free < self.free_at_start / 4 * 3)
    }
}

fn total_and_free_bytes(directory: &Path) -> Option<(u64, u64)> {
    let disk = directory.ancestors().find_map(|path| rustix::fs::statvfs(path).ok())?;
    (disk.f_blocks > 0)
        .then(|| (disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize)))
}

fn free_bytes(directory: &Path) -> Option<u64> {
    total_and_free_bytes(directory).map(|(_, free)| free)
}

/// The bytes of record values that a run writes to one replica. A closed loop counts only with its lag.
pub fn written_bytes(run: &RunOptions) -> f64 {
    let Ok(traffic) = run.traffic() else { return 0.0 };
    let rate = traffic.rate.records_per_second(traffic.record_bytes).filter(|_| run.producers > 0);
    // A measurement with a lag ends as soon as the consumers have caught up.
    let time = if run.lag.is_some() { run.warmup } else { run.warmup + run.duration };
    rate.unwrap_or(0.0) * traffic.record_bytes as f64 * time.as_secs_f64() + run.lag.unwrap_or(0) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_stopped_when_only_the_reserve_is_left() {
        let space = Space::of(&std::env::temp_dir()).unwrap();
        assert_eq!(space.exhausted(), None);
        assert!(Space { reserve: u64::MAX, ..space }.exhausted().unwrap().contains("is almost full"));
    }

    #[test]
    fn a_measurement_must_fit_beside_the_reserve() {
        let directory = tempfile::tempdir().unwrap();
        let space = Space::of(&directory.path().join("not/yet/there")).unwrap();
        let small = Space { free_at_start: 1_000_000_000, reserve: 100_000_000, ..space };
        assert_eq!(small.check_fits(9e8), Ok(()));
        assert!(small.check_fits(2e9).unwrap_err().contains("writes about 2.0 GB"));
    }
}
