//! The released names of renamed methods.

use std::path::Path;

use bytes::Bytes;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::renamed;

use crate::disk::{DiskSpace, FailedMark};
use crate::journal::Journal;
use crate::journal::scan::{FoundCommit, Scan, ValidCommits};

#[doc(hidden)]
impl DiskSpace {
    renamed! {
        fn has_beside_reserve(self: &Self, bytes: u64) -> bool = fits_above_reserve;
        fn written(self: &Self, bytes: u64) = discarded;
    }

    #[deprecated(since = "0.2.0", note = "renamed to `timed_write`")]
    pub async fn awaited<T>(&self, write: impl Future<Output = T>) -> T {
        self.timed_write(write).await
    }
}

#[doc(hidden)]
impl FailedMark {
    renamed! { fn note(self: &Self) = set; }
}

#[doc(hidden)]
impl Journal {
    renamed! {
        fn gathered(self: &Self, logs: usize, bytes: u64) = note_forced_flush;
        fn is_pressed(self: &Self) -> bool = needs_flush;
        fn is_short(self: &Self) -> bool = is_nearly_full;
    }
    renamed! { async fn give_back(self: &Self) -> bool = delete_unused_file; }
}

#[doc(hidden)]
impl Scan {
    renamed! {
        fn ruin_behind(self: &Self, last: Option<&FoundCommit>) -> Option<(&Path, u64)> = remnant_after;
        fn attested(self: &Self) -> u64 = durable_sequence;
    }
    renamed! {
        async fn bytes_of_ruin(self: &Self, path: &Path, position: u64) -> Result<Bytes, IoFailure> = bytes_of_remnant;
    }

    #[deprecated(since = "0.2.0", note = "renamed to `damaged_after`")]
    pub fn damaged_behind<'s>(
        &'s self,
        expected: u64,
        last: Option<&'s FoundCommit>,
    ) -> impl Iterator<Item = (&'s FoundCommit, &'s str)> {
        self.damaged_after(expected, last)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `valid_from`")]
    pub fn sound_from<'s>(&'s self, io: &'s Io, needed: u64) -> ValidCommits<'s> {
        self.valid_from(io, needed)
    }
}
