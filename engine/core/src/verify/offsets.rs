//! Kafka's four offset checkpoints of a log directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::offset_checkpoint;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset, RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::TopicPartition;

use super::report::Report;
use crate::recovery::KAFKAS_CHECKPOINTS;

const DELETE: &str = "No record is damaged. Delete the file";

pub(super) struct Offsets {
    dir: PathBuf,
    files: BTreeMap<&'static str, BTreeMap<TopicPartition, Offset>>,
    /// Whether a clean shutdown wrote the files. Otherwise they may be out of date.
    are_final: bool,
}

impl Offsets {
    pub fn read(dir: &Path, names: &BTreeSet<String>, are_final: bool, report: &mut Report<'_>) -> Offsets {
        let mut files = BTreeMap::new();
        for name in KAFKAS_CHECKPOINTS.into_iter().filter(|name| names.contains(*name)) {
            let path = dir.join(name);
            let Some(bytes) = report.read_file(&path) else { continue };
            match offset_checkpoint::decode(&bytes) {
                Ok(entries) => {
                    files.insert(name, entries.into_iter().map(PartitionOffset::into_pair).collect());
                }
                Err(fault) => report.damaged(&path, format!("{fault}. {DELETE}")),
            }
        }
        Offsets { dir: dir.to_owned(), files, are_final }
    }

    fn get(&self, file: &str, name: &TopicPartition) -> Option<Offset> {
        self.files.get(file)?.get(name).copied()
    }

    pub fn recovery_point(&self, name: &TopicPartition) -> Option<Offset> {
        self.get(RECOVERY_POINT_FILE_NAME, name)
    }

    pub fn log_start(&self, name: &TopicPartition) -> Option<Offset> {
        self.get(LOG_START_FILE_NAME, name)
    }

    /// Whether the cleaner's checkpoint lists the partition. None if that file is missing.
    pub fn is_compacted(&self, name: &TopicPartition) -> Option<bool> {
        self.files.get(CLEANER_FILE_NAME).map(|entries| entries.contains_key(name))
    }

    /// The partitions that the directory had at its clean shutdown.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.files
            .get(RECOVERY_POINT_FILE_NAME)
            .filter(|_| self.are_final)
            .into_iter()
            .flat_map(BTreeMap::keys)
    }

    /// Compares the entries of an undamaged log with its end, and with Thalweg's checkpoint of the same shutdown.
    pub fn check(
        &self,
        name: &TopicPartition,
        end: Offset,
        stored: Option<&PartitionCheckpoint>,
        report: &mut Report<'_>,
    ) {
        for file in self.files.keys().filter(|_| self.are_final) {
            let Some(offset) = self.get(file, name) else { continue };
            let exact = stored.and_then(|stored| match *file {
                RECOVERY_POINT_FILE_NAME => Some(end),
                LOG_START_FILE_NAME => Some(Offset::new(stored.remote_start().unwrap_or(stored.log_start))),
                _ => None,
            });
            let what = match exact {
                Some(exact) if offset != exact => format!("{name} has offset {offset}, expected {exact}"),
                _ if offset > end => format!("{name} has offset {offset}, but its log ends at {end}"),
                _ => continue,
            };
            report.damaged(&self.dir.join(file), format!("{what}. {DELETE}"));
        }
    }
}
