//! The directory of a backup, and how a new backup replaces the previous one.
//!
//! The new backup is built beside the old one, in `.NAME.thalweg-partial`, with hard links to the segments
//! that are reused. One `renameat2(RENAME_EXCHANGE)` then swaps the two. An interrupted backup leaves that
//! directory, and the next run resumes it. A failed one removes it if it takes space that the broker or the next run needs.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use thalweg_engine_core::format::meta_properties::{self, MetaProperties};
use thalweg_engine_core::handover::ENGINE_MARK_NAME;
use thalweg_lifecycle::AUTHORIZER_MARK_NAME;
use thalweg_lifecycle::backup::{
    INCOMPLETE_NAME, MANIFEST_NAME, MEMBER_MARK_NAME, PartitionCut, TopicDefaults,
};

use super::backup_lock::BackupLock;
use super::copier::Copier;
use super::files::{self, Access, failed};
use super::library;
use super::log_dir::{self, LOCK_NAME, LogDirs};
use super::manifest::Manifest;
use super::partition::Plan;
use super::room::Room;
use super::source::{Partition, Source};
use super::status::Status;
use super::{Result, contents, deleted, loss};
use crate::bounds::{BACKUP_INDEX_SHARE, BACKUP_PARTITION_OVERHEAD_BYTES};
use crate::failure::Failure;
use crate::finding::listed;

/// The end of a staging directory's name.
pub(super) const STAGING_SUFFIX: &str = ".thalweg-partial";

/// The directory of a backup, with its staging directory and the previous backup.
pub(super) struct Destination {
    dir: PathBuf,
    staging: PathBuf,
    /// The name of the previous backup between two renames, on a file system that cannot swap directories.
    retired: PathBuf,
    previous: Option<Previous>,
    overwrites: bool,
    access: Access,
    file_access: Access,
}

struct Previous {
    manifest: Manifest,
    /// Whether a broker has run on the previous backup, in which case none of its files are reused.
    is_used: bool,
    _lock: BackupLock,
}

impl Destination {
    /// Checks that `to` is a valid destination for a backup of `source`, and locks the previous backup.
    pub fn open(to: &Path, source: &LogDirs, overwrites: bool) -> Result<Destination> {
        let dir = files::resolve(to)?;
        source.dirs.iter().try_for_each(|log_dir| files::check_apart(&dir, log_dir))?;
        let (staging, retired) = (beside(&dir, STAGING_SUFFIX), beside(&dir, ".thalweg-previous"));
        if retired.exists() && !dir.exists() {
            files::rename(&retired, &dir)?;
        }
        check_not_mounted(&dir)?;
        let mut access = Access::at(&source.dirs[0])?;
        let file_access = Access::at(&library::reference_file(&source.dirs[0]))?;
        let previous = Previous::open(&dir, &source.identity, file_access, overwrites)?;
        if dir.exists() {
            // Keep the permissions of an existing directory, which the operator may have restricted.
            let existing = Access::at(&dir)?;
            access = if previous.is_some() {
                existing
            } else {
                Access { mode: access.mode & existing.mode, ..access }
            };
        }
        Ok(Destination { dir, staging, retired, previous, overwrites, access, file_access })
    }

    /// Whether there is no previous backup.
    pub fn is_new(&self) -> bool {
        self.previous.is_none()
    }

    /// Where a [working copy](super::read_only) of the log directories goes.
    pub fn working_copy(&self) -> PathBuf {
        beside(&self.dir, ".thalweg-recovery")
    }

    /// The defaults of the broker's file at the previous backup. Empty if they are unknown.
    pub fn topic_defaults(&self) -> TopicDefaults {
        self.previous.as_ref().map(|previous| previous.manifest.topic_defaults.clone()).unwrap_or_default()
    }

    /// Writes a backup of `source`, and replaces the previous backup with it. Returns whether a restore will find faults in it, which
    /// is a failure unless the copier ignores damage.
    pub fn replace(self, source: Source, copier: &mut Copier) -> Result<bool> {
        let names: HashSet<String> = source.partitions.iter().map(|partition| partition.cut.name()).collect();
        self.check_no_partition_is_lost(&source, &names)?;
        self.check_no_record_is_lost(&source)?;
        let _lock = self.open_staging(&names)?;
        let room = Room::new(&self.staging, &source.places())?;
        let built = self.build(source, &room, copier);
        if built.as_ref().is_err_and(|failure| room.is_shared_with_broker() || Status::NoSpace.is_of(failure))
            && let Err(failure) = files::remove(&self.staging)
        {
            tell!("{}", failure.text());
        }
        let has_faults = built?;
        self.publish()?;
        Ok(has_faults)
    }

