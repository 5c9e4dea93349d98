//! Recovers from a crash during compaction: completes a segment swap that has passed its commit point, and
//! rolls back any other. This also works for Kafka's directories, whose cleaner uses the same file names.

use std::path::Path;

use thalweg_engine_format::format::names::{FileKind, FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{rename, sync, unlink};
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::directory::{list, live};

/// Completes or rolls back a partition's segment swaps, and lists its files again.
pub(super) async fn settle_replacements(
    io: &Io,
    path: &Path,
    files: Vec<DirEntry>,
) -> Result<Vec<DirEntry>, IoFailure> {
    super::links::remove_unfinished_copies(io, path, &files).await;
    let staged: Vec<(SegmentFile, u64)> = files
        .iter()
        .filter_map(|file| Some((SegmentFile::parse(&file.name)?, file.len)))
        .filter(|(file, _)| file.stage != FileStage::Live)
        .collect();
    if staged.is_empty() {
        return Ok(files);
    }
    let of = |stage| staged.iter().filter(move |(file, _)| file.stage == stage);
    // A `.cleaned` file shows that its swap had not reached the commit point.
    let undecided = of(FileStage::Cleaned).map(|(file, _)| file.base()).min().unwrap_or(Offset::MAX);
    for (file, bytes) in of(FileStage::Swap).filter(|(file, _)| file.kind == SegmentFileKind::Log) {
        if file.base() < undecided {
            finish_replacement(io, path, &files, file.base(), *bytes).await?;
        }
    }
    for (file, _) in of(FileStage::Cleaned).chain(of(FileStage::Swap)).chain(of(FileStage::Deleted)) {
        unlink(io, &path.join(file.file_name())).await?;
    }
    sync(io, path).await?;
    list(io, path)
}

/// Completes a swap in the same order as `log::replace_segments`, so that a crash here is recoverable in
/// the same way.
async fn finish_replacement(
    io: &Io,
    path: &Path,
    files: &[DirEntry],
    base_offset: Offset,
    bytes: u64,
) -> Result<(), IoFailure> {
    let swap = |kind| SegmentFile { base_offset: base_offset.get(), kind, stage: FileStage::Swap };
    let log = path.join(swap(SegmentFileKind::Log).file_name());
    let Some(end) = end_of_replacement(io, &log, base_offset, bytes).await? else {
        tracing::error!(
            event = "compacted_segment_damaged",
            "Discarding damaged compacted segment {}. The original segments are kept",
            log.display()
        );
        return thalweg_engine_io::torn::keep(io, &log).await.map(drop);
    };
    tracing::info!(
        "Completing an interrupted compaction in {}: replacing segments {base_offset} to {end}",
        path.display()
    );
    for file in files.iter().filter_map(live) {
        if base_offset < file.base() && file.base() < end {
            unlink(io, &path.join(file.file_name())).await?;
        }
    }
    for kind in [SegmentFileKind::OffsetIndex, SegmentFileKind::TimeIndex] {
        let is_there = files.iter().any(|file| SegmentFile::parse(&file.name) == Some(swap(kind)));
        let live = path.join(SegmentFile::live(base_offset.get(), kind).file_name());
        if is_there {
            rename(io, &path.join(swap(kind).file_name()), &live).await?;
        }
    }
    sync(io, path).await?;
    rename(io, &log, &FileKind::Log.path_at(path, base_offset)).await
}

/// The offset after the last batch of a compacted segment. None if the segment is incomplete or corrupt.
async fn end_of_replacement(
    io: &Io,
    log: &Path,
    base_offset: Offset,
    bytes: u64,
) -> Result<Option<Offset>, IoFailure> {
    let mut scanned = LogSeed { end_offset: base_offset.get(), ..LogSeed::default() };
    let mut scan = SegmentScan::open_at(io, log, bytes).await?;
    scan.run(&mut scanned).await?;
    Ok((scan.position == bytes).then_some(scanned.end()))
}
