//! Recovers a log from its segments only: one written by Kafka, or by Thalweg when a checkpoint is lost.
//!
//! Batches are accepted while their CRCs match and their offsets increase. What follows the last valid batch
//! is preallocated zeros or a torn write: it is truncated, and saved beside the segment as `*.torn`. If it
//! can be neither, the partition is taken offline and its files stay unchanged ([`Remains`]).

use std::path::Path;

use super::checkpoints::Stored;
use super::directory::Directory;
use crate::checkpoint::PartitionCheckpoint;
use crate::error::{Corruption, IoFailure};
use crate::format::offset_checkpoint::{
    self, CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME,
};
use crate::id::TopicPartition;
use crate::io::{OpenMode, PAGE_BYTES};
use crate::log::{FileKind, LogPosition, LogSeed, Producers, SegmentScan, SegmentSeed};
use crate::small_file::read_file;

/// What may follow the last sound batch of a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remains {
    /// What a journal has as well, and which is about to be replayed.
    Journaled,
    /// The same of a log that leads. Compaction has not come as far, so there is no gap: one is what a power loss took.
    Leading,
    /// Of our own writes, which a crash cut off.
    Torn,
    /// Of Kafka's, which a crash may have cut off.
    Kafkas,
    /// Nothing: Kafka stopped cleanly.
    Nothing,
}

impl Directory {
    /// A partition without a checkpoint of ours. With Kafka's mark of a clean stop the sizes of its files are
    /// believed and only the end of the last one is looked for; without it the last segment is proven whole.
    pub(super) async fn adopt(
        &self,
        seed: &mut LogSeed,
        on_disk: &[SegmentSeed],
        marked: bool,
    ) -> Result<(), IoFailure> {
        self.derived.note_adopted(seed, marked);
        let stored_start =
            self.stored_offset(seed, LOG_START_FILE_NAME, "Each log starts at its first segment").await?;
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
        let open;
        (seed.producers, open) = self.stored_producers(&seed.directory, last.base_offset).await?;
        open.into_iter().for_each(|open| seed.transactions.begin(open.producer_id, open.first_offset));
        let start = LogPosition { segment: last.base_offset, position: 0, offset: last.base_offset };
        let stored_epochs = seed.epochs.clone();
        // The batches say it again.
        seed.epochs.trim_above(start.offset);
        let remains = if marked { Remains::Nothing } else { Remains::Kafkas };
        self.scan_on(seed, on_disk, start, remains).await?;
        if !marked {
            self.sync_found(seed).await?;
        } else {
            seed.indexed = true;
            let (end, _) = self.stored_producers(&seed.directory, seed.end_offset).await?;
            if !end.is_empty() {
                seed.producers = end;
            }
            if stored_epochs.latest() >= seed.epochs.latest() {
                // Compaction may have taken the batches with which an epoch began. But the file may be older than the last segment.
                seed.epochs = stored_epochs;
            }
        }
        // Nobody held Kafka's batches against the list.
        seed.epochs = std::mem::take(&mut seed.epochs).with_exact_from(seed.end_offset);
        Ok(())
    }

    /// In a cluster, consumers see a log that Kafka wrote up to the high watermark that Kafka stored. Opening the log keeps
    /// that between its start and its end.
    pub(super) async fn take_kafkas_high_watermark(&self, seed: &mut LogSeed) -> Result<(), IoFailure> {
        let without = "High watermarks start at the log start offset";
        seed.told = self.stored_offset(seed, HIGH_WATERMARK_FILE_NAME, without).await?.or(seed.told);
        Ok(())
    }

