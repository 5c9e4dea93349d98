//! The requests that brokers and their controller send each other. A control plane handles those that it uses; the others fail
//! with NOT_CONTROLLER.

use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, LeaderAndIsrRequest, LeaderAndIsrTopicErrors,
    StopReplicaPartitionError, StopReplicaRequest, UpdateMetadataRequest,
};

use super::{PartitionName, Pending};

/// The body of a response, or the error code of the whole request.
type Response<'a, T> = Pending<'a, Result<T, ResponseError>>;

fn not_controller<'a, T>() -> Response<'a, T> {
    Box::pin(async { Err(ResponseError::NotController) })
}

/// The handlers of requests between brokers and their controller.
pub trait InterBroker {
    /// Whether this broker opens connections to others, and so needs the client side of its inter-broker listener.
    fn connects_to_brokers(&self) -> bool {
        false
    }

    /// LeaderAndIsr: resolves when this broker has taken the roles.
    fn handle_leader_and_isr(
        &self,
        _request: LeaderAndIsrRequest,
    ) -> Response<'_, Vec<LeaderAndIsrTopicErrors>> {
        not_controller()
    }

    /// StopReplica: resolves when the replicas are stopped, and deleted if the request says so.
    fn handle_stop_replica(
        &self,
        _request: StopReplicaRequest,
    ) -> Response<'_, Vec<StopReplicaPartitionError>> {
        not_controller()
    }

    /// UpdateMetadata: resolves when every shard sees the new image.
    fn handle_update_metadata(&self, _request: UpdateMetadataRequest) -> Response<'_, ()> {
        not_controller()
    }

    /// ControlledShutdown: returns the partitions that the broker still leads.
    fn handle_controlled_shutdown(
        &self,
        _broker_id: i32,
        _broker_epoch: i64,
    ) -> Response<'_, Vec<PartitionName>> {
        not_controller()
    }

    /// AlterPartition: the ISRs in the response are durable.
    fn handle_alter_partition(
        &self,
        _request: AlterPartitionRequest,
    ) -> Response<'_, AlterPartitionResponse> {
        not_controller()
    }

    /// AllocateProducerIds: returns the first id of a block, and its length.
    fn handle_allocate_producer_ids(&self, _broker_id: i32, _broker_epoch: i64) -> Response<'_, (i64, i32)> {
        not_controller()
    }
}