    /// Completes the backup in the staging directory. Returns whether it has faults.
    fn build(&self, mut source: Source, room: &Room, copier: &mut Copier) -> Result<bool> {
        self.keep_deleted_topics(&source)?;
        let cuts = self.copy(std::mem::take(&mut source.partitions), room, copier)?;
        let (staging, access) = (&self.staging, self.file_access);
        if !source.is_library() {
            access.write(
                &staging.join(meta_properties::FILE_NAME),
                &meta_properties::encode(&source.identity),
            )?;
        }
        let has_authorizer = source.log_dirs.iter().any(|dir| dir.join(AUTHORIZER_MARK_NAME).exists());
        let marks = [
            (source.is_member, MEMBER_MARK_NAME),
            (source.keeps_deleted_topics, ENGINE_MARK_NAME),
            (has_authorizer, AUTHORIZER_MARK_NAME),
        ];
        for (_, name) in marks.into_iter().filter(|(is_set, _)| *is_set) {
            access.write(&staging.join(name), &[])?;
        }
        log_dir::write_clean_shutdown(staging, access, &cuts.iter().collect::<Vec<_>>(), |_| false)?;
        let faults = contents::faults(staging, &Manifest::write(staging, access, &source)?);
        if !faults.is_empty() && !copier.ignores_damage() {
            return Err(Failure::message(format!(
                "The new backup could not be restored, so {} is unchanged:\n{}\nTry again, or keep it with --ignore-damage.",
                self.dir.display(),
                faults.join("\n")
            )));
        }
        self.keep_other_files()?;
        files::remove(&staging.join(INCOMPLETE_NAME))?;
        files::sync_dir(staging)?;
        Ok(!faults.is_empty())
    }

    fn copy(
        &self,
        partitions: Vec<Partition>,
        room: &Room,
        copier: &mut Copier,
    ) -> Result<Vec<PartitionCut>> {
        let reusable = self.previous.as_ref().is_some_and(|previous| !previous.is_used);
        let plans = partitions.into_iter().map(|partition| {
            let (name, previous) = (partition.cut.name(), self.dir.join(partition.cut.name()));
            Plan::new(partition, self.staging.join(name), reusable.then_some(&previous))
        });
        let plans = plans.collect::<Result<Vec<_>>>()?;
        let bytes: u64 = plans.iter().map(Plan::bytes_to_copy).sum();
        room.check(
            bytes + bytes / BACKUP_INDEX_SHARE + plans.len() as u64 * BACKUP_PARTITION_OVERHEAD_BYTES,
        )?;
        copier.room = room.is_shared_with_broker().then(|| room.clone());
        copier.begin(bytes);
        // On a file system without hard links, the reused segments take space too.
        let execute = |plan: Plan| room.check(0).and_then(|()| plan.execute(copier));
        plans.into_iter().map(execute).collect()
    }

    /// Rejects a new backup that would drop partitions of the previous one because they are offline, or drop
    /// its metadata log because the source is a cluster member.
    fn check_no_partition_is_lost(&self, source: &Source, names: &HashSet<String>) -> Result<()> {
        let mut before = self.previous.iter().flat_map(|previous| previous.manifest.partitions.keys());
        let is_needed = |name: &str| !source.offline.is_empty() || name == thalweg_metadata::METADATA_LOG;
        match before.find(|name| !names.contains(*name) && is_needed(name)) {
            None => Ok(()),
            Some(name) if source.is_member && name == thalweg_metadata::METADATA_LOG => {
                Err(Status::WouldLoseRecords.because(format!(
                    "The backup in {} has {name}, which the new one would lack, because the broker has become a cluster member. Keep \
                     it, and back up to another directory. A member's backup can salvage records, but cannot restore the member.",
                    self.dir.display()
                )))
            }
            Some(name) => Err(Status::WouldLoseRecords.because(format!(
                "The backup in {} has {name}, which the new one would lack. Keep it, and back up to another directory.",
                self.dir.display()
            ))),
        }
    }

    fn check_no_record_is_lost(&self, source: &Source) -> Result<()> {
        let Some(previous) = self.previous.as_ref().filter(|_| !self.overwrites) else { return Ok(()) };
        let losses = loss::find(source, &self.dir, &previous.manifest)?;
        if losses.is_empty() {
            return Ok(());
        }
        let subject = if source.is_library() { "The log" } else { "The broker's partition" };
        losses.iter().for_each(|loss| tell!("{subject} {loss}"));
        Err(Status::WouldLoseRecords.because(format!(
            "The backup in {} may have the only copy of these records, so it is unchanged. Restore them, or back up to another \
             directory. To give them up, add --overwrite.",
            self.dir.display()
        )))
    }

    /// The engine library has no topics. An update that lacks one of its logs needs `--overwrite`, as does one of a used backup.
    fn keep_deleted_topics(&self, source: &Source) -> Result<()> {
        let previous = self.previous.as_ref().filter(|previous| !previous.is_used && !source.is_library());
        let Some(Previous { manifest, .. }) = previous else { return Ok(()) };
        let topics = deleted::find(source, &self.dir, manifest)?;
        if topics.is_empty() {
            return Ok(());
        }
        let names = listed(&Vec::from_iter(&topics));
        let kept = deleted::keep(&self.dir, manifest, topics, self.access)?;
        tell!(
            "Kept the last backup of deleted topics in {}: {names}. Restore them with `thalweg restore --topic`, or remove that \
             directory to free its space.",
            kept.display()
        );
        Ok(())
    }

