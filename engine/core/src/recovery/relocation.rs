//! Completes or rolls back interrupted moves between log directories, before any directory is recovered.
//!
//! A partition's live directory is authoritative. A complete copy (one with `thalweg.arrival`) without a live
//! directory was interrupted during its cutover, and is renamed now. Every other copy is deleted, and its
//! move starts again. Nothing is decided while a log directory is unreadable, because the live directory may
//! be in it.
//!
//! Under KRaft controllers, a copy that has records and no live directory becomes a stray log. Kafka never
//! marks its copies as complete, and the original may have been on a disk that is gone.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_format::format::{meta_properties, topic_id};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file_within, rename, replace_file, sync};
use thalweg_engine_journal::bounds::CHECKPOINT_BYTES_MAX;
use thalweg_engine_journal::disk::purge;
use thalweg_engine_journal::handover::Handover;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;
use thalweg_engine_storage::partition_mark::topic_of;
use uuid::Uuid;

use super::directory::{REFUSED_MARK, list, segments_on_disk};

/// A partition that is to be moved to a log directory.
pub type Intent = (PartitionId, PathBuf);

/// The moves to restart, and the log directories that must stay offline in this run.
#[derive(Default)]
pub(super) struct Settled {
    pub intents: Vec<Intent>,
    pub failed: Vec<(PathBuf, IoFailure)>,
    /// Whether there were any copies, some of which may be live directories now.
    pub had_copies: bool,
}

/// The state of a directory's `thalweg.arrival` file.
pub(super) enum Arrival {
    /// There is no such file: the copy is incomplete, or the directory was never a copy.
    None,
    Whole {
        arrived: Box<PartitionCheckpoint>,
        /// The journal id and the generation of the log directory to which the partition was moved.
        run: (Uuid, u64),
    },
    Damaged,
}

struct Copy {
    path: PathBuf,
    index: i32,
    /// The topic id. None for a copy whose move was cancelled.
    topic: Option<Uuid>,
    /// The name of the partition's live directory.
    name: String,
    arrival: Arrival,
}

#[derive(Default)]
struct Found {
    copies: Vec<(PathBuf, PartitionDirectory)>,
    /// The live directories by name. A topic that was deleted and created again may have two.
    live: HashMap<String, Vec<PathBuf>>,
    /// The number of log directories that were used before, and the empty ones, which may be mount points of
    /// missing disks.
    used: usize,
    blank: Vec<PathBuf>,
    /// Whether these are all log directories, and none has failed.
    is_all: bool,
    handover: Handover,
    settled: Settled,
}

/// Resolves the copies in `dirs`. `is_all` means that there are no other log directories.
pub(super) async fn settle(io: &Io, dirs: &[&PathBuf], is_all: bool, handover: Handover) -> Settled {
    let mut found = Found { is_all, handover, ..Found::default() };
    for dir in dirs {
        if let Err(failure) = found.scan_directory(io, dir) {
            found.fail(dir, failure);
        }
    }
    if found.copies.is_empty() {
        return found.settled;
    }
    found.settled.had_copies = true;
    for dir in dirs {
        // Sync first, so that no decision depends on a rename that is not durable.
        if let Err(failure) = sync(io, dir).await {
            found.fail(dir, failure);
        }
    }
    let mut copies = Vec::new();
    for (path, parsed) in std::mem::take(&mut found.copies) {
        match Copy::read(io, path.clone(), &parsed).await {
            Ok(copy) => copies.push(copy),
            Err(failure) => found.fail(log_dir_of(&path), failure),
        }
    }
    // Of two complete copies, the newer one wins.
    copies.sort_by_key(|copy| std::cmp::Reverse(copy.age()));
    for copy in copies {
        match found.settle(io, &copy).await {
            Ok(intent) => found.settled.intents.extend(intent),
            Err(failure) => found.fail(log_dir_of(&copy.path), failure),
        }
    }
    found.settled
}

impl Copy {
    async fn read(io: &Io, path: PathBuf, parsed: &PartitionDirectory) -> Result<Copy, IoFailure> {
        let arrival = read_arrival(io, &path).await?;
        let (topic, name) = match &arrival {
            Arrival::Whole { arrived, .. } => (Some(arrived.id.topic), arrived.name.to_string()),
            _ => {
                let live = PartitionDirectory::live(&parsed.topic, parsed.partition);
                // Ignore read errors, because nothing of an incomplete copy is needed.
                (topic_of(io, &path).await.unwrap_or(None), live.directory_name())
            }
        };
        Ok(Copy { path, index: parsed.partition, topic, name, arrival })
    }

    /// The sort key: the copy's number of moves, and its end offset.
    fn age(&self) -> (u32, Offset) {
        match &self.arrival {
            Arrival::Whole { arrived, .. } => (arrived.moves, arrived.synced.end()),
            _ => (0, Offset::ZERO),
        }
    }
}

