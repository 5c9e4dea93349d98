//! Reads a journal from commit to commit, so that a refresh costs what was written since the last checkpoint, however large the files
//! have grown. The commit after another one is right behind it, or the first in another file.
//!
//! It cannot tell damage from a write in progress, and leaves everything unusual to a scan.

use std::path::PathBuf;

use bytes::Bytes;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::File;
use thalweg_engine_journal::journal::commit::{CommitHeader, EntryHeader, decode_header, is_remnant};
use thalweg_engine_journal::journal::file::FIRST_COMMIT;
use thalweg_engine_journal::journal::{CommitId, JournalFileId};

use super::journal::{Bookmark, JournalEnd, JournalReader, pass_if_whole};
use super::{Result, SnapshotError, changed_if_missing};

struct JournalFile {
    id: JournalFileId,
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The sequence of its first commit, if that is of the reader's generation.
    first: Option<u64>,
}

impl JournalReader<'_> {
    /// As [`read`](Self::read), from commit `needed` on. `bookmark` is from an earlier read of the same run.
    ///
    /// # Errors
    /// [`SnapshotError::Changed`] if it takes a scan to say where the journal ends.
    pub async fn follow(
        &self,
        needed: u64,
        bookmark: Option<Bookmark>,
        mut each: impl FnMut(u64, &EntryHeader, &[u8]),
    ) -> Result<JournalEnd> {
        let files = self.open_files().await?;
        let (mut next, mut start, mut sequence) = (starting_point(&files, needed, bookmark), None, 1);
        while let Some((file, position, expected)) = next {
            sequence = expected;
            let wanted = CommitId { generation: self.base.generation, sequence };
            let Some(header) = self.header_at(file, position).await?.filter(|header| header.id == wanted)
            else {
                let is_next = |other: &&JournalFile| other.first == Some(sequence) && other.id != file.id;
                next = files.iter().find(is_next).map(|other| (other, FIRST_COMMIT, sequence));
                continue;
            };
            if sequence <= needed {
                start = Some(Bookmark { file: file.id, position, sequence });
            }
            if sequence >= needed
                && !pass_if_whole(&header, &file.read(position, header.used_bytes).await?, &mut each)
            {
                return Err(SnapshotError::Changed);
            }
            next = Some((file, position + header.padded_bytes(), sequence + 1));
        }
        if sequence < needed || files.iter().any(|file| file.first >= Some(sequence)) {
            return Err(SnapshotError::Changed);
        }
        Ok(JournalEnd { sequence, is_attested: false, start })
    }

    async fn open_files(&self) -> Result<Vec<JournalFile>> {
        let mut files = Vec::new();
        for id in self.files().await? {
            let path = self.dir.join(id.file_name());
            let opened =
                self.io.open(&path, OpenMode::Buffered).await.and_then(|file| Ok((file.len()?, file)));
            let (bytes, file) = opened.context("open", &path).map_err(changed_if_missing)?;
            let mut file = JournalFile { id, path, file, bytes, first: None };
            let first = self.header_at(&file, FIRST_COMMIT).await?.map(|header| header.id);
            file.first = first.filter(|id| id.generation == self.base.generation).map(|id| id.sequence);
            files.push(file);
        }
        Ok(files)
    }

    /// None if no commit begins there.
    async fn header_at(&self, file: &JournalFile, position: u64) -> Result<Option<CommitHeader>> {
        let page = file.read(position, PAGE_BYTES as u64).await?;
        match decode_header(&page, self.base.journal, file.bytes.saturating_sub(position)) {
            Err(_) if is_remnant(&page, self.base.journal) => Err(SnapshotError::Changed),
            header => Ok(header.ok()),
        }
    }
}

/// The file, position and sequence of the latest commit up to `needed` whose place is known.
fn starting_point(
    files: &[JournalFile],
    needed: u64,
    bookmark: Option<Bookmark>,
) -> Option<(&JournalFile, u64, u64)> {
    let firsts = files.iter().filter_map(|file| Some((file.first?, file)));
    let (first, file) = firsts.filter(|(first, _)| *first <= needed).max_by_key(|(first, _)| *first)?;
    let bookmark = bookmark.filter(|it| it.file == file.id && (first..=needed).contains(&it.sequence));
    Some(bookmark.map_or((file, FIRST_COMMIT, first), |it| (file, it.position, it.sequence)))
}

impl JournalFile {
    async fn read(&self, position: u64, bytes: u64) -> Result<Bytes, IoFailure> {
        let len = usize::try_from(bytes).unwrap_or(0);
        let (read, buf) = self.file.read_at(AlignedBuf::zeroed(len), len, position).await;
        Ok(buf.freeze().slice(..read.context("read", &self.path)?))
    }
}
