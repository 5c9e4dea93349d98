//! What an operator does to the files between a stop and the next start.

use std::path::{Path, PathBuf};

use thalweg_engine_core::io::PAGE_BYTES;
use thalweg_engine_sim::{Prng, SimWorld};

use super::files::{Batch, Copy, base_offset, entries, exists, files, name_of, put, segments, valid_prefix};
use super::kafka;
use super::machine::Machine;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    RemoveDerivedFiles,
    RemoveCheckpoints,
    RestoreCheckpoints,
    MoveToOtherLogDir,
    LinkPartition,
    LinkSegment,
    LinkLogDir,
    HardLinkBackup,
    RestoreDeletedSegments,
    RenamePartitionAway,
    LinkToMissingDisk,
    RemoveSegments,
    RestorePartition,
    CopyOverPartition,
    RestoreSegment,
    RemoveJournals,
    RemoveOwnFiles,
    RestoreLogDir,
    CopyOverLogDir,
    RunKafka,
    /// A disk fault, rather than an operator's action.
    ZeroBlock,
}

use Action::*;

impl Action {
    pub const ALL: [Action; 21] = [
        RemoveDerivedFiles,
        RemoveCheckpoints,
        RestoreCheckpoints,
        MoveToOtherLogDir,
        LinkPartition,
        LinkSegment,
        LinkLogDir,
        HardLinkBackup,
        RestoreDeletedSegments,
        RenamePartitionAway,
        LinkToMissingDisk,
        RemoveSegments,
        RestorePartition,
        CopyOverPartition,
        RestoreSegment,
        RemoveJournals,
        RemoveOwnFiles,
        RestoreLogDir,
        CopyOverLogDir,
        RunKafka,
        ZeroBlock,
    ];

    /// Whether the action removes no record, so that the broker must serve all records and refuse nothing.
    pub fn is_harmless(self) -> bool {
        matches!(
            self,
            RemoveDerivedFiles
                | LinkPartition
                | LinkSegment
                | LinkLogDir
                | HardLinkBackup
                | RestoreDeletedSegments
        )
    }

    pub fn changes_segments(self) -> bool {
        matches!(self, RemoveSegments | RestorePartition | CopyOverPartition | RestoreSegment)
    }

    pub fn takes_checkpoints(self) -> bool {
        matches!(self, RemoveCheckpoints | RestoreCheckpoints)
    }

    /// Whether the action overwrites or removes journal files.
    pub fn takes_journals(self) -> bool {
        matches!(self, RemoveJournals | RemoveOwnFiles) || self.restores_log_dir()
    }

    /// Whether the action restores an earlier state of a log directory, which replaces all evidence of a later state.
    pub fn restores_log_dir(self) -> bool {
        matches!(self, RestoreLogDir | CopyOverLogDir)
    }
}

/// Applies actions, and keeps what they remove or replace.
#[derive(Default)]
pub struct Operator {
    /// Each path that was changed, and where its previous content is.
    undo: Vec<(PathBuf, Option<PathBuf>)>,
    /// Backups made with hard links, outside the log directories.
    pub backups: Vec<PathBuf>,
    /// Segments that were put back below the start of their log.
    pub restored: Vec<PathBuf>,
    /// Partitions whose directory is a link without a target.
    pub unmounted: Vec<String>,
    /// Batches that lie after a zeroed block in their segment.
    pub after_damage: Vec<Batch>,
}

impl Operator {
    /// Reverts the actions, the last one first.
    pub fn undo(&self, world: &SimWorld) {
        for (path, kept) in self.undo.iter().rev() {
            let _ = world.remove(path);
            kept.iter().for_each(|kept| world.rename(kept, path).unwrap());
        }
    }

    /// Whether an action has removed or replaced a partition's `directory`, a file in it, or a file of its log
    /// directory.
    pub fn has_touched(&self, directory: &Path) -> bool {
        let is_beside =
            |path: &Path| path.parent() == directory.parent() && name_of(path).starts_with("thalweg");
        let mut changed = self.undo.iter().map(|(path, _)| path);
        changed.any(|path| path.starts_with(directory) || directory.starts_with(path) || is_beside(path))
    }

