//! Uploads a leader's closed segments: record "copy started", store the objects, record "copy finished".
//!
//! Several uploads of a partition run at a time, because small segments would otherwise be limited by the store's latency. They
//! are finished in the order of their offsets, so the list never has a gap.

use std::cell::Cell;
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::log::{LocalSegment, SegmentExport};
use thalweg_engine_core::unit::Offset;
use uuid::Uuid;

use super::bounds::{PIPELINE_BYTES, PIPELINE_SEGMENTS, READ_BYTES, UPLOAD_STALL};
use super::pacing::Backoff;
use super::partition::{Partition, RoleWorker};
use crate::layout::Source;
use crate::list::ListError;
use crate::segment::{RemoteSegment, SegmentId, SegmentState};
use crate::store::StoreError;

/// One attempt to upload a segment. If it is dropped before "copy finished" was sent, retention removes its objects.
struct Attempt {
    partition: Rc<Partition>,
    segment: RemoteSegment,
    may_be_finished: bool,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.partition.running.borrow_mut().retain(|uuid| *uuid != self.segment.id.uuid);
        if !self.may_be_finished {
            self.partition.failed.borrow_mut().push(self.segment.id.uuid);
        }
    }
}

impl RoleWorker {
    /// Uploads until no segment is due, and retries after failures.
    pub(super) async fn upload_backlog(self: Rc<Self>) {
        let backoff = Backoff::default();
        loop {
            let outcome = match self.plan(|_, _, due| due).await {
                Ok(due) if due.is_empty() => break,
                Ok(due) if backoff.failures() > 0 => self.retry(due[0]).await,
                Ok(due) => self.upload_all(&due).await,
                Err(error) => Err(error),
            };
            match outcome {
                Ok(()) => backoff.reset(),
                Err(error) => self.back_off(error, &backoff).await,
            }
        }
        self.partition.status.borrow_mut().upload_error = None;
    }

    async fn back_off(&self, error: String, backoff: &Backoff) {
        self.partition.counters.borrow_mut().copy_errors += 1;
        self.report_upload(error);
        self.logs.io.sleep(backoff.fail(&self.logs.config(), self.logs.io.random())).await;
    }

    fn report_upload(&self, error: String) {
        if self.topic().is_ok() && self.logs.may_log("remote_upload_failed", &self.partition.topic) {
            tracing::warn!(
                event = "remote_upload_failed",
                "Error occurred while copying log segments of partition {}: {error}. They stay on the disk until they are \
                 uploaded. Retrying.",
                self.partition.log.name()
            );
        }
        self.partition.status.borrow_mut().upload_error = Some(error);
    }

    /// Each attempt adds records to the list for ever. So after a failure, the next one begins only once the store takes a small
    /// object and the segment can be read.
    async fn retry(self: &Rc<Self>, local: LocalSegment) -> Result<(), String> {
        self.check_store_is_mounted().await?;
        self.check_store_takes_writes().await.map_err(|error| error.to_string())?;
        if self.has_read_failed.take() {
            let mut export = self.export(local).await?;
            while !export.read(READ_BYTES).await.map_err(|error| self.read_failed(&error))?.is_empty() {}
        }
        self.upload_all(&[local]).await
    }

    /// An empty directory is not the store that has the listed segments. Objects in it would vanish under the mount.
    async fn check_store_is_mounted(&self) -> Result<(), String> {
        let (store, list) = (self.logs.shared.objects.store(), &self.logs.list);
        let is_blank = async || store.is_blank().await.map_err(|error| error.to_string());
        if !is_blank().await? {
            return Ok(());
        }
        // Only other partitions may have segments. A part of the list that is offline must not stop the first upload.
        let _loaded = list.refresh_all().await;
        match list.any_finished_segment() {
            // The first upload may have finished meanwhile.
            Some(segment) if is_blank().await? => Err(format!(
                "the directory in rsm.config.storage.root is empty, although broker {} has uploaded segments of {}. Mount the \
                 store. If its objects are lost for good, create any file in the directory",
                segment.broker_id, segment.id.topic
            )),
            _ => Ok(()),
        }
    }

