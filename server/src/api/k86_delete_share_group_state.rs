//! DeleteShareGroupState (key 86), version 0: a group coordinator deletes the state of share partitions.

use std::rc::Rc;

use kafka_protocol::messages::delete_share_group_state_request::PartitionData;
use kafka_protocol::messages::delete_share_group_state_response::{DeleteStateResult, PartitionResult};
use kafka_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};
use thalweg_coordinator::share_state::Operation;

use super::share_state::{Served, serve};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};

pub(crate) static API: Api = Api {
    key: 86,
    name: "DeleteShareGroupState",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: DeleteShareGroupStateRequest = request.decode()?;
    let topics =
        body.topics.iter().map(|topic| (topic.topic_id, topic.partitions.iter().map(operation).collect()));
    let served =
        serve(&services, request.access(&services.authorizer), body.group_id.clone(), topics.collect())
            .await?;
    let results = served.into_iter().map(|(topic_id, partitions)| {
        DeleteStateResult::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.into_iter().map(result).collect())
    });
    request.reply(&DeleteShareGroupStateResponse::default().with_results(results.collect()))
}

fn operation(data: &PartitionData) -> (i32, Operation) {
    (data.partition, Operation::Delete)
}

fn result(served: Served) -> PartitionResult {
    PartitionResult::default()
        .with_partition(served.partition)
        .with_error_code(served.error_code)
        .with_error_message(served.error_message)
}
