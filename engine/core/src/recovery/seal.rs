//! Makes the recovered state durable, and opens the next generation with it.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{Checkpoint, Encoder};
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{LogIdentity, LogPosition};
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::small_file::{rename, replace_file, sync, unlink};
use thalweg_engine_io::torn;
use thalweg_engine_journal::disk::FailedMark;
use thalweg_engine_journal::handover::{Handover, PLAIN_GUARD_NAME, create_guard};
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::remote_part;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_log::log::Log;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;
use thalweg_engine_log::volume::VolumeSeed;

use super::directory::{Directory, REFUSED_MARK, REFUSED_SUFFIX};

impl Directory {
    /// Flushes and syncs everything that was replayed. A log that cannot be written is taken offline.
    pub async fn settle(&mut self) -> Result<(), StartError> {
        let unwritten = Rc::new(RefCell::new(Vec::new()));
        let served = |id: &PartitionId| !self.refused.contains_key(id);
        for (_, log) in self.logs.iter().filter(|(id, log)| served(id) && log.is_dirty()) {
            let (log, unwritten) = (Rc::clone(log), Rc::clone(&unwritten));
            let work = async move {
                if let Err(failure) = log.write_tail().await {
                    unwritten.borrow_mut().push((log, failure));
                    return Ok(());
                }
                let reached = log.sync().await?;
                log.note_synced(reached);
                Ok(())
            };
            self.writeback.start(work).await?;
        }
        self.writeback.finish().await?;
        for (log, failure) in unwritten.take() {
            self.leave_out(&log, failure).await?;
        }
        for (id, log) in self.logs.iter().filter(|(id, _)| self.may_change(**id)) {
            self.remove_leftovers(*id, log).await?;
            // A crash has interrupted a truncation, or an index has survived records that were not synced.
            if self.last_indexed_aborts.get(id).is_some_and(|last| *last >= log.end()) {
                log.trim_transaction_indexes(log.end()).await?;
            }
        }
        Ok(())
    }

    /// Whether a partition's files may be cleaned up. Those of a corrupt or unwritable partition stay unchanged.
    pub(super) fn may_change(&self, id: PartitionId) -> bool {
        !self.refused.contains_key(&id) && !self.unflushed.contains_key(&id)
    }

    /// Takes a log offline whose segments cannot be written. The new base checkpoint records its state before
    /// the replay and a spill file has the rest, so the next recovery gets the same result.
    ///
    /// # Errors
    /// `failure`, if it affects more than this log or the next recovery could not reproduce the state.
    async fn leave_out(&mut self, log: &Rc<Log>, failure: IoFailure) -> Result<(), IoFailure> {
        if failure.is_no_space() && !log.is_on_other_disk() || self.distrusted() {
            return Err(failure);
        }
        let unflushed = match log.spill_in_recovery(failure.clone(), self.next_generation).await {
            Ok(unflushed) => unflushed,
            Err(error) => {
                tracing::error!(
                    event = "spill_failed",
                    "Failed to write a spill file for {}: {error}",
                    log.name()
                );
                return Err(failure);
            }
        };
        tracing::error!(
            event = "recovery_flush_failed",
            "Partition {} is offline until a restart can write its segments: {failure}",
            log.name()
        );
        // Keep the new spill file: an interrupted recovery may have left one with the same name, which is
        // listed as stale.
        self.stale_names.retain(|name| !unflushed.file.ends_with(name));
        self.unflushed.insert(log.id(), unflushed);
        Ok(())
    }