    async fn check_store_takes_writes(&self) -> Result<(), StoreError> {
        let (store, key) = (self.logs.shared.objects.store(), self.logs.write_check_key(self.partition.id));
        if !self.logs.ownership.is_owner() {
            // The original broker uses the same key. An upload that is dropped changes no object.
            return store.start_upload(&key).await.map(drop);
        }
        store.put(&key, vec![Bytes::from_static(b"\n")]).await?;
        // A store that refuses deletions may still take uploads.
        let _deleted = store.delete(&key).await;
        Ok(())
    }

    /// Uploads `due`, and cancels the later ones at the first failure.
    async fn upload_all(self: &Rc<Self>, due: &[LocalSegment]) -> Result<(), String> {
        let (mut due, mut running, mut bytes) = (due.iter(), VecDeque::new(), 0);
        loop {
            // One slot is left to the other partitions.
            let depth = self.logs.config().copies_max.saturating_sub(1).clamp(1, PIPELINE_SEGMENTS);
            while running.len() < depth
                && bytes < PIPELINE_BYTES
                && let Some(local) = due.next()
            {
                bytes += local.bytes;
                running.push_back((
                    local.bytes,
                    self.logs.io.spawn("segment upload", Rc::clone(self).copy(*local)),
                ));
            }
            let Some((size, copy)) = running.pop_front() else { return Ok(()) };
            self.finish(copy.await?).await?;
            bytes -= size;
        }
    }

    fn check_copying(&self) -> Result<(), String> {
        let tiering = self.topic()?.tiering;
        if tiering.enabled && !tiering.copy_disabled {
            Ok(())
        } else {
            Err("copying was disabled".to_owned())
        }
    }

    async fn export(&self, local: LocalSegment) -> Result<SegmentExport, String> {
        self.partition
            .log
            .export_segment(Offset::new(local.base_offset))
            .await
            .map_err(|error| self.read_failed(&error))
    }

    fn read_failed(&self, error: &ReadError) -> String {
        self.has_read_failed.set(true);
        self.logs.replicas.report_read_error(self.partition.id, -1, error);
        format!("cannot read the local segment: {error}")
    }

    /// Records "copy started" and stores the objects.
    async fn copy(self: Rc<Self>, local: LocalSegment) -> Result<Attempt, String> {
        let logs = &self.logs;
        let _slot = logs.copies.acquire(logs.config().copies_max).await;
        self.wait_for_quota(&Cell::default()).await;
        self.partition.counters.borrow_mut().copy_requests += 1;
        self.check_store_is_mounted().await?;
        let mut export = self.export(local).await?;
        let segment = self.describe(&export)?;
        self.check_new(&segment)?;
        self.check_copying()?;
        self.partition.running.borrow_mut().push(segment.id.uuid);
        let mut attempt = Attempt { partition: Rc::clone(&self.partition), segment, may_be_finished: false };
        logs.list.record(&attempt.segment, SegmentState::CopyStarted).await?;
        self.check_copying()?;
        attempt.segment.custom = self.store(&attempt.segment, &mut export).await?;
        Ok(attempt)
    }

    fn describe(&self, export: &SegmentExport) -> Result<RemoteSegment, String> {
        let (io, local) = (&self.logs.io, &export.segment);
        // Kafka reads the size as a signed number.
        let size_bytes = i32::try_from(local.bytes).map_err(|_too_large| {
            format!(
                "the segment at offset {} has {} bytes, and the limit is 2 GiB",
                local.base_offset, local.bytes
            )
        })?;
        let random = Uuid::from_u64_pair(io.random(), io.random());
        let uuid = uuid::Builder::from_random_bytes(random.into_bytes()).into_uuid();
        Ok(RemoteSegment {
            id: SegmentId { topic: Arc::clone(&self.partition.topic), partition: self.partition.id, uuid },
            start_offset: local.base_offset,
            end_offset: local.next_offset - 1,
            max_timestamp_ms: local.max_timestamp_ms,
            broker_id: self.logs.metadata.image().broker.id,
            event_timestamp_ms: io.wall_clock_ms(),
            epochs: export.epochs.clone(),
            size_bytes: size_bytes.unsigned_abs(),
            custom: None,
            state: SegmentState::CopyStarted,
            is_transaction_index_empty: export.indexes.transactions.as_ref().is_none_or(Bytes::is_empty),
        })
    }

