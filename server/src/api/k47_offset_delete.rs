//! OffsetDelete (key 47), version 0: deletes the committed offsets of some partitions (KIP-496).
//!
//! If the group has members, offsets of subscribed topics cannot be deleted (GROUP_SUBSCRIBED_TO_TOPIC), and no offsets
//! can if its protocol type is not `consumer` (NON_EMPTY_GROUP). The deletion is stored before the response is sent.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use thalweg_coordinator::group::{self, GroupError};
use thalweg_runtime::Turns;

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::errors;

pub const API: Api = Api {
    key: 47,
    name: "OffsetDelete",
    versions: (0, 0),
    flexible: i16::MAX,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut OffsetDeleteRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let access = request.access(&services.authorizer);
    if !access.allows_group(Operation::Delete, &requested.group_id) {
        let code = ResponseError::GroupAuthorizationFailed.code();
        return request.reply(&OffsetDeleteResponse::default().with_error_code(code));
    }
    let (mut known, mut partitions) = (Vec::new(), Vec::new());
    {
        let (image, mut turns) = (services.metadata.snapshot(), Turns::new(&services.io));
        for topic in &requested.topics {
            let is_allowed = access.allows_topic(Operation::Read, &topic.name);
            for partition in &topic.partitions {
                turns.step().await;
                let exists = image.partition(&topic.name, partition.partition_index).is_some();
                known.push(match (is_allowed, exists) {
                    (false, _) => Err(ResponseError::TopicAuthorizationFailed),
                    (true, false) => Err(ResponseError::UnknownTopicOrPartition),
                    (true, true) => Ok(()),
                });
                if is_allowed && exists {
                    partitions.push((topic.name.0.clone(), partition.partition_index));
                }
            }
        }
    }
    match group::delete_offsets(&services.groups, requested.group_id.0.clone(), partitions, request.dialect())
        .await
    {
        Ok(results) => {
            let reply = |topics| request.reply(&OffsetDeleteResponse::default().with_topics(topics));
            request.reply_in_turns(&services.io, respond(requested, &known, results).map(Some), reply).await
        }
        Err(error) => {
            request.reply(&OffsetDeleteResponse::default().with_error_code(errors::of_group(error).code()))
        }
    }
}

fn respond(
    requested: OffsetDeleteRequest,
    known: &[Result<(), ResponseError>],
    results: Vec<Result<(), GroupError>>,
) -> impl Iterator<Item = OffsetDeleteResponseTopic> {
    let (mut known, mut results) = (known.iter(), results.into_iter());
    let mut code = move || match known.next() {
        Some(Ok(())) => errors::group_code(results.next().and_then(Result::err)),
        Some(Err(error)) => error.code(),
        None => ResponseError::UnknownTopicOrPartition.code(),
    };
    requested.topics.into_iter().map(move |topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code())
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    })
}
