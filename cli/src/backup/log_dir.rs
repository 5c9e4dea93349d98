//! Log directories as a whole: their locks, their broker's identity, and whether that broker shut down cleanly.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use thalweg_engine_core::checkpoint::BASE_NAME;
use thalweg_engine_core::format::clean_shutdown;
use thalweg_engine_core::format::meta_properties::{self, MetaProperties};
use thalweg_engine_core::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_core::format::offset_checkpoint::{
    self, CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_core::handover::{GUARD_NAMES, KRAFT_MARK_NAME};
use thalweg_engine_core::journal::held::HeldId;
use thalweg_lifecycle::backup::{MANIFEST_NAME, PartitionCut, check_startable};
use thalweg_lifecycle::identity::SESSION_FILE;
use thalweg_metadata::METADATA_LOG;

use super::files::{self, Access, failed};
use super::status::Status;
use super::{Result, library};
use crate::failure::Failure;
pub(super) use crate::log_dir_override::LOCK_NAME;

/// A tool locks only this many bytes. That conflicts with a broker's lock on the whole file, and can be told from it.
const TOOL_LOCK_BYTES: libc::off_t = 1;

/// An exclusive or shared lock on a log directory, which keeps brokers out. It is released on drop.
pub(super) struct Lock {
    _file: Option<File>,
}

impl Lock {
    /// Takes a shared lock, which keeps brokers out, without creating a lock file. None if the directory is in use.
    pub fn shared(dir: &Path) -> Result<Option<Lock>> {
        let path = dir.join(LOCK_NAME);
        match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some(Lock { _file: None })),
            file => Lock::take(file.map_err(failed("open", &path))?, libc::F_RDLCK, &path),
        }
    }

    /// Takes the broker's lock. A new lock file gets `access`, so that the broker can open it later.
    pub fn exclusive(dir: &Path, access: Access) -> Result<Lock> {
        let path = dir.join(LOCK_NAME);
        let is_new = path.symlink_metadata().is_err();
        let file =
            File::options().write(true).create_new(is_new).open(&path).map_err(failed("open", &path))?;
        if is_new {
            access.apply(&file, &path)?;
        }
        Lock::take(file, libc::F_WRLCK, &path)?.ok_or_else(|| in_use(dir))
    }

    fn take(file: File, kind: libc::c_int, path: &Path) -> Result<Option<Lock>> {
        match fcntl(&file, FcntlArg::F_OFD_SETLK(&tools_range(kind))) {
            Ok(_) => Ok(Some(Lock { _file: Some(file) })),
            Err(Errno::EAGAIN | Errno::EACCES) => Ok(None),
            Err(errno) => Err(failed("lock", path)(errno)),
        }
    }
}

fn tools_range(kind: libc::c_int) -> libc::flock {
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    libc::flock { l_type, l_whence, l_start: 0, l_len: TOOL_LOCK_BYTES, l_pid: 0 }
}

/// Whether a tool has the exclusive lock.
fn is_locked_by_tool(dir: &Path) -> bool {
    let mut holder = tools_range(libc::F_RDLCK);
    File::open(dir.join(LOCK_NAME)).is_ok_and(|file| fcntl(&file, FcntlArg::F_OFD_GETLK(&mut holder)).is_ok())
        && libc::c_int::from(holder.l_type) == libc::F_WRLCK
        && holder.l_len == TOOL_LOCK_BYTES
}

pub(super) fn in_use(dir: &Path) -> Failure {
    Status::Busy.because(format!(
        "{} is in use by a broker, or by another backup, restore or migration. Stop the broker, or wait for that tool.",
        dir.display()
    ))
}

/// The source log directories of one broker. They are locked if the broker is stopped.
pub(super) struct LogDirs {
    pub dirs: Vec<PathBuf>,
    pub identity: MetaProperties,
    pub is_running: bool,
    /// The directories that cannot be used, each with the reason.
    pub offline: Vec<String>,
    _locks: Vec<Lock>,
}

