//! LeaderAndIsr (key 4), version 6: the controller says which partitions this broker leads, and which it follows.
//!
//! Answered when all of it is in force. Alone, a broker has no controller, and refuses.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine::log::LogOptions;
use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrPartitionError, LeaderAndIsrRequest, LeaderAndIsrResponse,
    LeaderAndIsrTopic, LeaderAndIsrTopicErrors,
};

use super::{Api, Reply, Request, RequestError, control};
use crate::bounds::{LOG_CHANGES_MAX, USUAL_NAME_BYTES_MAX};
use crate::metadata::Endpoint;
use crate::replica::{self, Assignment, Order};
use crate::scatter::{join_some, scatter};
use crate::shard::ServerShard;

pub const API: Api = Api {
    key: 4,
    name: "LeaderAndIsr",
    versions: (6, 6),
    flexible: 4,
    overlaps: false,
    handle: |shard, request| Box::pin(handle(shard, request)),
};

async fn handle(shard: Rc<ServerShard>, request: Request) -> Result<Reply, RequestError> {
    let asked: LeaderAndIsrRequest = control::decode(&shard, &request)?;
    let options = match log_options(&shard, &asked).await {
        Ok(options) => options,
        Err(error) => {
            return control::reply(
                &request,
                &LeaderAndIsrResponse { error_code: error.code(), topics: Vec::new() },
            );
        }
    };
    let orders = orders(&shard, &asked, &options);
    let mut outcomes = scatter(&shard, orders, take_on_all).await.into_iter();
    let topics = asked.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(outcomes.by_ref()).map(|(partition, outcome)| {
            let error_code = replica::code(outcome.unwrap_or(Err(ResponseError::KafkaStorageError)));
            LeaderAndIsrPartitionError { index: partition.index, error_code }
        });
        LeaderAndIsrTopicErrors { id: topic.id, partitions: partitions.collect() }
    });
    let topics = topics.collect();
    replica::note_roles(&shard, asked.controller_epoch, asked.broker_epoch).await;
    control::reply(&request, &LeaderAndIsrResponse { error_code: 0, topics })
}

/// The options of each topic's logs, if the request is current.
async fn log_options(
    shard: &Rc<ServerShard>,
    asked: &LeaderAndIsrRequest,
) -> Result<Vec<Arc<LogOptions>>, ResponseError> {
    replica::check(shard, asked.controller_epoch, asked.broker_epoch).await?;
    let options = asked.topics.iter().map(|topic| replica::log_options(shard, &topic.name, topic.id));
    let options = join_some(options, LOG_CHANGES_MAX).await;
    // ZooKeeper may have taken so long that this broker has registered again, and a topic of the request has been deleted.
    replica::check(shard, asked.controller_epoch, asked.broker_epoch).await?;
    Ok(options)
}

/// `options`: of each topic's logs.
fn orders(
    shard: &ServerShard,
    asked: &LeaderAndIsrRequest,
    options: &[Arc<LogOptions>],
) -> Vec<(ShardId, Order)> {
    // A host is copied for each partition, and DNS has no longer one.
    let reachable = asked.live_leaders.iter().filter(|live| live.host.len() <= USUAL_NAME_BYTES_MAX);
    let leaders: HashMap<_, _> = reachable.map(|live| (live.broker_id, live)).collect();
    let leader_at = |leader: i32| {
        let live = leaders.get(&leader)?;
        Some(Endpoint { host: live.host.clone(), port: u16::try_from(live.port).ok()? })
    };
    let topics = asked.topics.iter().zip(options);
    let partitions =
        topics.flat_map(|(topic, options)| topic.partitions.iter().map(move |p| (topic, options, p)));
    let order =
        |(topic, options, partition): (&LeaderAndIsrTopic, &Arc<LogOptions>, &LeaderAndIsrPartition)| {
            let id = PartitionId { topic: topic.id, index: partition.index };
            let order = Order {
                id,
                name: TopicPartition { topic: topic.name.clone(), partition: partition.index },
                assignment: Assignment {
                    leader: partition.leader,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    isr: partition.isr.clone(),
                    replicas: partition.replicas.clone(),
                },
                is_new: partition.is_new,
                is_unclean: partition.leader_recovery_state != 0,
                leader_at: leader_at(partition.leader),
                log_options: Arc::clone(options),
            };
            (shard.home(id), order)
        };
    partitions.map(order).collect()
}

async fn take_on_all(shard: Rc<ServerShard>, orders: Vec<Order>) -> Vec<Result<(), ResponseError>> {
    let taken = orders.into_iter().map(|order| {
        let shard = Rc::clone(&shard);
        async move { replica::take_on(&shard, order).await }
    });
    join_some(taken, LOG_CHANGES_MAX).await
}