    /// Removes the segment files that are not part of the log: deleted ones, and unsynced ones whose content
    /// was replayed into others. A later recovery could not distinguish them from live segments, so this
    /// precedes the new base checkpoint. A segment that begins after the log's end is neither, and is renamed
    /// instead.
    async fn remove_leftovers(&self, id: PartitionId, log: &Log) -> Result<(), StartError> {
        assert!(!log.is_dirty(), "a leftover segment of {id} may have the only durable copy of a record");
        let kept: Vec<i64> = log.to_seed().segments.iter().map(|segment| segment.base_offset).collect();
        let found = self.found.get(&id).into_iter().flatten();
        let mut removed = false;
        for segment in found.filter(|segment| !kept.contains(&segment.base_offset)) {
            let base_offset = segment.base_offset;
            let is_kept = self.distrusted()
                || base_offset >= log.end()
                    && !SegmentScan::open(&self.io, &log.directory(), segment).await?.rest_is_zero().await?;
            let path = FileKind::Log.path(&log.directory(), base_offset);
            if is_kept {
                self.keep_as_torn(&path).await?;
            } else {
                unlink(&self.io, &path).await?;
            }
            self.remove_indexes(&log.directory(), base_offset).await?;
            removed = true;
        }
        if removed {
            sync(&self.io, &log.directory()).await?;
        }
        Ok(())
    }

    /// Writes the base checkpoint of the next generation, deletes the files that it supersedes, and returns
    /// the recovered state.
    pub async fn seal(
        self,
        leader_epoch: i32,
        shards: u16,
    ) -> Result<(VolumeSeed, Vec<LogSeed>), StartError> {
        self.assert_settled();
        let generation = self.next_generation;
        let keep_old = self.refused.keys().any(|id| !self.refused_before.contains(id));
        let served = self.logs.iter().filter(|(id, _)| !self.refused.contains_key(id));
        let base = Checkpoint::empty(self.journal, generation, shards, leader_epoch);
        let mut encoder = Encoder::new(&base);
        for (_, log) in served {
            let partition = log.checkpoint_entry();
            encoder.push_with(&partition, &self.identity_of(log, partition.synced));
        }
        if keep_old {
            self.mark_refused().await?;
        }
        let path = self.path.join(checkpoint::BASE_NAME);
        let bytes = encoder.finish(base.needed);
        if checkpoint::has_remote_parts(&bytes) {
            remote_part::mark(&self.io, &self.path).await?;
        }
        replace_file(&self.io, &path, Bytes::from(bytes)).await?;
        self.remove_applied_files().await?;
        // Rename the journals only now: until the base checkpoint is durable, the other partitions need them.
        if keep_old {
            self.keep_evidence().await?;
        } else {
            self.keep_torn_journals().await?;
        }
        for name in &self.stale_names {
            unlink(&self.io, &self.path.join(name)).await?;
            // No checkpoint has an offline partition, so an arrival file that a power loss brings back would apply again.
            if let Some(directory) = name.strip_suffix(ARRIVAL_NAME) {
                sync(&self.io, &self.path.join(directory.trim_end_matches('/'))).await?;
            }
        }
        let files = self.last_use.journal_files.iter().filter(|file| !self.torn_journals.contains(file));
        // Keep the files that one of the new shards can reuse.
        let (kept, dropped): (Vec<JournalFileId>, _) = files.partition(|file| file.shard.0 < shards);
        for file in dropped {
            unlink(&self.io, &self.path.join(file.file_name())).await?;
        }
        sync(&self.io, &self.path).await?;
        self.guard().await?;
        let logs = self.seeds();
        let journal_files = if keep_old { Vec::new() } else { kept };
        let (dir, has_failed) = (self.path.clone(), FailedMark::default());
        Ok((VolumeSeed { dir, journal: self.journal, generation, journal_files, has_failed }, logs))
    }

    /// The new base checkpoint makes the journals obsolete, so nothing may depend on them any more.
    fn assert_settled(&self) {
        assert!(self.next_generation >= self.generation, "the next generation was not chosen");
        assert!(self.survey.journals.is_empty(), "a journal was not replayed");
        assert!(self.writeback.is_idle() && self.truncations.is_empty(), "segments are still being changed");
        for (id, log) in &self.logs {
            assert!(!self.may_change(*id) || !log.is_dirty(), "replayed records of {id} are not synced");
        }
    }

