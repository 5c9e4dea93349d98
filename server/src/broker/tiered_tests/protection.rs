//! What clients cannot do to the list's topic, and topics that were deleted while no broker could record that.

use std::rc::Rc;

use kafka_protocol::error::ResponseError::{
    InvalidConfig, InvalidRequest, InvalidTopicException, PolicyViolation,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest, TopicName,
};
use thalweg_engine_core::format::topic_id;
use thalweg_messages::metadata::{ConfigRecord, RemoveTopicRecord, TopicRecord};
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC as LIST;
use thalweg_tiered::segment::SegmentState;
use uuid::Uuid;

use super::rig::{Rig, text};

fn name(topic: &str) -> TopicName {
    TopicName(text(topic))
}

/// Runs `test` standalone and under a controller, with a tiered topic "t" and a plain topic "other".
fn in_both_modes(test: impl Fn(&Rig)) {
    for rig in [Rig::standalone(&[]), Rig::cluster(&[])] {
        rig.create_with_history("t", 3);
        rig.create("other", &[1], &[]);
        test(&rig);
    }
}

fn partitions(rig: &Rig, topic: &str) -> Option<usize> {
    rig.broker(1).metadata.image().topic(topic).map(|topic| topic.partitions.len())
}

#[test]
fn the_list_is_deleted_only_when_no_tiered_topic_needs_it() {
    in_both_modes(|rig| {
        let delete = |version, request: DeleteTopicsRequest| {
            let mut results = rig.call(1, version, request.with_timeout_ms(10_000)).responses;
            results.sort_by_key(|one| one.error_code);
            Vec::from_iter(results.into_iter().map(|one| (one.name, one.error_code)))
        };
        let both = DeleteTopicsRequest::default().with_topic_names(vec![name(LIST), name("other")]);
        assert_eq!(delete(5, both), [(Some(name("other")), 0), (Some(name(LIST)), InvalidRequest.code())]);
        let by_id = DeleteTopicState::default().with_name(None).with_topic_id(rig.id(LIST).topic);
        assert_eq!(
            delete(6, DeleteTopicsRequest::default().with_topics(vec![by_id])),
            [(None, InvalidRequest.code())]
        );
        assert_eq!(
            (partitions(rig, LIST), partitions(rig, "other"), rig.fetch(1, "t", 0)),
            (Some(2), None, Ok(0))
        );
        rig.delete("t");
        rig.delete(LIST);
    });
}

#[test]
fn the_list_gets_no_more_partitions() {
    in_both_modes(|rig| {
        let topic = |topic| {
            CreatePartitionsTopic::default().with_name(name(topic)).with_count(3).with_assignments(None)
        };
        let request = CreatePartitionsRequest::default().with_topics(vec![topic("other"), topic(LIST)]);
        let results = rig.call(1, 3, request.with_timeout_ms(10_000)).results;
        assert_eq!(Vec::from_iter(results.iter().map(|one| one.error_code)), [0, InvalidRequest.code()]);
        assert_eq!((partitions(rig, LIST), partitions(rig, "other")), (Some(2), Some(3)));
    });
}

#[test]
fn clients_neither_write_to_the_list_nor_remove_its_records() {
    in_both_modes(|rig| {
        assert_eq!((rig.send(LIST, 0), rig.send("other", 0)), (InvalidTopicException.code(), 0));
        let all = vec![DeleteRecordsPartition::default().with_offset(-1)];
        let topic = DeleteRecordsTopic::default().with_name(name(LIST)).with_partitions(all);
        let response = rig.call(1, 2, DeleteRecordsRequest::default().with_topics(vec![topic]));
        assert_eq!(response.topics[0].partitions[0].error_code, PolicyViolation.code());
        for setting in [("retention.ms", "1"), ("retention.bytes", "1"), ("cleanup.policy", "compact")] {
            assert_eq!(rig.try_alter(LIST, &[setting]).0, InvalidConfig.code(), "{setting:?}");
        }
        rig.alter(LIST, &[("segment.ms", "60000")]);
    });
}

#[test]
fn a_metadata_request_does_not_create_the_list() {
    let rig = Rig::standalone(&[]);
    let topics = [LIST, "other"].map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    rig.call(
        1,
        9,
        MetadataRequest::default().with_topics(Some(topics.into())).with_allow_auto_topic_creation(true),
    );
    assert_eq!((partitions(&rig, LIST), partitions(&rig, "other")), (None, Some(1)));
}

/// Lists a copy of the first segment of "t" under a topic id that broker 1 has never seen.
fn upload_as(rig: &Rig, topic: Uuid) {
    let (mut segment, list) = (rig.listed(rig.id("t")).remove(0), Rc::clone(rig.tiered(1).list()));
    let (old, new) = (topic_id::format(segment.id.partition.topic), topic_id::format(topic));
    for key in rig.store.keys().iter().filter(|key| key.contains(&old)) {
        rig.store.insert(&key.replace(&old, &new), rig.store.object(key).unwrap());
    }
    segment.id.partition.topic = topic;
    rig.on(1, async move {
        list.record(&segment, SegmentState::CopyStarted).await.unwrap();
        list.record(&segment, SegmentState::CopyFinished).await.unwrap();
    });
}

/// The objects of a topic stayed for ever if its only broker was down during the deletion.
#[test]
fn a_start_deletes_the_objects_of_a_topic_only_if_it_reads_the_controllers_deletion() {
    let mut rig = Rig::cluster(&[]);
    rig.create_with_history("t", 2);
    let (deleted, absent) = (Uuid::from_u128(7_000), Uuid::from_u128(8_000));
    upload_as(&rig, deleted);
    upload_as(&rig, absent);
    let tiered = ConfigRecord {
        resource_type: 2,
        resource_name: "gone".into(),
        name: "remote.storage.enable".into(),
        value: Some("true".into()),
    };
    let created = TopicRecord { name: "gone".into(), topic_id: deleted };
    rig.quorum.as_ref().unwrap().write(vec![
        created.into(),
        tiered.into(),
        RemoveTopicRecord { topic_id: deleted }.into(),
    ]);
    rig.pause(10);
    let objects = |rig: &Rig, topic| {
        rig.store.keys().iter().filter(|key| key.contains(&topic_id::format(topic))).count()
    };
    assert_eq!(objects(&rig, deleted), 3);
    rig.add_broker();
    rig.pause(20);
    assert_eq!([deleted, absent, rig.id("t").topic].map(|topic| objects(&rig, topic)), [0, 3, 3]);
}
