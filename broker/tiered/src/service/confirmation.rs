//! Confirms that this broker can read a listed segment from its own store, before the local copy of those records may be deleted.
//!
//! The list says only that some broker has uploaded the segment to some store. That is another store if the brokers do not share a
//! directory, or if the bucket was changed before a restart. Kafka trusts the list. A confirmation costs one read of the manifest for
//! each replica and start, and none for the process that has made the upload.

use std::rc::Rc;
use std::sync::Arc;

use super::bounds::CONFIRMATION_FAILURES_QUIET;
use super::partition::RoleWorker;
use crate::layout::ObjectError;
use crate::segment::RemoteSegment;
use crate::store::StoreError;

impl RoleWorker {
    /// Confirms `segments` in order. It stops at the first failure, and the next round starts it again.
    pub(super) async fn confirm(self: Rc<Self>, segments: Vec<Arc<RemoteSegment>>) {
        let (logs, partition) = (&self.logs, &self.partition);
        for segment in &segments {
            let _slot = logs.deletions.acquire(logs.config().deletions_max).await;
            match logs.shared.objects.manifest(segment).await {
                // An archived object exists.
                Ok(_) | Err(ObjectError::Store(StoreError::Archived(_))) => (),
                Err(error) => return self.report_unconfirmed(segment, &error),
            }
            partition.confirmed.borrow_mut().insert(segment.id.uuid);
        }
        partition.wake.notify_one();
    }

    fn report_unconfirmed(&self, segment: &RemoteSegment, error: &ObjectError) {
        let mut status = self.partition.status.borrow_mut();
        status.confirmation_failures = status.confirmation_failures.saturating_add(1);
        if status.confirmation_failures <= CONFIRMATION_FAILURES_QUIET {
            return;
        }
        let advice = match error {
            ObjectError::Store(StoreError::NotFound(_)) => {
                "All brokers need the same store: compare their rsm.config.* settings and mounts, and copy the missing objects"
            }
            _ => "Test the store with `thalweg doctor --config FILE`",
        };
        let problem = format!(
            "the segment at offset {} of {}, which broker {} has uploaded, cannot be read from this broker's store: {error}. \
             Its records and all later ones stay on the disk. {advice}",
            segment.start_offset,
            self.partition.log.name(),
            segment.broker_id
        );
        if self.logs.may_log("remote_segment_unconfirmed", &self.partition.topic) {
            tracing::warn!(event = "remote_segment_unconfirmed", "Local retention waits, because {problem}.");
        }
        status.confirmation_error = Some(problem);
    }
}
