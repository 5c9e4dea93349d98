//! Prepares a volume's part of the running checkpoint, which frees the journals. The committer [writes the file](super::checkpoint_file).
//!
//! Invariants: one runs at a time for each volume. It records only synced positions, and a commit is released only after a durable
//! checkpoint has ceased to need it. None follows a failed sync or a clean shutdown.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::checkpoint::{Checkpoint, Encoder};
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::bounds::CHECKPOINT_EVERY_MS;
use thalweg_engine_journal::journal::{Lane, Part, Written};
use thalweg_engine_log::log::{Checkpointed, Log, resume_after_spill, spill_unflushed, unlink_all};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::{
    CHECKPOINT_FAILING_MAX, CHECKPOINT_SYNCS_MAX, LARGE_CHECKPOINT_INTERVAL_MAX,
    REPLICA_CHECKPOINT_INTERVAL_MAX, SNAPSHOT_LOGS_PER_TURN, SNAPSHOT_PRODUCERS_PER_LOG,
};

/// The dirty logs that a checkpoint syncs first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those with `durability=disk`, unless they are so many that a sweep does it.
    UnlessMany,
    /// Those with `durability=disk`.
    All,
    /// All of them, for a clean shutdown.
    Clean,
}

impl Storage {
    /// Whether a checkpoint may wait that nothing has asked for. It also frees tails, and finds a removed directory.
    async fn may_postpone_checkpoint(&self, volume: &Volume) -> bool {
        let interval_max =
            if self.in_cluster { REPLICA_CHECKPOINT_INTERVAL_MAX } else { LARGE_CHECKPOINT_INTERVAL_MAX };
        volume.checkpoints.pace.may_postpone(self.io.cached_now(), interval_max)
            && !self.tails.is_over()
            && !volume.is_gone().await
    }