    /// A segment whose epochs contradict the log's epoch cache stays due after its upload. It must not fill the store with copies.
    fn check_new(&self, new: &RemoteSegment) -> Result<(), String> {
        let (remote, start) = (self.remote()?, new.start_offset);
        let mut around = remote.finished_from(start).take_while(|listed| listed.start_offset <= start);
        let is_same = |listed: &RemoteSegment| {
            (listed.start_offset, listed.end_offset, &listed.epochs) == (start, new.end_offset, &new.epochs)
        };
        match around.any(|listed| is_same(listed)) {
            true => Err(format!(
                "the segment at offset {start} is uploaded already. If this repeats, its leader epochs contradict the log's \
                 leader-epoch-checkpoint"
            )),
            false => Ok(()),
        }
    }

    /// Stores the objects, and returns their custom metadata. The store's deadlines end an upload that stalls, but that takes
    /// longer than the operator should wait to hear of it.
    async fn store(
        &self,
        segment: &RemoteSegment,
        export: &mut SegmentExport,
    ) -> Result<Option<Bytes>, String> {
        let (indexes, has_progressed) = (export.indexes.clone(), Cell::new(false));
        let mut source = ThrottledSource { worker: self, export, has_progressed: &has_progressed };
        let mut upload = pin!(self.logs.shared.objects.upload(segment, &indexes, &mut source));
        let store = self.logs.shared.objects.store();
        loop {
            let sent = store.bytes_sent();
            match self.logs.io.timeout(UPLOAD_STALL, &mut upload).await {
                Ok(outcome) => return outcome.map_err(|error| error.to_string()),
                Err(_elapsed) if has_progressed.take() || store.bytes_sent() > sent => (),
                Err(_elapsed) => self.report_upload(format!(
                    "the store has taken nothing of the segment at offset {} for {} s",
                    segment.start_offset,
                    UPLOAD_STALL.as_secs()
                )),
            }
        }
    }

    async fn wait_for_quota(&self, has_progressed: &Cell<bool>) {
        loop {
            has_progressed.set(true);
            let delay = self.logs.shared.copy_quota.delay(self.logs.io.wall_clock_ms()).min(UPLOAD_STALL / 2);
            if delay.is_zero() {
                return;
            }
            self.logs.io.sleep(delay).await;
            self.partition.counters.borrow_mut().copy_throttled_ms += delay.as_millis() as u64;
        }
    }

    /// Records "copy finished". A failed write may still be stored, so it is repeated, and the objects stay.
    async fn finish(&self, mut attempt: Attempt) -> Result<(), String> {
        let (log, backoff) = (&self.partition.log, Backoff::default());
        loop {
            self.check_copying()?;
            attempt.may_be_finished = true;
            match self.logs.list.record(&attempt.segment, SegmentState::CopyFinished).await {
                Ok(()) => break,
                Err(
                    error @ (ListError::Superseded { .. } | ListError::TopicMissing | ListError::Refused(_)),
                ) => return Err(error.to_string()),
                Err(error) => self.back_off(error.to_string(), &backoff).await,
            }
        }
        let RemoteSegment { start_offset, end_offset, size_bytes, .. } = attempt.segment;
        self.partition.counters.borrow_mut().copy_bytes += u64::from(size_bytes);
        self.partition.status.borrow_mut().upload_error = None;
        self.partition.confirmed.borrow_mut().insert(attempt.segment.id.uuid);
        self.note_uploads()?;
        tracing::debug!("Copied offsets {start_offset} to {end_offset} of {} to remote storage", log.name());
        Ok(())
    }
}

/// A segment's bytes, at the rate of `remote.log.manager.copy.max.bytes.per.second`.
struct ThrottledSource<'a> {
    worker: &'a RoleWorker,
    export: &'a mut SegmentExport,
    has_progressed: &'a Cell<bool>,
}

impl Source for ThrottledSource<'_> {
    fn next(&mut self) -> LocalBoxFuture<'_, Result<Vec<Bytes>, String>> {
        Box::pin(async {
            let (worker, logs) = (self.worker, &self.worker.logs);
            worker.wait_for_quota(self.has_progressed).await;
            let parts = self.export.read(READ_BYTES).await.map_err(|error| worker.read_failed(&error))?;
            let bytes = parts.iter().map(|part| part.len() as u64).sum();
            logs.shared.copy_quota.record(logs.io.wall_clock_ms(), bytes);
            Ok(parts)
        })
    }
}
