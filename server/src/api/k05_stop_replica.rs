//! StopReplica (key 5), version 3: the controller has a replica given up, and its log deleted if it says so.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::{PartitionId, ShardId, TopicPartition};
use thalweg_protocol::control::{StopReplicaPartitionError, StopReplicaRequest, StopReplicaResponse};

use super::{Api, Reply, Request, RequestError, control};
use crate::bounds::LOG_CHANGES_MAX;
use crate::replica;
use crate::scatter::{join_some, scatter};
use crate::shard::ServerShard;

pub const API: Api = Api {
    key: 5,
    name: "StopReplica",
    versions: (3, 3),
    flexible: 2,
    overlaps: false,
    handle: |shard, request| Box::pin(handle(shard, request)),
};

/// A replica to give up.
struct Stop {
    id: PartitionId,
    leader_epoch: i32,
    deletes: bool,
}

async fn handle(shard: Rc<ServerShard>, request: Request) -> Result<Reply, RequestError> {
    let asked: StopReplicaRequest = control::decode(&shard, &request)?;
    let checked = replica::check(&shard, asked.controller_epoch, asked.broker_epoch).await;
    if let Err(error) = checked {
        let refused = StopReplicaResponse { error_code: error.code(), partitions: Vec::new() };
        return control::reply(&request, &refused);
    }
    let mut partitions = Vec::new();
    let mut stops: Vec<(ShardId, Stop)> = Vec::new();
    let named = asked.topics.iter().map(|topic| topic.name.clone()).collect();
    let stored = replica::stored_partitions(&shard, named).await;
    for topic in &asked.topics {
        for partition in &topic.partitions {
            let id = stored
                .get(&TopicPartition { topic: topic.name.clone(), partition: partition.index })
                .copied();
            let place = StopReplicaPartitionError {
                topic: topic.name.clone(),
                index: partition.index,
                error_code: 0,
            };
            partitions.push((place, id.is_some()));
            // One that is not here is given up already.
            let Some(id) = id else { continue };
            let stop = Stop { id, leader_epoch: partition.leader_epoch, deletes: partition.delete };
            stops.push((shard.home(id), stop));
        }
    }
    let mut outcomes = scatter(&shard, stops, stop_all).await.into_iter();
    let partitions = partitions.into_iter().map(|(mut place, is_here)| {
        if is_here {
            let outcome = outcomes.next().flatten().unwrap_or(Err(ResponseError::KafkaStorageError));
            place.error_code = replica::code(outcome);
        }
        place
    });
    let partitions = partitions.collect();
    control::reply(&request, &StopReplicaResponse { error_code: 0, partitions })
}

async fn stop_all(shard: Rc<ServerShard>, stops: Vec<Stop>) -> Vec<Result<(), ResponseError>> {
    let stopped = stops.into_iter().map(|Stop { id, leader_epoch, deletes }| {
        let shard = Rc::clone(&shard);
        async move { replica::give_up(&shard, id, leader_epoch, deletes).await }
    });
    join_some(stopped, LOG_CHANGES_MAX).await
}
