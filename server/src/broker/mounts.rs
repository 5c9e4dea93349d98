//! Ends the process when a mount puts another directory at the path of a log directory, as a disk does that is mounted late.
//!
//! The broker's open files would stay in the hidden directory, and its paths would lead to the new one. It would then serve that one's
//! records as its own, and overwrite or delete its files. A shutdown writes there too, so the process ends as in a crash.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use thalweg_engine_core::reactor::explain_thread_failure;

/// Starts the thread that watches `dirs` for the rest of the process's life.
///
/// # Errors
/// If a directory or the mount table cannot be opened, or no thread can be started.
pub(super) fn watch(dirs: &[PathBuf]) -> io::Result<()> {
    // Each change of the mounts is an exceptional condition of this file (proc_pid_mounts(5)).
    let table = open("/proc/self/mounts".as_ref())?;
    let held = dirs.iter().map(|dir| Ok((dir.clone(), open(dir)?))).collect::<io::Result<Vec<_>>>()?;
    let started = std::thread::Builder::new().name("mounts".to_owned()).spawn(move || {
        loop {
            // With a valid file, it fails only for a signal or a lack of memory. Both pass.
            if poll(&mut [PollFd::new(table.as_fd(), PollFlags::POLLPRI)], PollTimeout::NONE).is_err() {
                std::thread::sleep(Duration::from_millis(10));
            }
            if let Some((dir, _)) = held.iter().find(|(dir, opened)| is_replaced(dir, opened)) {
                tracing::error!(
                    event = "log_dir_replaced",
                    "A file system has been mounted or unmounted at or above log directory {}, which is now another directory. Exiting at once, \
                     so that the two are not mixed. Check that the right disk is mounted, and start the broker again.",
                    dir.display()
                );
                std::process::exit(1);
            }
        }
    });
    started.map(drop).map_err(explain_thread_failure)
}

fn open(path: &Path) -> io::Result<File> {
    File::open(path).map_err(|error| {
        io::Error::other(format!("{}: {error}. Make it readable for the broker's user", path.display()))
    })
}

/// A directory that is only gone, or has failed, is left to the engine, which goes on with the others.
fn is_replaced(dir: &Path, opened: &File) -> bool {
    matches!((dir.metadata(), opened.metadata()), (Ok(now), Ok(then)) if (now.dev(), now.ino()) != (then.dev(), then.ino()))
}
