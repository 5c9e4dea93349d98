//! Builds the requests and parses the responses of the share state APIs (keys 83 to 87), for the broker that
//! sends them.

use std::collections::BTreeMap;
use std::io;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_engine_core::reactor::Boxed;
use thalweg_messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use uuid::Uuid;

use super::batch::{StateBatch, convert};
use super::coordinator::ShareCoordinator;
use super::error::StateError;
use super::operation::{Operation, Outcome, Summary};

/// Topic id and partition index.
pub(super) type TopicPartition = (Uuid, i32);

/// Operations of one kind.
pub(super) type Operations = BTreeMap<TopicPartition, Operation>;

type Results = BTreeMap<TopicPartition, Result<Outcome, StateError>>;

/// Extracts the results from a response. All five APIs have the same layout; `$outcome` reads the fields that
/// are specific to one.
macro_rules! results {
    ($response:expr, $partition:ident => $outcome:expr) => {{
        let mut results = Results::new();
        for topic in $response.results {
            for $partition in topic.partitions {
                let result = check($partition.error_code, &$partition.error_message).map(|()| $outcome);
                results.insert((topic.topic_id, $partition.partition), result);
            }
        }
        Ok(results)
    }};
}

fn check(code: i16, message: &Option<StrBytes>) -> Result<(), StateError> {
    match (ResponseError::try_from_code(code), message) {
        (None, _) => Ok(()),
        (Some(error), Some(message)) => Err(StateError::new(error, message.to_string())),
        (Some(error), None) => Err(error.into()),
    }
}

/// Sends the operations to `broker` in one request.
pub(super) fn exchange<'a>(
    coordinator: &'a ShareCoordinator,
    broker: i32,
    group: &'a StrBytes,
    operations: &'a Operations,
) -> Boxed<'a, io::Result<Results>> {
    Box::pin(async move {
        let request = Request { coordinator, broker, group, operations };
        match operations.values().next() {
            Some(Operation::Initialize { .. }) => request.initialize().await,
            Some(Operation::Read { .. }) => request.read().await,
            Some(Operation::Write(_)) => request.write().await,
            Some(Operation::Delete) => request.delete().await,
            Some(Operation::ReadSummary) => request.read_summary().await,
            None => Ok(Results::new()),
        }
    })
}

struct Request<'a> {
    coordinator: &'a ShareCoordinator,
    broker: i32,
    group: &'a StrBytes,
    operations: &'a Operations,
}

impl Request<'_> {
    async fn initialize(&self) -> io::Result<Results> {
        let partition = |index, operation: &Operation| {
            let Operation::Initialize { state_epoch, start_offset } = *operation else { return None };
            let partition = initialize::PartitionData::default().with_partition(index);
            Some(partition.with_state_epoch(state_epoch).with_start_offset(start_offset))
        };
        let topic =
            |(id, list)| initialize::InitializeStateData::default().with_topic_id(id).with_partitions(list);
        let request = InitializeShareGroupStateRequest::default()
            .with_group_id(self.group.clone())
            .with_topics(self.by_topic(partition).map(topic).collect());
        // The pool must not resend this request: a delayed first copy would reset the state.
        let pool = &self.coordinator.state.coordinators;
        let response: InitializeShareGroupStateResponse =
            pool.request_once(self.coordinator, self.broker, (83, 0), &request).await?;
        results!(response, partition => Outcome::default())
    }

    async fn read(&self) -> io::Result<Results> {
        let partition = |index, operation: &Operation| {
            let Operation::Read { leader_epoch } = *operation else { return None };
            Some(read::PartitionData::default().with_partition(index).with_leader_epoch(leader_epoch))
        };
        let topic = |(id, list)| read::ReadStateData::default().with_topic_id(id).with_partitions(list);
        let request = ReadShareGroupStateRequest::default()
            .with_group_id(self.group.clone())
            .with_topics(self.by_topic(partition).map(topic).collect());
        let response: ReadShareGroupStateResponse = self.send((84, 0), &request).await?;
        results!(response, read => Outcome {
            summary: Summary { state_epoch: read.state_epoch, start_offset: read.start_offset, ..Summary::default() },
            batches: convert!(read.state_batches => StateBatch),
        })
    }

    async fn write(&self) -> io::Result<Results> {
        let partition = |partition, operation: &Operation| {
            let Operation::Write(update) = operation else { return None };
            Some(write::PartitionData {
                partition,
                state_epoch: update.state_epoch,
                leader_epoch: update.leader_epoch,
                start_offset: update.start_offset,
                delivery_complete_count: update.delivery_complete_count,
                state_batches: convert!(update.batches => write::StateBatch),
            })
        };
        let topic = |(topic_id, partitions)| write::WriteStateData { topic_id, partitions };
        let topics = self.by_topic(partition).map(topic).collect();
        let request = WriteShareGroupStateRequest { group_id: self.group.clone(), topics };
        let response: WriteShareGroupStateResponse = self.send((85, 1), &request).await?;
        results!(response, partition => Outcome::default())
    }

    async fn delete(&self) -> io::Result<Results> {
        let partition = |index, _: &Operation| Some(delete::PartitionData::default().with_partition(index));
        let topic = |(id, list)| delete::DeleteStateData::default().with_topic_id(id).with_partitions(list);
        let request = DeleteShareGroupStateRequest::default()
            .with_group_id(self.group.clone())
            .with_topics(self.by_topic(partition).map(topic).collect());
        let response: DeleteShareGroupStateResponse = self.send((86, 0), &request).await?;
        results!(response, partition => Outcome::default())
    }

    async fn read_summary(&self) -> io::Result<Results> {
        let partition =
            |partition, _: &Operation| Some(summary::PartitionData { partition, leader_epoch: 0 });
        let topic = |(topic_id, partitions)| summary::ReadStateSummaryData { topic_id, partitions };
        let topics = self.by_topic(partition).map(topic).collect();
        let request = ReadShareGroupStateSummaryRequest { group_id: self.group.clone(), topics };
        let response: ReadShareGroupStateSummaryResponse = self.send((87, 1), &request).await?;
        results!(response, read => Outcome {
            summary: Summary {
                state_epoch: read.state_epoch,
                leader_epoch: read.leader_epoch,
                start_offset: read.start_offset,
                delivery_complete_count: read.delivery_complete_count,
            },
            batches: Vec::new(),
        })
    }

    fn by_topic<P>(
        &self,
        partition: fn(i32, &Operation) -> Option<P>,
    ) -> impl Iterator<Item = (Uuid, Vec<P>)> {
        let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
        for ((topic, index), operation) in self.operations {
            topics.entry(*topic).or_default().extend(partition(*index, operation));
        }
        topics.into_iter()
    }

    /// Sends one request. `api` is the API key and version.
    async fn send<R: Decodable>(&self, api: (i16, i16), request: &impl Encodable) -> io::Result<R> {
        self.coordinator.state.coordinators.request(self.coordinator, self.broker, api, request).await
    }
}