    /// Creates and locks the staging directory. If an interrupted backup is there, keeps its partitions that
    /// are in `names`.
    fn open_staging(&self, names: &HashSet<String>) -> Result<BackupLock> {
        let parent = files::make_parents(&self.dir, self.access)?;
        self.access.make_dir(&self.staging).map_err(|failure| {
            if Status::NoSpace.is_of(&failure) {
                return failure;
            }
            Failure::message(format!(
                "{} A backup is built beside its directory, so {} must be writable.",
                failure.text(),
                parent.display()
            ))
        })?;
        let lock = BackupLock::staging(&self.staging)?;
        // Without the marker, the directory is the remains of a replaced backup, on which a broker may have run.
        let is_resumed = self.staging.join(INCOMPLETE_NAME).is_dir();
        let is_kept = |name: &str| is_resumed && (name == INCOMPLETE_NAME || names.contains(name));
        for name in files::list(&self.staging)?.iter().filter(|name| !is_kept(name)) {
            files::remove(&self.staging.join(name))?;
        }
        self.access.make_dir(&self.staging.join(INCOMPLETE_NAME))?;
        files::sync_dir(&self.staging)?;
        files::remove(&self.retired)?;
        Ok(lock)
    }

    /// Carries over the files that the operator has put beside the partitions, such as `server.properties`.
    fn keep_other_files(&self) -> Result<()> {
        for name in files::list(&self.dir)?.iter().filter(|name| !is_brokers_name(name)) {
            let (from, to) = (self.dir.join(name), self.staging.join(name));
            if !from.is_dir() && !to.exists() {
                files::link(&from, &to)?;
            }
        }
        Ok(())
    }

    fn publish(&self) -> Result<()> {
        let parent = self.dir.parent().unwrap_or(&self.dir);
        if self.previous.is_none() {
            files::rename(&self.staging, &self.dir)?;
            return files::sync_dir(parent);
        }
        let replaced = match renameat_with(CWD, &self.staging, CWD, &self.dir, RenameFlags::EXCHANGE) {
            Ok(()) => &self.staging,
            // The file system does not support `RENAME_EXCHANGE` (NFS, for example).
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                files::rename(&self.dir, &self.retired)?;
                files::rename(&self.staging, &self.dir)?;
                &self.retired
            }
            Err(errno) => return Err(failed("replace", &self.dir)(errno)),
        };
        files::sync_dir(parent)?;
        // A failure is not fatal: the new backup is complete, and the next run removes any leftovers.
        if let Err(failure) = files::remove(replaced) {
            tell!("{}", failure.text());
        }
        Ok(())
    }
}

impl Previous {
    /// None if `dir` is empty or does not exist.
    fn open(
        dir: &Path,
        identity: &MetaProperties,
        access: Access,
        overwrites: bool,
    ) -> Result<Option<Previous>> {
        let names = files::list(dir)?;
        if names.is_empty() {
            return Ok(None);
        }
        let refused = |why: &str| Err(Failure::message(format!("{} {why}", dir.display())));
        let Some(manifest) = Manifest::read(dir)? else {
            return refused(&format!(
                "is not empty, and is no backup ({MANIFEST_NAME} is missing). Name a new directory."
            ));
        };
        if !manifest.deleted_topics.is_empty() {
            return refused("keeps deleted topics, and cannot be updated. Name another directory.");
        }
        if !library::identity_of(dir)?.is_some_and(|other| log_dir::is_same_broker(identity, &other)) {
            return refused(
                "is the backup of another broker: meta.properties differs. Name a new directory.",
            );
        }
        let _lock = BackupLock::exclusive(dir, access)?;
        let is_used = log_dir::is_used(dir)?;
        if is_used && !overwrites {
            return Err(Status::WouldLoseRecords.because(format!(
                "{} is a backup on which a broker has run since, so it may have other records. Name a new directory, or replace it \
                 with --overwrite.",
                dir.display()
            )));
        }
        let is_foreign = |name: &&String| dir.join(name).is_dir() && !manifest.partitions.contains_key(*name);
        if let Some(name) = names.iter().find(is_foreign).filter(|_| !is_used) {
            return refused(&format!(
                "contains the directory {name}, which is no part of the backup. Move it elsewhere."
            ));
        }
        Ok(Some(Previous { manifest, is_used, _lock }))
    }
}

fn beside(dir: &Path, suffix: &str) -> PathBuf {
    dir.with_file_name(format!(".{}{suffix}", dir.file_name().unwrap_or_default().display()))
}

/// Whether a broker that has run on the backup may have left a file of this name.
fn is_brokers_name(name: &str) -> bool {
    name == LOCK_NAME
        || name.starts_with("thalweg-")
        || name.starts_with("thalweg.") && !name.ends_with(".properties")
}

/// Rejects a directory that is a mount point, because it cannot be renamed.
fn check_not_mounted(dir: &Path) -> Result<()> {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    if device(dir).is_none() || dir.parent().is_some_and(|parent| device(parent) == device(dir)) {
        return Ok(());
    }
    let (dir, below) = (dir.display(), dir.join("thalweg"));
    Err(Failure::message(format!(
        "{dir} is a mount point. Name a directory in it, such as {}.",
        below.display()
    )))
}
