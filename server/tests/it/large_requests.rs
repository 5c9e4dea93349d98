//! Requests about thousands of topics, which are decoded, handled and encoded in parts. Only the last topic exists.
//! Also requests at the limits of their size.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    DeleteTopicsRequest, DescribeConfigsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest,
    ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_server::{Broker, Config};

use crate::client::Client;

const TOPICS: usize = 5000;

fn name(number: usize) -> TopicName {
    TopicName(StrBytes::from_string(format!("topic-{number:010}")))
}

fn all<T>(entry: impl Fn(TopicName) -> T) -> Vec<T> {
    (1..=TOPICS).map(name).map(entry).collect()
}

#[track_caller]
fn assert_only_the_last_exists<T>(results: Vec<T>, name_and_code: impl Fn(T) -> (TopicName, i16)) {
    let mut expected = all(|name| (name, ResponseError::UnknownTopicOrPartition.code()));
    expected[TOPICS - 1].1 = 0;
    assert!(results.into_iter().map(name_and_code).eq(expected));
}

#[test]
fn each_topic_of_a_large_request_gets_its_own_result() {
    let broker = Broker::start(Config::temporary()).unwrap();
    let mut client = Client::of(&broker);
    for [metadata, list_offsets, describe_configs, delete_topics] in [[4, 1, 1, 1], [12, 7, 4, 6]] {
        client.partitions(&name(TOPICS));
        let topics = all(|name| MetadataRequestTopic::default().with_name(Some(name)));
        let request =
            MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        let results = client.call(metadata, &request).topics;
        assert_only_the_last_exists(results, |topic| (topic.name.unwrap(), topic.error_code));

        let topics =
            all(|name| ListOffsetsTopic::default().with_name(name).with_partitions(vec![Default::default()]));
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics);
        let results = client.call(list_offsets, &request).topics;
        assert_only_the_last_exists(results, |topic| (topic.name, topic.partitions[0].error_code));

        let topics =
            all(|name| DescribeConfigsResource::default().with_resource_type(2).with_resource_name(name.0));
        let results =
            client.call(describe_configs, &DescribeConfigsRequest::default().with_resources(topics)).results;
        assert_only_the_last_exists(results, |topic| (TopicName(topic.resource_name), topic.error_code));

        let request = match delete_topics {
            ..6 => DeleteTopicsRequest::default().with_topic_names(all(|name| name)),
            _ => DeleteTopicsRequest::default()
                .with_topics(all(|name| DeleteTopicState::default().with_name(Some(name)))),
        };
        let results = client.call(delete_topics, &request).responses;
        assert_only_the_last_exists(results, |topic| (topic.name.unwrap(), topic.error_code));
    }
}

#[test]
fn a_small_commit_does_not_overtake_a_large_one_of_its_connection() {
    let broker = Broker::start(Config::temporary()).unwrap();
    let (mut client, group) = (Client::of(&broker), GroupId("g".into()));
    client.partitions(&name(TOPICS));
    let topic = |name, offset| {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        OffsetCommitRequestTopic::default().with_name(name).with_partitions(vec![partition])
    };
    let commit = |topics| OffsetCommitRequest::default().with_group_id(group.clone()).with_topics(topics);
    let is_loaded = (0..6000).any(|_| {
        client.call(1, &FindCoordinatorRequest::default().with_key("g".into()));
        std::thread::sleep(Duration::from_millis(5));
        client.call(8, &commit(vec![topic(name(TOPICS), 1)])).topics[0].partitions[0].error_code == 0
    });
    assert!(is_loaded);

    client.send(8, &commit(all(|name| topic(name, 2))));
    client.send(8, &commit(vec![topic(name(TOPICS), 3)]));
    let results = client.receive::<OffsetCommitRequest>(8).topics;
    assert_only_the_last_exists(results, |topic| (topic.name, topic.partitions[0].error_code));
    client.receive::<OffsetCommitRequest>(8);

    let topics =
        all(|name| OffsetFetchRequestTopic::default().with_name(name).with_partition_indexes(vec![0]));
    let fetched =
        client.call(7, &OffsetFetchRequest::default().with_group_id(group).with_topics(Some(topics))).topics;
    assert_eq!((fetched.len(), fetched[TOPICS - 1].partitions[0].committed_offset), (TOPICS, 3));
}

#[test]
fn a_request_that_is_too_large_for_its_api_is_refused_at_its_header_after_the_requests_before_it() {
    let broker = Broker::start(Config::temporary()).unwrap();
    let mut client = Client::of(&broker);
    client.send(1, &MetadataRequest::default());
    let heartbeat = [0, 12, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    client.write(&[&(3_i32 << 20).to_be_bytes()[..], &heartbeat].concat());
    assert_eq!(client.receive::<MetadataRequest>(1).brokers.len(), 1);
    assert!(client.is_closed());
}

#[test]
fn a_metadata_request_may_name_more_topics_than_fit_in_two_megabytes() {
    let broker = Broker::start(Config::temporary()).unwrap();
    let topic =
        |number| MetadataRequestTopic::default().with_name(Some(TopicName(format!("{number:0240}").into())));
    let request = MetadataRequest::default().with_topics(Some((0..10_000).map(topic).collect()));
    let response = Client::of(&broker).call(12, &request.with_allow_auto_topic_creation(false));
    assert_eq!(response.topics.len(), 10_000);
}

#[test]
fn a_string_beyond_the_limit_of_the_protocol_closes_the_connection() {
    let broker = Broker::start(Config::temporary()).unwrap();
    let mut client = Client::of(&broker);
    let heartbeat = |bytes| HeartbeatRequest::default().with_group_id(GroupId("g".repeat(bytes).into()));
    client.call(4, &heartbeat(32_767));
    client.send(4, &heartbeat(32_768));
    assert!(client.is_closed());
}
