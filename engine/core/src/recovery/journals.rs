//! What the files of a journal show without a replay.

use std::path::Path;

use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::journal::scan::{FoundCommit, Scan};
use uuid::Uuid;

/// Why a valid commit does not continue the journal after `last`, where sequence `expected` should be.
pub(super) fn fault_of(found: &FoundCommit, expected: u64, last: Option<&FoundCommit>) -> Option<String> {
    if found.header.id.sequence != expected {
        return Some(format!("found commit {}, expected {expected}", found.header.id));
    }
    let last = last.filter(|last| last.header.id.sequence + 1 == expected)?;
    let broken = last.header.crc != found.header.previous_crc;
    broken.then(|| format!("commit {} does not continue the previous commit", found.header.id))
}

/// The journal id and newest generation according to the journal files; None if there are none. `preferred`
/// is the id that wins if the files differ, as when some were restored next to those of a later run.
pub(super) async fn identity(
    io: &Io,
    dir: &Path,
    files: &[JournalFileId],
    preferred: Option<Uuid>,
) -> Result<Option<(Uuid, u64)>, IoFailure> {
    let mut journal = None;
    for id in files {
        let path = dir.join(id.file_name());
        let file = io.open(&path, thalweg_engine_io::io::OpenMode::Direct).await.context("open", &path)?;
        let (read, page) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        read.context("read", &path)?;
        let named = thalweg_engine_journal::journal::file::decode_header(&page);
        journal = named.filter(|_| named == preferred).or(journal).or(named);
    }
    let Some(journal) = journal else { return Ok(None) };
    let scan = Scan::of(io, dir, files, journal, u64::MAX).await?;
    Ok(Some((journal, scan.newest_generation)))
}
