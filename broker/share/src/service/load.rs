//! Loads a share partition from the share coordinator, and chooses the start offset of a new one.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_config::OffsetReset;
use thalweg_coordinator::share_state::{StateError, StateUpdate, StoredState};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::first_of;

use super::SharePartitions;
use super::partition::{Phase, SharePartition};
use super::store::fences;
use crate::bounds::SHARD_PARTITIONS_MAX;
use crate::canary::Canary;
use crate::failure::Failure;
use crate::session::Session;
use crate::window::Window;

impl SharePartitions {
    /// The share partition for a fetch, which may still be loading. A failed load is reported to the fetches
    /// that were waiting for it, and retried for a new fetch (`is_new`).
    pub(super) fn open(
        self: &Rc<Self>,
        session: &Session,
        id: PartitionId,
        is_new: bool,
    ) -> Result<Rc<SharePartition>, Failure> {
        let Some(known) = self.find(&session.group, id) else { return self.begin_load(session, id, None) };
        self.check_leadership(&known);
        let phase = known.phase.borrow().clone();
        match phase {
            Phase::Closed(Some(failure)) if !is_new => return Err(failure),
            Phase::Closed(_) => return self.begin_load(session, id, Some(known)),
            Phase::Active if session.generation > known.generation.get() => {
                known.phase.replace(Phase::Verifying);
                known.generation.set(session.generation);
                self.io.spawn("share partition check", Rc::clone(self).verify(Rc::clone(&known))).detach();
            }
            _ => {}
        }
        known.last_fetched.set(self.io.cached_now());
        Ok(known)
    }

    fn begin_load(
        self: &Rc<Self>,
        session: &Session,
        id: PartitionId,
        previous: Option<Rc<SharePartition>>,
    ) -> Result<Rc<SharePartition>, Failure> {
        let log = self.leader_log(id)?;
        let partition =
            Rc::new(SharePartition::new(&session.group, log, session.generation, self.io.cached_now()));
        if previous.is_none() && self.partitions.borrow().len() >= SHARD_PARTITIONS_MAX {
            let problem = format_args!(
                "Refused a share fetch: the shard has {SHARD_PARTITIONS_MAX} share partitions. Add shards or brokers."
            );
            self.warn("share_partition_limit", &partition, problem);
            return Err(ResponseError::UnknownServerError.into());
        }
        self.partitions.borrow_mut().insert((id, Arc::clone(&session.group)), Rc::clone(&partition));
        self.start_sweeping();
        let (service, loading, writer) = (Rc::clone(self), Rc::clone(&partition), partition.writers.enter());
        let load = async move {
            // Wait for the previous instance's writes, so that the loaded state includes every
            // acknowledgement in flight.
            if let Some(previous) = previous {
                previous.superseded.set();
                previous.writers.wait().await;
            }
            let loaded = service.load(&loading).await;
            service.finish_load(&loading, loaded);
            drop(writer);
        };
        self.io.spawn("share partition load", load).detach();
        Ok(partition)
    }

    async fn load(&self, partition: &SharePartition) -> Result<Window, Failure> {
        let stored = self.read_state(partition).await.map_err(explain)?;
        partition.state_epoch.set(stored.state_epoch);
        partition.stored_start.set(stored.start_offset);
        let start = match stored.start_offset {
            0.. if Canary::InFlightRecordsSkipped.is_active() => partition.log.high_watermark().get(),
            0.. => stored.start_offset,
            _ => self.choose_start(partition).await?,
        };
        Window::load(start, &stored.batches, &self.rules(&partition.group).0).map_err(|error| Failure {
            error: ResponseError::UnknownServerError,
            message: Some(error.to_string().into()),
        })
    }

    /// Reads the stored state. A standalone broker truncates the state of an empty log at its first append,
    /// so if such a log has state, this waits for that append. Until then there is nothing to deliver.
    async fn read_state(&self, partition: &SharePartition) -> Result<StoredState, StateError> {
        let read = || self.share_state.read(&partition.key, partition.leader_epoch);
        let may_be_truncated = self.replicas.membership().is_none() && partition.log.end().get() == 0;
        let stored = read().await?;
        if may_be_truncated && (stored.start_offset > 0 || !stored.batches.is_empty()) {
            first_of(partition.log.wait_past(Offset::ZERO, Isolation::Uncommitted), partition.closed.wait())
                .await;
            if partition.log.end().get() > 0 {
                return read().await;
            }
            // The share partition or its log was closed. The stale state must not be served, or reported as
            // beyond the log end.
            partition.closed.wait().await;
        }
        Ok(stored)
    }

