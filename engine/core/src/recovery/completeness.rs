//! Determines how a log directory was last shut down, and whether all its journal files and checkpoints are present.
//!
//! Invariant: nothing here writes. A directory that is rejected starts normally once its files are restored.

use std::collections::BTreeSet;
use std::path::Path;

use thalweg_engine_format::format::clean_shutdown;
use thalweg_engine_format::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::handover::GUARD_NAMES;
use thalweg_engine_journal::journal::file::FIRST_COMMIT;
use thalweg_engine_journal::journal::sidecar::{ACCEPT_LOSS_NAME, Expected};
use thalweg_engine_journal::journal::{JournalFileId, Lane};

use super::checkpoints::{Checkpoints, running_shards};
use super::directory::has;
use crate::canary::Canary;

/// What the file names in a log directory show about its last use.
pub(super) struct LastUse {
    pub journal_files: Vec<JournalFileId>,
    /// Those of the durable lane that have nothing after their header page, as after an interrupted copy.
    emptied: Vec<JournalFileId>,
    expected: Vec<Expected>,
    pub has_clean_mark: bool,
    /// Whether the guard exists, which means that Kafka has not started since Thalweg did.
    is_guarded: bool,
    has_recovery_points: bool,
    pub is_loss_accepted: bool,
}

pub(super) fn is_guarded(entries: &[DirEntry]) -> bool {
    entries.iter().any(|entry| GUARD_NAMES.contains(&&*entry.name))
}

impl LastUse {
    /// `is_guarded` is whether the guard existed before this startup created its own.
    pub fn of(entries: &[DirEntry], is_guarded: bool) -> LastUse {
        LastUse {
            journal_files: entries.iter().filter_map(|entry| JournalFileId::parse(&entry.name)).collect(),
            emptied: entries
                .iter()
                .filter(|entry| entry.len <= FIRST_COMMIT)
                .filter_map(|entry| {
                    JournalFileId::parse(&entry.name).filter(|file| file.lane == Lane::Durable)
                })
                .collect(),
            expected: entries.iter().filter_map(|entry| Expected::parse(&entry.name)).collect(),
            has_clean_mark: has(entries, clean_shutdown::FILE_NAME),
            is_guarded,
            has_recovery_points: has(entries, RECOVERY_POINT_FILE_NAME),
            is_loss_accepted: has(entries, ACCEPT_LOSS_NAME),
        }
    }

    /// Reads the checkpoints. They count as clean if no journal has anything to replay.
    pub async fn read_checkpoints(
        &self,
        io: &Io,
        dir: &Path,
        entries: &[DirEntry],
    ) -> Result<Checkpoints, IoFailure> {
        let was_clean = self.has_clean_mark && !self.is_guarded && self.expected.is_empty();
        let is_handed_over = was_clean && running_shards(entries).is_empty();
        let needs_base = !self.journal_files.is_empty() && !is_handed_over;
        let mut checkpoints = Checkpoints::read_with(io, dir, entries, needs_base).await?;
        // A directory that Thalweg has never used has no journal to replay.
        checkpoints.clean |= checkpoints.is_absent();
        if checkpoints.base.as_ref().is_some_and(|base| base.generation < self.newest_generation()) {
            // The checkpoints were restored from a copy. The journal survey shows whether the journals are as old.
            checkpoints.clean = false;
        }
        Ok(checkpoints)
    }

    /// The latest generation that is known to have run without a clean shutdown; 0 for none.
    pub fn newest_generation(&self) -> u64 {
        self.expected.iter().map(|expected| expected.generation).max().unwrap_or(0)
    }

    /// Whether Kafka has used the directory after an unclean shutdown of Thalweg. Thalweg's startup removes
    /// both files that show this.
    pub fn has_kafka_run(&self, checkpoints: &Checkpoints) -> bool {
        let has_kafkas_files = self.has_clean_mark || self.has_recovery_points && checkpoints.has_sidecars;
        !checkpoints.clean && !self.is_guarded && has_kafkas_files
    }

    /// Whether the last run left the recovery points. After a crash of Thalweg, such a file is an earlier run's.
    pub fn has_current_recovery_points(&self, checkpoints: &Checkpoints) -> bool {
        let is_unguarded_without_base = checkpoints.base.is_none() && !self.is_guarded;
        self.has_recovery_points
            && (checkpoints.clean || self.has_kafka_run(checkpoints) || is_unguarded_without_base)
    }

    /// The journal files that may hold acknowledged records and do not exist, or are empty.
    pub fn missing_journals(&self, checkpoints: &Checkpoints) -> BTreeSet<String> {
        let is_complete = checkpoints.clean && (checkpoints.base.is_some() || self.has_clean_mark);
        // Kafka has already continued without the journals' records.
        let is_too_late = self.has_clean_mark && !self.is_guarded;
        if is_complete || is_too_late || Canary::MissingJournalIgnored.is_active() {
            return BTreeSet::new();
        }
        let generation = checkpoints.base.as_ref().map_or(0, |base| base.generation);
        let expected = self.expected.iter().filter(|expected| expected.generation >= generation);
        let missing = expected
            .map(|expected| expected.file)
            .filter(|file| !self.journal_files.contains(file) || self.emptied.contains(file));
        let missing: BTreeSet<String> = missing.map(JournalFileId::file_name).collect();
        if !missing.is_empty() {
            return missing;
        }
        // An earlier release does not record its journal files, so infer them from the checkpoints.
        let has_file =
            |shard| self.journal_files.iter().any(|file| (file.shard, file.lane) == (shard, Lane::Durable));
        let used = checkpoints.needed.iter().filter(|(_, needed)| needed[Lane::Durable.index()] > 1);
        used.filter(|(shard, _)| !has_file(**shard))
            .map(|(shard, _)| format!("thalweg-journal.{}.d.*", shard.0))
            .collect()
    }

    /// Checks that no journal file is missing.
    ///
    /// # Errors
    /// If journal files are missing, unless the operator has accepted the loss.
    pub fn check_journals(&self, dir: &Path, checkpoints: &Checkpoints) -> Result<(), StartError> {
        let (missing, dir) = (Vec::from_iter(self.missing_journals(checkpoints)), dir.display());
        if !missing.is_empty() && !self.is_loss_accepted {
            let missing = missing.join(", ");
            tracing::error!(event = "journal_missing", "Journal files are missing in {dir}: {missing}");
            return Err(StartError::Unsupported(format!(
                "the broker was not shut down cleanly, and journal files that may hold acknowledged records are missing \
                 ({missing}). Put them back. If they are lost, run: thalweg recover {dir}"
            )));
        }
        // Only warn about a directory without journal files, because an early crash of the first startup
        // looks the same.
        let was_running = !checkpoints.clean || self.is_guarded && !self.has_clean_mark;
        if self.is_loss_accepted || was_running && self.journal_files.is_empty() {
            tracing::warn!(
                event = "offsets_reused",
                "Log directory {dir} was not shut down cleanly, and starts without all of its journal. Records that only the \
                 journal had are lost, and their offsets will be assigned again"
            );
        }
        Ok(())
    }
}
