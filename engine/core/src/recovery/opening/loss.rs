//! Reports what an opened log lacks of the records that this broker has acknowledged. See [`Losses`](super::Losses).

use bytes::Bytes;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::small_file::{sync, write_file};
use thalweg_engine_journal::journal::standing::Standing;

use super::Opening;
use crate::recovery::checkpoints::Stored;
use crate::recovery::inventory::Partition;
use crate::recovery::loss::CONSEQUENCE;

impl Opening<'_> {
    /// Warns if the directory does not match its own checkpoint. Returns whether the partition is to be marked as incomplete.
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
        } else if self.dir.past.was_incomplete(*id) {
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
    pub(super) async fn report_trimmed(&self, in_cluster: bool) -> Result<(), IoFailure> {
        let (past, start) = (&self.dir.past, self.seed.start());
        let missing = self.plan.start_of_missing(past, &self.seed);
        // The only member of an ISR has no external high watermark.
        let is_replica = |stored: &Stored| in_cluster || stored.high_watermark.is_some();
        let is_unexplained = match &self.plan.stored {
            Some(stored) => {
                is_replica(stored) && Offset::new(stored.log_start.max(stored.identity.first_file)) < start
            }
            // The directory was moved here by hand, unless Kafka had it here.
            None => {
                start > Offset::ZERO
                    && (past.checkpoints.partitions.values().any(is_replica)
                        || in_cluster && self.recovery_point().await?.is_none())
            }
        };
        let is_known = self.plan.stored.is_some() && past.checkpoints.clean;
        // Kafka's retention leaves no trace in Thalweg's checkpoint.
        if missing.is_none() && !is_unexplained || is_known && self.has_kafka_written().await? {
            return Ok(());
        }
        if let Some(missing) = missing {
            let advice = match in_cluster {
                true => "If another replica has those records, this one is copied again",
                false => "If that is not intended, stop the broker, and put the segments back",
            };
            tracing::warn!(
                event = "log_start_raised",
                "The segments of {} from offset {missing} up to {start} are missing in {}, so its log starts after them. {advice}",
                self.partition.name,
                self.partition.path.display()
            );
        }
        if is_unexplained {
            let name = Standing::trimmed_below(start).file_name(self.partition.id);
            write_file(&self.dir.io, &self.dir.path.join(name), Bytes::new()).await?;
            sync(&self.dir.io, &self.dir.path).await?;
        }
        Ok(())
    }
}
