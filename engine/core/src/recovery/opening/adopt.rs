//! Recovers a log from its own files only: one written by Kafka, or by Thalweg when a checkpoint is lost. It also tells from Kafka's
//! offset checkpoints whether Kafka has written it.

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;

use super::Opening;
use crate::recovery::derived::{load_producers, read_epochs, read_snapshot};
use crate::recovery::kafkas_offsets::OffsetFile;
use crate::recovery::scan::{TrailingBytes, sync_scanned};

impl Opening<'_> {
    /// Recovers a partition from its own files only, as Kafka would.
    pub(super) async fn adopt_partition(&mut self) -> Result<(), IoFailure> {
        // The clean shutdown file does not cover a partition that was absent or empty at that shutdown.
        let was_present =
            self.dir.past.checkpoints.base.is_none() || self.recovery_point().await? > Some(Offset::ZERO);
        let is_kafkas = self.has_kafka_written().await?;
        if !is_kafkas {
            // Kafka's offset checkpoints, like the clean shutdown file, describe the log that had this name at the last
            // shutdown. They would hide this one's records.
            self.ignores_kafkas_offsets = true;
        }
        let last = self.partition.on_disk.last().map(|last| last.base());
        let is_journaled =
            self.plan.mismatch.is_none() && self.plan.journal_start.is_some_and(|start| Some(start) <= last);
        let trailing = if was_present && is_kafkas && self.dir.past.is_closed(self.partition) {
            TrailingBytes::Nothing
        } else if is_journaled && !self.dir.past.has_later_run() {
            // The replay writes a torn batch again. Kafka's rules would keep it as a corrupt one.
            TrailingBytes::Torn
        } else {
            TrailingBytes::Kafkas
        };
        self.adopt(trailing).await
    }

    /// Recovers a partition that has no Thalweg checkpoint, by scanning its last segment. If Kafka's
    /// clean shutdown file rules out `trailing` bytes, its indexes and final snapshot are trusted. Otherwise the
    /// segments are synced.
    pub(super) async fn adopt(&mut self, trailing: TrailingBytes) -> Result<(), IoFailure> {
        let on_disk = &self.partition.on_disk;
        let marked = trailing == TrailingBytes::Nothing;
        self.notes.findings.note_adopted(marked);
        let stored_start = self.kafkas_log_start().await?;
        self.seed.log_start = stored_start
            .unwrap_or(Offset::ZERO)
            .max(on_disk.first().map_or(Offset::ZERO, |first| first.base()))
            .get();
        let Some(last) = on_disk.last() else {
            (self.seed.active_base, self.seed.end_offset) = (self.seed.log_start, self.seed.log_start);
            return Ok(());
        };
        self.seed.epochs = read_epochs(&self.dir.io, &self.seed.directory).await?;
        let cleaned = self
            .stored_offset(CLEANER_FILE_NAME, "Compaction restarts from the beginning of each log")
            .await?;
        self.seed.first_dirty_offset = cleaned.unwrap_or(Offset::ZERO).min(last.base()).get();
        self.take_kafkas_high_watermark().await?;
        load_producers(&self.dir.io, &mut self.seed, last.base()).await?;
        let start = LogPosition::start_of(last.base());
        let stored_epochs = self.seed.epochs.clone();
        // The scan adds the last segment's epochs again.
        self.seed.epochs.truncate_from_end(start.offset);
        self.scan(on_disk, start, trailing).await?;
        if !marked {
            sync_scanned(&self.dir.io, &self.seed).await?;
        } else {
            self.seed.indexed = true;
            let (end, _) =
                read_snapshot(&self.dir.io, &self.seed.directory, self.seed.end()).await?.unwrap_or_default();
            if !end.is_empty() {
                self.seed.producers = end;
            }
            if stored_epochs.latest() >= self.seed.epochs.latest() {
                // Prefer the file unless it is older than the last segment, because compaction may have
                // removed an epoch's first batches.
                self.seed.epochs = stored_epochs;
            }
        }
        // An epoch whose records are lost would rank this log above complete ones.
        self.notes.listed_epoch = self.seed.epochs.latest();
        self.seed.epochs.truncate_from_end(self.seed.end_offset.saturating_add(1));
        // The epochs of Kafka's batches have not been checked against the cache.
        self.seed.epochs = std::mem::take(&mut self.seed.epochs).with_exact_from(self.seed.end_offset);
        Ok(())
    }

    /// The log start offset that Kafka stored.
    pub(super) async fn kafkas_log_start(&self) -> Result<Option<Offset>, IoFailure> {
        self.stored_offset(LOG_START_FILE_NAME, "Each log starts at its first segment").await
    }

    /// Loads the high watermark that Kafka stored, up to which consumers see the log in a cluster. Opening
    /// the log clamps it to the log's start and end.
    pub(super) async fn take_kafkas_high_watermark(&mut self) -> Result<(), IoFailure> {
        let without = "High watermarks start at the log start offset";
        self.seed.high_watermark = self
            .stored_offset(HIGH_WATERMARK_FILE_NAME, without)
            .await?
            .or(self.seed.high_watermark.map(Offset::new))
            .map(Offset::get);
        Ok(())
    }

    /// Whether Kafka has served the partition since Thalweg's clean shutdown and rolled its log. Thalweg's
    /// last segment may then be compacted, merged or deleted, so its checkpoint does not apply. Kafka's
    /// recovery point has to confirm this.
    pub(super) async fn has_kafka_rolled(&self, stored: &PartitionCheckpoint) -> Result<bool, IoFailure> {
        let on_disk = &self.partition.on_disk;
        let is_within_log =
            |segment: &SegmentSeed| (stored.synced.base() + 1..stored.synced.end()).contains(&segment.base());
        if on_disk.last().is_none_or(|last| last.base() <= stored.synced.base())
            || on_disk.iter().any(is_within_log)
        {
            return Ok(false);
        }
        Ok(self.recovery_point().await?.is_some_and(|flushed| flushed >= stored.synced.end()))
    }

    /// Whether Kafka, and not Thalweg's last clean shutdown, wrote this partition's entries in the offset checkpoints.
    pub(super) async fn has_kafka_written(&self) -> Result<bool, IoFailure> {
        let Some(own) =
            self.dir.past.synced_by_name.get(&self.partition.name).filter(|_| !self.dir.past.has_kafka_run)
        else {
            return Ok(true);
        };
        let has_rolled = |point| self.partition.on_disk.last().is_some_and(|last| last.base() == point);
        Ok(self.recovery_point().await?.is_some_and(|point| point != *own || has_rolled(point)))
    }

    /// Whether Kafka has written to a log that Thalweg had at its clean shutdown.
    pub(super) async fn is_kafkas_since_shutdown(&self) -> Result<bool, IoFailure> {
        let past = &self.dir.past;
        Ok(past.checkpoints.clean
            && past.synced_by_name.contains_key(&self.partition.name)
            && self.has_kafka_written().await?)
    }

    /// Kafka's recovery point: the offset up to which its checkpoint records the log as synced.
    pub(super) async fn recovery_point(&self) -> Result<Option<Offset>, IoFailure> {
        self.stored_offset(RECOVERY_POINT_FILE_NAME, "Using Thalweg's own checkpoint instead").await
    }

    /// The log's offset in one of Kafka's offset checkpoint files. `without` is the consequence to log if that is corrupt.
    async fn stored_offset(
        &self,
        name: &'static str,
        without: &'static str,
    ) -> Result<Option<Offset>, IoFailure> {
        let offsets = self.dir.kafkas_offsets.of(OffsetFile { name, without }).await?;
        Ok(offsets.get(&self.partition.name).copied().filter(|_| !self.ignores_kafkas_offsets))
    }
}
