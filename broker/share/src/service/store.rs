//! Writes a window's updates to the share coordinator. Each write is a separate task, so that many are in
//! flight and share a commit.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::share_state::{StateError, StateUpdate};
use thalweg_engine_core::reactor::sync::{OneshotReceiver, oneshot};

use super::SharePartitions;
use super::partition::SharePartition;
use crate::failure::Failure;
use crate::window::Update;

/// The outcome of a write. Dropping it does not cancel the write.
pub(super) type Stored = OneshotReceiver<Result<(), Failure>>;

impl SharePartitions {
    /// Stores `update`, and then commits or reverts it in the window.
    pub(super) fn store(self: &Rc<Self>, partition: &Rc<SharePartition>, update: Update) -> Stored {
        let (sender, stored) = oneshot();
        let (service, partition, writer) = (Rc::clone(self), Rc::clone(partition), partition.writers.enter());
        let write = async move {
            let written = service.write(&partition, &update).await;
            service.complete(&partition, &update, &written);
            sender.send(written.map_err(Failure::from));
            drop(writer);
        };
        self.io.spawn("share state write", write).detach();
        stored
    }

    async fn write(&self, partition: &SharePartition, update: &Update) -> Result<(), StateError> {
        let update = StateUpdate {
            state_epoch: partition.state_epoch.get(),
            leader_epoch: partition.leader_epoch,
            start_offset: update.start_offset,
            delivery_complete_count: update.finished,
            batches: update.batches.clone(),
        };
        self.share_state.write(&partition.key, update).await
    }

    fn complete(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        update: &Update,
        written: &Result<(), StateError>,
    ) {
        let exhausted = partition.if_loaded(|window| {
            window.complete(update, written.is_ok());
            window.take_exhausted()
        });
        self.counters.borrow_mut().delivery_limit_reached += exhausted.unwrap_or(0);
        match written {
            Ok(()) => partition.stored_start.set(partition.stored_start.get().max(update.start_offset)),
            Err(error) => {
                self.counters.borrow_mut().write_failures += 1;
                let problem = format_args!("Failed to write the share group state: {error}");
                self.warn("share_state_write_failed", partition, problem);
                if fences(error) {
                    self.fence(partition);
                }
            }
        }
        self.write_dead_letters(partition);
        self.wake_next(partition);
    }
}

/// Whether another leader has taken over, or the state was reset or deleted.
pub(super) fn fences(error: &StateError) -> bool {
    use ResponseError::*;
    matches!(
        error.error,
        FencedLeaderEpoch | FencedStateEpoch | GroupIdNotFound | UnknownTopicOrPartition | InvalidRequest
    )
}
