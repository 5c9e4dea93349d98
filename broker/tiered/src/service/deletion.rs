//! Deletes remote segments: record "deletion started", delete the objects, record "deletion finished".

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_replication::{ReplicationWait, WaitCondition};
use thalweg_runtime::join_all;

use super::bounds::{DELETIONS_PER_PARTITION, FOLLOWER_START_TIMEOUT};
use super::partition::{Partition, RoleWorker};
use super::{RemoteLogs, TopicStatistics};
use crate::list::ListError;
use crate::segment::{RemoteSegment, SegmentState};

impl RoleWorker {
    /// Deletes segments that nobody needs once the log starts at `log_start`. A later round plans the failed ones again.
    pub(super) async fn delete_expired(self: Rc<Self>, segments: Vec<Arc<RemoteSegment>>, log_start: i64) {
        let (logs, Partition { topic, log, counters, status, .. }) = (&self.logs, &*self.partition);
        let deleted = async {
            self.wait_for_log_start(log_start).await?;
            logs.delete_segments(&segments, counters, &|| self.topic().map(drop)).await
        };
        let outcome = deleted.await;
        status.borrow_mut().deletion_error = outcome.clone().err();
        let Err(error) = outcome else {
            self.deletion_backoff.reset();
            status.borrow_mut().expired = (0, 0);
            let count = segments.len();
            return tracing::info!(
                event = "remote_segments_deleted",
                "Deleted {count} remote segments of {}",
                log.name()
            );
        };
        if logs.may_log("remote_deletion_failed", topic) {
            tracing::warn!(
                event = "remote_deletion_failed",
                "Failed to delete remote segments of {}: {error}. Retrying.",
                log.name()
            );
        }
        logs.io.sleep(self.deletion_backoff.fail(&logs.config(), logs.io.random())).await;
    }

    /// Waits until neither a restart nor an election can bring back the records below `offset`, as DeleteRecords does.
    pub(super) async fn wait_for_log_start(&self, offset: i64) -> Result<(), String> {
        let Partition { id, log, .. } = &*self.partition;
        if log.durable_log_start().get() < offset {
            let stored = log.volume().try_state_stored().await;
            stored.map_err(|error| format!("cannot store the log start offset: {error}"))?;
        }
        if log.durable_log_start().get() < offset {
            return Err(format!("the log start offset {offset} is not stored yet"));
        }
        let until = WaitCondition::DeletedBelow(offset);
        let wait = ReplicationWait { partition: *id, leader_epoch: self.role.leader_epoch, until };
        let outcomes = self.logs.replicas.wait_for_all(vec![wait], FOLLOWER_START_TIMEOUT).await;
        let outcome: Result<(), _> = outcomes.into_iter().collect();
        outcome
            .map_err(|error| format!("a follower has not moved its log start offset to {offset} ({error})"))
    }
}

impl RemoteLogs {
    /// Deletes `segments` in order, a few at a time, for as long as `check` passes. It goes on after a single failure, so that one
    /// object which cannot be deleted does not keep all later ones.
    pub(super) async fn delete_segments(
        &self,
        segments: &[Arc<RemoteSegment>],
        counters: &RefCell<TopicStatistics>,
        check: &dyn Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let (mut outcome, mut left) = (Ok(()), segments.chunks(DELETIONS_PER_PARTITION));
        // If the oldest cannot be deleted, the newest show whether that is their own fault or the store's.
        let mut is_reversed = false;
        while let Some(some) = if is_reversed { left.next_back() } else { left.next() } {
            let deletions = some.iter().map(async |segment| {
                let _slot = self.deletions.acquire(self.config().deletions_max).await;
                check()?;
                counters.borrow_mut().delete_requests += 1;
                self.delete_segment(segment).await.inspect_err(|_| counters.borrow_mut().delete_errors += 1)
            });
            let outcomes = join_all(deletions.collect()).await;
            let have_all_failed = outcomes.iter().all(Result::is_err);
            outcome = outcome.and(outcomes.into_iter().collect());
            if have_all_failed && std::mem::replace(&mut is_reversed, true) {
                break;
            }
        }
        outcome
    }

    async fn delete_segment(&self, segment: &RemoteSegment) -> Result<(), String> {
        assert!(self.ownership.is_owner(), "only the owner of the store deletes objects");
        let Some(segment) = self.start_deletion(segment).await? else { return Ok(()) };
        self.shared.objects.delete(&segment).await.map_err(|error| error.to_string())?;
        Ok(self.list.record(&segment, SegmentState::DeleteFinished).await?)
    }

    /// Records "deletion started" unless the list has it. Returns the segment as it is listed then; None if it is gone.
    pub(super) async fn start_deletion(
        &self,
        segment: &RemoteSegment,
    ) -> Result<Option<Arc<RemoteSegment>>, ListError> {
        let listed = || self.list.loaded(segment.id.partition).map(|all| all.get(segment).cloned());
        if let Some(segment) = listed()?.filter(|segment| segment.state < SegmentState::DeleteStarted) {
            self.list.record(&segment, SegmentState::DeleteStarted).await?;
        }
        listed()
    }
}