    pub(super) async fn checkpoint_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        let (mut failing_since, mut has_failed) = (None, false);
        // Keep running until a shutdown is complete, because it may have to wait for journal space too.
        while !volume.checkpoints.closed.get() {
            let wanted = volume.checkpoints.wanted.notified();
            let every = Duration::from_millis(CHECKPOINT_EVERY_MS);
            let is_early = self.io.timeout(every, wanted).await.is_ok();
            if volume.checkpoints.closed.get() {
                return;
            }
            let is_needed = volume.needs_checkpoint() || volume.checkpoints.stale.get();
            if is_early && !is_needed {
                // The request came from commits during the checkpoint that has just finished, so it is obsolete.
                continue;
            }
            if !is_needed && !has_failed && self.may_postpone_checkpoint(&volume).await {
                continue;
            }
            let durable = volume.checkpoints.durable();
            let scope = if has_failed { Scope::All } else { Scope::UnlessMany };
            let Err(failure) = self.write_checkpoint(&volume, scope).await else {
                (failing_since, has_failed) = (None, false);
                continue;
            };
            has_failed = true;
            if volume.failure().is_none() {
                tracing::error!(
                    event = "checkpoint_failed",
                    "Failed to write the checkpoint in {}: {failure}. Retrying",
                    volume.dir().display()
                );
            }
            // A checkpoint that became durable despite one failed log is a success for all others.
            let is_written = volume.checkpoints.durable() != durable;
            let is_failing = !is_written && !failure.is_shortage();
            let now = self.io.now();
            failing_since = is_failing.then(|| failing_since.unwrap_or(now));
            let is_lasting = failing_since.is_some_and(|since| now.since(since) >= CHECKPOINT_FAILING_MAX);
            if is_lasting || is_failing && failure.is_read_only() {
                volume.fence(failure.clone());
            }
            if !is_written {
                volume.checkpoints.fail(failure);
            }
            self.io.sleep(Duration::from_millis(500)).await;
        }
    }

    /// Flushes and syncs the committed data, writes a durable checkpoint, and frees the journal space before it.
    ///
    /// # Errors
    /// The first failed step; the journal keeps what was not checkpointed. A log that cannot be flushed does
    /// not block the checkpoint of the others, unless this is the checkpoint of a `clean` shutdown.
    pub async fn checkpoint(&self, volume: &Rc<Volume>, clean: bool) -> Result<(), IoFailure> {
        self.write_checkpoint(volume, if clean { Scope::Clean } else { Scope::All }).await
    }

    fn write_checkpoint<'a>(
        &'a self,
        volume: &'a Rc<Volume>,
        scope: Scope,
    ) -> Boxed<'a, Result<(), IoFailure>> {
        Box::pin(async move {
            let clean = scope == Scope::Clean;
            let _alone = volume.checkpoints.lock().await;
            let is_due = |log: &Log| log.state().is_dirty() && (clean || log.state().waits_for_checkpoint());
            let mut dirty = self.find_logs(|log| is_due(log) && self.is_on(log, volume)).await;
            if scope == Scope::UnlessMany
                && (self.leaves_to_sweep(volume, &dirty) || self.defers_syncs(volume))
            {
                dirty.clear();
            }
            volume.checkpoints.sync_wanted.set(false);
            let is_stale = volume.checkpoints.stale.get() || volume.checkpoints.has_synced_logs.get();
            let has_news = !dirty.is_empty()
                || is_stale
                || volume.needs_flush()
                || volume.has_expired_tombstones()
                || volume.seat.holds_others_back();
            if !(has_news || clean) || volume.checkpoints.closed.get() {
                return Ok(());
            }
            volume.checkpoints.stale.set(true);
            let preparing = volume.seat.prepare_part();
            let began = volume.journals().map(|journal| journal.committed_bytes()).collect::<Vec<_>>();
            let (reached, failed) = self.settle(dirty).await;
            self.in_turns(reached, |(log, position)| log.note_synced(position)).await;
            if let Some((_, failure)) = failed.first()
                && clean
            {
                return Err(failure.clone());
            }
            self.spill_failed_logs(volume, &failed).await;
            let number = volume.checkpoints.begin();
            // List the logs again: one that was created meanwhile has commits that must not be released.
            let (entries, own, synced) = self.snapshot(volume, &self.logs_of(volume), clean).await;
            if let Some(failure) = volume.failure() {
                // After a failed sync the state of the segments is unknown, so the journal must keep its copy.
                return Err(failure);
            }
            let part = Part { entries, is_clean: clean, needed: own, began_bytes: began[0] };
            let written = preparing.hand_in(part).await.inspect_err(|_| volume.checkpoints.stale.set(true));
            let Written { needed, bytes } = written?;
            volume.checkpoints.pace.note_checkpoint(bytes, self.io.cached_now());
            volume.checkpoints.closed.set(clean);
            self.in_turns(&synced, |(log, checkpointed)| log.note_checkpointed(*checkpointed)).await;
            self.removals.borrow_mut().checkpointed(volume, needed);
            volume.checkpoints.end(number);
            for (place, journal) in volume.journals().enumerate() {
                // A journal that was opened meanwhile started at 0 bytes.
                let began = began.get(place).copied().unwrap_or_default();
                journal.release(own[journal.lane().index()], began);
            }
            for (done, (log, checkpointed)) in (1..).zip(synced) {
                resume_after_spill(&log, checkpointed.synced.end()).await;
                if done % (8 * SNAPSHOT_LOGS_PER_TURN) == 0 {
                    self.io.yield_in_background().await;
                }
            }
            let (discarder, expired) = (volume.discarder.clone(), volume.take_expired_tombstones(needed));
            if expired.len() > 0 {
                let removal =
                    self.io.spawn("tombstone removal", async move { unlink_all(&discarder, expired).await });
                if clean { removal.await } else { removal.detach() }
            }
            failed.into_iter().next().map_or(Ok(()), |(_, failure)| Err(failure))
        })
    }

    /// Spills the logs that cannot be flushed if the journal is short of space, so that they do not block the
    /// others. It skips logs that failed because the journal's own disk is full: that rejects all appends,
    /// and has no room for a spill file either.
    pub(super) async fn spill_failed_logs(&self, volume: &Volume, failed: &[(Rc<Log>, IoFailure)]) {
        if !volume.is_journal_nearly_full() || volume.failure().is_some() {
            return;
        }
        for (log, failure) in
            failed.iter().filter(|(log, failure)| !failure.is_no_space() || log.files().is_on_other_disk())
        {
            spill_unflushed(log, failure).await;
        }
    }

    /// Flushes and syncs the committed data of these logs. Returns their synced positions, and the logs that failed.
    pub(super) async fn settle(
        &self,
        logs: Vec<Rc<Log>>,
    ) -> (Vec<(Rc<Log>, LogPosition)>, Vec<(Rc<Log>, IoFailure)>) {
        let (mut reached, mut failed) = (Vec::with_capacity(logs.len()), Vec::new());
        let sound = logs.into_iter().filter(|log| log.corruption().is_none()).collect();
        for (log, settled) in
            self.each(sound, CHECKPOINT_SYNCS_MAX, |log| async move { log.flush_and_sync().await }).await
        {
            match settled {
                Ok(position) => reached.push((log, position)),
                Err(failure) => failed.push((log, failure)),
            }
        }
        (reached, failed)
    }

    /// Runs `work` for each log, at most `running_max` at a time, and fewer if the open file limit is low. Every task runs to
    /// completion, even if another fails: a write that is abandoned while in the kernel could still overwrite a later write to its page.
    pub(super) async fn each<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        logs: Vec<Rc<Log>>,
        running_max: usize,
        work: impl Fn(Rc<Log>) -> F,
    ) -> Vec<(Rc<Log>, T)> {
        let running_max = running_max.min(self.other_files_max());
        let (mut running, mut done) = (VecDeque::new(), Vec::with_capacity(logs.len()));
        for log in logs {
            if running.len() >= running_max
                && let Some(oldest) = running.pop_front()
            {
                done.push(oldest.await);
            }
            let work = work(Rc::clone(&log));
            running.push_back(self.io.spawn("checkpoint of a log", async move { (log, work.await) }));
        }
        for task in running {
            done.push(task.await);
        }
        done
    }

    /// An unclean checkpoint of this run on `volume`, without partitions.
    pub(super) fn checkpoint_head(&self, volume: &Volume) -> Checkpoint {
        Checkpoint::empty(volume.journal_id(), volume.generation(), self.journals, self.leader_epoch)
    }

    /// Hands in the logs as recovery has left them, if other shards may write a checkpoint before this one does.
    pub(super) async fn hand_in_first_parts(&self) {
        for volume in self.volumes.iter().filter(|volume| volume.seat.sharers() > 1) {
            volume.seat.hand_in_first(self.snapshot(volume, &self.logs_of(volume), false).await.0);
        }
    }

    /// Encodes this shard's part of a checkpoint. Also returns the first journal sequences that it needs, and each log's entry.
    /// It may yield between logs, because a batch that is appended meanwhile belongs to a commit after those
    /// that were complete at the start.
    async fn snapshot(
        &self,
        volume: &Rc<Volume>,
        logs: &[Rc<Log>],
        clean: bool,
    ) -> (Encoder, [u64; 2], Vec<(Rc<Log>, Checkpointed)>) {
        let mut needed = [0, 0];
        for journal in volume.journals() {
            needed[journal.lane().index()] = journal.committed_sequence() + 1;
        }
        let head = Checkpoint { clean, needed, ..self.checkpoint_head(volume) };
        let mut encoder = Encoder::new(&head);
        self.removals.borrow().declared_on(volume).iter().for_each(|empty| encoder.push(empty));
        let mut synced = Vec::with_capacity(logs.len());
        let mut logs = logs.iter().peekable();
        while logs.peek().is_some() {
            let mut work = 0;
            while let Some(log) = logs.next_if(|_| work < SNAPSHOT_LOGS_PER_TURN) {
                work += 1 + log.with_state(|state| state.producer_count()) / SNAPSHOT_PRODUCERS_PER_LOG;
                for lane in [Lane::Durable, Lane::Cached] {
                    let first = log.state().first_needed_sequence(lane).unwrap_or(u64::MAX);
                    needed[lane.index()] = needed[lane.index()].min(first);
                }
                // A corrupt or offline log is skipped, because its entry in the base checkpoint is still current.
                if log.corruption().is_none() && log.state().unflushed_cause().is_none() {
                    let partition = log.checkpoint_entry();
                    if !partition.may_exceed_journal {
                        log.clear_may_exceed_journal();
                    }
                    assert!(
                        partition.synced.end() <= log.offsets().end(),
                        "{} is synced beyond its end",
                        log.name()
                    );
                    encoder.push_with(&partition, &log.state().identity(partition.synced));
                    let log_start = Offset::new(partition.remote_start().unwrap_or(partition.log_start));
                    let may_exceed_journal = partition.may_exceed_journal;
                    synced.push((
                        Rc::clone(log),
                        Checkpointed { log_start, synced: partition.synced, may_exceed_journal },
                    ));
                }
            }
            self.io.yield_in_background().await;
        }
        (encoder, needed, synced)
    }
}
