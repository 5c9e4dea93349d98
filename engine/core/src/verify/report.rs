//! The findings of a verification, and their totals.

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use thalweg_engine_format::unit::Offset;

/// What a finding means for the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// Recovery repairs or ignores the problem, such as the remains of a crash or a missing derived file.
    Repairable,
    /// The check could not be made.
    Unverified,
    /// Data is corrupt or missing, and no crash explains it.
    Damaged,
}

/// One problem in one file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    pub severity: Severity,
    pub path: PathBuf,
    /// The records that are affected. The range ends at `i64::MAX` if its end is unknown.
    pub offsets: Option<RangeInclusive<i64>>,
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.path.display())?;
        match &self.offsets {
            Some(offsets) if *offsets.end() == i64::MAX => write!(f, "offsets from {}: ", offsets.start())?,
            Some(offsets) => write!(f, "offsets {} to {}: ", offsets.start(), offsets.end())?,
            None => (),
        }
        f.write_str(&self.what)
    }
}

/// What was checked, and how many findings there are of each [`Severity`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    pub partitions: u64,
    pub segments: u64,
    /// Valid batches in segments, journals and spill files, and their bytes.
    pub batches: u64,
    pub bytes: u64,
    pub repairable: u64,
    pub unverified: u64,
    pub damaged: u64,
}

/// The remedy for a damaged index or snapshot.
pub(super) const REBUILD: &str = "No record is damaged. Delete the file, and the broker rebuilds it";

pub(super) struct Report<'a> {
    pub summary: Summary,
    on_finding: &'a mut dyn FnMut(&Finding),
}

impl<'a> Report<'a> {
    pub fn new(on_finding: &'a mut dyn FnMut(&Finding)) -> Report<'a> {
        Report { summary: Summary::default(), on_finding }
    }

    pub fn file(&mut self, severity: Severity, path: &Path, what: impl fmt::Display) {
        self.add(Finding { severity, path: path.to_owned(), offsets: None, what: what.to_string() });
    }

    pub fn damaged(&mut self, path: &Path, what: impl fmt::Display) {
        self.file(Severity::Damaged, path, what);
    }

    pub fn repairable(&mut self, path: &Path, what: impl fmt::Display) {
        self.file(Severity::Repairable, path, what);
    }

    /// Reports a finding about the offsets from `start` up to `end`, exclusive, if that is known.
    pub fn records(
        &mut self,
        severity: Severity,
        path: &Path,
        (start, end): (Offset, Option<Offset>),
        what: impl fmt::Display,
    ) {
        let last = end.map_or(Offset::MAX, |end| end.saturating_sub(1));
        let offsets = Some(start.get()..=last.get()).filter(|range| !range.is_empty());
        self.add(Finding { severity, path: path.to_owned(), offsets, what: what.to_string() });
    }

    /// Returns the value, or reports the error and returns None. EIO and a dangling link count as damage.
    pub fn read<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        match path.read_link() {
            Ok(target) if error.kind() == io::ErrorKind::NotFound => {
                self.damaged(path, format!("the link's target {} does not exist", target.display()));
            }
            _ => {
                let is_medium = error.raw_os_error() == Some(nix::libc::EIO);
                let severity = if is_medium { Severity::Damaged } else { Severity::Unverified };
                self.file(severity, path, format!("cannot be read: {error}"));
            }
        }
        None
    }

    /// Reads a whole file, or reports the error and returns None.
    pub fn read_file(&mut self, path: &Path) -> Option<Vec<u8>> {
        self.read(path, super::source::read(path))
    }

    pub fn count_batch(&mut self, bytes: usize) {
        self.summary.batches += 1;
        self.summary.bytes += bytes as u64;
    }

    fn add(&mut self, finding: Finding) {
        *match finding.severity {
            Severity::Repairable => &mut self.summary.repairable,
            Severity::Unverified => &mut self.summary.unverified,
            Severity::Damaged => &mut self.summary.damaged,
        } += 1;
        (self.on_finding)(&finding);
    }
}
