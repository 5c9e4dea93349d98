//! The log directories that a restore writes to: their checks and locks, and where replaced data goes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use thalweg_engine_core::checkpoint::BASE_NAME;
use thalweg_engine_core::format::meta_properties;
use thalweg_engine_core::format::names::{PartitionDirectory, SegmentFile};
use thalweg_engine_core::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_core::journal::JournalFileId;
use thalweg_lifecycle::backup::{INCOMPLETE_NAME, PartitionCut};

use super::staging;
use crate::backup::Result;
use crate::backup::copier::{Copier, DAMAGED_NAME};
use crate::backup::files::{self, Access};
use crate::backup::log_dir::{self, LOCK_NAME, Lock};
use crate::backup::partition::Plan;
use crate::backup::source::Partition;
use crate::failure::Failure;

/// The name prefix of a directory with replaced data, if it has to be inside the log directory.
pub(crate) const REPLACED_PREFIX: &str = "thalweg.replaced.";

/// The log directories that a restore writes to.
pub(super) struct Target {
    pub dirs: Vec<PathBuf>,
    /// The permissions of a new log directory. Its owner also owns all restored files.
    pub access: Access,
    /// Whether this resumes an interrupted run of the same restore that had passed its checks.
    pub is_resumed: bool,
    request: String,
    overwrites: bool,
    /// Where the replaced data of each log directory is.
    replaced_dirs: BTreeMap<PathBuf, PathBuf>,
    locks: BTreeMap<PathBuf, Lock>,
}

/// A partition in the staging directory of a log directory.
pub(super) struct Staged {
    dir: PathBuf,
    cut: PartitionCut,
}

impl Target {
    /// Locks the directories that a broker has used, and changes nothing. `is_whole`: the restore replaces everything.
    /// `dirs` are resolved, and `access` is for those that are new.
    pub fn open(
        dirs: &[PathBuf],
        access: Access,
        request: String,
        overwrites: bool,
        is_whole: bool,
    ) -> Result<Target> {
        let (dirs, mut locks, mut is_resumed) = (dirs.to_vec(), BTreeMap::new(), false);
        let mut access = access.writable_dir();
        for dir in &dirs {
            let refused = |why: &str| Err(Failure::message(format!("{} {why}", dir.display())));
            check_is_log_dir(dir)?;
            if dir.join(LOCK_NAME).exists() {
                locks.insert(dir.clone(), Lock::exclusive(dir, access.for_files())?);
            }
            if log_dir::is_unused_backup(dir)? {
                return refused("is a backup. Name the broker's log directories.");
            }
            match staging::request(dir)? {
                Some(earlier) if earlier == request.as_bytes() => is_resumed = true,
                Some(earlier) if !is_whole => {
                    let earlier = String::from_utf8_lossy(&earlier);
                    return refused(&format!(
                        "has an interrupted restore ({earlier}). Run that again first, or give it up with --cancel."
                    ));
                }
                _ => (),
            }
        }
        if log_dir::is_member(&dirs) || !is_resumed && is_kafka_member(&dirs)? {
            return Err(Failure::message(
                "The log directories belong to a cluster member, whose logs must match those of the other replicas. Restore to a \
                 standalone broker, and copy the records into the cluster from there.",
            ));
        }
        // Take the owner from the existing directories, since the broker's user may have a different id on
        // this machine. Ignore an unused directory of root's, which may have been created just for the
        // restore.
        let owners =
            dirs.iter().filter_map(|dir| Some((Access::at(dir).ok()?, dir.join(LOCK_NAME).exists())));
        if let Some((owner, _)) = owners.into_iter().find(|(owner, is_used)| owner.uid != 0 || *is_used) {
            access = access.owned_like(Access::at(&dirs[0].join(LOCK_NAME)).unwrap_or(owner));
        } else if access.uid == 0
            && let Some(owner) = dirs[0].ancestors().skip(1).find_map(|parent| Access::at(parent).ok())
        {
            // A copy of a backup often belongs to root, and the new directory's parent to the broker's user.
            access = access.owned_like(owner);
        }
        Ok(Target { dirs, access, is_resumed, request, overwrites, replaced_dirs: BTreeMap::new(), locks })
    }

