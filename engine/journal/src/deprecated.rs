//! The released names of renamed methods.

use std::path::Path;

use bytes::Bytes;

use crate::disk::{DiskSpace, FailedMark};
use crate::error::IoFailure;
use crate::journal::Journal;
use crate::journal::scan::{FoundCommit, Scan, ValidCommits};
use crate::reactor::Io;

#[doc(hidden)]
impl DiskSpace {
    #[deprecated(since = "0.2.0", note = "renamed to `fits_above_reserve`")]
    pub fn has_beside_reserve(&self, bytes: u64) -> bool {
        self.fits_above_reserve(bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `discarded`")]
    pub fn written(&self, bytes: u64) {
        self.discarded(bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `timed_write`")]
    pub async fn awaited<T>(&self, write: impl Future<Output = T>) -> T {
        self.timed_write(write).await
    }
}

#[doc(hidden)]
impl FailedMark {
    #[deprecated(since = "0.2.0", note = "renamed to `set`")]
    pub fn note(&self) {
        self.set()
    }
}

#[doc(hidden)]
impl Journal {
    #[deprecated(since = "0.2.0", note = "renamed to `delete_unused_file`")]
    pub async fn give_back(&self) -> bool {
        self.delete_unused_file().await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `note_forced_flush`")]
    pub fn gathered(&self, logs: usize, bytes: u64) {
        self.note_forced_flush(logs, bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `needs_flush`")]
    pub fn is_pressed(&self) -> bool {
        self.needs_flush()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `is_nearly_full`")]
    pub fn is_short(&self) -> bool {
        self.is_nearly_full()
    }
}

#[doc(hidden)]
impl Scan {
    #[deprecated(since = "0.2.0", note = "renamed to `remnant_after`")]
    pub fn ruin_behind(&self, last: Option<&FoundCommit>) -> Option<(&Path, u64)> {
        self.remnant_after(last)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `bytes_of_remnant`")]
    pub async fn bytes_of_ruin(&self, path: &Path, position: u64) -> Result<Bytes, IoFailure> {
        self.bytes_of_remnant(path, position).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `damaged_after`")]
    pub fn damaged_behind<'s>(
        &'s self,
        expected: u64,
        last: Option<&'s FoundCommit>,
    ) -> impl Iterator<Item = (&'s FoundCommit, &'s str)> {
        self.damaged_after(expected, last)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `durable_sequence`")]
    pub fn attested(&self) -> u64 {
        self.durable_sequence()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `valid_from`")]
    pub fn sound_from<'s>(&'s self, io: &'s Io, needed: u64) -> ValidCommits<'s> {
        self.valid_from(io, needed)
    }
}