impl LogDirs {
    pub fn open(paths: &[PathBuf]) -> Result<LogDirs> {
        let (mut found, mut offline) = (Vec::new(), Vec::new());
        for dir in resolve_all(paths)? {
            check_startable(&dir, false).map_err(|error| Failure::message(format!("The {error}.")))?;
            let stored = if paths.len() == 1 { library::identity_of(&dir) } else { identity(&dir) };
            match stored.transpose() {
                Some(Ok(identity)) => found.push((Lock::shared(&dir)?, identity, dir)),
                Some(Err(failure)) => offline.push(format!("{}: {}", dir.display(), failure.text())),
                None if !dir.exists() => offline.push(format!("{}: it does not exist", dir.display())),
                None => offline
                    .push(format!("{}: it has no meta.properties, so no broker has used it", dir.display())),
            }
        }
        let Some((_, identity, _)) = found.first() else {
            return Err(Failure::message(format!("Cannot copy {}", offline.join("\nCannot copy "))));
        };
        let is_running = found.iter().any(|(lock, ..)| lock.is_none());
        if is_running && *identity == library::IDENTITY {
            let dir = paths[0].display();
            return Err(Status::Busy.because(format!("A program has {dir} open. Close its engine first.")));
        }
        if found
            .iter()
            .any(|(lock, other, _)| !is_same_broker(identity, other) || is_running && lock.is_some())
        {
            return Err(Failure::message(
                "The log directories are not those of one broker: meta.properties differs, or only some are in use. Name exactly its log.dirs.",
            ));
        }
        let identity = MetaProperties { directory_id: None, ..identity.clone() };
        let (locks, dirs): (Vec<_>, _) = found.into_iter().map(|(lock, _, dir)| (lock, dir)).unzip();
        Ok(LogDirs { dirs, identity, is_running, offline, _locks: locks.into_iter().flatten().collect() })
    }

    pub fn check_stopped(&self) -> Result<()> {
        self.check_no_tool()?;
        match self.is_running {
            true => Err(Failure::message("The broker is running. Shut it down cleanly first.")),
            false => Ok(()),
        }
    }

    /// Fails if what [runs](Self::is_running) on the directories is another tool.
    pub fn check_no_tool(&self) -> Result<()> {
        match self.dirs.iter().find(|dir| self.is_running && is_locked_by_tool(dir)) {
            Some(dir) => Err(Failure::message(format!(
                "{} is in use by another thalweg migrate, restore or recover. Wait until that has ended.",
                dir.display()
            ))),
            None => Ok(()),
        }
    }

    /// Exchanges the shared locks for the broker's, which keep other tools out too.
    pub fn exclusive(mut self) -> Result<LogDirs> {
        self._locks.clear();
        for dir in &self.dirs {
            self._locks.push(Lock::exclusive(dir, Access::at(dir)?.for_files())?);
        }
        Ok(self)
    }

    /// The directory of a backup, without a lock.
    pub fn of_backup(dir: &Path) -> Result<LogDirs> {
        let path = dir.join(meta_properties::FILE_NAME);
        let missing = || Failure::message(format!("{} is missing. Copy it from the broker.", path.display()));
        let identity =
            MetaProperties { directory_id: None, ..library::identity_of(dir)?.ok_or_else(missing)? };
        Ok(LogDirs {
            dirs: vec![dir.to_owned()],
            identity,
            is_running: false,
            offline: Vec::new(),
            _locks: Vec::new(),
        })
    }
}

/// Resolves the paths, and rejects a directory that is listed twice or is inside another.
pub(super) fn resolve_all(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut dirs: Vec<PathBuf> = Vec::new();
    for path in paths {
        let dir = files::resolve(path)?;
        if dirs.iter().any(|other| other.starts_with(&dir) || dir.starts_with(other)) {
            return Err(Failure::message(format!(
                "{} overlaps another of the log directories.",
                path.display()
            )));
        }
        dirs.push(dir);
    }
    Ok(dirs)
}

/// Reads the directory's `meta.properties`. None if it has none.
pub(super) fn identity(dir: &Path) -> Result<Option<MetaProperties>> {
    let path = dir.join(meta_properties::FILE_NAME);
    let decoded = files::read(&path)?.map(|content| meta_properties::decode(&content)).transpose();
    decoded.map_err(|fault| Failure::message(format!("{}: {fault}", path.display())))
}

pub(super) fn is_same_broker(one: &MetaProperties, other: &MetaProperties) -> bool {
    (&one.cluster_id, one.node_id) == (&other.cluster_id, other.node_id)
}

/// Whether Kafka has started on the directory: it writes the date into `meta.properties`.
pub(super) fn is_kafkas(dir: &Path) -> Result<bool> {
    Ok(files::read(&dir.join(meta_properties::FILE_NAME))?
        .is_some_and(|content| meta_properties::has_date_comment(&content)))
}

/// Whether any broker has started on the directory.
pub(super) fn is_used(dir: &Path) -> Result<bool> {
    Ok(dir.join(BASE_NAME).exists() || is_guarded(dir) || is_kafkas(dir)?)
}

/// Whether the directory is a backup on which no broker has started.
pub(super) fn is_unused_backup(dir: &Path) -> Result<bool> {
    Ok(dir.join(MANIFEST_NAME).exists() && !is_used(dir)?)
}

pub(super) fn is_guarded(dir: &Path) -> bool {
    GUARD_NAMES.iter().any(|name| dir.join(name).exists())
}

/// The held files in the directories, with their paths.
pub(super) fn held_files(dirs: &[PathBuf]) -> Result<Vec<(HeldId, PathBuf)>> {
    let mut found = Vec::new();
    for dir in dirs {
        found
            .extend(files::list(dir)?.iter().filter_map(|name| Some((HeldId::parse(name)?, dir.join(name)))));
    }
    Ok(found)
}

