//! Recovers a log from its segments only: one written by Kafka, or by Thalweg when a checkpoint is lost.
//!
//! Batches are accepted while their CRCs match and their offsets increase. What follows the last valid batch
//! is preallocated zeros or a torn write: it is truncated, and saved beside the segment as `*.torn`. If it
//! can be neither, the partition is taken offline and its files stay unchanged ([`TrailingBytes`]).

use std::path::Path;

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::offset_checkpoint;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{LogPosition, Producers};
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::{OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, sync};
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::checkpoints::Stored;
use super::directory::Directory;

/// What may explain the bytes after the last valid batch of a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TrailingBytes {
    /// Data that a journal has too, and that is about to be replayed.
    Journaled,
    /// As `Journaled`, for a log whose segments may be ahead of the journal. That part is not compacted, so
    /// an offset gap means a power loss.
    Leading,
    /// A torn write of Thalweg's, from a crash.
    Torn,
    /// A torn write of Kafka's, which may have crashed.
    Kafkas,
    /// Nothing, because Kafka shut down cleanly.
    Nothing,
}

impl Directory {
    /// Recovers a partition that has no Thalweg checkpoint, by scanning its last segment. If Kafka's
    /// clean shutdown file rules out `trailing` bytes, its indexes and final snapshot are trusted. Otherwise the
    /// segments are synced.
    pub(super) async fn adopt(
        &self,
        seed: &mut LogSeed,
        on_disk: &[SegmentSeed],
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        let marked = trailing == TrailingBytes::Nothing;
        self.derived.note_adopted(seed, marked);
        let stored_start = self.kafkas_log_start(seed).await?;
        seed.log_start = stored_start.unwrap_or(0).max(on_disk.first().map_or(0, |first| first.base_offset));
        let Some(last) = on_disk.last() else {
            (seed.active_base, seed.end_offset) = (seed.log_start, seed.log_start);
            return Ok(());
        };
        seed.epochs = self.stored_epochs(&seed.directory).await?;
        let cleaned = self
            .stored_offset(seed, CLEANER_FILE_NAME, "Compaction restarts from the beginning of each log")
            .await?;
        seed.cleaned = cleaned.unwrap_or(0).min(last.base_offset);
        self.take_kafkas_high_watermark(seed).await?;
        self.load_producers(seed, last.base_offset).await?;
        let start = LogPosition::start_of(last.base_offset);
        let stored_epochs = seed.epochs.clone();
        // The scan adds the last segment's epochs again.
        seed.epochs.truncate_from_end(start.offset);
        self.scan_from(seed, on_disk, start, trailing).await?;
        if !marked {
            self.sync_scanned(seed).await?;
        } else {
            seed.indexed = true;
            let (end, _) = self.snapshot(&seed.directory, seed.end_offset).await?.unwrap_or_default();
            if !end.is_empty() {
                seed.producers = end;
            }
            if stored_epochs.latest() >= seed.epochs.latest() {
                // Prefer the file unless it is older than the last segment, because compaction may have
                // removed an epoch's first batches.
                seed.epochs = stored_epochs;
            }
        }
        // The epochs of Kafka's batches have not been checked against the cache.
        seed.epochs = std::mem::take(&mut seed.epochs).with_exact_from(seed.end_offset);
        Ok(())
    }

    /// The log start offset that Kafka stored.
    pub(super) async fn kafkas_log_start(&self, seed: &LogSeed) -> Result<Option<i64>, IoFailure> {
        self.stored_offset(seed, LOG_START_FILE_NAME, "Each log starts at its first segment").await
    }

    /// Loads the high watermark that Kafka stored, up to which consumers see the log in a cluster. Opening
    /// the log clamps it to the log's start and end.
    pub(super) async fn take_kafkas_high_watermark(&self, seed: &mut LogSeed) -> Result<(), IoFailure> {
        let without = "High watermarks start at the log start offset";
        seed.told =
            self.stored_offset(seed, HIGH_WATERMARK_FILE_NAME, without).await?.or(seed.high_watermark());
        Ok(())
    }

    /// Whether Kafka has served the partition since Thalweg's clean shutdown and rolled its log. Thalweg's
    /// last segment may then be compacted, merged or deleted, so its checkpoint does not apply. Kafka's
    /// recovery point has to confirm this.
    pub(super) async fn has_kafka_rolled(
        &self,
        seed: &LogSeed,
        stored: &PartitionCheckpoint,
        on_disk: &[SegmentSeed],
    ) -> Result<bool, IoFailure> {
        let is_within_log = |segment: &SegmentSeed| {
            (stored.synced.segment + 1..stored.synced.offset).contains(&segment.base_offset)
        };
        if on_disk.last().is_none_or(|last| last.base_offset <= stored.synced.segment)
            || on_disk.iter().any(is_within_log)
        {
            return Ok(false);
        }
        Ok(self.recovery_point(seed).await?.is_some_and(|flushed| flushed >= stored.synced.offset))
    }

