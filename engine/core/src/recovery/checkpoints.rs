//! Merges the checkpoints of a log directory: the base checkpoint, overlaid with each shard's running checkpoint, and then
//! with the amendments that the caller has found in the journals.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::ops::Deref;
use std::path::Path;

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{Amendment, Checkpoint, PartitionCheckpoint};
use thalweg_engine_format::state::LogIdentity;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file_within;
use thalweg_engine_journal::bounds::CHECKPOINT_BYTES_MAX;
use thalweg_engine_journal::journal::held::HeldId;

use thalweg_engine_journal::journal::JournalFileId;
use uuid::Uuid;

/// A partition's entry in a checkpoint.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub checkpoint: PartitionCheckpoint,
    pub identity: LogIdentity,
}

impl Stored {
    /// An entry without an identity: from a checkpoint before version 8, or of a partition that has just been moved.
    pub fn without_identity(checkpoint: PartitionCheckpoint) -> Stored {
        let is_truncating = checkpoint.truncated_below != [0, 0];
        Stored { checkpoint, identity: LogIdentity { is_truncating, ..LogIdentity::default() } }
    }

    /// A placeholder entry for a partition that was created after the checkpoint.
    pub fn empty(id: PartitionId, topic: String) -> Stored {
        Stored::without_identity(PartitionCheckpoint::empty(
            id,
            TopicPartition { topic, partition: id.index },
        ))
    }
}

impl Deref for Stored {
    type Target = PartitionCheckpoint;

    fn deref(&self) -> &PartitionCheckpoint {
        &self.checkpoint
    }
}

/// The merged checkpoints of a log directory.
#[derive(Default)]
pub(super) struct Checkpoints {
    /// The base checkpoint's header, without its partitions.
    pub base: Option<Checkpoint>,
    pub partitions: HashMap<PartitionId, Stored>,
    pub needed: HashMap<ShardId, [u64; 2]>,
    /// Shards whose running checkpoint is damaged or outdated: their segments are scanned instead.
    pub damaged: Vec<ShardId>,
    pub base_damaged: bool,
    pub clean: bool,
    /// Whether the release that wrote the checkpoints also writes [sidecar files](thalweg_engine_journal::journal::sidecar).
    pub has_sidecars: bool,
    /// Partitions that only the base has, although their shard has written a checkpoint since: they were removed, or are offline.
    pub superseded: HashSet<PartitionId>,
    pub leader_epoch: i32,
    /// The running checkpoints' entries of the partitions that have a held file, by that file's generation.
    pub of_held: HashMap<(PartitionId, u64), Stored>,
}

/// One checkpoint file.
struct File {
    head: Checkpoint,
    partitions: Vec<Stored>,
    has_identities: bool,
}

impl Checkpoints {
    pub async fn read(io: &Io, dir: &Path, entries: &[DirEntry]) -> Result<Checkpoints, IoFailure> {
        Checkpoints::read_with(io, dir, entries, false).await
    }

    /// Reads the checkpoints. With `is_base_needed`, a missing base checkpoint counts as a corrupt one.
    pub async fn read_with(
        io: &Io,
        dir: &Path,
        entries: &[DirEntry],
        is_base_needed: bool,
    ) -> Result<Checkpoints, IoFailure> {
        let mut all = Checkpoints { leader_epoch: -1, ..Checkpoints::default() };
        let (path, mut of_base) = (dir.join(checkpoint::BASE_NAME), Vec::new());
        match read_checkpoint(io, &path).await? {
            Some(Ok(base)) => {
                (all.base, all.has_sidecars, of_base) =
                    (Some(base.head), base.has_identities, base.partitions);
            }
            Some(Err(())) => all.base_damaged = true,
            None if is_base_needed => {
                let path = path.display();
                tracing::warn!(
                    event = "checkpoint_missing",
                    "Checkpoint {path} is missing. Scanning the segments instead"
                );
                all.base_damaged = true;
            }
            None => (),
        }
        let held = entries.iter().filter_map(|entry| HeldId::parse(&entry.name));
        let held: HashSet<_> = held.map(|held| (held.partition, held.generation)).collect();
        let mut clean_shards = 0;
        for shard in running_shards(entries) {
            let read = read_checkpoint(io, &dir.join(checkpoint::running_name(shard))).await?;
            if let Some(Ok(File { head, partitions, .. })) = &read {
                let all_entries = partitions.iter().map(|stored| ((stored.id, head.generation), stored));
                let of_held = all_entries.filter(|(key, _)| held.contains(key));
                all.of_held.extend(of_held.map(|(key, stored)| (key, stored.clone())));
            }
            match read {
                Some(Ok(running)) if all.continues(&running.head) => {
                    clean_shards += u16::from(running.head.clean);
                    all.leader_epoch = all.leader_epoch.max(running.head.leader_epoch);
                    all.needed.insert(ShardId(shard), running.head.needed);
                    all.partitions.extend(running.partitions.into_iter().map(|stored| (stored.id, stored)));
                    all.has_sidecars = running.has_identities;
                    all.base.get_or_insert(running.head);
                }
                Some(Err(())) => all.damaged.push(ShardId(shard)),
                _ => (),
            }
        }
        if let Some(Checkpoint { leader_epoch, shards, .. }) = all.base {
            all.leader_epoch = all.leader_epoch.max(leader_epoch);
            all.clean = !all.base_damaged && clean_shards == shards;
            of_base.into_iter().for_each(|stored| all.add_from_base(stored, shards));
        }
        Ok(all)
    }

