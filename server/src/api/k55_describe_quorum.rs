//! DescribeQuorum (key 55), versions 0 to 2: the leader, voters and observers of the metadata quorum (KIP-595).
//!
//! A broker under KRaft controllers forwards it. A standalone broker offers this API only if it replaces a
//! single KRaft node, and describes its own metadata log: it is the leader and only voter, without a
//! directory id or a controller listener.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use thalweg_metadata::METADATA_TOPIC;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 55,
    name: "DescribeQuorum",
    versions: (0, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

const NODES_FROM: i16 = 2;

/// The epoch of Kafka's first election. A standalone broker never has another.
const LEADER_EPOCH: i32 = 1;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: DescribeQuorumRequest = request.decode()?;
    if !names_only_the_metadata_log(&requested) {
        return request.reply(&response(requested, &refused(ResponseError::UnknownTopicOrPartition)));
    }
    let Some(high_watermark) = services.control_plane.metadata_high_watermark().await else {
        return request.reply(&response(requested, &refused(ResponseError::NotLeaderOrFollower)));
    };
    let (id, now_ms) = (BrokerId(services.metadata.image().broker.id), services.io.wall_clock_ms());
    let voter = ReplicaState::default()
        .with_replica_id(id)
        .with_log_end_offset(high_watermark)
        .with_last_fetch_timestamp(now_ms)
        .with_last_caught_up_timestamp(now_ms);
    let state = PartitionData::default()
        .with_leader_id(id)
        .with_leader_epoch(LEADER_EPOCH)
        .with_high_watermark(high_watermark)
        .with_current_voters(vec![voter]);
    let nodes = (request.version >= NODES_FROM).then(|| Node::default().with_node_id(id));
    request.reply(&response(requested, &state).with_nodes(nodes.into_iter().collect()))
}

fn names_only_the_metadata_log(requested: &DescribeQuorumRequest) -> bool {
    matches!(&requested.topics[..], [topic] if topic.topic_name.as_str() == METADATA_TOPIC
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0))
}

fn refused(error: ResponseError) -> PartitionData {
    PartitionData::default().with_error_code(error.code())
}

/// Builds a response with `state` for each partition of the request.
fn response(requested: DescribeQuorumRequest, state: &PartitionData) -> DescribeQuorumResponse {
    let topics = requested.topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|one| state.clone().with_partition_index(one.partition_index));
        TopicData::default().with_partitions(partitions.collect()).with_topic_name(topic.topic_name)
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}