    /// Moves a file or directory out of the way, and returns its new path.
    fn take(&mut self, world: &SimWorld, path: &Path, prng: &mut Prng) -> PathBuf {
        let kept = elsewhere(world, path, prng);
        let is_there = exists(world, path);
        if is_there {
            world.rename(path, &kept).unwrap();
        }
        self.undo.push((path.to_path_buf(), is_there.then(|| kept.clone())));
        kept
    }

    /// Like `take`, but leaves a copy at the original path.
    fn save(&mut self, world: &SimWorld, dir: &Path, prng: &mut Prng) {
        let now = Copy::of(world, &[dir.to_path_buf()], true);
        self.take(world, dir, prng);
        now.restore(world, dir, dir);
    }

    fn take_all(&mut self, world: &SimWorld, paths: impl IntoIterator<Item = PathBuf>, prng: &mut Prng) {
        paths.into_iter().for_each(|path| drop(self.take(world, &path, prng)));
    }

    /// Applies `action`. It does nothing if the files that it needs do not exist.
    pub fn apply(&mut self, action: Action, machine: &Machine, earlier: &Copy, prng: &mut Prng) {
        let (world, dirs) = (&machine.world, &machine.options.dirs);
        let dir = dirs[prng.below(dirs.len() as u64) as usize].clone();
        let named = |prefixes: &[&str]| {
            let is_named = |path: &PathBuf| prefixes.iter().any(|prefix| name_of(path).starts_with(prefix));
            Vec::from_iter(
                entries(world, &dir).into_iter().filter(|it| !it.1).map(|it| it.0).filter(is_named),
            )
        };
        match action {
            RemoveDerivedFiles => {
                let patterns = [
                    "index",
                    ".index",
                    ".timeindex",
                    ".txnindex",
                    ".snapshot",
                    "-offset-checkpoint",
                    "-checkpoint",
                ];
                let pattern = prng.pick(&patterns);
                let is_derived = |path: &PathBuf| {
                    name_of(path).ends_with(pattern) && !name_of(path).starts_with("thalweg")
                };
                // This removal is never undone, because the start rebuilds these files.
                files(world, &dir)
                    .iter()
                    .filter(|path| is_derived(path))
                    .for_each(|path| world.remove(path).unwrap());
            }
            RemoveCheckpoints => self.take_all(world, some_of(named(&["thalweg-checkpoint"]), prng), prng),
            RemoveJournals => self.take_all(world, some_of(named(&["thalweg-journal."]), prng), prng),
            RemoveOwnFiles => self.take_all(world, named(&[prng.pick(&["thalweg-", "thalweg"])]), prng),
            RestoreCheckpoints => {
                let is_checkpoint = |path: &&PathBuf| {
                    path.parent() == Some(&dir) && name_of(path).starts_with("thalweg-checkpoint")
                };
                for path in some_of(earlier.0.keys().filter(is_checkpoint).cloned().collect(), prng) {
                    self.take(world, &path, prng);
                    earlier.restore(world, &path, &path);
                }
            }
            LinkLogDir => link(world, &dir, prng),
            HardLinkBackup => {
                let backup = elsewhere(world, &dir, prng);
                world.hard_link(&dir, &backup).unwrap();
                self.backups.push(backup);
            }
            RestoreLogDir => {
                self.take_all(world, dirs.clone(), prng);
                dirs.iter().for_each(|dir| earlier.restore(world, dir, dir));
            }
            CopyOverLogDir => {
                self.save(world, &dir, prng);
                earlier.restore(world, &dir, &dir);
            }
            RunKafka => dirs.iter().for_each(|dir| kafka::run(world, dir, machine.handover, prng)),
            _ => {
                let name = machine.topics[prng.below(machine.topics.len() as u64) as usize].name.to_string();
                if let Some(directory) = machine.directory_of(&name) {
                    self.apply_to_partition(action, machine, &directory, earlier, prng);
                }
            }
        }
    }

