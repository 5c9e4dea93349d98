//! ListPartitionReassignments (key 46), version 0: the reassignments in progress.
//!
//! The controller tracks them. A standalone broker has none.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{MetadataImage, Reassignment, Topic};
use thalweg_runtime::{EventLoop, InTurns};

use super::k03_metadata::broker_ids;
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 46,
    name: "ListPartitionReassignments",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut ListPartitionReassignmentsRequest) -> &mut Vec<_> =
        |body| body.topics.get_or_insert_default();
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    if !services.control_plane.is_controller() {
        return request.reply(&not_controller());
    }
    let partitions = match &requested.topics {
        Some(topics) => Some(named(topics).collect_in_turns(&services.io).await),
        None => None,
    };
    let topics = match services.control_plane.reassignments(partitions).await {
        None => ongoing(&services.io, &services.metadata.snapshot(), &requested).await,
        Some(Ok(moving)) => by_topic(moving),
        // The controller has moved to another broker.
        Some(Err(_)) => return request.reply(&not_controller()),
    };
    let response = ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics);
    request.reply(&response)
}

fn not_controller() -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default()
        .with_error_code(ResponseError::NotController.code())
        .with_error_message(Some(StrBytes::from_static_str(errors::NOT_CONTROLLER)))
}

fn named(topics: &[ListPartitionReassignmentsTopics]) -> impl Iterator<Item = (String, i32)> {
    let of = |topic: &ListPartitionReassignmentsTopics| {
        let name = topic.name.to_string();
        let wanted: BTreeSet<i32> = topic.partition_indexes.iter().copied().collect();
        wanted.into_iter().map(move |index| (name.clone(), index))
    };
    topics.iter().flat_map(of)
}

fn by_topic(moving: Vec<Reassignment>) -> Vec<OngoingTopicReassignment> {
    let mut topics: Vec<OngoingTopicReassignment> = Vec::new();
    for Reassignment { partition: (topic, index), replicas, adding, removing } in moving {
        let partition = reported(index, &replicas, &adding, &removing);
        match topics.last_mut().filter(|last| last.name.as_str() == topic) {
            Some(last) => last.partitions.push(partition),
            None => {
                let name = TopicName(StrBytes::from_string(topic));
                topics.push(
                    OngoingTopicReassignment::default().with_name(name).with_partitions(vec![partition]),
                );
            }
        }
    }
    topics
}

fn reported(index: i32, replicas: &[i32], adding: &[i32], removing: &[i32]) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(broker_ids(replicas))
        .with_adding_replicas(broker_ids(adding))
        .with_removing_replicas(broker_ids(removing))
}

/// The ongoing reassignments of the requested topics, or of all topics.
async fn ongoing(
    event_loop: &impl EventLoop,
    image: &MetadataImage,
    requested: &ListPartitionReassignmentsRequest,
) -> Vec<OngoingTopicReassignment> {
    let Some(topics) = &requested.topics else {
        let all = |topic: &Arc<Topic>| moving(topic, topic.partition_ids().map(|id| id.index));
        return image
            .topics()
            .map(all)
            .filter_in_turns(event_loop, Option::is_some)
            .await
            .into_iter()
            .flatten()
            .collect();
    };
    let named = topics.iter().map(|requested| {
        let wanted: BTreeSet<i32> = requested.partition_indexes.iter().copied().collect();
        moving(image.topic(&requested.name)?, wanted)
    });
    named.filter_in_turns(event_loop, Option::is_some).await.into_iter().flatten().collect()
}

/// The topic's ongoing reassignments among `partitions`; None if there are none.
fn moving(topic: &Topic, partitions: impl IntoIterator<Item = i32>) -> Option<OngoingTopicReassignment> {
    let moving = |index| {
        let placement = &topic.state(index)?.placement;
        let is_moving = !(placement.adding.is_empty() && placement.removing.is_empty());
        is_moving.then(|| reported(index, &placement.replicas, &placement.adding, &placement.removing))
    };
    let partitions: Vec<_> = partitions.into_iter().filter_map(moving).collect();
    let name = || TopicName(StrBytes::from_string(topic.name.clone()));
    (!partitions.is_empty())
        .then(|| OngoingTopicReassignment::default().with_name(name()).with_partitions(partitions))
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::format::metadata_record::PartitionChangeRecord;
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;

    #[test]
    fn only_requested_ongoing_reassignments_are_listed() {
        let image = MetadataImage::sample_cluster();
        let change = PartitionChangeRecord::of(image.topic("t").unwrap().id, 1);
        let image = image.after(&[PartitionChangeRecord { adding_replicas: Some(vec![3]), ..change }.into()]);
        let listed = |partitions: Option<Vec<i32>>| {
            let topic = |partitions| {
                ListPartitionReassignmentsTopics::default()
                    .with_name(TopicName(StrBytes::from_static_str("t")))
                    .with_partition_indexes(partitions)
            };
            let topics = partitions.map(|partitions| vec![topic(partitions)]);
            at_once(ongoing(
                &FakeLoop::default(),
                &image,
                &ListPartitionReassignmentsRequest::default().with_topics(topics),
            ))
        };
        let all = listed(None);
        assert_eq!((all.len(), all[0].partitions.len()), (1, 1));
        assert_eq!(all[0].partitions[0].adding_replicas, broker_ids(&[3]));
        assert_eq!(listed(Some(vec![0, 1])), all);
        assert!(listed(Some(vec![0])).is_empty());
    }
}
