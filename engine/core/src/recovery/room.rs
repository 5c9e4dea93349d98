//! Frees disk space for recovery, which may have to flush everything in the journals to segments.

use std::path::Path;

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::bounds::DISK_RESERVE_BYTES;
use thalweg_engine_journal::disk::{is_reserve_file, purge};
use thalweg_engine_journal::journal::JournalFileId;

/// Deletes the reserve files. The directories of removed partitions are normally deleted gradually once the
/// broker runs. If the disk is too full for recovery, they are deleted now and removed from `entries`.
pub(super) async fn make_room(io: &Io, dir: &Path, entries: &mut Vec<DirEntry>) {
    for reserve_file in entries.iter().filter(|entry| is_reserve_file(&entry.name)) {
        let _ = io.unlink(dir.join(&reserve_file.name)).await;
    }
    let journals = entries.iter().filter(|entry| JournalFileId::parse(&entry.name).is_some());
    let needed = journals.map(|entry| entry.len).sum::<u64>() + DISK_RESERVE_BYTES;
    let is_short = || io.driver().disk_space(dir).is_ok_and(|(free, _)| free < needed);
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
}

fn is_removed_partition(entry: &DirEntry) -> bool {
    let parsed = PartitionDirectory::parse(&entry.name).filter(|_| entry.is_dir);
    parsed.is_some_and(|parsed| matches!(parsed.stage, DirectoryStage::Delete(_)))
}
