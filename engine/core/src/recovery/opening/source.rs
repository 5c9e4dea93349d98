//! Chooses the source of a log's state, by how far its checkpoint is trusted and how its directory fits.

use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;

use super::Opening;
use crate::canary::Canary;
use crate::recovery::checkpoints::Stored;
use crate::recovery::comparison::{Fit, Trust};
use crate::recovery::inventory::Partition;
use crate::recovery::reconciliation::Plan;

impl Opening<'_> {
    /// Fills the seed with the local part of the log.
    pub(super) async fn load(&mut self) -> Result<(), IoFailure> {
        let (on_disk, fit) =
            (&self.partition.on_disk, self.plan.comparison.as_ref().map(|comparison| comparison.fit));
        let is_anchored = self.plan.comparison.as_ref().is_some_and(|comparison| comparison.is_anchored);
        let stored = self
            .plan
            .stored
            .as_ref()
            .filter(|_| is_anchored)
            .map(|stored| with_restored(stored, self.partition));
        if let Some(stored) = &stored {
            self.notes.last_batch.note(stored.synced.base(), stored.identity.anchor);
        }
        // Before the first record is synced, only a clean shutdown and Kafka write this file.
        let is_older = self.partition.files.iter().any(|file| file.name == epoch_checkpoint::FILE_NAME);
        let synced = stored.as_ref().map_or(LogPosition::start_of(Offset::ZERO), |stored| stored.synced);
        let is_foreign = !on_disk.iter().any(|segment| segment.base() == synced.base())
            || synced.end() == Offset::ZERO && (is_older || self.plan.trust == Trust::Clean);
        match (self.plan.trust, fit, stored) {
            (Trust::Outdated, None | Some(Fit::Exact | Fit::Detached), stored) => {
                self.load_outdated(stored.as_ref()).await?;
                let open = stored.map(|stored| stored.synced.base());
                self.notes.repairs.note_doubtful_indexes(&self.seed, open, &self.notes.findings);
                self.notes.is_unexplained = true;
            }
            (_, Some(Fit::Ahead), _) if is_foreign => self.adopt_partition().await?,
            (Trust::Clean, Some(Fit::Exact | Fit::Ahead), Some(stored)) => self.load_clean(&stored).await?,
            // Neither the segments nor the journal continue the checkpoint. After a clean shutdown no power loss explains
            // that, so the checkpoint is a restored one.
            (_, Some(Fit::Exact), Some(_))
                if self.dir.past.last_use.has_clean_mark
                    && self.plan.journal_start > Some(synced.end())
                    && on_disk.first().is_some_and(|first| first.base() > synced.base()) =>
            {
                self.adopt_partition().await?
            }
            (_, Some(Fit::Exact), Some(stored)) => {
                self.load_unclean(&after_deletions(stored, on_disk, self.plan)).await?
            }
            (_, Some(Fit::Ahead), stored) => {
                let stored = stored.unwrap_or_else(|| Stored::empty(self.partition.id, String::new()));
                self.load_unclean(&stored).await?;
            }
            // The partition was created after the last checkpoint, so the journal has all of it and its
            // segments are not synced.
            (Trust::Unclean, Some(Fit::Exact), None)
                if self.plan.journal_start == Some(Offset::ZERO)
                    || on_disk.first().is_none_or(|first| first.base() == Offset::ZERO) =>
            {
                let empty = Stored::empty(self.partition.id, String::new());
                if self.outlasts_journal(&empty) {
                    self.load_unclean(&empty).await?;
                }
                self.notes.is_unexplained = true
            }
            (Trust::Unclean, None, _)
                if !is_foreign
                    && self.dir.past.may_have_holes()
                    && !self.dir.past.was_incomplete(self.partition.id) =>
            {
                self.notes.is_unexplained = true
            }
            (_, Some(Fit::Behind | Fit::Truncated { .. }), _) => {
                self.adopt_partition().await?;
                self.note_lost_tail().await?;
            }
            _ => self.adopt_partition().await?,
        }
        Ok(())
    }

    /// Adoption assumes that Kafka has written the whole log, so that a gap between its segments may be harmless. If the log has only
    /// lost its tail, the checkpoint still knows which part is Thalweg's.
    async fn note_lost_tail(&mut self) -> Result<(), IoFailure> {
        let is_longer =
            |stored: &&Stored| stored.first_dirty_offset == 0 && stored.synced.end() >= self.seed.end();
        if let Some(stored) = self.plan.stored.as_ref().filter(is_longer)
            && !self.dir.past.has_kafka_run
            && !self.is_kafkas_since_shutdown().await?
        {
            self.notes.findings.note_lost_tail(stored);
        }
        Ok(())
    }
}

/// Lowers the checkpoint's log start offset to include segments that an operator has restored. An empty segment restores no
/// record, and would expose the deleted ones at the start of the next.
fn with_restored(stored: &Stored, partition: &Partition) -> Stored {
    let mut stored = stored.clone();
    let first = partition.on_disk.iter().find(|segment| segment.bytes > 0);
    let restored = first.filter(|first| first.base() < Offset::new(stored.identity.first_file));
    if let Some(first) = restored.filter(|_| !Canary::RestoredSegmentsDeleted.is_active()) {
        tracing::warn!(
            event = "segments_restored",
            "Partition {} has segments below its log start offset {}. Serving them, from offset {}. Retention applies to them again",
            partition.name,
            stored.log_start,
            first.base()
        );
        stored.checkpoint.log_start = first.base_offset;
        // The checksum does not cover the restored segments' transactions.
        stored.identity.aborted_checksum = None;
    }
    stored
}

/// Advances the checkpoint past its segment, if that has been deleted.
fn after_deletions(mut stored: Stored, on_disk: &[SegmentSeed], plan: &Plan) -> Stored {
    if let Some(first) = plan.start_after_deletions(&stored, on_disk) {
        let checkpoint = &mut stored.checkpoint;
        checkpoint.synced = LogPosition::start_of(first);
        // The deleted segments may have ended these transactions, or held later batches of these producers.
        checkpoint.open.clear();
        checkpoint.producers.clear();
        stored.identity.aborted_checksum = None;
    }
    stored
}
