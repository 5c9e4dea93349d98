//! WriteShareGroupState (key 85), versions 0 and 1: the leader of a partition stores acknowledgements of a share group.
//!
//! The response is sent when they are durable and replicated. Unlike Kafka, it refuses a range that ends before it begins.

use std::rc::Rc;

use thalweg_coordinator::share_state::{Operation, StateBatch, StateUpdate};
use thalweg_messages::write_share_group_state_request::PartitionData;
use thalweg_messages::write_share_group_state_response::{PartitionResult, WriteStateResult};
use thalweg_messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};

use super::share_state::{Served, serve};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};

pub(crate) static API: Api = Api {
    key: 85,
    name: "WriteShareGroupState",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: WriteShareGroupStateRequest = request.decode()?;
    let topics =
        body.topics.iter().map(|topic| (topic.topic_id, topic.partitions.iter().map(operation).collect()));
    let served =
        serve(&services, request.access(&services.authorizer), body.group_id.clone(), topics.collect())
            .await?;
    let results = served.into_iter().map(|(topic_id, partitions)| WriteStateResult {
        topic_id,
        partitions: partitions.into_iter().map(result).collect(),
    });
    request.reply(&WriteShareGroupStateResponse { results: results.collect() })
}

fn operation(data: &PartitionData) -> (i32, Operation) {
    let batches = data.state_batches.iter().map(|batch| StateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    let PartitionData { state_epoch, leader_epoch, start_offset, delivery_complete_count, .. } = *data;
    let update = StateUpdate {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        batches: batches.collect(),
    };
    (data.partition, Operation::Write(update))
}

fn result(Served { partition, error_code, error_message, .. }: Served) -> PartitionResult {
    PartitionResult { partition, error_code, error_message }
}