    /// Kafka's recovery point: the offset up to which its checkpoint records the log as synced.
    pub(super) async fn recovery_point(&self, seed: &LogSeed) -> Result<Option<i64>, IoFailure> {
        self.stored_offset(seed, RECOVERY_POINT_FILE_NAME, "Using Thalweg's own checkpoint instead").await
    }

    /// Recovers a partition whose checkpoint is corrupt. It starts from an older checkpoint, if there is one.
    /// If that one's segments have been deleted or compacted since, it scans all segments.
    pub(super) async fn walk(
        &self,
        fresh: LogSeed,
        stored: Option<&Stored>,
        on_disk: &[SegmentSeed],
    ) -> Result<LogSeed, IoFailure> {
        let mut seed = fresh.clone();
        if let Some(stored) = stored {
            self.seed_from(&mut seed, stored, on_disk);
            if seed.corruption.is_none() {
                self.scan_from(&mut seed, on_disk, stored.synced, TrailingBytes::Journaled).await?;
            }
        }
        let (Some(first), Some(last)) = (on_disk.first(), on_disk.last()) else { return Ok(seed) };
        if stored.is_some() && seed.corruption.is_none() && seed.active_base >= last.base_offset {
            self.sync_scanned(&seed).await?;
            return Ok(seed);
        }
        let log_start = stored.map_or(0, |stored| stored.log_start).max(first.base_offset);
        let mut whole = LogSeed { log_start, ..fresh };
        if self.has_remote_mark {
            // Only this snapshot has the producers and the open transactions of a remote part.
            self.load_producers(&mut whole, first.base_offset).await?;
            whole.producers.truncate_to(first.base_offset);
        }
        let start = LogPosition::start_of(first.base_offset);
        self.scan_from(&mut whole, on_disk, start, TrailingBytes::Journaled).await?;
        if stored.is_none() || seed.corruption.is_some() || whole.end_offset > seed.end_offset {
            seed = whole;
        }
        self.sync_scanned(&seed).await?;
        Ok(seed)
    }

    /// Scans the segments from position `from`, and adds all valid batches to `seed`.
    pub(super) async fn scan_from(
        &self,
        seed: &mut LogSeed,
        on_disk: &[SegmentSeed],
        from: LogPosition,
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        seed.segments =
            on_disk.iter().copied().filter(|segment| segment.base_offset < from.segment).collect();
        seed.end_offset = from.offset;
        seed.active_base = from.segment;
        seed.transactions.truncate_to(from.offset);
        let is_kafkas = matches!(trailing, TrailingBytes::Kafkas | TrailingBytes::Nothing);
        let mut is_closed = false;
        for segment in on_disk.iter().filter(|segment| segment.base_offset >= from.segment) {
            if segment.base_offset < seed.end_offset && segment.base_offset != from.segment {
                if is_kafkas {
                    // Skip a segment that was restored externally, after its offsets were merged into the previous one.
                    continue;
                }
                // An interrupted recovery has replayed the journals into the previous segment, and this one
                // is a leftover from before. The journal replay continues where that recovery stopped.
                break;
            }
            if segment.base_offset > seed.end_offset && segment.base_offset != from.segment {
                if !is_closed || trailing == TrailingBytes::Leading {
                    break;
                }
                // The gap comes from compaction or an unfinished deletion. Reset the producer state: a
                // producer's last batch may be in the gap, and an unknown producer may continue with any
                // sequence.
                seed.end_offset = segment.base_offset;
                seed.producers = Producers::default();
            }
            let mut scan = SegmentScan::open(&self.io, &seed.directory, segment).await?;
            scan.position = if segment.base_offset == from.segment { from.position } else { 0 };
            scan.is_gapless = trailing == TrailingBytes::Leading;
            scan.run(seed).await?;
            while is_kafkas && scan.skip_damaged(seed, trailing == TrailingBytes::Nothing).await? {
                scan.run(seed).await?;
            }
            self.anchors.borrow_mut().extend(seed.id.zip(scan.last.map(|last| (segment.base_offset, last))));
            let is_explained = scan.position == segment.bytes || scan.rest_is_zero().await?;
            let is_last = on_disk.last() == Some(segment);
            if is_kafkas && !is_explained && !is_last {
                tracing::error!(
                    event = "segment_corrupt",
                    "{}. The later segments remain readable",
                    unexplained(seed, segment, scan.position)
                );
                scan.position = segment.bytes;
            }
            seed.segments.push(SegmentSeed { base_offset: segment.base_offset, bytes: scan.position });
            seed.active_base = segment.base_offset;
            is_closed = is_kafkas
                || scan.position == segment.bytes && is_trimmed(&self.io, &seed.directory, segment).await?;
            if is_explained || is_kafkas && !is_last {
                continue;
            }
            match trailing {
                TrailingBytes::Journaled | TrailingBytes::Leading => (),
                TrailingBytes::Torn => scan.save_torn(&self.io).await?,
                TrailingBytes::Kafkas if !scan.is_of_later_format().await? => {
                    scan.save_torn(&self.io).await?
                }
                TrailingBytes::Kafkas | TrailingBytes::Nothing => {
                    seed.corruption = Some(unexplained(seed, segment, scan.position));
                }
            }
            break;
        }
        Ok(())
    }

