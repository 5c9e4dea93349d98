//! The files that the new base checkpoint supersedes. Phases list them as they find them, and only the last one deletes them.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::format::clean_shutdown::FILE_NAME as CLEAN_MARK;
use thalweg_engine_format::format::names::{FileKind, SegmentFileKind};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{sync, unlink};
use thalweg_engine_journal::journal::sidecar::{ACCEPT_LOSS_NAME, Expected, HeldId, Tombstone};
use thalweg_engine_journal::journal::spill::SpillFileId;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;

use super::checkpoints::running_shards;
use super::directory::REFUSED_SUFFIX;
use super::inventory::Partition;
use super::takeover::{KAFKAS_CHECKPOINTS, STALE_SUFFIX};

pub(super) struct StaleFiles(Vec<PathBuf>);

impl StaleFiles {
    /// Those among the entries of the log directory `dir`.
    pub fn among(dir: &Path, entries: &[DirEntry]) -> StaleFiles {
        let mut names: Vec<String> =
            running_shards(entries).into_iter().map(checkpoint::running_name).collect();
        let others = entries.iter().filter(|entry| !entry.is_dir);
        let is_stale = |name: &str| {
            name == CLEAN_MARK
                || name == ACCEPT_LOSS_NAME
                || Expected::parse(name).is_some()
                || Tombstone::parse(name).is_some()
                || ([checkpoint::BASE_NAME, HeldId::PREFIX].iter().any(|it| name.starts_with(it))
                    && name.ends_with(".tmp"))
                || (name.starts_with(SpillFileId::PREFIX)
                    && !name.ends_with(REFUSED_SUFFIX)
                    && !name.ends_with(STALE_SUFFIX))
                || KAFKAS_CHECKPOINTS.contains(&name)
        };
        names.extend(others.map(|entry| entry.name.clone()).filter(|name| is_stale(name)));
        StaleFiles(names.iter().map(|name| dir.join(name)).collect())
    }

    pub fn add(&mut self, path: PathBuf) {
        self.0.push(path);
    }

    /// Keeps a file that this recovery has written under the name of a stale one.
    pub fn keep(&mut self, path: &Path) {
        self.0.retain(|stale| stale != path);
    }

    /// Adds a partition's stray producer snapshots, like Kafka's `removeStraySnapshots`. A snapshot is needed
    /// at the base of each segment, and at the log end of the last clean shutdown. Those in the `remote` part
    /// stay too, because a missing segment that is put back is not served without its snapshot.
    pub fn add_stray_snapshots(&mut self, partition: &Partition, remote: Option<RangeInclusive<Offset>>) {
        let Partition { path, files, on_disk, .. } = partition;
        let snapshot = |file: &DirEntry| SegmentFileKind::ProducerSnapshot.live_base(&file.name);
        let mut offsets: Vec<Offset> = files.iter().filter_map(snapshot).collect();
        offsets.sort_unstable();
        offsets.pop();
        offsets.retain(|offset| on_disk.binary_search_by_key(offset, |segment| segment.base()).is_err());
        offsets.retain(|offset| !remote.as_ref().is_some_and(|remote| remote.contains(offset)));

        self.0.extend(offsets.into_iter().map(|offset| FileKind::Snapshot.path_at(path, offset)));
    }

    /// The new base checkpoint must be durable. The caller syncs the log directory.
    pub async fn delete(self, io: &Io) -> Result<(), IoFailure> {
        for path in self.0 {
            unlink(io, &path).await?;
            // No checkpoint has an offline partition, so an arrival file that a power loss brings back would apply again.
            if let Some(directory) = path.parent().filter(|_| path.ends_with(ARRIVAL_NAME)) {
                sync(io, directory).await?;
            }
        }
        Ok(())
    }
}
