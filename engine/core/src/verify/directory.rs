//! Verifies one log directory: its lock, its identity and its partitions.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use thalweg_engine_format::checkpoint::BASE_NAME;
use thalweg_engine_format::format::meta_properties::MetaVersion;
use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory, SegmentFile};
use thalweg_engine_format::format::{clean_shutdown, meta_properties};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_journal::handover::{GUARD_NAMES, KRAFT_MARK_NAME};
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::journal::sidecar::Tombstone;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;

use super::checkpoints::{Checkpoints, Traces};
use super::journal::Journals;
use super::offsets::Offsets;
use super::partition::{Partition, check_batches};
use super::report::{Report, Severity};
use super::source;

const LOCK_NAME: &str = ".lock";

/// What `kafka-storage.sh format` writes for a controller: batches of metadata records.
const BOOTSTRAP_NAME: &str = "bootstrap.checkpoint";

pub(super) struct LogDir {
    pub path: PathBuf,
    pub names: BTreeSet<String>,
    pub checkpoints: Checkpoints,
    pub offsets: Offsets,
    /// The partitions, each with the name of its directory.
    partitions: Vec<(TopicPartition, String)>,
}

impl LogDir {
    /// Opens a log directory. If it cannot be verified, reports why and returns None.
    pub fn open(path: &Path, report: &mut Report<'_>) -> Option<LogDir> {
        let names = report.read(path, source::list(path))?;
        let partitions: Vec<_> =
            names.iter().filter_map(|name| Some((partition_in(path, name)?, name.clone()))).collect();
        if partitions.is_empty() && !names.contains(meta_properties::FILE_NAME) && !names.contains(BASE_NAME)
        {
            let what = match names.iter().any(|name| SegmentFile::parse(name).is_some()) {
                true => "this is a partition's directory. Name the log directory that contains it",
                false => "this is not a log directory: it has neither meta.properties nor a partition",
            };
            report.file(Severity::Unverified, path, what);
            return None;
        }
        if !is_stopped(path, report) {
            return None;
        }
        let traces = traces(path, &names, report);
        let checkpoints = Checkpoints::read(path, &names, traces, report);
        let offsets = Offsets::read(path, &names, traces.has_clean_marker, report);
        let mut dir = LogDir { path: path.to_owned(), names, checkpoints, offsets, partitions };
        let (journal_files, removed) = (Vec::from_iter(dir.entries(JournalFileId::parse)), dir.removed());
        dir.checkpoints.amend(path, &journal_files, &removed);
        Some(dir)
    }

    /// Verifies this log directory. `all` has all of the broker's log directories, including this one.
    pub fn verify(&self, all: &[LogDir], report: &mut Report<'_>) {
        if !self.checkpoints.is_clean() {
            report.repairable(&self.path, "the last shutdown was not clean, so a start runs recovery");
        }
        let journals = Journals::verify(self, all, report);
        for (name, directory) in &self.partitions {
            if let Some(partition) = Partition::open(self, self.path.join(directory), name.clone(), report) {
                partition.verify(&journals, report);
            }
        }
        if self.names.contains(BOOTSTRAP_NAME) {
            check_batches(&self.path.join(BOOTSTRAP_NAME), report);
        }
        self.check_missing(all, report);
        is_stopped(&self.path, report);
    }

    /// The entries whose names `parse` accepts.
    pub fn entries<T>(&self, parse: fn(&str) -> Option<T>) -> impl Iterator<Item = T> {
        self.names.iter().filter_map(move |name| parse(name))
    }

    pub fn has_partition(&self, name: &TopicPartition) -> bool {
        self.partitions.iter().any(|(own, _)| own == name)
    }

    /// The partitions that the broker has deleted or moved since its startup, each with the first commit
    /// sequence after that, per lane.
    pub fn removed(&self) -> HashMap<PartitionId, [u64; 2]> {
        let generation = self.checkpoints.base.as_ref().map(|base| base.generation);
        let mut tombstones: Vec<_> =
            self.entries(Tombstone::parse).filter(|it| Some(it.generation) == generation).collect();
        tombstones.sort_by_key(|it| it.below);
        tombstones.into_iter().map(|it| (it.partition, it.below)).collect()
    }

