//! StopReplica (key 5), version 3: the controller has a replica given up, and its log deleted if it says so.

use std::rc::Rc;

use thalweg_protocol::control::StopReplicaResponse;

use super::{Api, Reply, Request, RequestError, control};
use crate::errors;
use crate::shard::ServerShard;

pub const API: Api = Api {
    key: 5,
    name: "StopReplica",
    versions: (3, 3),
    flexible: 2,
    overlaps: false,
    handle: |shard, request| Box::pin(handle(shard, request)),
};

async fn handle(shard: Rc<ServerShard>, request: Request) -> Result<Reply, RequestError> {
    let response = match shard.control_plane.handle_stop_replica(control::decode(&shard, &request)?).await {
        Ok(partitions) => StopReplicaResponse { error_code: errors::NONE, partitions },
        Err(error) => StopReplicaResponse { error_code: error.code(), partitions: Vec::new() },
    };
    control::reply(&request, &response)
}
