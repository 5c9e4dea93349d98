//! Reads the consecutive, whole commits of one shard's durable journal.
//!
//! Commits are acknowledged in order, so none is acknowledged after one that is missing or torn. A commit counts entirely or not at
//! all, which keeps atomic appends whole.
//!
//! The first read scans all files, as recovery does. Later ones [follow](super::follow) the commits from a [`Bookmark`].

use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use thalweg_engine_format::checkpoint::Checkpoint;
use thalweg_engine_io::id::ShardId;
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::commit::{CommitHeader, EntryHeader, check_payload};
use thalweg_engine_journal::journal::scan::{OpenedCommit, Scan};
use thalweg_engine_journal::journal::{JournalFileId, Lane};

use super::version::first_needed;
use super::{Result, changed_if_missing, corrupt, list};
use crate::recovery::checkpoints::Checkpoints;
use crate::recovery::journals::fault_of;

pub(super) struct JournalReader<'a> {
    pub io: &'a Io,
    pub dir: &'a Path,
    pub base: &'a Checkpoint,
    pub shard: ShardId,
}

/// Where a commit was.
#[derive(Clone, Copy)]
pub(super) struct Bookmark {
    pub file: JournalFileId,
    pub position: u64,
    pub sequence: u64,
}

/// Where a read has stopped.
pub(super) struct JournalEnd {
    /// The sequence of the first commit that was missing or torn.
    pub sequence: u64,
    /// Whether a later commit says that it was durable.
    pub is_attested: bool,
    /// The first commit that was wanted, or else the last one before it.
    pub start: Option<Bookmark>,
}

impl JournalReader<'_> {
    pub async fn files(&self) -> Result<Vec<JournalFileId>> {
        let entries = list(self.io, self.dir).await?;
        let files = entries.iter().filter_map(|entry| JournalFileId::parse(&entry.name));
        Ok(files.filter(|file| (file.shard, file.lane) == (self.shard, Lane::Durable)).collect())
    }

    pub async fn scan(&self) -> Result<Scan> {
        let (files, run) = (self.files().await?, (self.base.journal, self.base.generation));
        // This mode needs no write permission.
        let scan =
            Scan::observed(self.io, self.dir, &files, run, Rc::new(|_, _| ()), OpenMode::Buffered).await;
        scan.map_err(changed_if_missing)
    }

    /// Passes each entry of these commits to `each`, with its commit's sequence and its payload.
    pub async fn read(
        &self,
        sequences: Range<u64>,
        mut each: impl FnMut(u64, &EntryHeader, &[u8]),
    ) -> Result<JournalEnd> {
        let scan = self.scan().await?;
        let (mut sequence, mut last) = (sequences.start, None);
        let mut commits = scan.valid_from(self.io, sequence);
        while sequence < sequences.end
            && let Some((found, bytes)) = commits.next().await?
            && fault_of(found, sequence, last).is_none()
            && pass_if_whole(&found.header, &bytes, &mut each)
        {
            (sequence, last) = (sequence + 1, Some(found));
        }
        let start = scan
            .commits
            .iter()
            .rfind(|found| found.damage.is_none() && found.header.id.sequence <= sequences.start);
        let start = start.map(|found| Bookmark {
            file: scan.files[found.file].id,
            position: found.position,
            sequence: found.header.id.sequence,
        });
        Ok(JournalEnd { sequence, is_attested: sequence <= scan.durable_sequence(), start })
    }

    /// Checks that the commit at `end` was not written yet, rather than overwritten or damaged. If it is known to have been
    /// written by now, the proof is that it can be read now.
    pub async fn check_end(&self, end: JournalEnd, later: &Checkpoints) -> Result<()> {
        let JournalEnd { sequence, is_attested, .. } = end;
        let is_written = is_attested || sequence < first_needed(later, self.shard);
        if is_written && self.read(sequence..sequence + 1, |_, _, _| ()).await?.sequence == sequence {
            let what =
                format!("commit {sequence} in the journal of shard {} is damaged or missing", self.shard.0);
            return corrupt(self.dir, what);
        }
        Ok(())
    }
}

/// Passes a commit's entries to `each` if all are valid, and returns whether they are.
pub(super) fn pass_if_whole(
    header: &CommitHeader,
    bytes: &[u8],
    each: &mut impl FnMut(u64, &EntryHeader, &[u8]),
) -> bool {
    let Ok(OpenedCommit { entries }) = OpenedCommit::decode(header, bytes) else { return false };
    let is_whole = entries.iter().all(|(entry, range)| check_payload(entry, &bytes[range.clone()]).is_ok());
    if is_whole {
        entries.into_iter().for_each(|(entry, range)| each(header.id.sequence, &entry, &bytes[range]));
    }
    is_whole
}