    fn check_missing(&self, all: &[LogDir], report: &mut Report<'_>) {
        let present: BTreeSet<_> = all.iter().flat_map(|dir| &dir.partitions).map(|(name, _)| name).collect();
        let listed: BTreeSet<_> =
            self.checkpoints.partitions.keys().chain(self.offsets.partitions()).collect();
        // A partition that is deleted, stray or moving has a suffix.
        let renamed: BTreeSet<_> = self
            .entries(PartitionDirectory::parse)
            .filter(|it| it.stage != DirectoryStage::Live)
            .map(|it| TopicPartition { topic: it.topic, partition: it.partition })
            .collect();
        let removed = self.removed();
        let is_removed = |name| {
            self.checkpoints.partitions.get(name).is_some_and(|stored| removed.contains_key(&stored.id))
        };
        for name in listed.difference(&present).filter(|name| !renamed.contains(name) && !is_removed(**name))
        {
            let path = self.path.join(name.to_string());
            let stored =
                self.checkpoints.partitions.get(name).map(|stored| (stored.log_start, stored.synced.end()));
            let (start, end) = stored.unwrap_or((
                self.offsets.log_start(name).unwrap_or(Offset::ZERO).get(),
                self.offsets.recovery_point(name).unwrap_or(Offset::ZERO),
            ));
            if self.checkpoints.is_crash() {
                let what = "the last checkpoint has this partition. Unless it was deleted or moved since, its directory is missing";
                report.repairable(&path, what);
            } else {
                let what = "the partition's directory is missing. If it was moved, verify all log directories together";
                report.records(Severity::Damaged, &path, (Offset::new(start), Some(end)), what);
            }
        }
    }
}

/// The partition that recovery would find under this name. A dangling link counts, and is reported when it is read.
fn partition_in(dir: &Path, name: &str) -> Option<TopicPartition> {
    let (parsed, path) = (PartitionDirectory::parse(name)?, dir.join(name));
    let is_served = match parsed.stage {
        DirectoryStage::Live => !path.is_file(),
        DirectoryStage::Future(_) => path.join(ARRIVAL_NAME).exists(),
        _ => false,
    };
    is_served.then_some(TopicPartition { topic: parsed.topic, partition: parsed.partition })
}

fn traces(dir: &Path, names: &BTreeSet<String>, report: &mut Report<'_>) -> Traces {
    let mut read = |name: &str| report.read_file(&dir.join(names.get(name)?));
    let (marker, meta) = (read(clean_shutdown::FILE_NAME), read(meta_properties::FILE_NAME));
    let damaged = |fault| report.damaged(&dir.join(meta_properties::FILE_NAME), fault);
    let decoded = meta.as_deref().and_then(|meta| meta_properties::decode(meta).map_err(damaged).ok());
    // Under ZooKeeper, Kafka writes a date comment into the file at each startup, and Thalweg removes it.
    let has_date_comment = decoded.is_some_and(|it| it.version == MetaVersion::ZooKeeper)
        && meta.is_some_and(|it| meta_properties::has_date_comment(&it));
    let is_kafkas_marker =
        marker.as_deref().and_then(clean_shutdown::decode).is_some_and(|marker| marker.is_written_by_kafka);
    // A KRaft broker leaves its guard or its marker, and only Kafka removes the marker.
    let has_lost_marker = names.contains(KRAFT_MARK_NAME) && marker.is_none();
    let is_guarded = GUARD_NAMES.iter().any(|name| names.contains(*name));
    Traces {
        has_clean_marker: marker.is_some() && !is_guarded,
        kafka_has_run: !is_guarded && (has_date_comment || is_kafkas_marker || has_lost_marker),
    }
}

/// Checks that no broker holds the directory's lock. It does not take the lock, which would keep a broker
/// from starting.
fn is_stopped(dir: &Path, report: &mut Report<'_>) -> bool {
    let path = dir.join(LOCK_NAME);
    let is_locked = source::open(&path).and_then(|file| {
        let (l_type, l_whence) = (libc::F_RDLCK as libc::c_short, libc::SEEK_SET as libc::c_short);
        let mut lock = libc::flock { l_type, l_whence, l_start: 0, l_len: 0, l_pid: 0 };
        fcntl(&file, FcntlArg::F_OFD_GETLK(&mut lock))?;
        Ok(lock.l_type != libc::F_UNLCK as libc::c_short)
    });
    match is_locked {
        Ok(true) => {
            let what = "a running broker (Thalweg or Kafka) holds the lock file .lock, so the files can change. Stop it, or verify a backup";
            report.file(Severity::Unverified, dir, what);
            false
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        result => report.read(&path, result).is_some(),
    }
}