    /// Whether Kafka has served the partition since our clean stop and rolled its log. What was our last
    /// segment may then be compacted, merged or deleted, and our checkpoint says nothing of the log any more.
    /// Kafka's own checkpoint has to confirm it.
    pub(super) async fn kafka_rolled_on(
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

    /// The offset up to which Kafka's checkpoint says that the log is synced.
    pub(super) async fn recovery_point(&self, seed: &LogSeed) -> Result<Option<i64>, IoFailure> {
        self.stored_offset(seed, RECOVERY_POINT_FILE_NAME, "Using Thalweg's own checkpoint instead").await
    }

    /// A partition whose checkpoint is damaged. An older one, if there is any, says where to begin; but what
    /// it speaks of may have been deleted or compacted since, and then all there is gets walked through.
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
                self.scan_on(&mut seed, on_disk, stored.synced, Remains::Journaled).await?;
            }
        }
        let (Some(first), Some(last)) = (on_disk.first(), on_disk.last()) else { return Ok(seed) };
        if stored.is_some() && seed.corruption.is_none() && seed.active_base >= last.base_offset {
            self.sync_found(&seed).await?;
            return Ok(seed);
        }
        let log_start = stored.map_or(0, |stored| stored.log_start).max(first.base_offset);
        let mut whole = LogSeed { log_start, ..fresh };
        let start = LogPosition { segment: first.base_offset, position: 0, offset: first.base_offset };
        self.scan_on(&mut whole, on_disk, start, Remains::Journaled).await?;
        if stored.is_none() || seed.corruption.is_some() || whole.end_offset > seed.end_offset {
            seed = whole;
        }
        self.sync_found(&seed).await?;
        Ok(seed)
    }

    /// Takes everything from `from` on that the segments prove.
    pub(super) async fn scan_on(
        &self,
        seed: &mut LogSeed,
        on_disk: &[SegmentSeed],
        from: LogPosition,
        remains: Remains,
    ) -> Result<(), IoFailure> {
        seed.segments =
            on_disk.iter().copied().filter(|segment| segment.base_offset < from.segment).collect();
        seed.end_offset = from.offset;
        seed.active_base = from.segment;
        seed.transactions.cut(from.offset);
        let is_kafkas = matches!(remains, Remains::Kafkas | Remains::Nothing);
        let mut is_closed = false;
        for segment in on_disk.iter().filter(|segment| segment.base_offset >= from.segment) {
            if segment.base_offset < seed.end_offset && segment.base_offset != from.segment {
                if is_kafkas {
                    // Somebody has put it back, after the one before it had got its offsets.
                    continue;
                }
                // A start that was interrupted has given the one before it what the journals have, and this one is from before
                // that start. The journals go on where it stopped.
                break;
            }
            if segment.base_offset > seed.end_offset && segment.base_offset != from.segment {
                if !is_closed || remains == Remains::Leading {
                    break;
                }
                // Compaction took out what was last in the one before, or a deletion was not finished. What a
                // producer wrote last may be among it; one that is not known may go on with any sequence.
                seed.end_offset = segment.base_offset;
                seed.producers = Producers::default();
            }
            let start = if segment.base_offset == from.segment { from.position } else { 0 };
            let mut scan = SegmentScan::open(&self.io, seed, segment, start).await?;
            scan.is_gapless = remains == Remains::Leading;
            scan.run(seed).await?;
            while is_kafkas && scan.pass_damaged(seed, remains == Remains::Nothing).await? {
                scan.run(seed).await?;
            }
            self.anchors.borrow_mut().extend(seed.id.zip(scan.last.map(|last| (segment.base_offset, last))));
            let is_explained = scan.position == segment.bytes || scan.rest_is_blank().await?;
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
            is_closed =
                is_kafkas || scan.position == segment.bytes && self.is_of_true_size(seed, segment).await?;
            if is_explained || is_kafkas && !is_last {
                continue;
            }
            match remains {
                Remains::Journaled | Remains::Leading => (),
                Remains::Torn => scan.save_torn(&self.io).await?,
                Remains::Kafkas if !scan.is_of_later_format().await? => scan.save_torn(&self.io).await?,
                Remains::Kafkas | Remains::Nothing => {
                    seed.corruption = Some(unexplained(seed, segment, scan.position));
                }
            }
            break;
        }
        Ok(())
    }

    /// Whether a segment begins with a whole and sound batch.
    pub(super) async fn holds_a_batch(
        &self,
        directory: &Path,
        segment: &SegmentSeed,
    ) -> Result<bool, IoFailure> {
        let path = FileKind::Log.path(directory, segment.base_offset);
        let mut scan = SegmentScan::open_at(&self.io, &path, segment.bytes).await?;
        Ok(scan.next_batch(segment.base_offset).await?.is_some())
    }

    /// Whether a segment has nothing but zeros.
    pub(super) async fn is_blank(&self, directory: &Path, segment: &SegmentSeed) -> Result<bool, IoFailure> {
        let path = FileKind::Log.path(directory, segment.base_offset);
        SegmentScan::open_at(&self.io, &path, segment.bytes).await?.rest_is_blank().await
    }

    /// Whether a segment was cut to its size, which is done when it has all of its batches. Others have whole
    /// pages, and one that compaction left nothing of has an empty time index.
    async fn is_of_true_size(&self, seed: &LogSeed, segment: &SegmentSeed) -> Result<bool, IoFailure> {
        if segment.bytes > 0 {
            return Ok(!segment.bytes.is_multiple_of(PAGE_BYTES as u64));
        }
        let times = FileKind::TimeIndex.path(&seed.directory, segment.base_offset);
        Ok(read_file(&self.io, &times).await?.is_some_and(|times| times.is_empty()))
    }

    /// Makes what was found by looking through segments durable: a process that was killed may have left it
    /// to the kernel alone, and from now on no journal holds it.
    pub(super) async fn sync_found(&self, seed: &LogSeed) -> Result<(), IoFailure> {
        self.sync_found_from(seed, i64::MIN).await
    }

    /// The same of the segments from `base_offset` on.
    pub(super) async fn sync_found_from(&self, seed: &LogSeed, base_offset: i64) -> Result<(), IoFailure> {
        for segment in seed.segments.iter().filter(|segment| segment.base_offset >= base_offset) {
            let path = FileKind::Log.path(&seed.directory, segment.base_offset);
            let file = self.io.open(&path, OpenMode::Direct).await;
            let file = file.map_err(|error| IoFailure::new("open", &path, error))?;
            file.sync().await.map_err(|error| IoFailure::new("sync", &path, error))?;
        }
        self.sync_partition(&seed.directory).await
    }

    /// What one of Kafka's checkpoints of the directory says of the log. Each file is read once.
    async fn stored_offset(
        &self,
        seed: &LogSeed,
        file_name: &'static str,
        without: &str,
    ) -> Result<Option<i64>, IoFailure> {
        if !self.kafkas_offsets.borrow().contains_key(file_name) {
            let path = self.path.join(file_name);
            let decoded = read_file(&self.io, &path).await?.map(|bytes| offset_checkpoint::decode(&bytes));
            let decoded = decoded.transpose().inspect_err(|fault| {
                tracing::warn!("Failed to read {}: {fault}. {without}", path.display());
            });
            let entries = decoded.ok().flatten().into_iter().flatten();
            let by_name = entries.map(|PartitionOffset { topic, partition, offset }| {
                (TopicPartition { topic, partition }, offset)
            });
            self.kafkas_offsets.borrow_mut().insert(file_name, by_name.collect());
        }
        let files = self.kafkas_offsets.borrow();
        let name = seed.name.as_ref().filter(|name| !self.ignored_kafka_offsets.contains(name));
        Ok(name.and_then(|name| files.get(file_name)?.get(name).copied()))
    }
}

/// Bytes that no crash explains, nor a record format that is known.
fn unexplained(seed: &LogSeed, segment: &SegmentSeed, position: u64) -> Corruption {
    let path = FileKind::Log.path(&seed.directory, segment.base_offset);
    let what = format!(
        "the remaining {} bytes are not a batch of a known record format, and were not left by a crash. To \
         discard them, truncate the file (truncate -s {position})",
        segment.bytes - position
    );
    corruption(&path, position, seed.end_offset, what)
}

/// A corruption found while looking at a partition as a whole.
pub(super) fn corruption(path: &Path, position: u64, offset: i64, what: String) -> Corruption {
    Corruption { path: path.to_path_buf(), position, offset, what }
}
