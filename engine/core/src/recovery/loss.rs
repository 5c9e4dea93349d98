//! Reports logs that lack records which this broker has acknowledged, and leaves a durable [`Rewound`] file for each, or
//! a [`Trimmed`] file if they are the oldest ones.
//!
//! Invariant: that file is durable before the new base checkpoint replaces the record of how far the log had
//! been written.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::small_file::{sync, write_file};
use thalweg_engine_journal::journal::sidecar::{Rewound, Trimmed};

use super::checkpoints::Stored;
use super::comparison::Trust;
use super::directory::Directory;
use super::partition::Partition;
use super::reconciliation::Plan;

pub(super) const CONSEQUENCE: &str = "Unless another replica has the missing records, their offsets will be assigned again or \
                                      have other records, so check the offsets of the groups that read it";

impl Directory {
    /// The partitions that had synced records here, and whose directories were removed externally and not by
    /// the broker.
    pub(super) fn externally_removed(&self) -> Vec<&Stored> {
        let here = self.partitions.iter().map(|partition| partition.id);
        let known: HashSet<_> =
            here.chain(self.tombstones.iter().map(|tombstone| tombstone.partition)).collect();
        let is_taken = |stored: &&Stored| {
            let is_removed = self.checkpoints.superseded.contains(&stored.id)
                || !self.checkpoints.has_sidecars && self.departed.contains(&stored.name);
            stored.synced.offset > 0 && !known.contains(&stored.id) && !is_removed
        };
        let mut taken: Vec<_> = self.checkpoints.partitions.values().filter(is_taken).collect();
        taken.sort_by_key(|stored| stored.id);
        taken
    }

    /// Warns of partitions that have disappeared from all log directories. `found` has the partitions of all
    /// log directories.
    pub(super) async fn report_missing(&mut self, found: &HashSet<PartitionId>) -> Result<(), IoFailure> {
        let mut missing = self.externally_removed();
        missing.retain(|stored| !found.contains(&stored.id));
        for stored in &missing {
            self.warn_of_missing(&stored.name, stored.synced.offset);
        }
        // Mark replicas as rewound: a restored directory may be an older copy, which no later checkpoint would reveal.
        let replicas: Vec<_> = missing
            .iter()
            .filter(|stored| stored.high_watermark().is_some())
            .map(|stored| stored.id)
            .collect();
        self.has_rewound |= !missing.is_empty();
        self.note_rewound(&replicas).await
    }

    pub(super) fn warn_of_missing(&self, name: &TopicPartition, synced_offset: i64) {
        tracing::warn!(
            event = "partition_missing",
            "The directory of partition {name} is missing in {}. It had records up to offset {synced_offset}. Unless its topic \
             was deleted, stop the broker and put it back, or these offsets may be assigned again",
            self.path.display()
        );
    }

    /// Warns and marks the partition as rewound if its directory does not match its own checkpoint.
    pub(super) async fn report_mismatch(
        &mut self,
        partition: &Partition,
        seed: &LogSeed,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let Partition { id, name, path, .. } = partition;
        let (end, written) =
            (seed.end_offset, self.checkpoints.partitions.get(id).map_or(0, |it| it.synced.offset));
        if let Some(fit) = plan.mismatch {
            let is_kafkas = self.checkpoints.clean
                && self.synced_by_name.contains_key(name)
                && self.has_kafka_written(seed, partition).await?;
            if is_kafkas && end >= written {
                return Ok(());
            }
            tracing::warn!(
                event = "offsets_reused",
                "Partition {name}: {fit}. Serving {}, whose log end offset is {end}. This broker had synced up to {written}. \
                 {CONSEQUENCE}",
                path.display()
            );
        } else if self.rewound.contains(id) {
            tracing::warn!(
                event = "offsets_reused",
                "Partition {name} may lack records that this broker has acknowledged. {CONSEQUENCE}"
            );
        } else if !self.last_use.is_loss_accepted {
            return Ok(());
        }
        self.note_rewound(&[*id]).await
    }

    /// The checkpoint's local start, if the segments from there on are missing. Retention stores the new local start
    /// before it deletes a file, so it explains no missing segment.
    pub(super) fn start_of_missing(&self, seed: &LogSeed, plan: &Plan) -> Option<i64> {
        let stored = plan.stored.as_ref().filter(|_| plan.trust != Trust::Outdated && !self.has_kafka_run)?;
        (stored.log_start.max(stored.identity.first_file) < seed.log_start).then_some(stored.log_start)
    }

    /// Warns if the first segments of a log without a remote part are missing. Marks a replica as trimmed if no
    /// checkpoint explains its start.
    pub(super) async fn report_trimmed(
        &self,
        partition: &Partition,
        seed: &LogSeed,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let missing = self.start_of_missing(seed, plan);
        if let Some(start) = missing
            && !(self.checkpoints.clean && self.has_kafka_written(seed, partition).await?)
        {
            tracing::warn!(
                event = "log_start_raised",
                "The segments of {} from offset {start} up to {} are missing in {}, so its log starts after them. If that is not \
                 intended, stop the broker and put them back",
                partition.name,
                seed.log_start,
                partition.path.display()
            );
        }
        let is_replica = |stored: &Stored| stored.high_watermark().is_some();
        let is_unexplained = match &plan.stored {
            Some(stored) => {
                is_replica(stored) && stored.log_start.max(stored.identity.first_file) < seed.log_start
            }
            // The directory was moved here by hand.
            None => seed.log_start > 0 && self.checkpoints.partitions.values().any(is_replica),
        };
        if is_unexplained {
            let trimmed = Trimmed { partition: partition.id, log_start: seed.log_start };
            write_file(&self.io, &self.path.join(trimmed.file_name()), Bytes::new()).await?;
            sync(&self.io, &self.path).await?;
        }
        Ok(())
    }

    /// Warns of recovered logs that end before the offset up to which a removed directory of theirs was synced.
    pub(super) async fn report_older_copies(
        &mut self,
        written: &HashMap<PartitionId, i64>,
    ) -> Result<(), IoFailure> {
        let is_older = |id: &&PartitionId| self.served(**id).is_some_and(|log| log.end() < written[id]);
        let mut older: Vec<_> = written.keys().filter(is_older).copied().collect();
        older.sort_unstable();
        for (log, written) in older.iter().map(|id| (&self.logs[id], written[id])) {
            tracing::warn!(
                event = "offsets_reused",
                "Partition {}: serving {}, whose log end offset is {}. This broker had synced up to {written} in another \
                 directory. {CONSEQUENCE}",
                log.name(),
                log.directory().display(),
                log.end()
            );
        }
        self.note_rewound(&older).await
    }

    async fn note_rewound(&mut self, partitions: &[PartitionId]) -> Result<(), IoFailure> {
        for id in partitions {
            write_file(&self.io, &self.path.join(Rewound(*id).file_name()), Bytes::new()).await?;
        }
        self.has_rewound |= !partitions.is_empty();
        if partitions.is_empty() { Ok(()) } else { sync(&self.io, &self.path).await }
    }
}
