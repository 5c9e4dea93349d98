//! Verifies the log directories of a stopped broker, or a backup: every checksum, and the consistency between
//! the files.
//!
//! Invariants: files are only opened for reading, with blocking calls and without a reactor, so a read-only directory works. Segments,
//! their offset and time indexes and journals are streamed. Memory holds the checkpoints, one journal batch, and one partition's
//! aborted transactions, as a broker's does.
//!
//! What a crash can leave is [`Severity::Repairable`], and everything else is damage. In each log, a crash
//! can affect only the data after the synced position. Records are not decompressed, since the batch CRC
//! covers them.

mod amendments;
mod checkpoints;
mod commits;
mod directory;
mod epochs;
mod gaps;
mod index;
mod journal;
mod offsets;
mod partition;
mod report;
mod segment;
mod source;
mod spill;
mod transactions;
mod walk;

use std::collections::HashSet;
use std::path::PathBuf;

use directory::LogDir;
use report::Report;
pub use report::{Finding, Severity, Summary};

/// Verifies `dirs` and passes each finding to `on_finding` at once. Give all log directories of a broker together: a partition that
/// has moved between them is then not reported as missing.
pub fn log_dirs(dirs: &[PathBuf], on_finding: &mut dyn FnMut(&Finding)) -> Summary {
    let mut report = Report::new(on_finding);
    let mut seen = HashSet::new();
    let distinct =
        dirs.iter().filter(|dir| seen.insert(dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf())));
    let opened: Vec<LogDir> = distinct.filter_map(|dir| LogDir::open(dir, &mut report)).collect();
    for dir in &opened {
        dir.verify(&opened, &mut report);
    }
    report.summary
}