    /// Refuses to replace `existing` unless the user has requested an overwrite.
    pub fn check_may_replace(&self, existing: Option<impl Display>) -> Result<()> {
        match existing.filter(|_| !self.overwrites && !self.is_resumed) {
            None => Ok(()),
            Some(what) => Err(Failure::message(format!(
                "The restore would replace existing data, such as {what}. To move that aside and restore, add --overwrite."
            ))),
        }
    }

    /// Copies the partitions into the staging directories, spread by size. A failure leaves the broker's data as it was.
    pub fn stage(&mut self, mut partitions: Vec<Partition>, copier: &mut Copier) -> Result<Vec<Staged>> {
        let is_unchanged = staging::is_unchanged(&self.dirs);
        let mut copy = || {
            self.open_staging()?;
            partitions.sort_by_key(|partition| std::cmp::Reverse(partition.bytes()));
            let mut loads: Vec<(u64, &PathBuf)> = self.dirs.iter().map(|dir| (0, dir)).collect();
            let mut plans = Vec::new();
            for mut partition in partitions.drain(..) {
                loads.sort_by_key(|(bytes, _)| *bytes);
                let (bytes, dir) = &mut loads[0];
                *bytes += partition.bytes() + 1;
                partition.set_owner(self.access);
                let staged = dir.join(INCOMPLETE_NAME).join(partition.cut.name());
                plans.push(((*dir).clone(), Plan::new(partition, staged, None)?));
            }
            copier.begin(plans.iter().map(|(_, plan)| plan.bytes_to_copy()).sum());
            plans.into_iter().map(|(dir, plan)| Ok(Staged { dir, cut: plan.execute(copier)? })).collect()
        };
        let staged: Result<Vec<Staged>> = copy();
        // After a failure, remove the staging directories so that the broker can start on its old data,
        // unless an earlier attempt got further. Empty log directories stay marked as incomplete.
        let has_data = || self.dirs.iter().any(|dir| entries(dir).is_ok_and(|entries| !entries.is_empty()));
        if staged.is_err() && is_unchanged && has_data() {
            self.remove_staging()?;
        }
        staged
    }

    fn open_staging(&mut self) -> Result<()> {
        for dir in &self.dirs {
            if !dir.exists() {
                let parent = files::make_parents(dir, self.access)?;
                self.access.make_dir(dir)?;
                files::sync_dir(parent)?;
            } else if entries(dir)?.is_empty() {
                Access::at(dir)?.owned_like(self.access).writable_dir().make_dir(dir)?;
            }
            if !self.locks.contains_key(dir) {
                self.locks.insert(dir.clone(), Lock::exclusive(dir, self.access.for_files())?);
            }
        }
        staging::open(&self.dirs, self.access, &self.request)
    }

    /// Moves entries of the log directories into a new sibling directory of each. If that is not possible, as
    /// for a mount point, the new directory is created inside the log directory.
    pub fn move_aside(&mut self, paths: &[PathBuf]) -> Result<()> {
        staging::begin_changes(&self.dirs)?;
        let stamp = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ").to_string();
        for path in paths {
            let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { continue };
            if let Some(aside) = self.replaced_dirs.get(dir) {
                files::rename(path, &aside.join(name))?;
                continue;
            }
            let access = Access::at(dir)?;
            let move_to = |aside: PathBuf| {
                access.make_dir(&aside).and_then(|()| files::rename(path, &aside.join(name))).map(|()| aside)
            };
            let beside = dir.with_added_extension(format!("replaced.{stamp}"));
            let aside = move_to(beside.clone()).or_else(|_cannot| {
                // Ignore errors: the sibling directory may not have been created.
                let _removed = std::fs::remove_dir(&beside);
                tell!(
                    "The replaced data has to stay inside {}. Kafka does not start until you move it out.",
                    dir.display()
                );
                move_to(dir.join(format!("{REPLACED_PREFIX}{stamp}")))
            })?;
            self.replaced_dirs.insert(dir.to_owned(), aside);
        }
        for (dir, aside) in &self.replaced_dirs {
            [aside, aside.parent().unwrap_or(aside), dir].into_iter().try_for_each(files::sync_dir)?;
        }
        Ok(())
    }

