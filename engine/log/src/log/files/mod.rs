//! A log's files as a whole: where they are, and their deletion, replacement and move to another log directory.
//! [`Files`] owns the locks.

mod access;
pub(super) mod backup;
pub(super) mod compact;
mod cutover;
pub(super) mod deletion;
pub mod relocation;
mod remove;
pub(super) mod replace;
pub(super) mod retention;
pub(super) mod throttle;

use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_io::error::Corruption;
use thalweg_engine_journal::disk::DiskSpace;

use super::Log;
use crate::volume::Volume;

pub(crate) use access::Files;

impl Log {
    /// `topic-N` in one of the log directories.
    pub fn directory(&self) -> PathBuf {
        self.files.directory()
    }

    pub fn volume(&self) -> Rc<Volume> {
        self.files.volume()
    }

    /// The free space of the file system that holds the segments.
    pub fn disk_space(&self) -> Rc<DiskSpace> {
        self.files.disk_space()
    }

    /// Whether the segments are on another file system than the journal.
    pub fn is_on_other_disk(&self) -> bool {
        self.files.is_on_other_disk()
    }

    /// Waits until a replacement of segment files has finished or failed.
    pub async fn wait_for_replacement(&self) {
        self.files.wait_for_swap().await;
    }

    /// The error of a segment replacement that failed halfway. The files are then not read until a restart.
    pub fn half_replaced(&self) -> Option<Corruption> {
        self.files.failed_swap()
    }
}