    fn identity_of(&self, log: &Log, synced: LogPosition) -> LogIdentity {
        let seen = self.anchors.borrow().get(&log.id()).copied();
        let seen =
            seen.filter(|(segment, anchor)| *segment == synced.segment && anchor.position < synced.position);
        // A log that could not be written still has its leftover segments, so it gets the default identity.
        let own = if self.may_change(log.id()) { log.identity(synced) } else { LogIdentity::default() };
        LogIdentity { anchor: own.anchor.or(seen.map(|(_, anchor)| anchor)), ..own }
    }

    /// Creates the guard that keeps Kafka from starting, which a KRaft broker has already. A full disk must
    /// not prevent startup, because deleting topics frees space.
    async fn guard(&self) -> Result<(), IoFailure> {
        if self.handover != Handover::Plain {
            return Ok(());
        }
        match create_guard(&self.io, &self.path, PLAIN_GUARD_NAME).await {
            Err(failure) if failure.is_no_space() => {
                tracing::warn!(
                    "Nothing keeps Kafka from starting on {} after a crash: {failure}",
                    self.path.display()
                );
                Ok(())
            }
            created => created.map(drop),
        }
    }

    async fn mark_refused(&self) -> Result<(), StartError> {
        for (id, corruption) in self.refused.iter().filter(|(id, _)| !self.refused_before.contains(id)) {
            if let Some(log) = self.logs.get(id) {
                let mark = log.directory().join(REFUSED_MARK);
                replace_file(&self.io, &mark, Bytes::from(format!("{corruption}\n"))).await?;
            }
        }
        Ok(())
    }

    /// Renames the journals and spill files to keep them, because they may have the only copy of a corrupt
    /// partition's records.
    async fn keep_evidence(&self) -> Result<(), StartError> {
        let journals = self.last_use.journal_files.iter().map(|file| {
            let name = file.file_name();
            (name.clone(), format!("{name}.{}{REFUSED_SUFFIX}", self.generation))
        });
        let spills = self.spills().into_iter().filter(|spill| self.refused.contains_key(&spill.partition));
        let spills = spills.map(|spill| (spill.file_name(), spill.file_name() + REFUSED_SUFFIX));
        for (name, kept) in journals.chain(spills) {
            let (from, to) = (self.path.join(name), self.path.join(kept));
            tracing::warn!("Renaming {} to {} to keep it for inspection", from.display(), to.display());
            rename(&self.io, &from, &to).await?;
        }
        Ok(())
    }

    async fn keep_torn_journals(&self) -> Result<(), StartError> {
        for file in &self.torn_journals {
            let name = file.file_name();
            let (from, to) =
                (self.path.join(&name), self.path.join(format!("{name}.{}.torn", self.generation)));
            rename(&self.io, &from, &to).await?;
        }
        if let Some(file) = self.torn_journals.first() {
            tracing::warn!(
                "Log directory {}: a power loss discarded records of topics with durability=os or memory \
                 that were not synced yet. The rest of their journal is saved as {}.{}.torn and similar \
                 files, which you can delete after inspection",
                self.path.display(),
                file.file_name(),
                self.generation
            );
        }
        Ok(())
    }

    pub(super) async fn keep_as_torn(&self, path: &Path) -> Result<(), IoFailure> {
        let kept = torn::keep(&self.io, path).await?;
        tracing::warn!(
            event = "segment_torn",
            "{} does not continue the log. Renamed it to {}",
            path.display(),
            kept.display()
        );
        Ok(())
    }

    pub(super) async fn remove_indexes(&self, directory: &Path, base_offset: i64) -> Result<(), IoFailure> {
        unlink(&self.io, &FileKind::Index.path(directory, base_offset)).await?;
        unlink(&self.io, &FileKind::TimeIndex.path(directory, base_offset)).await
    }

    fn seeds(&self) -> Vec<LogSeed> {
        let mut seeds: Vec<LogSeed> = Vec::with_capacity(self.logs.len());
        for (id, log) in &self.logs {
            let (corruption, unflushed) = (self.refused.get(id).cloned(), self.unflushed.get(id).cloned());
            seeds.push(LogSeed { corruption, left_out: unflushed, ..log.to_seed() });
        }
        seeds
    }
}
