//! Backs up log directories on a file system that has turned read-only.
//!
//! Their broker can neither hand out a cut nor shut down cleanly, and its newest records may be only in the journals. So the tool copies
//! the directories as they are, and runs the engine's recovery on that working copy, which it removes afterwards.
//!
//! Invariant: the copy counts only if no file has changed meanwhile. It then equals what a crash leaves.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::SystemTime;

use thalweg_engine_core::handover::{Handover, KRAFT_MARK_NAME};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::journal::FirstFile;
use thalweg_engine_core::remote_part;
use thalweg_engine_core::runtime::{self, EngineOptions, Hosting, RunMode, ShardContext};
use thalweg_engine_core::volume::SharedSyncs;

use super::backup_lock::BackupLock;
use super::copier::Copier;
use super::files::{self, Access, failed};
use super::log_dir::{self, LOCK_NAME, LogDirs};
use super::restore::REPLACED_PREFIX;
use super::room::Room;
use super::source::Source;
use super::status::Status;
use super::{Result, library, stopped};
use crate::failure::Failure;

/// The size and the modification time of each file, and None for each directory. A directory precedes its content.
type Listing = BTreeMap<PathBuf, Option<(u64, Option<SystemTime>)>>;

/// Whether the log directory is on a read-only file system. After an error, ext4 may show that only when a file is opened.
pub(super) fn is_read_only(dir: &Path) -> bool {
    let opened = File::options().write(true).open(library::reference_file(dir));
    opened.is_err_and(|error| error.kind() == ErrorKind::ReadOnlyFilesystem)
}

/// Whether `dirs` can be backed up only through a working copy.
pub(super) fn needs_copy(dirs: &LogDirs) -> bool {
    match dirs.is_running {
        true => dirs.dirs.iter().all(|dir| is_read_only(dir)),
        false => {
            dirs.dirs.iter().any(|dir| log_dir::check_clean(dir, "").is_err())
                && dirs.dirs.iter().any(|dir| is_read_only(dir))
        }
    }
}

/// A recovered copy of log directories. It is removed on drop.
pub(super) struct WorkingCopy {
    home: PathBuf,
    _lock: BackupLock,
}

impl WorkingCopy {
    /// Creates the directory `home`, or empties what an interrupted run has left there.
    pub fn create(home: PathBuf, access: Access) -> Result<WorkingCopy> {
        files::make_parents(&home, access)?;
        access.writable_dir().make_dir(&home)?;
        let copy = WorkingCopy { _lock: BackupLock::staging(&home)?, home };
        files::list(&copy.home)?.iter().try_for_each(|name| files::remove(&copy.home.join(name)))?;
        Ok(copy)
    }

    /// Copies and recovers `dirs`, and opens the partitions of the copy.
    pub fn read(&self, dirs: &LogDirs, copier: &mut Copier) -> Result<Source> {
        let copies = self.fill(&dirs.dirs, copier)?;
        recover(&copies).map_err(|why| {
            Failure::message(format!("Failed to recover the copy of the log directories: {why}"))
        })?;
        let mut source = stopped::read(&LogDirs::open(&copies)?, |_| true)?;
        // The files that recovery has created belong to the tool's user.
        let owner = Access::at(&library::reference_file(&dirs.dirs[0]))?;
        source.partitions.iter_mut().for_each(|partition| partition.set_owner(owner));
        source.offline.extend(dirs.offline.iter().cloned());
        Ok(Source { log_dirs: dirs.dirs.clone(), ..source })
    }

    fn fill(&self, dirs: &[PathBuf], copier: &mut Copier) -> Result<Vec<PathBuf>> {
        let list_all = || dirs.iter().map(|dir| list(dir)).collect::<Result<Vec<_>>>();
        let listings = list_all()?;
        let bytes = listings.iter().flat_map(Listing::values).flatten().map(|(bytes, _)| bytes).sum();
        Room::new(&self.home, dirs)?.check(bytes)?;
        copier.begin(bytes);
        let copies = Vec::from_iter((0..dirs.len()).map(|index| self.home.join(index.to_string())));
        for ((dir, copy), listing) in dirs.iter().zip(&copies).zip(&listings) {
            for (path, file) in listing {
                let (from, to) = (dir.join(path), copy.join(path));
                match file {
                    None => Access::at(&from)?.writable_dir().make_dir(&to)?,
                    Some(_) => copier.copy_file(&from, &to)?,
                }
            }
        }
        if list_all()? != listings {
            return Err(Status::Busy.because(
                "The log directories have changed while they were copied, so the broker can write to them. Give the tool write \
                 access too, or stop the broker.",
            ));
        }
        Ok(copies)
    }
}

impl Drop for WorkingCopy {
    fn drop(&mut self) {
        if let Err(failure) = files::remove(&self.home) {
            tell!("{}", failure.text());
        }
    }
}

/// What a broker uses in a log directory, by relative path. Links are followed.
fn list(dir: &Path) -> Result<Listing> {
    let (mut listing, mut pending) = (Listing::new(), vec![PathBuf::new()]);
    let is_used = |name: &String| {
        ![LOCK_NAME, "lost+found"].contains(&name.as_str()) && !name.starts_with(REPLACED_PREFIX)
    };
    while let Some(relative) = pending.pop() {
        let path = dir.join(&relative);
        let metadata = path.metadata().map_err(failed("read", &path))?;
        if metadata.is_dir() {
            pending.extend(files::list(&path)?.into_iter().filter(is_used).map(|name| relative.join(name)));
            listing.insert(relative, None);
        } else if metadata.is_file() {
            listing.insert(relative, Some((metadata.size(), metadata.modified().ok())));
        }
    }
    Ok(listing)
}

/// Replays the journals, and shuts down cleanly. Retention and compaction are never started.
fn recover(dirs: &[PathBuf]) -> std::result::Result<(), String> {
    let config = thalweg_config::resolve(thalweg_config::Properties::default(), 1)
        .map_err(|error| error.to_string())?
        .0;
    let is_kraft = dirs.iter().any(|dir| dir.join(KRAFT_MARK_NAME).exists());
    let mut mode = RunMode::new(Hosting::Embedded, if is_kraft { Handover::KRaft } else { Handover::Plain });
    mode.is_tiered = dirs.iter().any(|dir| remote_part::find(dir, false).is_some());
    mode.first_file = FirstFile::Deferred;
    let options = EngineOptions {
        dirs: dirs.to_vec(),
        shards: 1,
        journals: 1,
        journal_bytes_max: config.journal_bytes,
        write_behind_bytes: None,
        direct_bytes_min: u64::MAX,
        shared_syncs: SharedSyncs::default(),
        cache_bytes: config.cache_bytes,
        cold_read_rate: None,
        in_cluster: log_dir::is_member(dirs),
        idle_poll: std::time::Duration::ZERO,
        default_log_options: (*config.topic_defaults.log).clone(),
        retention_check_interval: config.retention_check_interval,
        cleaner: config.cleaner,
    };
    let shut_down = async |shard: Rc<ShardContext>| {
        // The copy then lacks the mark of a clean shutdown, which fails the backup.
        if let Err(error) = shard.storage.shutdown().await {
            tell!("Failed to close the recovered logs: {error}");
        }
    };
    let driver = DriverChoice::Epoll.select().map_err(|error| error.to_string())?;
    super::segment_file::raise_open_files_limit();
    runtime::run_mode(mode, &driver, options, |shard| shard, |_, _| (), shut_down)
        .map_err(|error| error.to_string())
}
