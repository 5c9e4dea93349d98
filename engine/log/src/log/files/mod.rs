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

use super::Log;
use crate::volume::Volume;

pub use access::Files;

impl Log {
    /// `topic-N` in one of the log directories.
    pub fn directory(&self) -> PathBuf {
        self.files.directory()
    }

    pub fn volume(&self) -> Rc<Volume> {
        self.files.volume()
    }
}