    /// Syncs the scanned segments. After a process crash their data may be only in the page cache, and from
    /// now on no journal has it.
    pub(super) async fn sync_scanned(&self, seed: &LogSeed) -> Result<(), IoFailure> {
        self.sync_scanned_from(seed, i64::MIN).await
    }

    /// As `sync_scanned`, for the segments from `base_offset` on.
    pub(super) async fn sync_scanned_from(&self, seed: &LogSeed, base_offset: i64) -> Result<(), IoFailure> {
        for segment in seed.segments.iter().filter(|segment| segment.base_offset >= base_offset) {
            let path = FileKind::Log.path(&seed.directory, segment.base_offset);
            let file = self.io.open(&path, OpenMode::Direct).await.context("open", &path)?;
            file.sync().await.context("sync", &path)?;
        }
        sync(&self.io, &seed.directory).await
    }

    /// The log's offset in one of Kafka's offset checkpoint files.
    async fn stored_offset(
        &self,
        seed: &LogSeed,
        file_name: &'static str,
        without: &str,
    ) -> Result<Option<i64>, IoFailure> {
        self.load_offsets(file_name, without).await?;
        let files = self.kafkas_offsets.borrow();
        let name = seed.name.as_ref().filter(|name| !self.ignored_kafka_offsets.contains(name));
        Ok(name.and_then(|name| files.get(file_name)?.get(name).copied()))
    }

    /// Reads an offset checkpoint file into `kafkas_offsets`, once. `without` is the consequence to log if it is corrupt.
    pub(super) async fn load_offsets(&self, file_name: &'static str, without: &str) -> Result<(), IoFailure> {
        if !self.kafkas_offsets.borrow().contains_key(file_name) {
            let path = self.path.join(file_name);
            let decoded = read_file(&self.io, &path).await?.map(|bytes| offset_checkpoint::decode(&bytes));
            let decoded = decoded.transpose().inspect_err(|fault| {
                tracing::warn!("Failed to read {}: {fault}. {without}", path.display());
            });
            let entries = decoded.ok().flatten().into_iter().flatten();
            let by_name = entries.map(PartitionOffset::into_pair);
            self.kafkas_offsets.borrow_mut().insert(file_name, by_name.collect());
        }
        Ok(())
    }
}

/// Whether a segment was trimmed, which happens once it is complete. An untrimmed segment is a whole
/// number of pages. One that compaction has emptied has an empty time index.
pub(super) async fn is_trimmed(io: &Io, directory: &Path, segment: &SegmentSeed) -> Result<bool, IoFailure> {
    if segment.bytes > 0 {
        return Ok(!segment.bytes.is_multiple_of(PAGE_BYTES as u64));
    }
    let times = FileKind::TimeIndex.path(directory, segment.base_offset);
    Ok(read_file(io, &times).await?.is_some_and(|times| times.is_empty()))
}

/// The error for trailing bytes that are neither a known record format nor explained by a crash.
fn unexplained(seed: &LogSeed, segment: &SegmentSeed, position: u64) -> Corruption {
    let path = FileKind::Log.path(&seed.directory, segment.base_offset);
    let what = format!(
        "the remaining {} bytes are not a batch of a known record format, and were not left by a crash. To \
         discard them, truncate the file (truncate -s {position})",
        segment.bytes - position
    );
    corruption(&path, position, seed.end_offset, what)
}

/// Builds a [`Corruption`].
pub(super) fn corruption(path: &Path, position: u64, offset: i64, what: String) -> Corruption {
    Corruption { path: path.to_path_buf(), position, offset, what }
}
