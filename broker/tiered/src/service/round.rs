//! The periodic work of one partition. It reads and writes the list, and leaves the store to the tasks that it starts.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::reactor::Task;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;

use super::bounds::ROUND_FAILURES_QUIET;
use super::pacing::Backoff;
use super::partition::{Partition, RoleWorker};
use crate::plan::{self, Limits};
use crate::segment::{RemoteSegment, SegmentState};

/// What one round leaves to the next.
struct Rounds {
    worker: Rc<RoleWorker>,
    uploads: Option<Task<()>>,
    confirmations: Option<Task<()>>,
    deletions: Option<Task<()>>,
    /// Tiering is off, this is the log start that it has left, and every later segment has its "deletion started".
    disabled_at: Option<i64>,
    /// A segment above the log start whose "deletion started" may or may not be stored. If tiering is turned on again, no
    /// local segment may be deleted on its strength.
    unsettled: Option<Arc<RemoteSegment>>,
}

/// When the next round runs, unless the role or the topic's settings change first.
enum Next {
    AfterInterval,
    Never,
}

fn is_idle(task: Option<&Task<()>>) -> bool {
    task.is_none_or(Task::is_finished)
}

impl RoleWorker {
    pub(super) async fn run(self: Rc<Self>) {
        let (logs, partition, backoff) = (&self.logs, &self.partition, Backoff::default());
        let worker = Rc::clone(&self);
        let mut rounds = Rounds {
            worker,
            uploads: None,
            confirmations: None,
            deletions: None,
            disabled_at: None,
            unsettled: None,
        };
        loop {
            let delay = match rounds.run().await {
                Ok(next) => {
                    backoff.reset();
                    partition.status.borrow_mut().round_error = None;
                    matches!(next, Next::AfterInterval).then(|| logs.config().task_interval)
                }
                Err(error) => {
                    let delay = backoff.fail(&logs.config(), logs.io.random());
                    if backoff.failures() >= ROUND_FAILURES_QUIET {
                        self.report_round(error);
                    }
                    Some(delay)
                }
            };
            match delay {
                Some(delay) => drop(logs.io.timeout(delay, partition.wake.notified()).await),
                None => partition.wake.notified().await,
            }
        }
    }

    fn report_round(&self, error: String) {
        if self.logs.may_log("remote_log_stalled", &self.partition.topic) {
            tracing::warn!(
                event = "remote_log_stalled",
                "Tiered storage of {} is stalled: {error}. Its segments stay on the disk. Retrying.",
                self.partition.log.name()
            );
        }
        self.partition.status.borrow_mut().round_error = Some(error);
    }

    /// Reports that the list lacks the records below `local_start`, if there are any.
    fn report_unlisted(&self, local_start: i64) {
        let log = &self.partition.log;
        if log.log_start().get() < local_start
            && self.logs.may_log("remote_segments_unlisted", &self.partition.topic)
        {
            tracing::error!(
                event = "remote_segments_unlisted",
                "The records of {} from offset {} to {} are not on the disk, and {REMOTE_LOG_METADATA_TOPIC} does not list their \
                 remote segments, so they cannot be read. That topic may have been deleted or lost. No object is deleted because \
                 of this. `thalweg restore --from-store` recovers the records from the store into a new log directory.",
                log.name(),
                log.log_start().get(),
                local_start - 1
            );
        }
    }

    async fn raise_log_start(&self, offset: i64) -> Result<(), String> {
        let log = &self.partition.log;
        if offset > log.log_start().get() {
            let moved = log.delete_records(Offset::new(offset)).await.map(Offset::get);
            moved.map_err(|error| format!("cannot move the log start offset to {offset}: {error}"))?;
        }
        Ok(())
    }
}