    /// Renames the copies into place. The offset checkpoints keep their entries for the topics that `keeps` accepts.
    pub fn move_in(&self, staged: &[Staged], keeps: impl Fn(&str) -> bool) -> Result<()> {
        if staged.iter().any(|it| it.cut.topic == thalweg_metadata::REMOTE_LOG_METADATA_TOPIC) {
            crate::backup::claim::mark_unclaimed(&self.dirs, self.access.for_files())?;
        }
        for dir in &self.dirs {
            let cuts: Vec<&PartitionCut> =
                staged.iter().filter(|it| it.dir == *dir).map(|it| &it.cut).collect();
            for name in cuts.iter().map(|cut| cut.name()) {
                files::rename(&dir.join(INCOMPLETE_NAME).join(&name), &dir.join(&name))?;
                files::remove(&dir.join(&name).join(DAMAGED_NAME))?;
            }
            log_dir::write_clean_shutdown(dir, self.access.for_files(), &cuts, &keeps)?;
        }
        Ok(())
    }

    /// Completes the restore, so that a broker can start. Returns the directories with replaced data.
    pub fn finish(self) -> Result<Vec<PathBuf>> {
        self.dirs.iter().try_for_each(|dir| files::sync_dir(dir))?;
        self.remove_staging()?;
        Ok(self.replaced_dirs.into_values().collect())
    }

    fn remove_staging(&self) -> Result<()> {
        self.dirs.iter().filter(|dir| dir.exists()).try_for_each(|dir| staging::remove(dir))
    }
}

/// Rejects a directory with content that no broker has written, and one that contains a log directory.
fn check_is_log_dir(dir: &Path) -> Result<()> {
    let entries = entries(dir)?;
    if let Some(inner) = entries.iter().find(|path| path.join(meta_properties::FILE_NAME).exists()) {
        return Err(Failure::message(format!(
            "{} contains the log directory {}. Name exactly the broker's log.dirs.",
            dir.display(),
            inner.display()
        )));
    }
    // A partition-like name such as `postgresql-16` is not enough: the directory must contain a segment file.
    let has_segment = |name: &str| {
        files::list(&dir.join(name))
            .is_ok_and(|names| names.iter().any(|name| SegmentFile::parse(name).is_some()))
    };
    let is_brokers = |name: &String| {
        [meta_properties::FILE_NAME, LOCK_NAME, INCOMPLETE_NAME].contains(&name.as_str())
            || name.starts_with(BASE_NAME)
            || JournalFileId::parse(name).is_some()
            || PartitionDirectory::parse(name).is_some() && has_segment(name)
    };
    if entries.is_empty() || files::list(dir)?.iter().any(is_brokers) {
        return Ok(());
    }
    Err(Failure::message(format!(
        "{} is not empty, and is no log directory. Name the broker's log.dirs, or a new or empty directory.",
        dir.display()
    )))
}

/// Whether Kafka has run on the directories, and not only formatted them. Its metadata is in ZooKeeper or the controllers.
fn is_kafka_member(dirs: &[PathBuf]) -> Result<bool> {
    for dir in dirs.iter().filter(|_| !log_dir::is_standalone(dirs)) {
        if log_dir::is_kafkas(dir)?
            && (dir.join(RECOVERY_POINT_FILE_NAME).exists()
                || !log_dir::partitions(std::slice::from_ref(dir))?.is_empty())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The entries that a full restore has to move out of a log directory.
pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let stays = |name: &str| {
        [LOCK_NAME, INCOMPLETE_NAME, "lost+found"].contains(&name)
            || name.starts_with(REPLACED_PREFIX) && !name.contains('-')
    };
    Ok(files::list(dir)?.iter().filter(|name| !stays(name)).map(|name| dir.join(name)).collect())
}
