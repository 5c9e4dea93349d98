//! AlterShareGroupOffsets (key 91), version 0: sets the start offsets of an empty share group, and discards its delivery state.
//!
//! It needs Read on the group and on the topics. A missing group is created. The offsets are stored before the response is sent.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as RequestedTopic;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::share::{self, Failures, StartOffsets};
use uuid::Uuid;

use super::share_state::{error_fields, refusal_fields, standard_error};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation};

pub(crate) static API: Api = Api {
    key: 91,
    name: "AlterShareGroupOffsets",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// A topic of the request, with what the metadata and the ACLs say about it.
struct Checked {
    requested: RequestedTopic,
    id: Uuid,
    /// The partition count.
    partitions: Result<usize, ResponseError>,
}

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let body: AlterShareGroupOffsetsRequest = request.decode()?;
    let access = request.access(&services.authorizer);
    let response = if !services.metadata.image().features().share_groups {
        refuse(standard_error(ResponseError::UnsupportedVersion))
    } else if !access.allows_group(Operation::Read, &body.group_id) {
        refuse(standard_error(ResponseError::GroupAuthorizationFailed))
    } else {
        alter(&services, &access, body).await
    };
    request.reply(&response)
}

async fn alter(
    services: &GroupServices,
    access: &Access,
    body: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut topics: Vec<Checked> =
        body.topics.into_iter().map(|topic| check(services, access, topic)).collect();
    topics.sort_by_key(|topic| topic.partitions.is_ok());
    let mut offsets = StartOffsets::new();
    for topic in topics.iter().filter(|topic| topic.partitions.is_ok()) {
        let existing = topic
            .requested
            .partitions
            .iter()
            .filter(|partition| topic.has(partition.partition_index).is_ok());
        offsets
            .entry(topic.id)
            .or_default()
            .extend(existing.map(|partition| (partition.partition_index, partition.start_offset)));
    }
    match share::alter_offsets(&services.groups, body.group_id.0, offsets).await {
        Ok(failures) => AlterShareGroupOffsetsResponse::default()
            .with_responses(topics.into_iter().map(|topic| topic.respond(&failures)).collect()),
        Err(refusal) => refuse(refusal_fields(refusal)),
    }
}

/// Unlike Kafka, it does not reveal the id of a topic that the client may not read.
fn check(services: &GroupServices, access: &Access, requested: RequestedTopic) -> Checked {
    let (id, partitions) = match services.metadata.image().topic(&requested.topic_name) {
        _ if !access.allows_topic(Operation::Read, &requested.topic_name) => {
            (Uuid::nil(), Err(ResponseError::TopicAuthorizationFailed))
        }
        Some(topic) => (topic.id, Ok(topic.partitions.len())),
        None => (Uuid::nil(), Err(ResponseError::UnknownTopicOrPartition)),
    };
    Checked { requested, id, partitions }
}

impl Checked {
    fn has(&self, index: i32) -> Result<(), ResponseError> {
        let count = self.partitions?;
        if usize::try_from(index).is_ok_and(|index| index < count) {
            Ok(())
        } else {
            Err(ResponseError::UnknownTopicOrPartition)
        }
    }

    fn respond(self, failures: &Failures) -> Topic {
        let partitions = self.requested.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let (code, message) = self
                .has(index)
                .map_or_else(standard_error, |()| error_fields(failures.get(&(self.id, index))));
            Partition::default().with_partition_index(index).with_error_code(code).with_error_message(message)
        });
        Topic::default()
            .with_topic_id(self.id)
            .with_partitions(partitions.collect())
            .with_topic_name(self.requested.topic_name)
    }
}

fn refuse((code, message): (i16, Option<StrBytes>)) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message)
}
