//! Starts a shard's background tasks, and runs those for flushes, retention and cache eviction.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::trim_recycled;
use thalweg_engine_journal::disk::purge_slowly;
use thalweg_engine_log::log::{Written, apply_retention, finish_retention};
use thalweg_engine_log::volume::Volume;

use super::Storage;

impl Storage {
    /// Starts retention and compaction, and resumes interrupted moves and removals. A standalone broker calls
    /// it only once every partition has its topic's options (see [`set_options`](Self::set_options)), because
    /// the defaults might delete records that the topic keeps. In a cluster, each log is skipped until it has
    /// been given options.
    pub fn start_maintenance(self: &Rc<Self>) {
        for volume in &self.volumes {
            self.io.spawn("retention", Rc::clone(self).retain_periodically(Rc::clone(volume))).detach();
        }
        if self.cleaner.borrow().options.enabled {
            self.io.spawn("cleaner", Rc::clone(self).clean_periodically()).detach();
        }
        self.io.spawn("relocation", Rc::clone(self).resume_relocations()).detach();
        let (volumes, removed) = (self.volumes.clone(), self.removed.take());
        let removal = async move {
            for directory in removed {
                // If the log directory is offline, the next startup deletes the directory.
                if let Some(volume) = volumes.iter().find(|volume| directory.parent() == Some(volume.dir())) {
                    purge_slowly(&volume.discarder, &directory).await;
                }
            }
        };
        self.io.spawn("partition removal", removal).detach();
    }

    pub(super) fn start_writers(self: &Rc<Self>) {
        for volume in &self.volumes {
            for _ in 0..thalweg_engine_log::bounds::SEGMENT_WRITERS {
                self.io.spawn("segment writer", write_backlog(Rc::clone(volume))).detach();
            }
            self.io.spawn("checkpoint", Rc::clone(self).checkpoint_periodically(Rc::clone(volume))).detach();
            if volume.seat.is_committer() {
                self.io
                    .spawn("checkpoint file", Rc::clone(self).write_checkpoint_files(Rc::clone(volume)))
                    .detach();
                self.io.spawn("journal open", Rc::clone(volume).open_cached_when_wanted()).detach();
            }
            self.io
                .spawn("index spill", Rc::clone(self).spill_indexes_when_asked(Rc::clone(volume)))
                .detach();
            self.start_cached_writers(volume);
            self.start_spread_writers(volume);
        }
        self.io.spawn("cache trim", Rc::clone(self).trim_periodically()).detach();
    }

    async fn trim_periodically(self: Rc<Self>) {
        while !self.clean.get() {
            self.io.sleep(Duration::from_millis(100)).await;
            self.trim();
        }
    }

    /// Evicts idle chunks, samples the free disk space, and requests a checkpoint where a journal is filling up.
    fn trim(&self) {
        self.tails.trim(|id| self.log(id));
        trim_recycled(self.tails.memory_bytes() == 0);
        self.cold.trim();
        let is_idle = self.tails.memory_bytes() == 0;
        for volume in &self.volumes {
            if self.cold.indexes.is_over() || is_idle && !self.cold.indexes.is_half_free() {
                volume.index_spill_wanted.notify_one();
            }
            volume.refresh_disk_space();
            if volume.disk_space.has_regained_space() {
                // Only a successful flush ends the refusal of appends.
                volume.request_checkpoint();
            }
            if volume.seat.take_part_request() {
                volume.checkpoints.sync_wanted.set(true);
                volume.request_checkpoint();
            }
            if volume.needs_checkpoint() {
                volume.checkpoints.wanted.notify_one();
            }
            if volume.cached_journal().is_some_and(|journal| journal.needs_flush()) {
                volume.lanes.cached_filled.notify_one();
            }
        }
    }

    /// Applies retention periodically. Each log directory has its own task, because retention reads files and
    /// a hung disk must not let the others fill up.
    async fn retain_periodically(self: Rc<Self>, volume: Rc<Volume>) {
        while !self.closing.get() {
            volume.disk_space.sleep_unless_short(self.retention_check_interval).await;
            let logs = self.logs_of(&volume);
            let mut unfinished = Vec::new();
            for log in logs.iter().take_while(|_| !self.closing.get()) {
                let active = log.state().active_base();
                let deleted = apply_retention(log).await;
                let has_rolled = log.state().active_base() != active;
                if has_rolled || log.is_failing() {
                    unfinished.push(log);
                }
                self.pace_retention(&volume, logs.len(), has_rolled || deleted > 0).await;
            }
            // A round of its own, so that the rolled segments of many logs are closed concurrently meanwhile.
            for log in unfinished.into_iter().take_while(|_| !self.closing.get()) {
                let deleted = finish_retention(log).await;
                self.pace_retention(&volume, logs.len(), deleted > 0).await;
            }
        }
    }
}

async fn write_backlog(volume: Rc<Volume>) {
    loop {
        let log = volume.next_backlog().await;
        match log.write_backlog().await {
            Ok(Written::Complete) => (),
            Ok(Written::Yielded) => log.enqueue(),
            Err(failure) => {
                // The volume reports a full disk once for all its logs.
                if !failure.is_no_space() {
                    tracing::error!(
                        event = "segment_flush_failed",
                        "Failed to flush {} to its segments: {failure}. The records stay in the journal. Retrying",
                        log.name()
                    );
                }
                volume.io().sleep(Duration::from_millis(500)).await;
                log.enqueue();
            }
        }
    }
}