    fn add_from_base(&mut self, base: Stored, shards: u16) {
        match self.partitions.entry(base.id) {
            Entry::Vacant(free) => {
                self.superseded
                    .extend(self.needed.contains_key(&base.id.owning_shard(shards)).then_some(base.id));
                free.insert(base);
            }
            // A running checkpoint has an anchor only if the log was flushed in that run, so fall back to the base's.
            Entry::Occupied(running) => {
                let running = running.into_mut();
                if (running.synced, running.moves, running.truncated_below)
                    == (base.synced, base.moves, [0, 0])
                {
                    running.identity.anchor = running.identity.anchor.or(base.identity.anchor);
                }
            }
        }
    }

    fn continues(&self, running: &Checkpoint) -> bool {
        match &self.base {
            Some(base) => base.generation == running.generation && base.journal == running.journal,
            None => self.base_damaged,
        }
    }

    /// Applies the amendments of a journal of the checkpoints' generation, in their order. A tombstone does not void
    /// them: a crash may have left the log in place, and one that was created again has a later history.
    pub fn amend(&mut self, amendments: &[(Sequence, Amendment)]) {
        let Some(generation) = self.base.as_ref().map(|base| base.generation) else { return };
        for (_, amendment) in amendments {
            let id = amendment.partition.id;
            let new = || Stored { checkpoint: amendment.partition.clone(), identity: amendment.identity };
            let stored = self.partitions.entry(id).or_insert_with(new);
            amendment.clone().apply_to(&mut stored.checkpoint, &mut stored.identity);
            self.superseded.remove(&id);
            self.of_held.entry((id, generation)).and_modify(|of_held| of_held.clone_from(stored));
        }
    }

    /// The synced offset of each name. The base may still have a deleted topic of the same name, which does not count.
    pub fn synced_by_name(&self) -> HashMap<TopicPartition, Offset> {
        let mut all = Vec::from_iter(self.partitions.values());
        all.sort_unstable_by_key(|stored| (!self.superseded.contains(&stored.id), stored.id));
        all.into_iter().map(|stored| (stored.name.clone(), stored.synced.end())).collect()
    }

    pub fn knows(&self, partition: PartitionId) -> bool {
        self.partitions.contains_key(&partition)
    }

    /// Whether every shard has shut down cleanly without the partition, so that its entry in the base
    /// checkpoint is obsolete.
    pub fn is_outdated(&self, id: PartitionId) -> bool {
        self.clean && self.superseded.contains(&id)
    }

    /// Distrusts all checkpoints: they determine neither where the journal replay starts, nor that it can be skipped.
    pub fn distrust_all(&mut self) {
        (self.base_damaged, self.clean) = (true, false);
        self.needed.clear();
    }

    /// Whether a checkpoint is damaged, missing or outdated.
    pub fn is_any_distrusted(&self) -> bool {
        self.base_damaged || !self.damaged.is_empty()
    }

    /// Whether the checkpoint that would have this partition is damaged, missing or outdated.
    pub fn is_distrusted(&self, id: PartitionId) -> bool {
        let is_damaged = |base: &Checkpoint| self.damaged.contains(&id.owning_shard(base.shards));
        self.base_damaged || self.base.as_ref().map_or(!self.damaged.is_empty(), is_damaged)
    }

    /// The base checkpoint and the partition's entry. None if any checkpoint is distrusted, or the entry is obsolete.
    pub fn trusted(&self, id: PartitionId) -> Option<(&Checkpoint, &Stored)> {
        let is_trusted = !self.is_any_distrusted() && !self.is_outdated(id);
        self.base.as_ref().zip(self.partitions.get(&id)).filter(|_| is_trusted)
    }

    pub fn is_absent(&self) -> bool {
        self.base.is_none() && !self.is_any_distrusted()
    }

    /// The journals' id and generation. Without a valid checkpoint, they are read from the journal files.
    pub async fn identity(
        &self,
        io: &Io,
        dir: &Path,
        files: &[JournalFileId],
    ) -> Result<(Uuid, u64), StartError> {
        if let Some(base) = &self.base {
            return Ok((base.journal, base.generation));
        }
        match super::journals::identity(io, dir, files, None).await? {
            Some(found) => Ok(found),
            None => Ok((Uuid::from_u64_pair(io.random(), io.random()), 0)),
        }
    }
}

/// Reads one checkpoint file. None if it is missing, and `Some(Err(()))` if it is corrupt, which is logged.
async fn read_checkpoint(io: &Io, path: &Path) -> Result<Option<Result<File, ()>>, IoFailure> {
    let Some(bytes) = read_file_within(io, path, CHECKPOINT_BYTES_MAX).await? else { return Ok(None) };
    let decoded = checkpoint::decode_with_identities(&bytes).map_err(|fault| {
        tracing::error!(
            event = "checkpoint_corrupt",
            "Checkpoint {} is corrupt at {fault}. Scanning the segments instead",
            path.display()
        );
    });
    Ok(Some(decoded.map(|(mut head, identities)| {
        let (has_identities, entries) =
            (identities.is_some(), std::mem::take(&mut head.partitions).into_iter());
        let partitions = match identities {
            Some(all) => {
                entries.zip(all).map(|(checkpoint, identity)| Stored { checkpoint, identity }).collect()
            }
            None => entries.map(Stored::without_identity).collect(),
        };
        File { head, partitions, has_identities }
    })))
}

pub(super) fn running_shards(entries: &[DirEntry]) -> Vec<u16> {
    let shard = |entry: &DirEntry| {
        let number = entry.name.strip_prefix(checkpoint::BASE_NAME)?.strip_prefix('.')?.parse().ok()?;
        (checkpoint::running_name(number) == entry.name).then_some(number)
    };
    entries.iter().filter_map(shard).collect()
}
