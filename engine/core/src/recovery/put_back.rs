//! Sets aside the segments that an operator has put back below a log's local start, if they would falsify its remote part.
//!
//! The remote records in a gap after such a segment would count as its own: reads would skip them, retention would delete
//! them, and an upload would hide them. And without the producer snapshot at the first segment, an abort marker could not be
//! matched with a transaction that began in the remote part.

use thalweg_engine_format::format::names::{SegmentFile, SegmentFileKind};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::sync;

use super::checkpoints::Stored;
use super::directory::{Directory, live};
use super::inventory::Partition;

/// Renames the files of those segments to `*.torn`, and removes them from `partition`.
pub(super) async fn set_aside_put_back(dir: &Directory, partition: &mut Partition) -> Result<(), IoFailure> {
    // After Kafka has run, the checkpoint does not tell which segments were put back.
    let Some(stored) = dir.past.stored(partition).filter(|_| !dir.past.has_kafka_run) else { return Ok(()) };
    let count = count_unfit(&dir.io, partition, &stored).await;
    if count == 0 {
        return Ok(());
    }
    let aside: Vec<Offset> = partition.on_disk.drain(..count).map(|segment| segment.base()).collect();
    tracing::warn!(
        event = "segments_not_restored",
        "The segments below offset {} that were put back into {} are not served, because they leave a gap or the first lacks \
             its .snapshot file. That would hide records or aborted transactions in remote storage. Put back all files of all \
             segments up to that offset",
        partition.on_disk[0].base(),
        partition.path.display()
    );
    let is_aside =
        |entry: &mut DirEntry| live(entry).is_some_and(|file| aside.binary_search(&file.base()).is_ok());
    let mut files: Vec<DirEntry> = partition.files.extract_if(.., is_aside).collect();
    // The segments go last, so that the next start completes this after a crash.
    files.sort_by_key(|entry| live(entry).map(|file| file.kind == SegmentFileKind::Log));
    for entry in files {
        dir.keep_as_torn(&partition.path.join(entry.name)).await?;
    }
    sync(&dir.io, &partition.path).await
}

/// How many of the first segments must not be served. At least one segment remains.
async fn count_unfit(io: &Io, partition: &Partition, stored: &Stored) -> usize {
    let on_disk = &partition.on_disk;
    let has_restored =
        on_disk.first().is_some_and(|first| first.base() < Offset::new(stored.identity.first_file));
    let Some(remote_start) = stored.remote_start().filter(|_| has_restored) else { return 0 };
    let mut count = on_disk.partition_point(|segment| segment.base() < stored.start());
    // Without a later segment the directory is an older copy, which is a log of its own.
    if count == on_disk.len() {
        return 0;
    }
    let (segments, files) = (partition.segments(io), || partition.files.iter().filter_map(live));
    let mut has_transactions =
        !stored.open.is_empty() || files().any(|file| file.kind == SegmentFileKind::TransactionIndex);
    for (index, segment) in on_disk[..count].iter().enumerate().rev() {
        // A file that cannot be read counts as a gap.
        let extent = segments.extent(segment).await.ok();
        let Some(extent) = extent.filter(|extent| extent.end == on_disk[index + 1].base()) else {
            break;
        };
        if segment.base() <= Offset::new(remote_start) {
            return 0;
        }
        has_transactions |= extent.has_transactions;
        let snapshot = SegmentFile::live(segment.base_offset, SegmentFileKind::ProducerSnapshot);
        if !has_transactions || files().any(|file| file == snapshot) {
            count = index;
        }
    }
    count
}
