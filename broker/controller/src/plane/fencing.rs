//! Rejects the requests of a controller that has been replaced, and requests for another registration than this broker's.

use std::rc::Rc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Mutex, PoisonError};

use kafka_protocol::error::ResponseError;
use thalweg_runtime::{CONTROLLER_SHARD, call_on, detached_call_on};

use super::member::ClusterMember;
use crate::cluster::Epochs;

/// The epochs of the controller requests that any shard has received.
pub(super) struct ControllerEpochs {
    highest: AtomicI32,
    last_metadata: Mutex<Option<Epochs>>,
}

impl Default for ControllerEpochs {
    fn default() -> ControllerEpochs {
        ControllerEpochs { highest: AtomicI32::new(-1), last_metadata: Mutex::default() }
    }
}

impl ControllerEpochs {
    /// Notes the controller epoch of a request.
    ///
    /// # Errors
    /// STALE_CONTROLLER_EPOCH if a later controller has sent a request.
    pub(super) fn check(&self, epoch: i32) -> Result<(), ResponseError> {
        let highest = self.highest.fetch_max(epoch, Ordering::Relaxed);
        if epoch < highest { Err(ResponseError::StaleControllerEpoch) } else { Ok(()) }
    }

    /// Whether an UpdateMetadata is the first one from its controller to this registration, so that earlier
    /// updates may have been missed.
    pub(super) fn begins_metadata(&self, epochs: Epochs) -> bool {
        self.last_metadata.lock().unwrap_or_else(PoisonError::into_inner).replace(epochs) != Some(epochs)
    }
}

/// Checks that a request comes from the latest controller and is for this broker's current registration.
///
/// # Errors
/// STALE_CONTROLLER_EPOCH or STALE_BROKER_EPOCH.
pub(super) async fn check(
    member: &Rc<ClusterMember>,
    controller_epoch: i32,
    broker_epoch: i64,
) -> Result<(), ResponseError> {
    // Wait for the registration: a request for it may arrive before ZooKeeper's response, and until then it
    // is indistinguishable from a request for a previous process, which may have had another disk.
    let ours = detached_call_on(member, CONTROLLER_SHARD, move |there| async move {
        match there.cluster.get() {
            Some(cluster) if broker_epoch >= 0 => cluster.await_registration().await.unwrap_or(i64::MAX),
            _ => -1,
        }
    });
    // Kafka accepts a later epoch, which its broker may not have learned yet. Here that is another broker's request, whose advertised
    // address leads to this one. Its StopReplica would delete this broker's logs.
    if broker_epoch >= 0 && ours.await.is_ok_and(|ours| ours >= 0 && broker_epoch != ours) {
        return Err(ResponseError::StaleBrokerEpoch);
    }
    member.ensemble.epochs.check(controller_epoch)
}

/// The epoch of this broker's registration, or -1 while it has none. Call it on the controller shard.
pub(super) fn broker_epoch_on(member: &ClusterMember) -> i64 {
    member.cluster.get().and_then(|cluster| cluster.broker_epoch()).unwrap_or(-1)
}

/// Records that a LeaderAndIsr with these epochs has been applied. A broker with replicas is not ready until then.
pub(super) async fn note_roles(member: &Rc<ClusterMember>, controller_epoch: i32, broker_epoch: i64) {
    let epochs = Epochs { controller: controller_epoch, broker: broker_epoch };
    let noted = call_on(member, CONTROLLER_SHARD, move |there| async move {
        if let Some(cluster) = there.cluster.get() {
            cluster.note_roles(epochs);
        }
    });
    // An error means that the broker is shutting down.
    let _stopped = noted.await;
}
