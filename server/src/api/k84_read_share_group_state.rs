//! ReadShareGroupState (key 84), version 0: the leader of a partition loads the state of a share group, and fences earlier leaders.

use std::rc::Rc;

use kafka_protocol::messages::read_share_group_state_request::PartitionData;
use kafka_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadStateResult, StateBatch,
};
use kafka_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};
use thalweg_coordinator::share_state::{self, Operation};

use super::share_state::{Served, serve};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};

pub(crate) static API: Api = Api {
    key: 84,
    name: "ReadShareGroupState",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ReadShareGroupStateRequest = request.decode()?;
    let topics =
        body.topics.iter().map(|topic| (topic.topic_id, topic.partitions.iter().map(operation).collect()));
    let served =
        serve(&services, request.access(&services.authorizer), body.group_id.clone(), topics.collect())
            .await?;
    let results = served.into_iter().map(|(topic_id, partitions)| {
        ReadStateResult::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.into_iter().map(result).collect())
    });
    request.reply(&ReadShareGroupStateResponse::default().with_results(results.collect()))
}

fn operation(data: &PartitionData) -> (i32, Operation) {
    (data.partition, Operation::Read { leader_epoch: data.leader_epoch })
}

fn result(served: Served) -> PartitionResult {
    PartitionResult::default()
        .with_partition(served.partition)
        .with_error_code(served.error_code)
        .with_error_message(served.error_message)
        .with_state_epoch(served.outcome.summary.state_epoch)
        .with_start_offset(served.outcome.summary.start_offset)
        .with_state_batches(served.outcome.batches.iter().map(batch).collect())
}

fn batch(batch: &share_state::StateBatch) -> StateBatch {
    StateBatch::default()
        .with_first_offset(batch.first_offset)
        .with_last_offset(batch.last_offset)
        .with_delivery_state(batch.delivery_state)
        .with_delivery_count(batch.delivery_count)
}
