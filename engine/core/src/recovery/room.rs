//! Frees disk space for recovery, which may have to flush everything in the journals to segments.

use std::io::ErrorKind;
use std::path::Path;

use thalweg_engine_format::format::names::{DirectoryStage, FileKind, PartitionDirectory, SegmentFileKind};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::bounds::{DISK_RESERVE_BYTES, INODES_LOW};
use thalweg_engine_journal::disk::{is_reserve_file, purge};
use thalweg_engine_journal::journal::JournalFileId;

use crate::bounds::RECOVERY_SPARE_INODES;

/// Deletes the reserve files. The directories of removed partitions are normally deleted gradually once the
/// broker runs. If the disk is too full for recovery, they are deleted now and removed from `entries`.
pub(super) async fn make_room(io: &Io, dir: &Path, entries: &mut Vec<DirEntry>) {
    for reserve_file in entries.iter().filter(|entry| is_reserve_file(&entry.name)) {
        let _ = io.unlink(dir.join(&reserve_file.name)).await;
    }
    let journals = entries.iter().filter(|entry| JournalFileId::parse(&entry.name).is_some());
    let needed = journals.map(|entry| entry.len).sum::<u64>() + DISK_RESERVE_BYTES;
    let is_short = || {
        io.driver().disk_space(dir).is_ok_and(|(free, total)| total > 0 && free < needed)
            || io.driver().free_inodes(dir).is_some_and(|free| free < INODES_LOW)
    };
    while is_short()
        && let Some(at) = entries.iter().position(is_removed_partition)
    {
        let path = dir.join(entries.swap_remove(at).name);
        tracing::warn!(
            "The disk is nearly full. Removing the deleted partition {} before recovery",
            path.display()
        );
        purge(io, &path).await;
    }
    free_inodes(io, dir, entries).await;
}

/// Deletes index files, which reads rebuild, until each partition can get a new segment. Without a start, nothing could be deleted.
async fn free_inodes(io: &Io, dir: &Path, entries: &[DirEntry]) {
    let Some(free) = io.driver().free_inodes(dir) else { return };
    let partitions =
        Vec::from_iter(entries.iter().filter(|entry| stage_of(entry) == Some(DirectoryStage::Live)));
    let missing = (partitions.len() as u64 + RECOVERY_SPARE_INODES).saturating_sub(free);
    let mut deleted = 0;
    for partition in partitions {
        if deleted >= missing {
            break;
        }
        let path = dir.join(&partition.name);
        let files = io.driver().list_dir(&path).unwrap_or_default();
        for base in files.iter().filter_map(|file| SegmentFileKind::OffsetIndex.live_base(&file.name)) {
            for kind in [FileKind::Index, FileKind::TimeIndex] {
                deleted += u64::from(io.unlink(kind.path_at(&path, base)).await.is_ok());
            }
            if deleted >= missing {
                break;
            }
        }
        // Some file systems reuse an inode only once its release is committed.
        let _ = io.sync_dir(&path).await;
    }
    if deleted > 0 {
        tracing::warn!(
            event = "inodes_low",
            "Log directory {} has only {free} free inodes. Deleted {deleted} index files, which are rebuilt on demand. \
             Lower the retention of topics with many segments, and raise their segment.bytes",
            dir.display()
        );
    }
}

/// What the operator can do about a recovery that has failed for lack of space.
pub(super) fn advice(io: &Io, failure: &IoFailure) -> &'static str {
    let dir = failure.path.parent().unwrap_or(&failure.path);
    let lacks_inodes = failure.action.starts_with("create")
        && io.driver().free_inodes(dir).is_some_and(|free| free < INODES_LOW);
    let has_space = io.driver().disk_space(dir).is_ok_and(|(free, _)| free >= DISK_RESERVE_BYTES);
    if failure.source.kind() == ErrorKind::QuotaExceeded {
        "Raise the quota of blocks or inodes"
    } else if lacks_inodes && has_space {
        "The file system has no free inodes (df -i). Enlarge it, or delete files outside this directory"
    } else {
        "Free some space on that disk without deleting files of this directory"
    }
}

fn is_removed_partition(entry: &DirEntry) -> bool {
    matches!(stage_of(entry), Some(DirectoryStage::Delete(_)))
}

fn stage_of(entry: &DirEntry) -> Option<DirectoryStage> {
    PartitionDirectory::parse(&entry.name).filter(|_| entry.is_dir).map(|parsed| parsed.stage)
}
