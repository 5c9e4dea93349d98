//! Spreads the writes and syncs of many busy logs over time.
//!
//! A disk allows a limited number of writes per second, and commits wait behind any burst that exceeds it. With a few logs,
//! each full chunk is flushed at once, and each checkpoint syncs them all. With many (`TailCache::many_logs`):
//!
//! - Small full chunks wait for a few seconds, or until their memory is needed, and one write takes all of a log's. The cache may
//!   exceed its budget for a while, so that the flushes which make room are spread too.
//! - A *sweep* syncs the logs with `durability=disk` in turn, a few at a time. Checkpoints only record how far it has come, and
//!   the journal grows to hold the records of a round.
//! - Segments roll in turn (`TailCache::admits_roll`), and retention pauses after each log that it changes.
//!
//! The shards that do one of these jobs on a disk divide its pace ([`Budget`](thalweg_engine_journal::disk::Budget)).
//!
//! Only the timing differs: a sweep syncs a log as a checkpoint does, under the same lock. If the journal is nearly full, a
//! log fails, or a task waits for synced logs, the next checkpoint syncs all of them.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_journal::bounds::CHECKPOINT_EVERY_MS;
use thalweg_engine_journal::disk::{Job, Share};
use thalweg_engine_journal::journal::{Journal, Lane};
use thalweg_engine_log::log::{Goal, Log};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::{
    CHECKPOINT_SYNCS_MAX, DEFERRED_FLUSH_STEP, DEFERRED_FLUSH_STEPS, DEFERRED_FLUSH_URGENT_STEP,
    EVICTION_FLUSHES_PER_S, RETENTION_PASS_MAX, RETENTION_PAUSE, SWEEP_CHECKPOINTS, SWEEP_DURATION_MAX,
    SWEEP_FILL_BYTES_PER_S, SWEEP_JOURNAL_SHARE, SWEEP_POLL_INTERVAL, SWEPT_LOGS_PER_S,
};

/// One step of the flushes that make room in the tail cache.
struct EvictionStep {
    pause: Duration,
    logs: usize,
}

impl EvictionStep {
    /// Logs that fill evenly all need a new chunk at the same moment. The cache then exceeds its budget for a while, and the flushes
    /// speed up with its `pressure`, so that they use up the disk's IOPS only if the load requires that.
    fn at(pressure: f64, parts: u32) -> EvictionStep {
        if pressure >= 1.0 {
            return EvictionStep { pause: DEFERRED_FLUSH_URGENT_STEP, logs: usize::MAX };
        }
        let logs = CHECKPOINT_SYNCS_MAX;
        let seconds = logs as f64 * f64::from(parts) / EVICTION_FLUSHES_PER_S * (1.0 - pressure * pressure);
        EvictionStep { pause: Duration::from_secs_f64(seconds).max(DEFERRED_FLUSH_URGENT_STEP), logs }
    }
}

impl Storage {
    pub(super) fn start_spread_writers(self: &Rc<Self>, volume: &Rc<Volume>) {
        self.io.spawn("deferred flushes", Rc::clone(self).flush_deferred(Rc::clone(volume))).detach();
        self.io.spawn("sweep", Rc::clone(self).sweep_when_asked(Rc::clone(volume))).detach();
    }

    /// Flushes a fixed share of the queue in each step, so a log waits equally long however many there are.
    async fn flush_deferred(self: Rc<Self>, volume: Rc<Volume>) {
        while !volume.checkpoints.closed.get() {
            volume.deferred.wait().await;
            let is_due = |log: &Rc<Log>| log.state().has_unwritten_chunk() && !log.is_failing();
            let evicts = self.tails.reclaim(&volume.tails) && !volume.tails.next_to_evict().is_empty();
            let share = evicts.then(|| volume.budget().join(Job::Eviction));
            let logs = if let Some(share) = &share {
                let step = EvictionStep::at(self.tails.pressure(), share.parts(self.io.cached_now()));
                self.io.sleep(step.pause).await;
                volume.tails.next_to_evict().into_iter().filter(is_due).take(step.logs).collect()
            } else {
                self.io.sleep(DEFERRED_FLUSH_STEP).await;
                let due = volume.deferred.take_part::<Log>(DEFERRED_FLUSH_STEPS);
                due.iter().for_each(|log| log.end_deferral());
                due.into_iter().filter(is_due).collect()
            };
            self.write_committed(logs).await;
        }
    }

