//! Verifies spill files and held files. Both are complete before they get their names, so every fault is damage.

use std::io;
use std::path::Path;

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::Checkpoint;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_journal::bounds::CHECKPOINT_BYTES_MAX;
use thalweg_engine_journal::journal::scan::describe_fault;
use uuid::Uuid;

use super::commits::{Commit, commit_at};
use super::report::Report;
use super::source::Source;

/// Reads the consecutive commits of a spill file or held file.
pub(super) struct Chain {
    pub source: Source,
    journal: Uuid,
    pub position: u64,
    sequence: u64,
    previous_crc: u32,
}

impl Chain {
    pub fn new(source: Source, journal: Uuid, position: u64) -> Chain {
        Chain { source, journal, position, sequence: 1, previous_crc: 0 }
    }

    /// The next commit, or None at the empty commit that ends the file. The inner error says why there is no
    /// commit at `position`.
    pub fn next(&mut self) -> io::Result<Result<Option<Commit>, String>> {
        let commit = match commit_at(&mut self.source, self.position, self.journal)? {
            Ok(commit) => commit,
            Err(fault) => return Ok(Err(describe_fault(fault))),
        };
        let header = commit.header;
        if (header.id.sequence, header.previous_crc) != (self.sequence, self.previous_crc) {
            return Ok(Err(format!("found commit {}, expected sequence {}", header.id, self.sequence)));
        }
        self.position += header.padded_bytes();
        (self.sequence, self.previous_crc) = (self.sequence + 1, header.crc);
        Ok(Ok(Some(commit).filter(|commit| !commit.entries.is_empty())))
    }
}

/// The checkpoint with which a held file begins, and the commits after it. None after reporting damage.
pub(super) fn open_held(path: &Path, report: &mut Report<'_>) -> io::Result<Option<(Checkpoint, Chain)>> {
    const LENGTH_BYTES: usize = 4;
    let mut source = Source::open(path)?;
    let length = source.bytes(0, LENGTH_BYTES)?.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
    let length = u64::from(length).min(CHECKPOINT_BYTES_MAX) as usize;
    let decoded = checkpoint::decode(source.bytes(LENGTH_BYTES as u64, length)?);
    let head = decoded.map_err(|fault| report.damaged(path, format!("its checkpoint is invalid at {fault}")));
    Ok(head.ok().map(|head| {
        let chain =
            Chain::new(source, head.journal, (LENGTH_BYTES + length).next_multiple_of(PAGE_BYTES) as u64);
        (head, chain)
    }))
}