impl Rounds {
    async fn run(&mut self) -> Result<Next, String> {
        self.settle().await?;
        let control_plane = &self.worker.logs.control_plane;
        // A role may overtake the settings that have turned tiering on again.
        if control_plane.image_may_be_partial() && !self.worker.topic()?.tiering.is_requested {
            control_plane.refresh_settings().await;
        }
        let tiering = self.worker.topic()?.tiering;
        if !tiering.enabled || tiering.copy_disabled {
            self.uploads = None;
            let mut status = self.worker.partition.status.borrow_mut();
            (status.waiting, status.upload_error) = (Vec::new(), None);
        }
        if !tiering.enabled {
            self.confirm(Vec::new());
        }
        if tiering.enabled {
            self.disabled_at = None;
            let outcome = self.tiered().await;
            if outcome.is_err() && self.worker.role.leads {
                // The disk fills up while the list is unavailable, so the upload lag must show that.
                let _failed = self.worker.plan(|_, _, _| ()).await;
            }
            outcome.map(|()| Next::AfterInterval)
        } else if !tiering.is_requested && tiering.delete_on_disable {
            self.disabled().await
        } else {
            self.untiered().await
        }
    }

    async fn tiered(&mut self) -> Result<(), String> {
        let worker = Rc::clone(&self.worker);
        let (logs, Partition { id, log, failed, status, .. }) = (&worker.logs, &*worker.partition);
        let local_start = log.local_start().get();
        if !logs.has_list_topic() {
            worker.report_unlisted(local_start);
            if log.uploaded_end().is_some() {
                log.set_uploaded_end(log.log_start());
            }
            if !worker.role.leads {
                return Ok(());
            }
            logs.list.ensure_topic().await?;
        }
        if !logs.replicas.has_leaders_history(*id) {
            return Ok(());
        }
        logs.list.refresh(*id).await?;
        // `delete.topic.enable=false` or a restore of the metadata can bring a topic back, but nothing removes its mark.
        if logs.list.is_marked(*id) {
            self.uploads = None;
            log.set_uploaded_end(log.log_start());
            return Err("the topic's deletion had begun, so any broker may delete its remote segments, and retention is off. \
                        If you need its records, copy them to a new topic; then delete it again"
                .to_owned());
        }
        self.confirm(worker.note_uploads()?);
        if !worker.role.leads {
            return Ok(());
        }
        let planned = worker.plan(|view, topic, due| {
            if view.remote.find(local_start - 1, view.history).is_none() {
                worker.report_unlisted(local_start);
            }
            let mut failed = failed.borrow_mut();
            failed.retain(|uuid| view.remote.iter().any(|segment| segment.id.uuid == *uuid));
            let expires = topic.deletes() && topic.tiering.enabled && logs.applies_retention();
            let applies = |limit: Option<u64>| limit.filter(|_| expires);
            let (retention_ms, retention_bytes) =
                (applies(topic.log.retention_ms), applies(topic.log.retention_bytes));
            (plan::retention(view, Limits { retention_ms, retention_bytes }, &failed), !due.is_empty())
        });
        let (retention, has_backlog) = planned.await?;
        status.borrow_mut().remote = (retention.remote_bytes, retention.remote_segments);
        let permit = logs.control_plane.upload_permit().filter(|_| has_backlog);
        if permit == Some(Ok(())) && is_idle(self.uploads.as_ref()) {
            self.uploads = Some(logs.io.spawn("segment uploads", Rc::clone(&worker).upload_backlog()));
        }
        // A new leader's high watermark may be below records that its predecessor has uploaded.
        if logs.replicas.is_catching_up(*id) {
            return Ok(());
        }
        if let Some(start) = retention.new_log_start.filter(|start| *start > log.log_start().get()) {
            worker.raise_log_start(start).await?;
            tracing::info!(
                event = "remote_retention",
                "Incremented log start offset of {} to {start} due to the retention of both tiers",
                log.name()
            );
        }
        self.delete(retention.delete);
        permit.unwrap_or(Ok(()))
    }

    /// Tiering was turned off with `remote.log.delete.on.disable=true`, perhaps before this process started.
    async fn disabled(&mut self) -> Result<Next, String> {
        let worker = Rc::clone(&self.worker);
        let log = &worker.partition.log;
        log.set_tiering(None);
        worker.raise_log_start(log.local_start().get()).await?;
        if !worker.role.leads || !worker.logs.has_list_topic() {
            return Ok(Next::Never);
        }
        worker.logs.list.refresh(log.id()).await?;
        worker.partition.status.borrow_mut().remote = (0, 0);
        let start = match self.disabled_at {
            Some(start) => start,
            None => self.withdraw_local_copies().await?,
        };
        self.disabled_at = Some(start);
        // Any other segment was added since, by a leader that has seen tiering turned on again.
        let is_due = |segment: &&Arc<RemoteSegment>| {
            segment.end_offset < start || segment.state == SegmentState::DeleteStarted
        };
        let due: Vec<_> = worker.remote()?.iter().filter(is_due).cloned().collect();
        let next = if due.is_empty() { Next::Never } else { Next::AfterInterval };
        self.delete(due);
        Ok(next)
    }

