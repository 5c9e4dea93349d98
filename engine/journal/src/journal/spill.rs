//! Spill files ("rest" files): the unflushed batches of one partition whose segments cannot be written, so
//! that the journal need not keep them.
//!
//! The file holds commits in the journal's format, contiguously from its first byte, all of one partition. A
//! commit without entries marks the end. The file gets its final name once it is fully durable and never
//! changes after that, so any fault in it is corruption.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, ReadError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::{File, Io};
use uuid::Uuid;

use super::commit::{self, CommitHeader, CommitId, CommitLink, Entry, EntryHeader};
use super::scan::{OpenedCommit, describe_fault, read_padded};
use super::sidecar::{number, partition};
use crate::bounds::SPILL_COMMIT_BYTES_MAX;

/// Identifies a spill file. The files of a partition sort by the offsets that they hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, PartialOrd, Ord)]
pub struct SpillFileId {
    /// The generation of the journal whose batches the file replaces. It is not valid for any other.
    pub generation: u64,
    pub partition: PartitionId,
    /// Offset of the first batch.
    pub start: i64,
    /// Offset after the last batch.
    pub end: i64,
}

impl SpillFileId {
    pub const PREFIX: &str = "thalweg-rest.";

    pub fn file_name(self) -> String {
        let SpillFileId { generation, partition: PartitionId { topic, index }, start, end } = self;
        format!("{}{generation}.{}.{index}.{start}.{end}", Self::PREFIX, topic.simple())
    }

    /// The inverse of `file_name`; None for any other name.
    pub fn parse(name: &str) -> Option<SpillFileId> {
        let parts = &mut name.strip_prefix(Self::PREFIX)?.split('.');
        let (generation, partition) = (number(parts)?, partition(parts)?);
        let id = SpillFileId { generation, partition, start: number(parts)?, end: number(parts)? };
        (id.file_name() == name).then_some(id)
    }
}

/// Writes a spill file sequentially.
pub struct SpillWriter {
    file: File,
    path: PathBuf,
    journal: Uuid,
    next: CommitId,
    previous_crc: u32,
    position: u64,
}

impl SpillWriter {
    /// # Errors
    /// When the file cannot be created.
    pub async fn create(
        io: &Io,
        path: &Path,
        journal: Uuid,
        generation: u64,
    ) -> Result<SpillWriter, IoFailure> {
        let file = io.open(path, OpenMode::DirectCreate).await.context("create", path)?;
        let next = CommitId { generation, sequence: 1 };
        Ok(SpillWriter { file, path: path.to_path_buf(), journal, next, previous_crc: 0, position: 0 })
    }

    /// Appends one commit with these batches. An empty list marks the end of the file.
    ///
    /// # Errors
    /// If the write fails.
    pub async fn add(&mut self, batches: &[Entry]) -> Result<(), IoFailure> {
        let payload_bytes = batches.iter().map(|batch| batch.bytes.len()).sum();
        let padded = commit::used_bytes(batches.len(), payload_bytes).next_multiple_of(PAGE_BYTES);
        let mut target = AlignedBuf::recycled(padded);
        let follows = CommitLink {
            id: self.next,
            previous_crc: self.previous_crc,
            durable_sequence: self.next.sequence - 1,
        };
        self.previous_crc = commit::encode(&mut target, self.journal, follows, batches).crc;
        self.add_pages(target.freeze().slice(..padded)).await?;
        self.next.sequence += 1;
        Ok(())
    }

    /// Appends raw pages that are not a commit.
    pub(super) async fn add_pages(&mut self, pages: Bytes) -> Result<(), IoFailure> {
        let bytes = pages.len() as u64;
        self.file.write_at(pages, self.position, false).await.context("write", &self.path)?;
        self.position += bytes;
        Ok(())
    }

    /// Ends the file. Its content is durable when it returns.
    ///
    /// # Errors
    /// The error of the step that failed.
    pub async fn finish(mut self) -> Result<(), IoFailure> {
        self.add(&[]).await?;
        self.file.sync().await.context("sync", &self.path)
    }
}

/// The batches of one commit in a spill file, fully verified.
pub struct SpillBatches {
    pub bytes: Bytes,
    /// Each batch's range in `bytes`, and the offset gap before it.
    pub batches: Vec<(Range<usize>, u32)>,
}

impl SpillBatches {
    /// Each batch with the offset gap before it.
    pub fn stored_batches(&self) -> impl Iterator<Item = (StoredBatch<'_>, u32)> {
        self.batches.iter().map(|(range, gap)| match StoredBatch::first(&self.bytes[range.clone()]) {
            Ok(Some(batch)) => (batch, *gap),
            _ => panic!("a batch that was just checked"),
        })
    }
}

/// Reads a spill file sequentially.
pub struct SpillReader {
    file: File,
    path: PathBuf,
    bytes: u64,
    journal: Uuid,
    partition: PartitionId,
    next: CommitId,
    previous_crc: u32,
    position: u64,
}

impl SpillReader {
    /// # Errors
    /// When the file cannot be opened.
    pub async fn open(
        io: &Io,
        path: &Path,
        journal: Uuid,
        id: SpillFileId,
    ) -> Result<SpillReader, IoFailure> {
        let file = io.open(path, OpenMode::Direct).await.context("open", path)?;
        let bytes = file.len().context("stat", path)?;
        Ok(SpillReader {
            file,
            path: path.to_path_buf(),
            bytes,
            journal,
            partition: id.partition,
            next: CommitId { generation: id.generation, sequence: 1 },
            previous_crc: 0,
            position: 0,
        })
    }

