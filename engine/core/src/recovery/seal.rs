//! Opens the next generation with a new base checkpoint, and only then gives up the files of the last one.

use bytes::Bytes;
use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{Checkpoint, Encoder};
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::small_file::{rename, replace_file, sync, unlink};
use thalweg_engine_journal::disk::FailedMark;
use thalweg_engine_journal::handover::{Handover, PLAIN_GUARD_NAME, create_guard};
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::remote_part;
use thalweg_engine_log::volume::VolumeSeed;

use super::directory::{Directory, REFUSED_MARK, REFUSED_SUFFIX};
use super::holding::{Applied, remove_applied_files};
use super::inventory::Renamed;
use super::logs::{Logs, OpenLog};
use super::stale::StaleFiles;

/// A log directory whose served logs are durable in their segments.
pub(super) struct Settled {
    pub dir: Directory,
    pub logs: Logs,
    pub renamed: Renamed,
    /// Whether every log continues where a clean shutdown left it.
    pub is_clean: bool,
    pub applied: Vec<Applied>,
    /// The files of cached journals that a power loss left incomplete.
    pub torn_journals: Vec<JournalFileId>,
    pub stale: StaleFiles,
    pub next_generation: u64,
}

impl Settled {
    /// Writes the base checkpoint of the next generation, deletes the files that it supersedes, and returns
    /// the recovered state.
    pub async fn seal(
        self,
        leader_epoch: i32,
        shards: u16,
    ) -> Result<(VolumeSeed, Vec<LogSeed>), StartError> {
        self.assert_settled();
        let generation = self.next_generation;
        let keep_old = self.logs.iter().any(|open| open.new_corruption().is_some());

        let base = Checkpoint::empty(self.dir.past.journal, generation, shards, leader_epoch);
        let mut encoder = Encoder::new(&base);
        for open in self.logs.iter().filter(|open| open.is_served()) {
            let partition = open.log().checkpoint_entry();
            encoder.push_with(&partition, &open.identity(partition.synced));
        }
        if keep_old {
            self.mark_refused().await?;
        }
        let path = self.dir.path.join(checkpoint::BASE_NAME);
        let bytes = encoder.finish(base.needed);
        if self.dir.past.has_remote_mark {
            remote_part::rename_old_mark(&self.dir.io, &self.dir.path).await?;
        }
        if checkpoint::has_remote_parts(&bytes) {
            remote_part::mark(&self.dir.io, &self.dir.path).await?;
        }
        replace_file(&self.dir.io, &path, Bytes::from(bytes)).await?;
        remove_applied_files(&self.dir.io, &self.logs, &self.applied).await?;
        // Rename the journals only now: until the base checkpoint is durable, the other partitions need them.
        if keep_old {
            self.keep_evidence().await?;
        } else {
            self.keep_torn_journals().await?;
        }
        self.stale.delete(&self.dir.io).await?;

        let files =
            self.dir.past.last_use.journal_files.iter().filter(|file| !self.torn_journals.contains(file));
        // Keep the files that one of the new shards can reuse.
        let (kept, dropped): (Vec<JournalFileId>, _) = files.partition(|file| file.shard.0 < shards);
        if !dropped.is_empty() {
            // Their markers must not outlast them: without a valid checkpoint, a marker of any generation counts.
            sync(&self.dir.io, &self.dir.path).await?;
        }
        for file in dropped {
            unlink(&self.dir.io, &self.dir.path.join(file.file_name())).await?;
        }
        sync(&self.dir.io, &self.dir.path).await?;
        guard(&self.dir).await?;
        let logs = self.logs.iter().map(OpenLog::to_seed).collect();
        let journal_files = if keep_old { Vec::new() } else { kept };
        let (dir, has_failed) = (self.dir.path.clone(), FailedMark::default());
        Ok((VolumeSeed { dir, journal: self.dir.past.journal, generation, journal_files, has_failed }, logs))
    }

    /// The new base checkpoint makes the journals obsolete, so nothing may depend on them any more.
    fn assert_settled(&self) {
        assert!(self.next_generation >= self.dir.past.generation, "the next generation was not chosen");
        for log in self.logs.iter().filter(|open| open.may_change()).map(OpenLog::log) {
            assert!(!log.state().is_dirty(), "replayed records of {} are not synced", log.name());
        }
    }

    async fn mark_refused(&self) -> Result<(), StartError> {
        for (log, corruption) in
            self.logs.iter().filter_map(|open| Some((open.log(), open.new_corruption()?)))
        {
            let mark = log.directory().join(REFUSED_MARK);
            replace_file(&self.dir.io, &mark, Bytes::from(format!("{corruption}\n"))).await?;
        }
        Ok(())
    }

    /// Renames the journals and spill files to keep them, because they may have the only copy of a corrupt
    /// partition's records.
    async fn keep_evidence(&self) -> Result<(), StartError> {
        let journals = self.dir.past.last_use.journal_files.iter().map(|file| {
            let name = file.file_name();
            (name.clone(), format!("{name}.{}{REFUSED_SUFFIX}", self.dir.past.generation))
        });
        let spills = self.dir.past.spills().into_iter().filter(|spill| self.logs.is_offline(spill.partition));
        let spills = spills.map(|spill| (spill.file_name(), spill.file_name() + REFUSED_SUFFIX));
        for (name, kept) in journals.chain(spills) {
            let (from, to) = (self.dir.path.join(name), self.dir.path.join(kept));
            tracing::warn!("Renaming {} to {} to keep it for inspection", from.display(), to.display());
            rename(&self.dir.io, &from, &to).await?;
        }
        Ok(())
    }

    async fn keep_torn_journals(&self) -> Result<(), StartError> {
        for file in &self.torn_journals {
            let name = file.file_name();
            let (from, to) = (
                self.dir.path.join(&name),
                self.dir.path.join(format!("{name}.{}.torn", self.dir.past.generation)),
            );
            rename(&self.dir.io, &from, &to).await?;
        }
        if let Some(file) = self.torn_journals.first() {
            tracing::warn!(
                event = "power_loss_detected",
                "Log directory {}: a power loss discarded records of topics with durability=os or memory \
                 that were not synced yet. The rest of their journal is saved as {}.{}.torn and similar \
                 files, which you can delete after inspection",
                self.dir.path.display(),
                file.file_name(),
                self.dir.past.generation
            );
        }
        Ok(())
    }
}

/// Creates the guard that keeps Kafka from starting, which a KRaft broker has already. A full disk must
/// not prevent startup, because deleting topics frees space.
async fn guard(dir: &Directory) -> Result<(), IoFailure> {
    if dir.handover != Handover::Plain {
        return Ok(());
    }
    match create_guard(&dir.io, &dir.path, PLAIN_GUARD_NAME).await {
        Err(failure) if failure.is_no_space() => {
            tracing::warn!(
                "Nothing keeps Kafka from starting on {} after a crash: {failure}",
                dir.path.display()
            );
            Ok(())
        }
        created => created.map(drop),
    }
}