    /// Flushes these logs. One that fails is left to the segment writers, which report that and retry.
    async fn write_committed(&self, logs: Vec<Rc<Log>>) {
        let write = |log: Rc<Log>| async move { log.write_out(Goal::Committed).await };
        for (log, written) in self.each(logs, CHECKPOINT_SYNCS_MAX, write).await {
            if written.is_err() {
                log.enqueue();
            }
        }
    }

    /// Lets other tasks run after the retention of one of a volume's `logs`, whose segments may all have expired together. Pauses if that
    /// log has changed, unless no commit would wait behind the deletions, or the space is needed.
    pub(super) async fn pace_retention(&self, volume: &Volume, logs: usize, has_changed: bool) {
        let now = self.io.cached_now();
        let is_paced = has_changed
            && logs > self.tails.many_logs()
            && volume.budget().has_producers(now)
            && !volume.disk_space.needs_space_urgently();
        if !is_paced {
            return self.io.yield_in_background().await;
        }
        let share = volume.budget().join(Job::Retention);
        self.io
            .sleep((RETENTION_PAUSE * share.parts(now)).min(RETENTION_PASS_MAX.div_f64(logs as f64)))
            .await;
    }

    /// Whether a checkpoint may leave these dirty logs to a sweep. If so, this starts one.
    pub(super) fn leaves_to_sweep(&self, volume: &Rc<Volume>, dirty: &[Rc<Log>]) -> bool {
        if dirty.len() <= self.tails.many_logs() || volume.checkpoints.sync_wanted.get() || self.closing.get()
        {
            return false;
        }
        let journal = volume.journal(Lane::Durable);
        if journal.is_nearly_full() {
            return false;
        }
        if !journal.is_swept() {
            journal.begin_sweep();
            volume.checkpoints.sweep_wanted.notify_one();
        }
        true
    }

    /// Lets only one checkpoint per interval sync the dirty logs, unless a task, the journal or the cache needs that. The others only
    /// record the logs' state, as during a sweep. It is for a shard with one volume, whose log start offsets advance many times a second.
    pub fn space_out_syncs(&self) {
        self.next_sync.set(Some(self.io.now()));
    }

    /// Whether a checkpoint may leave the dirty logs to a later one. If not, the next interval begins.
    pub(super) fn defers_syncs(&self, volume: &Volume) -> bool {
        let (Some(due), now) = (self.next_sync.get(), self.io.now()) else { return false };
        let is_short_of_room =
            volume.needs_flush() || volume.is_journal_nearly_full() || self.tails.is_over();
        let defers =
            now < due && !is_short_of_room && !volume.checkpoints.sync_wanted.get() && !self.closing.get();
        if !defers {
            self.next_sync.set(Some(now.after(Duration::from_millis(CHECKPOINT_EVERY_MS))));
        }
        defers
    }

    async fn sweep_when_asked(self: Rc<Self>, volume: Rc<Volume>) {
        while !volume.checkpoints.closed.get() {
            volume.checkpoints.sweep_wanted.notified().await;
            let share = volume.budget().join(Job::Sweep);
            while self.sweep(&volume, &share).await {}
            volume.journal(Lane::Durable).end_sweep();
        }
    }

