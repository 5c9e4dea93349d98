//! Rejects the requests of a controller that has been replaced, and requests for an earlier registration of this broker.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use crate::cluster::Epochs;
use crate::shard::ServerShard;

/// Whether a controller's request counts: it is the latest controller, and means this registration of the broker.
///
/// # Errors
/// The code that the controller is told.
pub async fn check(
    shard: &Rc<ServerShard>,
    controller_epoch: i32,
    broker_epoch: i64,
) -> Result<(), ResponseError> {
    let Some(membership) = shard.replicas.membership().cloned() else {
        return Err(ResponseError::NotController);
    };
    // Without a registration there is no telling a request for the next one, which may overtake ZooKeeper's answer, from one
    // for a previous process, which may have had another disk.
    let ours = detached_call_on(shard, CONTROLLER_SHARD, move |there| async move {
        match there.cluster.get() {
            Some(cluster) if broker_epoch >= 0 => cluster.await_registration().await.unwrap_or(i64::MAX),
            _ => -1,
        }
    });
    if broker_epoch >= 0 && ours.await.is_ok_and(|ours| broker_epoch < ours) {
        return Err(ResponseError::StaleBrokerEpoch);
    }
    membership.check_controller(controller_epoch)
}

/// The epoch of this broker's registration; -1 while it has none. On the controller's shard.
pub fn broker_epoch_on(shard: &ServerShard) -> i64 {
    shard.cluster.get().and_then(|cluster| cluster.broker_epoch()).unwrap_or(-1)
}

/// Notes that a LeaderAndIsr with these epochs has been applied: a broker with replicas is not ready before.
pub async fn note_roles(shard: &ServerShard, controller_epoch: i32, broker_epoch: i64) {
    let epochs = Epochs { controller: controller_epoch, broker: broker_epoch };
    let noted = shard.call_service(CONTROLLER_SHARD, move |there: Rc<ServerShard>| async move {
        if let Some(cluster) = there.cluster.get() {
            cluster.note_roles(epochs);
        }
    });
    // Without an answer the broker is stopping.
    let _stopped = noted.await;
}
