//! Recovers the start of a log's remote part, and the leader epochs back to there.
//!
//! The rest of recovery sees only the local part: the log start offset of a checkpoint entry or a seed is the local start.
//!
//! Invariant: the log start is never raised to the disk's. Without a checkpoint it may come out too low, also for
//! a log that is not tiered. The caller knows the topic's settings, and raises it.

use thalweg_engine_format::state::EpochHistory;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_journal::remote_part::may_be_tiered;

use super::Opening;
use crate::recovery::comparison::Trust;
use crate::recovery::derived::read_epochs;

impl Opening<'_> {
    /// Adds the log's remote part to the seed, which has the local part. Returns its start, if there is one.
    pub(super) async fn recover_remote_part(&mut self, is_tiered: bool) -> Result<Option<Offset>, IoFailure> {
        let start = self.remote_start(is_tiered).await?.filter(|start| *start < self.seed.start());
        let Some(start) = start else {
            self.seed.epochs.take_remote_start();
            return Ok(None);
        };
        self.report_missing_segments();
        self.seed.epochs = self.epochs_from(start).await?.with_remote_start(Some(start.get()));
        // A segment whose deletion a crash has interrupted may be of another history than the remote part.
        if self.seed.start() == self.seed.active()
            || self.seed.segments.iter().any(|it| it.base() == self.seed.start())
        {
            self.seed.segments.retain(|segment| segment.base_offset >= self.seed.log_start);
        }
        Ok(Some(start))
    }

    /// The log start offset of both tiers, if anything suggests that it is below the local start.
    async fn remote_start(&self, is_tiered: bool) -> Result<Option<Offset>, IoFailure> {
        let stored = self.plan.stored.as_ref();
        let checkpointed = stored.and_then(|stored| stored.remote_start()).map(Offset::new);
        if self.seed.start() == Offset::ZERO || !may_be_tiered(&self.partition.name.topic) {
            return Ok(checkpointed);
        }
        // The first leader epoch starts at the log start, or at an earlier one.
        let first_of =
            |epochs: &EpochHistory| epochs.starts().first().map(|first| Offset::new(first.start_offset));
        if self.notes.findings.is_adopted() && (is_tiered || checkpointed.is_some()) {
            // Kafka lists every tiered log, but after a crash its list may be older than the log.
            return Ok(self.kafkas_log_start().await?.or(checkpointed).or(first_of(&self.seed.epochs)));
        }
        if checkpointed.is_none() && self.plan.trust == Trust::Outdated && self.dir.past.has_remote_mark {
            let first = first_of(&read_epochs(&self.dir.io, &self.partition.path).await?);
            return Ok(first.map(|first| first.max(stored.map_or(Offset::ZERO, |stored| stored.start()))));
        }
        // Missing segments may have been uploaded, and a higher log start would delete their copies too.
        let before_loss = self.plan.start_of_missing(&self.dir.past, &self.seed).filter(|_| is_tiered);
        Ok(checkpointed.or(before_loss))
    }

    /// The seed's leader epochs, extended back to offset `start` if they come from the local batches alone.
    async fn epochs_from(&self, start: Offset) -> Result<EpochHistory, IoFailure> {
        let first = self
            .seed
            .epochs
            .starts()
            .first()
            .map_or(self.seed.start(), |first| Offset::new(first.start_offset));
        if first < self.seed.start() {
            return Ok(self.seed.epochs.clone());
        }
        let listed = read_epochs(&self.dir.io, &self.seed.directory).await?;
        let is_trusted = self.plan.trust != Trust::Outdated || listed.starts().is_empty();
        let stored = self.plan.stored.as_ref().filter(|stored| is_trusted && stored.remote_start().is_some());
        let earlier = stored.map_or(&listed, |stored| &stored.epochs).starts().iter();
        let earlier = earlier.filter(|earlier| Offset::new(earlier.start_offset) < self.seed.start());
        let mut epochs = EpochHistory::from_starts(earlier.chain(self.seed.epochs.starts()).copied());
        epochs.truncate_from_start(start.get());
        Ok(epochs.with_exact_from(self.seed.epochs.exact_from()))
    }

    fn report_missing_segments(&self) {
        if let Some(start) = self.plan.start_of_missing(&self.dir.past, &self.seed) {
            tracing::error!(
                event = "segments_missing",
                "The segments of {} from offset {} up to {} are missing in {}. Reads of these offsets fail unless they were \
                 uploaded. Stop the broker and put them back, with any .snapshot file that was removed too, or give them up with \
                 kafka-delete-records.sh",
                self.partition.name,
                start,
                self.seed.start(),
                self.partition.path.display()
            );
        }
    }
}