/// Whether the directories have the metadata log of a standalone broker. A KRaft node's metadata log has the same name.
pub(super) fn is_standalone(dirs: &[PathBuf]) -> bool {
    dirs.iter().any(|dir| dir.join(METADATA_LOG).is_dir()) && !dirs.iter().any(|dir| is_kraft(dir))
}

/// Whether the directories belong to a cluster member.
pub(super) fn is_member(dirs: &[PathBuf]) -> bool {
    !is_standalone(dirs) && dirs.iter().any(|dir| is_kraft(dir) || dir.join(SESSION_FILE).exists())
}

fn is_kraft(dir: &Path) -> bool {
    dir.join(KRAFT_MARK_NAME).exists() || dir.join(METADATA_LOG).join("quorum-state").exists()
}

/// The directories of the partitions, by topic and index. Links are followed.
pub(super) fn partitions(dirs: &[PathBuf]) -> Result<BTreeMap<(String, i32), PathBuf>> {
    let mut found = BTreeMap::new();
    for dir in dirs {
        for name in files::list(dir)? {
            let parsed =
                PartitionDirectory::parse(&name).filter(|parsed| parsed.stage == DirectoryStage::Live);
            let path = dir.join(&name);
            // A dangling symbolic link is a partition on a disk that is not mounted.
            let Some(parsed) = parsed.filter(|_| !path.is_file()) else { continue };
            if let Some(other) = found.insert((parsed.topic, parsed.partition), path) {
                let (other, dir) = (other.display(), dir.display());
                return Err(Failure::message(format!(
                    "{other} is also in {dir}. Move one of them out of log.dirs."
                )));
            }
        }
    }
    Ok(found)
}

/// Rejects a directory whose journals may have records that its segments lack. `advice` is appended to the message.
pub(super) fn check_clean(dir: &Path, advice: &str) -> Result<()> {
    let is_marked = dir.join(clean_shutdown::FILE_NAME).exists() || partitions(&[dir.to_owned()])?.is_empty();
    // A backup has no journal, and its copy may lack the hidden marker.
    if is_marked && !is_guarded(dir) || is_unused_backup(dir)? {
        return Ok(());
    }
    if library::owns(dir) {
        return Err(Failure::message(format!(
            "The engine of {} was not closed, so its segments may lack acknowledged records. Open it and close it first.",
            dir.display()
        )));
    }
    Err(Failure::message(format!(
        "The broker of {} was not shut down cleanly, so its segments may lack acknowledged records. Start the broker, which \
         recovers them, and shut it down cleanly. {advice}",
        dir.display()
    )))
}

/// Reads one of Kafka's offset checkpoint files; empty if it does not exist.
pub(super) fn read_offsets(dir: &Path, name: &str) -> Result<Vec<PartitionOffset>> {
    let path = dir.join(name);
    let decoded = files::read(&path)?.map(|content| offset_checkpoint::decode(&content)).transpose();
    Ok(decoded.map_err(|fault| Failure::message(format!("{}: {fault}", path.display())))?.unwrap_or_default())
}

/// Writes the files that Kafka leaves at a clean shutdown: the offset checkpoints and the marker. The
/// checkpoints get the offsets of `partitions`, and keep their entries for the topics that `keeps` accepts.
pub(super) fn write_clean_shutdown(
    dir: &Path,
    access: Access,
    partitions: &[&PartitionCut],
    keeps: impl Fn(&str) -> bool,
) -> Result<()> {
    type Offset = fn(&PartitionCut) -> Option<i64>;
    let checkpoints: [(&str, Offset); 4] = [
        (RECOVERY_POINT_FILE_NAME, |cut| Some(cut.log_end)),
        (HIGH_WATERMARK_FILE_NAME, |cut| Some(cut.log_end)),
        (LOG_START_FILE_NAME, |cut| Some(cut.remote_start.unwrap_or(cut.log_start))),
        (CLEANER_FILE_NAME, |cut| (cut.cleaned > 0).then(|| cut.cleaned.clamp(cut.log_start, cut.log_end))),
    ];
    for (name, offset) in checkpoints {
        let mut entries = read_offsets(dir, name)?;
        entries.retain(|entry| keeps(&entry.topic));
        entries.extend(partitions.iter().filter_map(|cut| {
            Some(PartitionOffset { topic: cut.topic.clone(), partition: cut.partition, offset: offset(cut)? })
        }));
        access.replace(&dir.join(name), &offset_checkpoint::encode(&entries))?;
    }
    let marker = dir.join(clean_shutdown::FILE_NAME);
    if !marker.exists() {
        access.write(&marker, &[])?;
    }
    files::sync_dir(dir)
}