    /// Syncs each dirty log once. Returns whether another round should follow.
    async fn sweep(&self, volume: &Rc<Volume>, share: &Share) -> bool {
        let dirty = self.find_logs(|log| log.state().waits_for_checkpoint() && self.is_on(log, volume)).await;
        if dirty.len() <= self.tails.many_logs() {
            return false;
        }
        let journal = volume.journal(Lane::Durable);
        let groups = dirty.len().div_ceil(CHECKPOINT_SYNCS_MAX);
        let step_bytes = journal.begin_sweep() / SWEEP_JOURNAL_SHARE / groups as u64;
        // The shards begin their rounds together, so each takes its turn at another point of a step.
        let turn = f64::from(self.shard.0) / f64::from(self.shards);
        let mut due_at_bytes = journal.committed_bytes();
        for (done, group) in (1..).zip(dirty.chunks(CHECKPOINT_SYNCS_MAX)) {
            let step = round_duration(dirty.len(), share.parts(self.io.cached_now())).div_f64(groups as f64);
            let (turn_at, due_at) = (self.io.now().after(step.mul_f64(turn)), self.io.now().after(step));
            self.wait_for_either(&journal, turn_at, due_at_bytes + (step_bytes as f64 * turn) as u64).await;
            if self.closing.get() {
                return false;
            }
            if !self.sync_group(volume, group).await {
                volume.checkpoints.sync_wanted.set(true);
                volume.request_checkpoint();
                return false;
            }
            if done % groups.div_ceil(SWEEP_CHECKPOINTS) == 0 && journal.needs_flush() {
                volume.request_checkpoint();
            }
            due_at_bytes += step_bytes;
            self.wait_for_either(&journal, due_at, due_at_bytes).await;
        }
        true
    }

    /// Under heavy load the journal sets the pace of a sweep instead of the clock.
    async fn wait_for_either(&self, journal: &Journal, time: Monotonic, committed_bytes: u64) {
        while self.io.now() < time
            && let missing @ 1.. = committed_bytes.saturating_sub(journal.committed_bytes())
        {
            let pause =
                Duration::from_secs_f64(missing as f64 / SWEEP_FILL_BYTES_PER_S).max(SWEEP_POLL_INTERVAL);
            self.io.sleep_until(time.min(self.io.now().after(pause))).await;
        }
    }

    /// Flushes and syncs a few logs. Returns whether that succeeded for all.
    async fn sync_group(&self, volume: &Rc<Volume>, group: &[Rc<Log>]) -> bool {
        let _alone = volume.checkpoints.lock().await;
        let is_due = |log: &&Rc<Log>| {
            log.state().waits_for_checkpoint() && !log.is_removed() && self.is_on(log, volume)
        };
        let due: Vec<Rc<Log>> = group.iter().filter(is_due).cloned().collect();
        // If all are written before the first sync, they share one commit of the file system's journal.
        self.write_committed(due.clone()).await;
        let (reached, failed) = self.settle(due).await;
        for (log, position) in reached {
            // Compaction takes only segments that a checkpoint covers, so that checkpoint must not be postponed.
            if log.options().compact && log.with_state(|state| state.synced().base()) < position.base() {
                volume.checkpoints.stale.set(true);
            }
            log.note_synced(position);
            volume.checkpoints.has_synced_logs.set(true);
        }
        failed.is_empty() && volume.failure().is_none()
    }
}

/// How long a round over one shard's `logs` takes. The other shards that sweep the disk have about as many.
fn round_duration(logs: usize, parts: u32) -> Duration {
    let duration = Duration::from_secs_f64(logs as f64 * f64::from(parts) / SWEPT_LOGS_PER_S);
    duration.clamp(Duration::from_millis(CHECKPOINT_EVERY_MS), SWEEP_DURATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flushes_per_s(pressure: f64, shards: u32) -> f64 {
        let step = EvictionStep::at(pressure, shards);
        step.logs as f64 * f64::from(shards) / step.pause.as_secs_f64()
    }

    #[test]
    fn making_room_leaves_most_of_a_cloud_volume_to_commits_until_the_slack_is_used_up() {
        for shards in [1, 2, 64] {
            assert!((900.0..1_500.0).contains(&flushes_per_s(0.0, shards)));
            assert!(flushes_per_s(0.5, shards) < 1_500.0);
            assert!(flushes_per_s(0.95, shards) > 3_000.0);
            assert_eq!(EvictionStep::at(1.0, shards).pause, DEFERRED_FLUSH_URGENT_STEP);
        }
    }
}