impl Found {
    fn scan_directory(&mut self, io: &Io, dir: &Path) -> Result<(), IoFailure> {
        let entries = list(io, dir)?;
        // A disk that was replaced gets `meta.properties` before its first use.
        let marks = [checkpoint::BASE_NAME, meta_properties::FILE_NAME];
        let is_used = |entry: &DirEntry| marks.contains(&&*entry.name);
        match entries.iter().any(is_used) {
            true => self.used += 1,
            false => self.blank.push(dir.to_path_buf()),
        }
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let path = dir.join(&entry.name);
            match PartitionDirectory::parse(&entry.name) {
                Some(parsed) if matches!(parsed.stage, DirectoryStage::Future(_)) => {
                    self.copies.push((path, parsed));
                }
                Some(PartitionDirectory { stage: DirectoryStage::Live, .. }) => {
                    self.live.entry(entry.name).or_default().push(path);
                }
                _ => (),
            }
        }
        Ok(())
    }

    /// Takes a log directory offline, so that no partition that may be in it is created again.
    fn fail(&mut self, dir: &Path, failure: IoFailure) {
        self.is_all = false;
        self.settled.failed.push((dir.to_path_buf(), failure));
    }

    async fn settle(&mut self, io: &Io, copy: &Copy) -> Result<Option<Intent>, IoFailure> {
        if self.is_live(io, copy).await {
            purge(io, &copy.path).await;
            let dir = copy.path.parent().map(Path::to_path_buf);
            let id = copy.topic.map(|topic| PartitionId { topic, index: copy.index });
            return Ok(id.zip(dir));
        }
        if self.is_all && matches!(copy.arrival, Arrival::None) {
            let has_records = || {
                list(io, &copy.path)
                    .map(|files| segments_on_disk(&files).iter().any(|segment| segment.bytes > 0))
            };
            match self.handover == Handover::KRaft && has_records()? {
                true => keep_as_stray(io, &copy.path).await?,
                // The copy's topic was deleted.
                false => purge(io, &copy.path).await,
            }
            return Ok(None);
        }
        if self.used > 0 && !matches!(copy.arrival, Arrival::None) {
            for dir in std::mem::take(&mut self.blank) {
                let what = format!(
                    "the directory is empty (is the disk mounted?), but may hold partition {}",
                    copy.name
                );
                self.fail(&dir, IoFailure::new("use", &dir, io::Error::other(what)));
            }
        }
        if !self.is_all {
            tracing::warn!(
                "Ignoring the partition copy {} until all log.dirs are online",
                copy.path.display()
            );
            return Ok(None);
        }
        let live = copy.path.with_file_name(&copy.name);
        if self.live.get(&copy.name).is_some_and(|others| others.contains(&live)) {
            tracing::warn!(
                "Ignoring the partition copy {}: {} belongs to another topic",
                copy.path.display(),
                live.display()
            );
            return Ok(None);
        }
        if matches!(copy.arrival, Arrival::Damaged) {
            let reason = format!(
                "{ARRIVAL_NAME} is corrupt, so the start and end offsets of the moved log are unknown"
            );
            replace_file(io, &copy.path.join(REFUSED_MARK), Bytes::from(reason)).await?;
        }
        tracing::info!(
            "Completing an interrupted partition move: {} becomes the current log",
            copy.path.display()
        );
        rename(io, &copy.path, &live).await?;
        sync(io, log_dir_of(&copy.path)).await?;
        self.live.entry(copy.name.clone()).or_default().push(live);
        Ok(None)
    }

    /// Whether the partition has a live directory. One with the same name may belong to a deleted topic.
    async fn is_live(&mut self, io: &Io, copy: &Copy) -> bool {
        // A partition without a stored topic id may have the id that is derived from its topic's name.
        let own = PartitionDirectory::parse(&copy.name).map(|live| topic_id::from_name(&live.topic));
        for path in self.live.get(&copy.name).into_iter().flatten() {
            match topic_of(io, path).await {
                Ok(topic) if copy.topic.is_some() && topic.or(own) == copy.topic => return true,
                Ok(_) => (),
                // This error will take that log directory offline.
                Err(_) => self.is_all = false,
            }
        }
        false
    }
}

async fn keep_as_stray(io: &Io, copy: &Path) -> Result<(), IoFailure> {
    let parsed = copy.file_name().and_then(|name| PartitionDirectory::parse(name.to_str()?));
    let Some(future @ PartitionDirectory { stage: DirectoryStage::Future(id), .. }) = parsed else {
        return Ok(());
    };
    let stray = copy
        .with_file_name(PartitionDirectory { stage: DirectoryStage::Stray(id), ..future }.directory_name());
    tracing::warn!(
        event = "stray_log",
        "The future log {} has no current log and may be incomplete. Renaming it to {}",
        copy.display(),
        stray.display()
    );
    rename(io, copy, &stray).await?;
    sync(io, log_dir_of(copy)).await
}

fn log_dir_of(copy: &Path) -> &Path {
    copy.parent().unwrap_or(Path::new("."))
}

pub(super) async fn read_arrival(io: &Io, path: &Path) -> Result<Arrival, IoFailure> {
    let file = path.join(ARRIVAL_NAME);
    let Some(bytes) = read_file_within(io, &file, CHECKPOINT_BYTES_MAX).await? else {
        return Ok(Arrival::None);
    };
    match checkpoint::decode(&bytes) {
        Ok(file) => {
            let run = (file.journal, file.generation);
            let arrived = file.partitions.into_iter().next().map(Box::new);
            Ok(arrived.map_or(Arrival::Damaged, |arrived| Arrival::Whole { arrived, run }))
        }
        Err(fault) => {
            tracing::error!(event = "move_marker_corrupt", "{} is corrupt at {fault}", file.display());
            Ok(Arrival::Damaged)
        }
    }
}
