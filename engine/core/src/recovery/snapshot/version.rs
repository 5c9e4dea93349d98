//! Detects that a log's offsets may have got other records.

use std::cmp::Ordering;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use thalweg_engine_format::checkpoint::{BASE_NAME, running_name};
use thalweg_engine_format::format::partition_metadata;
use thalweg_engine_format::state::{Anchor, LogPosition};
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::io::{AlignedBuf, DirEntry, OpenMode};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::sidecar::Truncated;
use uuid::Uuid;

use super::{Result, corrupt};
use crate::recovery::checkpoints::{Checkpoints, Stored};

/// What tells a log from its later self after a truncation, or after another start of a writer.
#[derive(Default)]
pub(super) struct Version {
    run: Option<Run>,
    truncated_below: u64,
    /// Two truncations through checkpoints without a commit between them have the same `truncated_below`. As long as a second one is
    /// possible, any progress of the checkpoint counts as a change.
    progress: Option<(u64, LogPosition, Option<Anchor>)>,
}

/// The journal id, generation and number of shards of a writer.
pub(super) type Run = (Uuid, u64, u16);

impl Version {
    pub fn of(checkpoints: &Checkpoints, id: PartitionId) -> Version {
        let (run, stored) = (run_of(checkpoints), checkpoints.partitions.get(&id));
        let needed = run.map_or(1, |(.., shards)| first_needed(checkpoints, id.owning_shard(shards)));
        let truncated_below = stored.map_or(0, |stored| stored.truncated_below[Lane::Durable.index()]);
        let progress = stored
            .filter(|_| truncated_below >= needed)
            .map(|stored| (needed, stored.synced, stored.identity.anchor));
        Version { run, truncated_below, progress }
    }

    /// Records that the log had an amendment since its last truncation, before the checkpoints were read. The next truncation then
    /// has another sequence.
    pub fn note_amended(&mut self) {
        self.progress = None;
    }

    /// Whether another truncation may have the same sequence.
    pub fn is_ambiguous(&self) -> bool {
        self.progress.is_some()
    }

    /// Whether no truncation has touched the log's files since, according to `later` checkpoints and a later listing of its `files`.
    pub fn holds(&self, later: &Checkpoints, id: PartitionId, files: &[DirEntry]) -> bool {
        let now = Version::of(later, id);
        let is_later = |mark: Truncated| {
            self.run.is_some_and(|(_, generation, _)| generation == mark.generation)
                && mark.below > self.truncated_below
        };
        let is_checkpointed = match now.truncated_below.cmp(&self.truncated_below) {
            // The journal has amended the checkpoint.
            Ordering::Less => false,
            Ordering::Equal => self.progress.is_some() && now.progress != self.progress,
            Ordering::Greater => true,
        };
        now.run == self.run
            && !is_checkpointed
            && !files.iter().filter_map(|file| Truncated::parse(&file.name)).any(is_later)
    }

    /// The log's entry in `later` checkpoints, unless it is from before this version's truncation.
    pub fn entry_in<'a>(&self, later: &'a Checkpoints, id: PartitionId) -> Option<&'a Stored> {
        let stored = later.partitions.get(&id);
        stored.filter(|stored| stored.truncated_below[Lane::Durable.index()] >= self.truncated_below)
    }
}

pub(super) fn run_of(checkpoints: &Checkpoints) -> Option<Run> {
    checkpoints.base.as_ref().map(|base| (base.journal, base.generation, base.shards))
}

/// The sequence of the first commit that the checkpoints do not cover.
pub(super) fn first_needed(checkpoints: &Checkpoints, shard: ShardId) -> u64 {
    checkpoints.needed.get(&shard).map_or(1, |needed| needed[Lane::Durable.index()].max(1))
}

/// When the log with these files was created. A log that is deleted and created again may keep its id and its [`Version`].
pub(super) fn created_ms(files: &[DirEntry]) -> Option<i64> {
    files.iter().find(|file| file.name == partition_metadata::FILE_NAME).map(|file| file.modified_ms)
}

/// The checkpoints that were last read, with the checksums of their files. A read of one log then need not decode those of all.
#[derive(Default)]
pub(super) struct CheckpointCache(Mutex<Option<(Vec<Bytes>, Arc<Checkpoints>)>>);

impl CheckpointCache {
    /// The current checkpoints of a directory whose writer had `shards`.
    pub async fn current(&self, io: &Io, dir: &Path, shards: u16) -> Result<Arc<Checkpoints>> {
        let mut heads = Vec::new();
        for name in (0..shards).map(running_name).chain([BASE_NAME.to_owned()]) {
            heads.push(read_head(io, &dir.join(name)).await?);
        }
        let cached = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, checkpoints)) = cached.filter(|(known, _)| *known == heads) {
            return Ok(checkpoints);
        }
        let checkpoints = Arc::new(read_checkpoints(io, dir).await?);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((heads, Arc::clone(&checkpoints)));
        Ok(checkpoints)
    }
}

/// The header of a checkpoint, which has the checksum of the rest. It is empty if there is no such file.
async fn read_head(io: &Io, path: &Path) -> Result<Bytes, IoFailure> {
    const HEAD_BYTES: usize = 64;
    let file = match io.open(path, OpenMode::Buffered).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Bytes::new()),
        opened => opened.context("open", path)?,
    };
    let (read, head) = file.read_at(AlignedBuf::zeroed(HEAD_BYTES), HEAD_BYTES, 0).await;
    Ok(Bytes::copy_from_slice(&head[..read.context("read", path)?]))
}

/// Reads the checkpoints of one run by their names, because a listing can miss a file that is being replaced.
pub(super) async fn read_checkpoints(io: &Io, dir: &Path) -> Result<Checkpoints> {
    let mut shards = 1;
    loop {
        let entry = |shard| DirEntry { name: running_name(shard), is_dir: false, len: 0, modified_ms: 0 };
        let checkpoints = Checkpoints::read(io, dir, &Vec::from_iter((0..shards).map(entry))).await?;
        if checkpoints.is_any_distrusted() {
            return corrupt(dir, "a checkpoint is damaged. Open the directory for writing to repair it");
        }
        let run = run_of(&Checkpoints::read(io, dir, &[]).await?);
        let read_shards = std::mem::replace(&mut shards, run.map_or(1, |(.., shards)| shards));
        if run == run_of(&checkpoints) && read_shards == shards {
            return Ok(checkpoints);
        }
    }
}