    /// Records "deletion started" for the segments that reach the log start, and returns that. It is part of the round, so that
    /// no round with tiering on counts them as uploaded while they are being deleted.
    async fn withdraw_local_copies(&mut self) -> Result<i64, String> {
        let (start, remote) = (self.worker.partition.log.log_start().get(), self.worker.remote()?);
        let listed = remote.iter().filter(|segment| segment.state < SegmentState::DeleteStarted);
        for segment in listed.filter(|segment| segment.end_offset >= start) {
            self.worker.wait_for_log_start(start).await?;
            let tiering = self.worker.topic()?.tiering;
            if tiering.is_requested || !tiering.delete_on_disable {
                return Err("the topic's settings have changed".to_owned());
            }
            self.unsettled = Some(Arc::clone(segment));
            self.settle().await?;
        }
        Ok(start)
    }

    async fn settle(&mut self) -> Result<(), String> {
        if let Some(segment) = &self.unsettled {
            self.worker.logs.start_deletion(segment).await?;
        }
        self.unsettled = None;
        Ok(())
    }

    /// The topic is not tiered, and nothing allows its remote records to be deleted.
    async fn untiered(&mut self) -> Result<Next, String> {
        let worker = &self.worker;
        let log = &worker.partition.log;
        let (log_start, local_start) = (log.log_start().get(), log.local_start().get());
        if log_start == local_start {
            return Ok(Next::Never);
        }
        let is_listed = worker.logs.has_list_topic() && {
            worker.logs.list.refresh(log.id()).await?;
            worker.remote()?.iter().any(|segment| {
                segment.state == SegmentState::CopyFinished
                    && segment.end_offset >= log_start
                    && segment.start_offset < local_start
            })
        };
        let may_be_listed = !worker.logs.has_list_topic() && worker.logs.control_plane.image_may_be_partial();
        if is_listed || may_be_listed || worker.topic()?.tiering.is_requested {
            return Err(format!(
                "its records below offset {local_start} are only in the store, but its topic is not tiered. Set \
                 remote.storage.enable=true and cleanup.policy=delete to keep them, or remote.storage.enable=false and \
                 remote.log.delete.on.disable=true to delete them"
            ));
        }
        // Kafka checkpoints the log start offset late, so after its crash that may be below segments which it has deleted.
        worker.raise_log_start(local_start).await.map(|()| Next::Never)
    }

    /// Starts to confirm `segments`, unless earlier confirmations are still running.
    fn confirm(&mut self, segments: Vec<Arc<RemoteSegment>>) {
        let worker = &self.worker;
        if segments.is_empty() {
            self.confirmations = None;
            let mut status = worker.partition.status.borrow_mut();
            (status.confirmation_error, status.confirmation_failures) = (None, 0);
        } else if is_idle(self.confirmations.as_ref()) {
            let confirmations = Rc::clone(worker).confirm(segments);
            self.confirmations = Some(worker.logs.io.spawn("remote segment confirmations", confirmations));
        }
    }

    /// Starts to delete `segments`, unless earlier deletions are still running, or the store is not claimed.
    fn delete(&mut self, mut segments: Vec<Arc<RemoteSegment>>) {
        let worker = &self.worker;
        segments.retain(|segment| !worker.partition.running.borrow().contains(&segment.id.uuid));
        let mut status = worker.partition.status.borrow_mut();
        status.expired = (segments.iter().map(|one| u64::from(one.size_bytes)).sum(), segments.len() as u64);
        if segments.is_empty() {
            status.deletion_error = None;
        } else if worker.logs.ownership.is_owner() && is_idle(self.deletions.as_ref()) {
            let deletions =
                Rc::clone(worker).delete_expired(segments, worker.partition.log.log_start().get());
            self.deletions = Some(worker.logs.io.spawn("remote segment deletions", deletions));
        }
    }
}
