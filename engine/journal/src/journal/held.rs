//! Held files: the checkpoint entry and journal records of a partition whose directory was missing, or did
//! not match them.
//!
//! The file starts with a checkpoint of this one partition: its length (4 bytes), its bytes, and zeros up to a page boundary. The
//! batches follow as in a [spill file](super::spill), but in journal order. It depends on no other file, gets its name once it is
//! durable, and never changes, so any fault in it is corruption.

use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{Checkpoint, Encoder, PartitionCheckpoint};
use thalweg_engine_format::state::LogIdentity;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, ReadError};
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_io::torn;
use uuid::Uuid;

use super::commit::Entry;
use super::scan::read_padded;
use super::spill::{SpillFileId, SpillReader, SpillWriter};
use crate::bounds::{CHECKPOINT_BYTES_MAX, HELD_COMMIT_BYTES};
use crate::canary::Canary;
pub use crate::journal::sidecar::HeldId;

const LENGTH_BYTES: usize = 4;

/// Frees the name of `id` in `dir`, and keeps a file of that name as `*.torn`. A journal that was restored from a copy
/// yields a second file for one generation, and the first may have records that the second lacks. Returns its new path.
pub async fn free_name(io: &Io, dir: &Path, id: HeldId) -> Result<Option<PathBuf>, IoFailure> {
    let path = dir.join(id.file_name());
    if Canary::HeldFileReplaced.is_active() || torn::size(io, &path).await?.is_none() {
        return Ok(None);
    }
    let kept = torn::keep(io, &path).await?;
    tracing::warn!(
        event = "held_file_superseded",
        "Renamed {} to {}, and no start applies it. Another held file of the same journal takes its name, as after a restore of \
         journal files. It may have the only copy of some records. To apply it instead, stop the broker and swap the names of the \
         two files",
        path.display(),
        kept.display()
    );
    sync(io, dir).await?;
    Ok(Some(kept))
}

/// Writes a held file.
pub struct HeldWriter {
    writer: SpillWriter,
    temporary: PathBuf,
    path: PathBuf,
    waiting: Vec<Entry>,
    waiting_bytes: usize,
    /// The base offset and CRC of each batch that was added.
    pub batches: Vec<(Offset, u32)>,
}

impl HeldWriter {
    pub async fn create(
        io: &Io,
        dir: &Path,
        id: HeldId,
        journal: Uuid,
        (partition, identity): (&PartitionCheckpoint, &LogIdentity),
        is_attested: bool,
    ) -> Result<HeldWriter, IoFailure> {
        let head = Checkpoint { clean: is_attested, ..Checkpoint::empty(journal, id.generation, 1, 0) };
        let mut encoder = Encoder::new(&head);
        encoder.push_with(partition, identity);
        let encoded = encoder.finish(head.needed);
        let padded = (LENGTH_BYTES + encoded.len()).next_multiple_of(PAGE_BYTES);
        let mut front = AlignedBuf::zeroed(padded);
        front[..LENGTH_BYTES]
            .copy_from_slice(&u32::try_from(encoded.len()).unwrap_or(u32::MAX).to_le_bytes());
        front[LENGTH_BYTES..LENGTH_BYTES + encoded.len()].copy_from_slice(&encoded);
        let (path, temporary) = (dir.join(id.file_name()), dir.join(id.file_name() + ".tmp"));
        let mut writer = SpillWriter::create(io, &temporary, journal, id.generation).await?;
        writer.add_pages(front.freeze().slice(..padded)).await?;
        Ok(HeldWriter { writer, temporary, path, waiting: Vec::new(), waiting_bytes: 0, batches: Vec::new() })
    }

    pub async fn add(&mut self, batch: Entry, base_offset: Offset, crc: u32) -> Result<(), IoFailure> {
        self.batches.push((base_offset, crc));
        self.waiting_bytes += batch.bytes.len();
        self.waiting.push(batch);
        if self.waiting_bytes >= HELD_COMMIT_BYTES { self.write_waiting().await } else { Ok(()) }
    }

    async fn write_waiting(&mut self) -> Result<(), IoFailure> {
        self.waiting_bytes = 0;
        let batches = std::mem::take(&mut self.waiting);
        if batches.is_empty() { Ok(()) } else { self.writer.add(&batches).await }
    }

    /// Gives the file its name, which is durable once the directory is synced.
    pub async fn finish(mut self, io: &Io) -> Result<(), IoFailure> {
        self.write_waiting().await?;
        self.writer.finish().await?;
        io.rename(&self.temporary, &self.path).await.context("rename", &self.temporary)
    }

    /// Removes the unfinished file. If that fails, the next start does.
    pub async fn discard(self, io: &Io) {
        let _ = io.unlink(self.temporary).await;
    }
}

/// An open held file.
#[non_exhaustive]
pub struct HeldFile {
    /// The log's state in the last checkpoint. If no checkpoint had the log, it is empty and has no topic name.
    pub partition: PartitionCheckpoint,
    pub identity: LogIdentity,
    /// All records before the first batch were durable. Otherwise a power loss may have lost some. Stored as
    /// the checkpoint's `clean` flag.
    pub is_attested: bool,
    pub batches: SpillReader,
}

impl HeldFile {
    /// # Errors
    /// [`ReadError::Io`], and [`ReadError::Corrupt`] if the checkpoint is damaged or is not that of `id`.
    pub async fn open(io: &Io, path: &Path, id: HeldId) -> Result<HeldFile, ReadError> {
        let damage = |what: String| Corruption::at(path, 0, what);
        let file = io.open(path, OpenMode::Direct).await.context("open", path)?;
        let bytes = file.len().context("stat", path)?;
        let page = read_padded(&file, path, 0, PAGE_BYTES).await?;
        let length = u32::from_le_bytes([page[0], page[1], page[2], page[3]]);
        if u64::from(length) > bytes.min(CHECKPOINT_BYTES_MAX) {
            return Err(damage(format!("invalid checkpoint length {length}")).into());
        }
        let end = LENGTH_BYTES + length as usize;
        let front = read_padded(&file, path, 0, end.next_multiple_of(PAGE_BYTES)).await?;
        let decoded = checkpoint::decode_with_identities(&front[LENGTH_BYTES..end]);
        let (head, identities) = decoded.map_err(|fault| damage(fault.to_string()))?;
        let partition = head.partitions.into_iter().next().filter(|partition| partition.id == id.partition);
        let Some((partition, identity)) = partition.zip(identities.into_iter().flatten().next()) else {
            return Err(damage("the file is not of the partition that its name says".to_owned()).into());
        };
        let rest = SpillFileId { generation: head.generation, partition: id.partition, start: 0, end: 0 };
        let batches = SpillReader::open(io, path, head.journal, rest).await?.starting_at(front.len() as u64);
        Ok(HeldFile { partition, identity, is_attested: head.clean, batches })
    }
}
