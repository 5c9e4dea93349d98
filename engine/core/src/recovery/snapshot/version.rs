//! Detects that a log's offsets may have got other records.

use std::path::Path;

use thalweg_engine_format::checkpoint::running_name;
use thalweg_engine_format::format::partition_metadata;
use thalweg_engine_format::state::{Anchor, LogPosition};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::Lane;
use uuid::Uuid;

use super::{Result, corrupt};
use crate::recovery::checkpoints::Checkpoints;

/// Changes before a truncation touches the log's files, and with each start of a writer.
#[derive(Default, PartialEq)]
pub(super) struct Version {
    run: Option<Run>,
    truncated_below: u64,
    /// Two truncations without a commit between them have the same `truncated_below`. As long as a second one is possible, any
    /// progress of the checkpoint counts as a change.
    progress: Option<(u64, LogPosition, Option<Anchor>)>,
}

/// The journal id, generation and number of shards of a writer.
type Run = (Uuid, u64, u16);

impl Version {
    pub fn of(checkpoints: &Checkpoints, id: PartitionId) -> Version {
        let (run, stored) = (run_of(checkpoints), checkpoints.partitions.get(&id));
        let needed = run.map_or(1, |(.., shards)| first_needed(checkpoints, id.owning_shard(shards)));
        let truncated_below = stored.map_or(0, |stored| stored.truncated_below()[Lane::Durable.index()]);
        let progress = stored
            .filter(|_| truncated_below >= needed)
            .map(|stored| (needed, stored.synced, stored.identity.anchor));
        Version { run, truncated_below, progress }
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
