//! InitializeShareGroupState (key 83), version 0: a group coordinator creates or resets the state of share partitions.

use std::rc::Rc;

use kafka_protocol::messages::initialize_share_group_state_request::PartitionData;
use kafka_protocol::messages::initialize_share_group_state_response::{
    InitializeStateResult, PartitionResult,
};
use kafka_protocol::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};
use thalweg_coordinator::share_state::Operation;

use super::share_state::{Served, serve};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};

pub(crate) static API: Api = Api {
    key: 83,
    name: "InitializeShareGroupState",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: InitializeShareGroupStateRequest = request.decode()?;
    let topics =
        body.topics.iter().map(|topic| (topic.topic_id, topic.partitions.iter().map(operation).collect()));
    let served =
        serve(&services, request.access(&services.authorizer), body.group_id.clone(), topics.collect())
            .await?;
    let results = served.into_iter().map(|(topic_id, partitions)| {
        InitializeStateResult::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.into_iter().map(result).collect())
    });
    request.reply(&InitializeShareGroupStateResponse::default().with_results(results.collect()))
}

fn operation(data: &PartitionData) -> (i32, Operation) {
    (data.partition, Operation::Initialize { state_epoch: data.state_epoch, start_offset: data.start_offset })
}

fn result(served: Served) -> PartitionResult {
    PartitionResult::default()
        .with_partition(served.partition)
        .with_error_code(served.error_code)
        .with_error_message(served.error_message)
}
