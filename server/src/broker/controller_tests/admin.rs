//! CreateTopics, CreatePartitions and DeleteTopics: the same requests get the same responses in both modes.

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, DeleteTopicsRequest};
use uuid::Uuid;

use super::*;

/// The error code of one topic in a response, and the beginning of its message.
type Expected = (i16, &'static str);

const ACCEPTED: Expected = (0, "");

fn refused(error: ResponseError, message: &'static str) -> Expected {
    (error.code(), message)
}

fn too_many() -> Expected {
    refused(PolicyViolation, "Excessively large number of partitions per request.")
}

#[track_caller]
fn check(case: &str, found: Vec<(i16, Option<StrBytes>)>, expected: &[Expected]) {
    let agrees = |((code, message), expected): (&(i16, Option<StrBytes>), &Expected)| {
        *code == expected.0 && message.as_deref().unwrap_or_default().starts_with(expected.1)
    };
    let is_right = found.len() == expected.len() && found.iter().zip(expected).all(agrees);
    assert!(is_right, "{case}: {found:?}, expected {expected:?}");
}

/// Runs a test in each mode, on a broker that has the topics `t` with 2 partitions and `a.b` with 1.
fn in_both_modes(test: impl Fn(&Rig, Mode)) {
    for mode in [Mode::Standalone, Mode::Cluster] {
        let rig = Rig::new(mode);
        rig.create("t", 2);
        rig.create("a.b", 1);
        test(&rig, mode);
    }
}

#[track_caller]
fn assert_topics(rig: &Rig, mode: Mode, expected: &[(&str, usize)]) {
    let expected: Vec<_> = expected.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
    assert_eq!(rig.topics(), expected, "{mode:?}");
}

fn ids(brokers: &[i32]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}

fn assigned(name: &str, assignments: &[(i32, &[i32])]) -> CreatableTopic {
    let assignment = |(index, brokers): &(i32, &[i32])| {
        CreatableReplicaAssignment::default().with_partition_index(*index).with_broker_ids(ids(brokers))
    };
    topic(name, -1, -1).with_assignments(assignments.iter().map(assignment).collect())
}

fn configured(name: &str, key: &str, value: Option<&str>) -> CreatableTopic {
    let config = CreatableTopicConfig::default().with_name(text(key)).with_value(value.map(text));
    topic(name, 1, 1).with_configs(vec![config])
}

fn creations() -> Vec<(Vec<CreatableTopic>, Vec<Expected>)> {
    let one = |topic, error, message| (vec![topic], vec![refused(error, message)]);
    let assignment =
        |given: &[(i32, &[i32])], message| one(assigned("x", given), InvalidReplicaAssignment, message);
    vec![
        one(topic("t", 1, 1), TopicAlreadyExists, "Topic 't' already exists."),
        one(topic("t", 0, 0), TopicAlreadyExists, "Topic 't' already exists."),
        one(topic("a_b", 1, 1), InvalidTopicException, "Topic 'a_b' collides with existing topics: a.b"),
        one(topic("..", 1, 1), InvalidTopicException, "Topic name cannot be \".\" or \"..\""),
        one(topic("", 1, 1), InvalidTopicException, "Topic name is illegal, it can't be empty"),
        one(topic("t/partitions", 1, 1), InvalidTopicException, "Topic name \"t/partitions\" is illegal"),
        one(
            topic(&"x".repeat(250), 1, 1),
            InvalidTopicException,
            "Topic name is illegal, it can't be longer",
        ),
        one(topic("__cluster_metadata", 1, 1), InvalidRequest, "Creation of internal topic"),
        one(topic("x", 0, 1), InvalidPartitions, "Number of partitions must be larger than 0."),
        one(topic("x", -5, 1), InvalidPartitions, "Number of partitions must be larger than 0."),
        one(topic("x", 1, 0), InvalidReplicationFactor, "Replication factor must be larger than 0."),
        one(
            topic("x", 1, 2),
            InvalidReplicationFactor,
            "Replication factor: 2 larger than available brokers: 1.",
        ),
        (vec![topic("x", i32::MAX, 1)], vec![too_many()]),
        (vec![topic("t", 6000, 1), topic("x", 6000, 1)], vec![refused(TopicAlreadyExists, ""), too_many()]),
        one(
            configured("x", "retention.ms", None),
            InvalidConfig,
            "Null value not supported for topic configs: retention.ms",
        ),
        one(configured("x", "nope", Some("1")), InvalidConfig, "Unknown topic config name: nope"),
        one(configured("x", "retention.ms", Some("soon")), InvalidConfig, "Invalid value soon"),
        one(assigned("x", &[(0, &[1])]).with_num_partitions(1), InvalidRequest, "Both numPartitions"),
        assignment(&[(1, &[1])], "partitions should be a consecutive 0-based integer sequence"),
        assignment(&[(0, &[1]), (0, &[1])], "partitions should be a consecutive"),
        assignment(&[(0, &[1]), (1, &[1, 8])], "All partitions should have the same number of replicas"),
        assignment(&[(0, &[1, 1])], "Duplicate replica assignment found"),
        assignment(&[(0, &[])], "The manual partition assignment includes an empty replica list."),
        assignment(&[(0, &[8])], "The manual partition assignment includes broker 8"),
        assignment(&[(0, &[1, -1])], "The manual partition assignment includes broker -1"),
        assignment(&[(0, &[1, 8]), (1, &[8, 9])], "The manual partition assignment includes broker 8"),
        (vec![topic("x", 1, 1), topic("x", 2, 1)], vec![refused(InvalidRequest, "Found multiple entries")]),
        (
            vec![topic("c.d", 1, 1), topic("c_d", 1, 1)],
            vec![ACCEPTED, refused(InvalidTopicException, "Topic 'c_d' collides with existing topics: c.d")],
        ),
        (
            vec![
                topic("default", -1, -1),
                assigned("given", &[(1, &[1]), (0, &[1])]),
                configured("set", "retention.ms", Some("5")),
            ],
            vec![ACCEPTED; 3],
        ),
    ]
}

#[test]
fn create_topics_is_validated_alike() {
    in_both_modes(|rig, mode| {
        for validate_only in [true, false] {
            assert_topics(rig, mode, &[("a.b", 1), ("t", 2)]);
            for (row, (topics, expected)) in creations().into_iter().enumerate() {
                let request = CreateTopicsRequest::default().with_topics(topics);
                let results = rig.ask(7, request.with_validate_only(validate_only)).topics;
                for created in results.iter().filter(|result| result.error_code == 0) {
                    assert_eq!((created.topic_id.is_nil(), created.replication_factor), (validate_only, 1));
                }
                let found = results.into_iter().map(|result| (result.error_code, result.error_message));
                check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
            }
        }
        assert_topics(
            rig,
            mode,
            &[("a.b", 1), ("c.d", 1), ("default", 3), ("given", 2), ("set", 1), ("t", 2)],
        );
        let image = rig.brokers[0].metadata.image();
        assert!(image.topic("set").unwrap().config.stored().eq([("retention.ms", "5")]), "{mode:?}");
    });
}

pub(super) fn more(name: &str, count: i32, assignments: Option<&[&[i32]]>) -> CreatePartitionsTopic {
    let assignment = |brokers: &&[i32]| CreatePartitionsAssignment::default().with_broker_ids(ids(brokers));
    CreatePartitionsTopic::default()
        .with_name(TopicName(text(name)))
        .with_count(count)
        .with_assignments(assignments.map(|all| all.iter().map(assignment).collect()))
}

fn expansions() -> Vec<(Vec<CreatePartitionsTopic>, Vec<Expected>)> {
    let one = |topic, error, message| (vec![topic], vec![refused(error, message)]);
    let assignment = |count, given: &[&[i32]], message| {
        one(more("t", count, Some(given)), InvalidReplicaAssignment, message)
    };
    vec![
        one(more("u", 3, None), UnknownTopicOrPartition, "The topic 'u' does not exist."),
        one(more("t/partitions", 3, None), UnknownTopicOrPartition, ""),
        one(
            more("__consumer_offsets", 3, None),
            InvalidRequest,
            "The number of partitions of the internal topic",
        ),
        one(
            more("t", 1, None),
            InvalidPartitions,
            "Topic currently has 2 partitions, which is higher than the requested 1.",
        ),
        one(
            more("t", -3, None),
            InvalidPartitions,
            "Topic currently has 2 partitions, which is higher than the requested -3.",
        ),
        one(more("t", 2, None), InvalidPartitions, "Topic already has 2 partitions."),
        (vec![more("t", i32::MAX, None)], vec![too_many()]),
        assignment(4, &[&[1]], "Increasing the number of partitions by 2 but 1 assignments provided."),
        assignment(3, &[&[8]], "Unknown broker(s) in replica assignment: 8."),
        assignment(
            3,
            &[&[1, 1]],
            "Duplicate brokers not allowed in replica assignment: 1, 1 for partition id 2.",
        ),
        assignment(3, &[&[]], "Cannot have replication factor of 0 for partition id 2."),
        (
            vec![more("t", 3, None), more("t", 4, None)],
            vec![refused(InvalidRequest, "Duplicate topic in request.")],
        ),
        (vec![more("a.b", 3, None), more("t", 10_001, None)], vec![ACCEPTED, too_many()]),
        (vec![more("t", 4, Some(&[&[1], &[1]]))], vec![ACCEPTED]),
    ]
}

#[test]
fn create_partitions_is_validated_alike() {
    in_both_modes(|rig, mode| {
        rig.create("__consumer_offsets", 1);
        for validate_only in [true, false] {
            assert_topics(rig, mode, &[("__consumer_offsets", 1), ("a.b", 1), ("t", 2)]);
            for (row, (topics, expected)) in expansions().into_iter().enumerate() {
                let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(10_000);
                let results = rig.ask(3, request.with_validate_only(validate_only)).results;
                let found = results.into_iter().map(|result| (result.error_code, result.error_message));
                check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
            }
        }
        assert_topics(rig, mode, &[("__consumer_offsets", 1), ("a.b", 3), ("t", 4)]);
    });
}

pub(super) fn by_name(name: &str) -> DeleteTopicState {
    DeleteTopicState::default().with_name(Some(TopicName(text(name))))
}

#[test]
fn delete_topics_is_validated_alike() {
    in_both_modes(|rig, mode| {
        let id = |name: &str| rig.brokers[0].metadata.image().topic(name).unwrap().id;
        let by_id = |id: Uuid| DeleteTopicState::default().with_topic_id(id);
        let (no_name, no_id) = (refused(UnknownTopicOrPartition, ""), refused(UnknownTopicId, ""));
        let rows = [
            (
                vec![by_name("u"), by_name("t/partitions"), by_id(Uuid::from_u128(999))],
                vec![no_name, no_name, no_id],
            ),
            (
                vec![by_name("t").with_topic_id(id("t")), by_id(Uuid::nil())],
                vec![refused(InvalidRequest, ""); 2],
            ),
            (vec![by_id(id("t")), by_name("t")], vec![ACCEPTED, no_name]),
            (vec![by_name("a.b"), by_name("a.b")], vec![refused(InvalidRequest, "Duplicate topic name.")]),
            (vec![by_name("a.b")], vec![ACCEPTED]),
            (vec![by_name("t"), by_id(id("a.b"))], vec![no_name, no_id]),
        ];
        for (row, (topics, expected)) in rows.into_iter().enumerate() {
            let results =
                rig.ask(6, DeleteTopicsRequest::default().with_topics(topics).with_timeout_ms(10_000));
            let found = results.responses.into_iter().map(|result| (result.error_code, result.error_message));
            check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
        }
        assert_topics(rig, mode, &[]);
        rig.create("a_b", 1);
    });
}

#[test]
fn a_request_sees_the_result_of_the_one_before_even_without_a_timeout() {
    in_both_modes(|rig, mode| {
        let create = |name: &str| {
            let request = CreateTopicsRequest::default().with_topics(vec![topic(name, 1, 1)]);
            rig.ask(7, request.with_timeout_ms(0)).topics[0].error_code
        };
        let expand = || {
            let request = CreatePartitionsRequest::default().with_topics(vec![more("x.y", 2, None)]);
            rig.ask(3, request).results[0].error_code
        };
        let delete = || {
            rig.ask(6, DeleteTopicsRequest::default().with_topics(vec![by_name("x.y")])).responses[0]
                .error_code
        };
        let found = [create("x.y"), create("x_y"), expand(), expand(), delete(), delete()];
        let expected =
            [0, InvalidTopicException.code(), 0, InvalidPartitions.code(), 0, UnknownTopicOrPartition.code()];
        assert_eq!(found, expected, "{mode:?}");
    });
}

#[test]
fn only_a_cluster_takes_an_assignment_with_a_broker_that_is_down() {
    let create = |rig: &Rig| {
        let request = CreateTopicsRequest::default().with_topics(vec![assigned("x", &[(0, &[2, 1])])]);
        rig.ask(7, request).topics[0].error_code
    };
    assert_eq!(create(&Rig::new(Mode::Standalone)), InvalidReplicaAssignment.code());
    let mut rig = Rig::new(Mode::Cluster);
    let isr = |rig: &Rig| {
        rig.brokers[0].metadata.image().topic("x").unwrap().state(0).unwrap().placement.isr.clone()
    };
    assert_eq!((create(&rig), isr(&rig)), (0, vec![1]));
    rig.add_broker(Mode::Cluster);
    assert_eq!(isr(&rig), [1, 2]);
}