    /// Makes the reader start at `position`, for a file whose first commit is not at byte 0.
    pub(super) fn starting_at(self, position: u64) -> SpillReader {
        SpillReader { position, ..self }
    }

    /// The next batches; None at the end.
    ///
    /// # Errors
    /// [`ReadError::Io`], and [`ReadError::Corrupt`] if the data differs from what was written.
    pub async fn next(&mut self) -> Result<Option<SpillBatches>, ReadError> {
        let page = self.read(PAGE_BYTES).await?;
        let left = self.bytes.saturating_sub(self.position);
        let damaged = |fault| self.damage(describe_fault(fault));
        let header = commit::decode_header(&page, self.journal, left).map_err(damaged)?;
        self.check_place(&header).map_err(|what| self.damage(what))?;
        let bytes = self.read(usize::try_from(header.padded_bytes()).unwrap_or(usize::MAX)).await?;
        let opened = OpenedCommit::decode(&header, &bytes).map_err(damaged)?.entries;
        for (entry, range) in &opened {
            self.check_batch(entry, &bytes[range.clone()]).map_err(|what| self.damage(what))?;
        }
        self.position += header.padded_bytes();
        self.next.sequence += 1;
        self.previous_crc = header.crc;
        let batches: Vec<_> = opened.into_iter().map(|(entry, range)| (range, entry.gap)).collect();
        Ok((!batches.is_empty()).then_some(SpillBatches { bytes, batches }))
    }

    fn check_place(&self, header: &CommitHeader) -> Result<(), String> {
        if header.used_bytes > SPILL_COMMIT_BYTES_MAX {
            return Err(format!(
                "commit {} declares an invalid length of {} bytes",
                header.id, header.used_bytes
            ));
        }
        if (header.id, header.previous_crc) != (self.next, self.previous_crc) {
            return Err(format!("found commit {}, expected {}", header.id, self.next));
        }
        Ok(())
    }

    fn check_batch(&self, entry: &EntryHeader, batch: &[u8]) -> Result<(), String> {
        if entry.partition != self.partition {
            return Err(format!("batch belongs to another partition ({})", entry.partition));
        }
        if entry.is_amendment() {
            return Err("found a checkpoint amendment, expected a batch".to_owned());
        }
        commit::check_payload(entry, batch)
    }

    /// Reads `len` bytes from `position`, padded with zeros after the end of the file.
    async fn read(&self, len: usize) -> Result<Bytes, IoFailure> {
        read_padded(&self.file, &self.path, self.position, len).await
    }

    fn damage(&self, what: String) -> Corruption {
        Corruption::at(&self.path, self.position, what)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
    use thalweg_protocol::batch::{BatchBuilder, stamp};

    use super::*;

    const JOURNAL: Uuid = Uuid::from_u128(7);
    const ID: SpillFileId = SpillFileId {
        generation: 3,
        partition: PartitionId { topic: Uuid::from_u128(9), index: 2 },
        start: 5,
        end: 8,
    };

    fn batch(offset: i64) -> Entry {
        let mut bytes = BatchBuilder::new().record(17, Some(b"key"), Some(b"value")).build();
        stamp(&mut bytes, offset, 1);
        Entry { partition: ID.partition, bytes: bytes.into(), gap: 0 }
    }

    /// Reads a spill file with this content. Returns the number of batches, or the first error.
    fn read(world: &SimWorld, content: &[u8]) -> Result<usize, ReadError> {
        world.put_file("/rest", content).unwrap();
        let runner = SimRunner::new(world, 1);
        let io = runner.io(0).clone();
        let reading = async move {
            let mut reader = SpillReader::open(&io, Path::new("/rest"), JOURNAL, ID).await?;
            let mut batches = 0;
            while let Some(part) = reader.next().await? {
                batches += part.batches.len();
            }
            Ok(batches)
        };
        let read = runner.run(0, Duration::from_secs(60), reading).unwrap();
        runner.io(0).shutdown();
        read
    }

    fn written(world: &SimWorld) -> Vec<u8> {
        let runner = SimRunner::new(world, 1);
        let io = runner.io(0).clone();
        let writing = async move {
            let mut writer = SpillWriter::create(&io, Path::new("/new"), JOURNAL, ID.generation).await?;
            writer.add(&[batch(5), batch(6)]).await?;
            writer.add(&[batch(7)]).await?;
            writer.finish().await
        };
        runner.run(0, Duration::from_secs(60), writing).unwrap().unwrap();
        runner.io(0).shutdown();
        world.live_image()[Path::new("/new")].clone()
    }

    #[test]
    fn spill_file_names_round_trip() {
        assert_eq!(SpillFileId::parse(&ID.file_name()), Some(ID));
        for other in ["tmp", "refused", "9"] {
            assert_eq!(SpillFileId::parse(&format!("{}.{other}", ID.file_name())), None);
        }
    }

    #[test]
    fn a_truncated_or_modified_spill_file_is_corrupt() {
        let world = SimWorld::new(SimOptions::new(1));
        let whole = written(&world);
        assert_eq!(read(&world, &whole).unwrap(), 3);
        for pages in 0..whole.len() / PAGE_BYTES {
            let cut = read(&world, &whole[..pages * PAGE_BYTES]);
            assert!(matches!(cut, Err(ReadError::Corrupt(_))), "{pages} pages: {cut:?}");
        }
        for at in (0..whole.len()).filter(|at| whole[*at] != 0) {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << (at % 8);
            let outcome = read(&world, &damaged);
            assert!(matches!(outcome, Err(ReadError::Corrupt(_))), "byte {at}: {outcome:?}");
        }
    }
}
