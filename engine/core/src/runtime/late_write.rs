//! Waits, before recovery, for the direct writes that a killed process has left in flight.
//!
//! On a stalled disk such a write can arrive at any later time, and would overwrite what this process has
//! acknowledged at its place in a journal file or a segment.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use thalweg_engine_format::format::clean_shutdown;
use thalweg_engine_io::io::has_direct_writer;

use crate::bounds::{LATE_WRITE_POLL, LATE_WRITE_SILENT_WAIT};

/// Waits for up to `timeout` in total. Returns the directories in which a write is still in flight, each with
/// the reason why it cannot be used.
pub(super) fn wait_for_all(dirs: &[PathBuf], timeout: Duration) -> Vec<(PathBuf, String)> {
    let written: Vec<_> = dirs.iter().map(|dir| written_files(dir)).collect();
    let began = Instant::now();
    let is_pending = |file: &PathBuf| !wait_for(file, began + timeout);
    let failure = |(dir, files): (&PathBuf, Vec<PathBuf>)| {
        let file = files.into_iter().find(is_pending)?;
        let reason = format!(
            "a write of an earlier process to {} has not completed within {} s. Check the disk, and start again \
             once it responds",
            file.display(),
            timeout.as_secs()
        );
        Some((dir.clone(), reason))
    };
    dirs.iter().zip(written).filter_map(failure).collect()
}

/// Whether the file's writer has gone by the deadline.
fn wait_for(file: &Path, deadline: Instant) -> bool {
    let mut report_at = Some(Instant::now() + LATE_WRITE_SILENT_WAIT);
    while has_direct_writer(file) {
        let now = Instant::now();
        if now >= deadline {
            return false;
        }
        if report_at.take_if(|at| now >= *at).is_some() {
            tracing::info!(
                event = "late_write_awaited",
                "Waiting for the disk to complete a write of an earlier process to {}",
                file.display()
            );
        }
        std::thread::sleep(LATE_WRITE_POLL);
    }
    true
}

/// The files of a log directory that have a direct writer. A clean shutdown has waited for its segments, so
/// after one the cost does not grow with their number. What cannot be listed is left to recovery to report.
fn written_files(dir: &Path) -> Vec<PathBuf> {
    let list = |dir: &Path| dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let is_clean = dir.join(clean_shutdown::FILE_NAME).exists();
    let of_partitions = list(dir).filter(|_| !is_clean).flat_map(|partition| list(&partition));
    // Indexes are written through the page cache.
    let is_index = |path: &Path| path.as_os_str().as_encoded_bytes().ends_with(b"index");
    let files = list(dir).chain(of_partitions).filter(|path| !is_index(path) && path.is_file());
    files.filter(|file| has_direct_writer(file)).collect()
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::io::{AlignedBuf, DriverChoice, OpenMode, PAGE_BYTES};
    use thalweg_engine_io::reactor::Io;

    use super::*;

    #[test]
    fn a_directory_is_usable_only_once_the_writers_of_its_journal_and_segments_have_gone() {
        for name in ["journal", "orders-0/00000000000000000000.log"] {
            let root = tempfile::tempdir().unwrap();
            let dirs = ["idle", "written"].map(|name| root.path().join(name));
            dirs.iter().for_each(|dir| std::fs::create_dir_all(dir.join("orders-0")).unwrap());
            let io = Io::new(DriverChoice::Auto.open().unwrap());
            let write = async {
                let file = io.open(dirs[1].join(name), OpenMode::DirectCreate).await.unwrap();
                file.write_at(AlignedBuf::zeroed(PAGE_BYTES).freeze(), 0, true).await.unwrap();
                file
            };
            let file = io.block_on(write).unwrap();
            let [(dir, reason)] = &wait_for_all(&dirs, Duration::ZERO)[..] else {
                panic!("{name} was missed")
            };
            assert!(*dir == dirs[1] && reason.contains(name), "{reason}");
            std::thread::scope(|scope| {
                let waiter = scope.spawn(|| wait_for_all(&dirs, Duration::from_secs(60)));
                drop(file);
                io.shutdown();
                drop(io);
                assert_eq!(waiter.join().unwrap(), []);
            });
        }
    }
}
