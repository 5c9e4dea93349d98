//! Finds the partitions of a log directory, and completes what a crash has interrupted in theirs. It reads no batch of a log.

use std::collections::HashSet;
use std::path::PathBuf;

use thalweg_engine_format::format::names::{DirectoryStage, FileStage, PartitionDirectory, SegmentFile};
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::StartError;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;

use super::comparison::Segments;
use super::directory::{Directory, REFUSED_MARK, has, list, segments_on_disk};
use super::put_back::set_aside_put_back;
use super::relocation::{Arrival, read_arrival};
use super::replacement::settle_replacements;
use super::stale::StaleFiles;
use super::topic_ids::TopicIds;

pub(super) struct Inventory {
    pub partitions: Vec<Partition>,
    pub renamed: Renamed,
}

/// The partition directories that a broker has renamed.
#[derive(Default)]
pub(super) struct Renamed {
    /// Partitions that have a `-delete` or `-stray` directory.
    pub departed: HashSet<TopicPartition>,
    /// Partitions that have a `-future` directory.
    pub future_logs: Vec<TopicPartition>,
    /// The directories of removed partitions that were not deleted before the shutdown.
    pub removed: Vec<PathBuf>,
}

/// A live partition directory.
pub(super) struct Partition {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub path: PathBuf,
    pub files: Vec<DirEntry>,
    pub on_disk: Vec<SegmentSeed>,
    pub arrival: Arrival,
    /// The number of moves according to the arrival file, even if that is not trusted.
    pub arrival_moves: u32,
    /// The base offset of the last segment that was renamed for deletion.
    pub last_deleted: Option<Offset>,
    /// Whether an earlier recovery has taken the partition offline as corrupt.
    pub is_refused: bool,
}

impl Inventory {
    pub async fn take(
        dir: &Directory,
        entries: &[DirEntry],
        topic_ids: &TopicIds,
        stale: &mut StaleFiles,
    ) -> Result<Inventory, StartError> {
        let (mut partitions, mut renamed) = (Vec::new(), Renamed::default());
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            let path = dir.path.join(&entry.name);
            let Some(parsed) = PartitionDirectory::parse(&entry.name) else {
                tracing::warn!("Ignoring {}: it is not a partition directory", path.display());
                continue;
            };
            if matches!(parsed.stage, DirectoryStage::Delete(_) | DirectoryStage::Stray(_)) {
                renamed
                    .departed
                    .insert(TopicPartition { topic: parsed.topic.clone(), partition: parsed.partition });
            }
            match parsed.stage {
                DirectoryStage::Live => {
                    partitions.extend(Partition::find(dir, path, parsed, topic_ids, stale).await?)
                }
                DirectoryStage::Delete(_) => renamed.removed.push(path),
                DirectoryStage::Stray(_) => tracing::warn!(
                    "Ignoring the stray log {}. It may be the only copy of its records; see \"marked stray\" in \
                     docs/troubleshooting.md before you delete it",
                    path.display()
                ),
                DirectoryStage::Future(_) => {
                    tracing::warn!(
                        "Ignoring {}: this version does not support this kind of partition directory",
                        path.display()
                    );
                    renamed
                        .future_logs
                        .push(TopicPartition { topic: parsed.topic, partition: parsed.partition });
                }
            }
        }
        Ok(Inventory { partitions, renamed })
    }
}

impl Partition {
    /// None if the directory holds no partition.
    async fn find(
        dir: &Directory,
        path: PathBuf,
        parsed: PartitionDirectory,
        topic_ids: &TopicIds,
        stale: &mut StaleFiles,
    ) -> Result<Option<Partition>, StartError> {
        let files = list(&dir.io, &path)?;
        let parsed_files = files.iter().filter_map(|file| SegmentFile::parse(&file.name));
        let last_deleted =
            parsed_files.filter(|file| file.stage == FileStage::Deleted).map(|file| file.base()).max();
        let files = settle_replacements(&dir.io, &path, files).await?;
        let on_disk = segments_on_disk(&files);
        let Some(topic) = topic_ids.settle(dir, &path, &parsed, &files).await? else { return Ok(None) };
        let id = PartitionId { topic, index: parsed.partition };
        let name = TopicPartition { topic: parsed.topic, partition: parsed.partition };

        let mut arrival = Arrival::None;
        if has(&files, ARRIVAL_NAME) {
            // The new base checkpoint replaces the one that a move has left here.
            stale.add(path.join(ARRIVAL_NAME));
            arrival = read_arrival(&dir.io, &path).await?;
        }
        let arrival_moves = if let Arrival::Whole { arrived, .. } = &arrival { arrived.moves } else { 0 };
        // Without a base checkpoint, changes since the move are unknown, so the file cannot be trusted.
        let arrival = if dir.past.checkpoints.base.is_some() { arrival } else { Arrival::None };
        let is_refused = files.iter().any(|file| file.name == REFUSED_MARK);
        let mut partition =
            Partition { id, name, path, files, on_disk, arrival, arrival_moves, last_deleted, is_refused };
        set_aside_put_back(dir, &mut partition).await?;
        Ok(Some(partition))
    }

    pub fn segments(&self, io: &Io) -> Segments {
        Segments { io: io.clone(), directory: self.path.clone(), on_disk: self.on_disk.clone() }
    }
}