    fn apply_to_partition(
        &mut self,
        action: Action,
        machine: &Machine,
        directory: &Path,
        earlier: &Copy,
        prng: &mut Prng,
    ) {
        let (world, name) = (&machine.world, name_of(directory));
        let now = segments(world, directory);
        let places = || machine.options.dirs.iter().map(|dir| dir.join(name));
        let source = places().find(|place| earlier.0.contains_key(&place.join("partition.metadata")));
        let is_old_segment =
            |path: &&PathBuf| path.parent() == source.as_deref() && name_of(path).ends_with(".log");
        let old_segments = Vec::from_iter(earlier.0.keys().filter(is_old_segment).cloned());
        match (action, &source) {
            (MoveToOtherLogDir, _) => {
                if let Some(target) = places().find(|place| !exists(world, place)) {
                    world.rename(directory, &target).unwrap();
                    self.undo.push((directory.to_path_buf(), Some(target)));
                }
            }
            (LinkPartition, _) => link(world, directory, prng),
            (LinkSegment, _) => some_of(now, prng).iter().for_each(|segment| link(world, segment, prng)),
            (RenamePartitionAway, _) => drop(self.take(world, directory, prng)),
            (LinkToMissingDisk, _) => {
                self.take(world, directory, prng);
                world.symlink("/unmounted/partition", directory).unwrap();
                self.unmounted.push(name.to_owned());
            }
            (RemoveSegments, _) => {
                let (last, first) = (now.last().cloned(), now.first().cloned());
                let chosen = [Vec::from_iter(last), Vec::from_iter(first), some_of(now, prng)];
                self.take_all(world, chosen[prng.below(3) as usize].clone(), prng);
            }
            (RestorePartition, Some(source)) => {
                self.take(world, directory, prng);
                earlier.restore(world, source, directory);
            }
            (CopyOverPartition, Some(source)) => {
                self.save(world, directory, prng);
                earlier.restore(world, source, directory);
            }
            (RestoreSegment, _) => {
                for segment in some_of(old_segments, prng) {
                    let path = directory.join(name_of(&segment));
                    self.take(world, &path, prng);
                    earlier.restore(world, &segment, &path);
                }
            }
            // A segment that a clean shutdown has left, and that is not the last.
            (ZeroBlock, _)
                if now.len() > 1 && exists(world, &directory.with_file_name(".kafka_cleanshutdown")) =>
            {
                let segment = &now[prng.below(now.len() as u64 - 1) as usize];
                let mut content = world.read_file(segment).unwrap();
                let start =
                    prng.below(content.len().div_ceil(PAGE_BYTES).max(1) as u64) as usize * PAGE_BYTES;
                let end = content.len().min(start + PAGE_BYTES);
                let touched = valid_prefix(&content[..end.saturating_sub(1)]).0.len() + 1;
                self.after_damage.extend(valid_prefix(&content).0.into_iter().skip(touched));
                content[start..end].fill(0);
                self.take(world, segment, prng);
                put(world, segment, &content);
            }
            (RestoreDeletedSegments, _) => {
                let first = now.first().map_or(0, |first| base_offset(first));
                // Restore only segments that were complete in the old copy, so that they equal those that the
                // log deleted.
                for pair in old_segments.windows(2).filter(|pair| base_offset(&pair[1]) <= first) {
                    let path = directory.join(name_of(&pair[0]));
                    put(world, &path, &earlier.0[&pair[0]]);
                    self.restored.push(path);
                }
            }
            _ => (),
        }
    }
}

/// Randomly picks either all of the paths, or one.
fn some_of(all: Vec<PathBuf>, prng: &mut Prng) -> Vec<PathBuf> {
    if all.is_empty() || prng.chance(0.4) {
        all
    } else {
        vec![all[prng.below(all.len() as u64) as usize].clone()]
    }
}

/// A free path with the same name outside the log directories.
fn elsewhere(world: &SimWorld, path: &Path, prng: &mut Prng) -> PathBuf {
    let dir = PathBuf::from(format!("/elsewhere/{:x}", prng.bits()));
    world.make_dirs(&dir).unwrap();
    dir.join(name_of(path))
}

/// Moves a file or directory to another disk, and leaves a symbolic link.
fn link(world: &SimWorld, path: &Path, prng: &mut Prng) {
    let target = elsewhere(world, path, prng);
    world.rename(path, &target).unwrap();
    world.symlink(&target, path).unwrap();
}
