//! Reports logs that lack records which this broker has acknowledged, and lowers the [`Standing`] of each, in a file.
//!
//! Invariant: that file is durable before the new base checkpoint replaces the record of how far the log had
//! been written.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::small_file::{sync, write_file};
use thalweg_engine_journal::journal::standing::Standing;

use super::checkpoints::Stored;
use super::directory::Directory;
use super::inventory::Inventory;
use super::logs::Logs;
use super::past_run::PastRun;

pub(super) const CONSEQUENCE: &str = "Unless another replica has the missing records, their offsets will be assigned again or \
                                      have other records, so check the offsets of the groups that read it";

/// Whether some log of a directory may end elsewhere than its clients have seen. The next run then needs a new leader epoch.
#[derive(Default)]
pub(super) struct Losses {
    has_any: bool,
}

impl Losses {
    pub fn has_any(&self) -> bool {
        self.has_any
    }

    /// Warns of partitions that have disappeared from all log directories. `found` has the partitions of all
    /// log directories.
    pub async fn report_missing(
        &mut self,
        dir: &Directory,
        inventory: &Inventory,
        found: &HashSet<PartitionId>,
        in_cluster: bool,
    ) -> Result<(), IoFailure> {
        let mut missing = externally_removed(&dir.past, inventory);
        missing.retain(|stored| !found.contains(&stored.id));
        for stored in &missing {
            warn_of_missing(dir, &stored.name, stored.synced.end());
        }
        // Mark replicas as incomplete: a restored directory may be an older copy, which no later checkpoint would reveal.
        let replicas: Vec<_> = missing
            .iter()
            .filter(|stored| in_cluster || stored.high_watermark.is_some())
            .map(|stored| stored.id)
            .collect();
        self.has_any |= !missing.is_empty();
        self.note_incomplete(dir, &replicas).await
    }

    /// Warns of recovered logs that end before the offset up to which a removed directory of theirs was synced.
    pub async fn report_older_copies(
        &mut self,
        dir: &Directory,
        logs: &Logs,
        written: &HashMap<PartitionId, Offset>,
    ) -> Result<(), IoFailure> {
        let is_older =
            |id: &&PartitionId| logs.served(**id).is_some_and(|log| log.offsets().end() < written[id]);
        let mut older: Vec<_> = written.keys().filter(is_older).copied().collect();
        older.sort_unstable();
        for (log, written) in older.iter().filter_map(|id| Some((logs.log(*id)?, written[id]))) {
            tracing::warn!(
                event = "offsets_reused",
                "Partition {}: serving {}, whose log end offset is {}. This broker had synced up to {written} in another \
                 directory. {CONSEQUENCE}",
                log.name(),
                log.directory().display(),
                log.end().get()
            );
        }
        self.note_incomplete(dir, &older).await
    }

    pub async fn note_incomplete(
        &mut self,
        dir: &Directory,
        partitions: &[PartitionId],
    ) -> Result<(), IoFailure> {
        for id in partitions {
            write_file(&dir.io, &dir.path.join(Standing::INCOMPLETE.file_name(*id)), Bytes::new()).await?;
        }
        self.has_any |= !partitions.is_empty();
        if partitions.is_empty() { Ok(()) } else { sync(&dir.io, &dir.path).await }
    }
}

/// The partitions that had synced records here, and whose directories were removed externally and not by
/// the broker.
pub(super) fn externally_removed<'a>(past: &'a PastRun, inventory: &Inventory) -> Vec<&'a Stored> {
    let here = inventory.partitions.iter().map(|partition| partition.id);
    let known: HashSet<_> = here.chain(past.tombstones.iter().map(|tombstone| tombstone.partition)).collect();
    let is_taken = |stored: &&Stored| {
        let is_removed = past.checkpoints.superseded.contains(&stored.id)
            || !past.checkpoints.has_sidecars && inventory.renamed.departed.contains(&stored.name);
        stored.synced.end() > Offset::ZERO && !known.contains(&stored.id) && !is_removed
    };
    let mut taken: Vec<_> = past.checkpoints.partitions.values().filter(is_taken).collect();
    taken.sort_by_key(|stored| stored.id);
    taken
}

pub(super) fn warn_of_missing(dir: &Directory, name: &TopicPartition, synced_offset: Offset) {
    tracing::warn!(
        event = "partition_missing",
        "The directory of partition {name} is missing in {}. It had records up to offset {synced_offset}. Unless its topic \
         was deleted or another replica has the records, stop the broker and put it back, or these offsets may be assigned again",
        dir.path.display()
    );
}
