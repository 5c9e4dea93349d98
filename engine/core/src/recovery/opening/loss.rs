//! Reports what an opened log lacks of the records that this broker has acknowledged. See [`Losses`](super::Losses).

use bytes::Bytes;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::small_file::{sync, write_file};
use thalweg_engine_journal::journal::sidecar::Trimmed;

use super::Opening;
use crate::recovery::checkpoints::Stored;
use crate::recovery::inventory::Partition;
use crate::recovery::loss::CONSEQUENCE;

impl Opening<'_> {
    /// Warns if the directory does not match its own checkpoint. Returns whether the partition is to be marked as rewound.
    pub(super) async fn report_mismatch(&self) -> Result<bool, IoFailure> {
        let Partition { id, name, path, .. } = self.partition;
        let (end, written) =
            (self.seed.end(), self.dir.past.checkpoints.partitions.get(id).map_or(0, |it| it.synced.offset));
        if let Some(fit) = self.plan.mismatch {
            if self.is_kafkas_since_shutdown().await? && end >= Offset::new(written) {
                return Ok(false);
            }
            tracing::warn!(
                event = "offsets_reused",
                "Partition {name}: {fit}. Serving {}, whose log end offset is {end}. This broker had synced up to {written}. \
                 {CONSEQUENCE}",
                path.display()
            );
        } else if self.dir.past.was_rewound(*id) {
            tracing::warn!(
                event = "offsets_reused",
                "Partition {name} may lack records that this broker has acknowledged. {CONSEQUENCE}"
            );
        } else if !self.dir.past.last_use.is_loss_accepted {
            return Ok(false);
        }
        Ok(true)
    }

    /// Warns if the first segments of a log without a remote part are missing. Marks a replica as trimmed if no
    /// checkpoint explains its start.
    pub(super) async fn report_trimmed(&self) -> Result<(), IoFailure> {
        let missing = self.plan.start_of_missing(&self.dir.past, &self.seed);
        if let Some(start) = missing
            && !(self.dir.past.checkpoints.clean && self.has_kafka_written().await?)
        {
            tracing::warn!(
                event = "log_start_raised",
                "The segments of {} from offset {start} up to {} are missing in {}, so its log starts after them. Other replicas \
                 delete those records too once this one leads. If that is not intended, stop the broker, and put the segments back or \
                 copy the replica again",
                self.partition.name,
                self.seed.start(),
                self.partition.path.display()
            );
        }
        let is_replica = |stored: &Stored| stored.high_watermark.is_some();
        let is_unexplained = match &self.plan.stored {
            Some(stored) => {
                is_replica(stored)
                    && Offset::new(stored.log_start.max(stored.identity.first_file)) < self.seed.start()
            }
            // The directory was moved here by hand.
            None => {
                self.seed.start() > Offset::ZERO
                    && self.dir.past.checkpoints.partitions.values().any(is_replica)
            }
        };
        if is_unexplained {
            let trimmed = Trimmed { partition: self.partition.id, log_start: self.seed.start() };
            write_file(&self.dir.io, &self.dir.path.join(trimmed.file_name()), Bytes::new()).await?;
            sync(&self.dir.io, &self.dir.path).await?;
        }
        Ok(())
    }
}
