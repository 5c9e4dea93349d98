//! The file operations that drivers have stopped waiting for. They may still change files, so their log directories must stay
//! locked until the process exits.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};

#[derive(PartialEq)]
enum Owner {
    Directory(PathBuf),
    /// The driver knew no log directories. That of recovery runs on the thread that holds their locks.
    Thread(ThreadId),
}

static ABANDONED: Mutex<Vec<Owner>> = Mutex::new(Vec::new());

/// Records that this thread's driver has abandoned an operation, in this log directory if it knows one.
pub fn note(dir: Option<&Path>) {
    let owner = dir.map_or_else(|| Owner::Thread(thread::current().id()), |dir| Owner::Directory(dir.into()));
    ABANDONED.lock().unwrap_or_else(PoisonError::into_inner).push(owner);
}

/// Whether an abandoned operation may still change a log directory that this thread has locked.
pub fn may_change(dir: &Path) -> bool {
    let owners = [Owner::Directory(dir.into()), Owner::Thread(thread::current().id())];
    ABANDONED.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|owner| owners.contains(owner))
}
