//! Records that are only in the object store. A fetch waits for their read as it waits for an append, and acquires only
//! what is ready. A failure of the store leaves the window as it is.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_core::log::{Isolation, Log, ReadRequest};
use thalweg_runtime::first_of;
use thalweg_tiered::reader::{Progress, Unavailable};

use super::SharePartitions;
use super::batches::Batches;
use super::dead_letter_topic::DeadLetterError;
use super::partition::SharePartition;
use super::read::{Budget, Probed};
use crate::bounds::{REMOTE_READ_BYTES, REMOTE_WAIT};
use crate::failure::Failure;
use crate::window::Span;

const TIERING_IS_OFF: &str = "the records are in an object store, but tiered storage is off on this broker";

impl SharePartitions {
    /// Starts the read of a remote offset. None if its records are ready.
    pub(super) fn probe_remote(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        offset: i64,
        isolation: Isolation,
    ) -> Option<Probed> {
        let Some(tiered) = &self.tiered else {
            return Some(Probed::Unavailable(Unavailable::Records.code()));
        };
        let request = ReadRequest { offset, max_bytes: REMOTE_READ_BYTES, at_least_one: true, once: false };
        let progress = tiered.reader().poll(&partition.log, &request, isolation);
        let Progress::Waiting { failure, .. } = progress else { return None };
        self.watch_remote(partition, offset, isolation, progress);
        Some(failure.map_or(Probed::Blocked, |failure| Probed::Unavailable(failure.code())))
    }

    /// The batches from the first wanted offset on, if they are ready and the budget allows one.
    pub(super) async fn take_remote(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        wanted: Span,
        isolation: Isolation,
        budget: Budget,
    ) -> Option<Batches> {
        let max_bytes = partition.estimate_bytes(wanted).min(budget.partition_bytes_max);
        let request =
            ReadRequest { offset: wanted.first, max_bytes, at_least_one: budget.is_unused, once: false };
        let taken = self.tiered.as_ref()?.reader().take(&partition.log, &request, isolation);
        let taken = taken.map_err(|progress| self.watch_remote(partition, wanted.first, isolation, progress));
        let records = taken.ok().filter(|records| records.total_bytes > 0)?;
        let mut read = Batches::default();
        read.extend(records.bytes, &records.aborted);
        read.resolve_compressed(&self.io, wanted.first).await;
        partition.note_record_bytes(&read, records.next_offset);
        Some(read)
    }

    /// Wakes the waiting fetches when a read has made progress. They have declined its offer, so nothing else would.
    fn watch_remote(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        offset: i64,
        isolation: Isolation,
        seen: Progress,
    ) {
        let Some(tiered) = &self.tiered else { return };
        if partition.watched_remote.replace(Some(offset)) == Some(offset) {
            return;
        }
        let (service, reader, partition) =
            (Rc::clone(self), Rc::clone(tiered.reader()), Rc::clone(partition));
        let task = async move {
            let changed = reader.changed(partition.log.id(), offset, isolation, seen);
            first_of(changed, service.io.sleep(REMOTE_WAIT)).await;
            partition.watched_remote.set(None);
            partition.wake_all();
        };
        self.io.spawn("share remote watch", task).detach();
    }

    /// Waits for the batches at a remote offset. Returns them and the offset after them.
    pub(super) async fn read_remote(
        &self,
        log: &Rc<Log>,
        request: &ReadRequest,
    ) -> Result<(Vec<Bytes>, i64), DeadLetterError> {
        let tiered = self.tiered.as_ref().ok_or_else(|| DeadLetterError::Remote(TIERING_IS_OFF.into()))?;
        let read = Box::pin(tiered.reader().read(log, request, Isolation::Uncommitted)).await;
        read.map(|records| (records.bytes, records.next_offset))
            .map_err(|error| DeadLetterError::Remote(error.to_string()))
    }

    /// The first offset of both tiers with a timestamp at or after `timestamp_ms`.
    pub(super) async fn offset_for_timestamp(
        &self,
        log: &Rc<Log>,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, Failure> {
        if !log.is_remote(log.log_start()) {
            let found = log.offset_for_timestamp(timestamp_ms).await;
            // Local retention may have deleted the first match during the search.
            if !log.is_remote(log.log_start()) {
                return Ok(found.map_err(|error| Failure::from(&error))?.map(|found| found.offset));
            }
        }
        let tiered = self.tiered.as_ref().ok_or(Failure::new(Unavailable::Records.code(), TIERING_IS_OFF))?;
        match Box::pin(tiered.reader().offset_for_timestamp(log, timestamp_ms, Isolation::Uncommitted)).await
        {
            Ok(found) => Ok(found.map(|found| found.offset)),
            Err(error) => {
                // The next fetch loads the share partition again, and clients retry at once.
                self.io.sleep(REMOTE_WAIT).await;
                Err(error.cause().code().into())
            }
        }
    }
}
