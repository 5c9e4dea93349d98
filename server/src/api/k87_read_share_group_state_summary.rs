//! ReadShareGroupStateSummary (key 87), versions 0 and 1: the start offsets of share partitions, for DescribeShareGroupOffsets.

use std::rc::Rc;

use thalweg_coordinator::share_state::{Operation, Summary};
use thalweg_messages::read_share_group_state_summary_request::PartitionData;
use thalweg_messages::read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult};
use thalweg_messages::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};

use super::share_state::{Served, serve};
use super::{Api, Handler, Reply, Request, RequestError, TransactionServices};

pub(crate) static API: Api = Api {
    key: 87,
    name: "ReadShareGroupStateSummary",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Transaction(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<TransactionServices>, request: Request) -> Result<Reply, RequestError> {
    let body: ReadShareGroupStateSummaryRequest = request.decode()?;
    let topics =
        body.topics.iter().map(|topic| (topic.topic_id, topic.partitions.iter().map(operation).collect()));
    let served =
        serve(&services, request.access(&services.authorizer), body.group_id.clone(), topics.collect())
            .await?;
    let results = served.into_iter().map(|(topic_id, partitions)| ReadStateSummaryResult {
        topic_id,
        partitions: partitions.into_iter().map(result).collect(),
    });
    request.reply(&ReadShareGroupStateSummaryResponse { results: results.collect() })
}

fn operation(data: &PartitionData) -> (i32, Operation) {
    (data.partition, Operation::ReadSummary)
}

fn result(Served { partition, error_code, error_message, outcome }: Served) -> PartitionResult {
    if error_code != 0 {
        return PartitionResult { partition, error_code, error_message, ..Default::default() };
    }
    let Summary { state_epoch, leader_epoch, start_offset, delivery_complete_count } = outcome.summary;
    PartitionResult {
        partition,
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        ..Default::default()
    }
}