    fn finish_load(self: &Rc<Self>, partition: &Rc<SharePartition>, loaded: Result<Window, Failure>) {
        match loaded {
            Ok(_) if partition.closed.is_set() => {}
            Ok(window) => {
                self.warn_if_beyond_log(partition, window.end_offset());
                partition.window.replace(Some(window));
                self.activate(partition);
                self.write_dead_letters(partition);
            }
            Err(failure) => {
                let (error, message) = (failure.error, failure.message.as_deref().unwrap_or_default());
                let problem = format_args!("Failed to load the share partition: {error:?}. {message}");
                self.warn("share_partition_load_failed", partition, problem);
                self.close(partition, Some(failure));
            }
        }
    }

    fn warn_if_beyond_log(&self, partition: &SharePartition, end: i64) {
        let log_end = partition.log.end().get();
        if end > log_end {
            let problem = format_args!(
                "The share group has state up to offset {end}, but the log ends at {log_end}. New records below that offset may \
                 not be delivered. If the log was truncated, reset the group's offsets with kafka-share-groups.sh --reset-offsets."
            );
            self.warn("share_state_beyond_log", partition, problem);
        }
    }

    /// Applies `share.auto.offset.reset`. An offset that depends on the current time or log end is stored
    /// before anything is delivered: otherwise the next leader would choose a later one, and skip the records
    /// in between.
    async fn choose_start(&self, partition: &SharePartition) -> Result<i64, Failure> {
        let (log, end) = (&partition.log, partition.log.high_watermark().get());
        let start_offset = match self.settings(&partition.group).offset_reset {
            OffsetReset::Earliest => return Ok(log.log_start().get()),
            OffsetReset::Latest => end,
            OffsetReset::ByDuration(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                let timestamp_ms = self.io.wall_clock_ms().saturating_sub(age_ms).max(0);
                self.offset_for_timestamp(log, timestamp_ms).await?.unwrap_or(end)
            }
        };
        let (state_epoch, leader_epoch) = (partition.state_epoch.get(), partition.leader_epoch);
        let update = StateUpdate {
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count: 0,
            batches: Vec::new(),
        };
        self.share_state.write(&partition.key, update).await?;
        partition.stored_start.set(start_offset);
        Ok(start_offset)
    }

    /// Fences `partition` if the group's offsets were altered or deleted before the latest session began.
    async fn verify(self: Rc<Self>, partition: Rc<SharePartition>) {
        let start = partition.stored_start.get();
        let stored = self.share_state.read(&partition.key, partition.leader_epoch).await;
        let epoch = partition.state_epoch.get();
        if stored.is_err() || is_replaced(&stored, epoch, start) {
            self.fence(&partition);
        } else if !partition.closed.is_set() {
            self.activate(&partition);
        }
    }

    /// Fences `partition` if its stored state is known to be deleted or reset.
    pub(super) async fn fence_if_replaced(self: &Rc<Self>, partition: &SharePartition) {
        let start = partition.stored_start.get();
        let stored = self.share_state.read(&partition.key, partition.leader_epoch).await;
        if is_replaced(&stored, partition.state_epoch.get(), start) {
            self.fence(partition);
        }
    }

    fn activate(self: &Rc<Self>, partition: &SharePartition) {
        partition.phase.replace(Phase::Active);
        partition.wake_all();
    }
}

/// Whether a read proves that this leader's state, with `epoch` and a start offset of at least `start`, has
/// been fenced, deleted or reset.
fn is_replaced(stored: &Result<StoredState, StateError>, epoch: i32, start: i64) -> bool {
    stored.as_ref().map_or_else(fences, |stored| stored.state_epoch != epoch || stored.start_offset < start)
}

/// Adds advice to INVALID_REQUEST, which the share coordinator returns for a read only if it has no state.
/// Assigned partitions always have state, unless it was lost.
fn explain(mut error: StateError) -> StateError {
    if error.error == ResponseError::InvalidRequest {
        error.message = "The group has no state for it, so the client has fetched a partition that is not assigned to it. If it \
                         is assigned, stop the group's members and reset its offsets."
            .into();
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_are_dropped_for_a_deleted_or_reset_state_but_not_for_an_unavailable_one() {
        let state =
            |state_epoch, start_offset| Ok(StoredState { state_epoch, start_offset, batches: Vec::new() });
        let (deleted, unavailable) = (ResponseError::InvalidRequest, ResponseError::CoordinatorNotAvailable);
        let reads = [Err(deleted.into()), state(4, 10), state(3, -1), state(3, 10), Err(unavailable.into())];
        assert_eq!(reads.map(|read| is_replaced(&read, 3, 10)), [true, true, true, false, false]);
    }
}
