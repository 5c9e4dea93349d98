//! CreateTopics, CreatePartitions and DeleteTopics: the same requests on every control plane.
//!
//! Standalone and with ZooKeeper they get the same responses. Under KRaft the controller decides and has its
//! own error messages; each of those responses is in the transcript of Kafka 4.4.0 in
//! `tests/controller-model`.

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, DeleteTopicsRequest};

use super::*;

/// The error code of one topic in a response, and the beginning of its message.
type Expected = (i16, &'static str);

const ACCEPTED: Expected = (0, "");

fn refused(error: ResponseError, message: &'static str) -> Expected {
    (error.code(), message)
}

impl Mode {
    fn expects<T>(self, own: T, kraft: T) -> T {
        if self == Mode::KRaft { kraft } else { own }
    }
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
fn in_each_mode(test: impl Fn(&Rig, Mode)) {
    for mode in [Mode::Standalone, Mode::ZooKeeper, Mode::Etcd, Mode::KRaft] {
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

/// The topics of a request, and the result for each.
type Row<T> = (Vec<T>, Vec<Expected>);

fn creations(mode: Mode) -> Vec<Row<CreatableTopic>> {
    let one = |topic, error, own, kraft| (vec![topic], vec![refused(error, mode.expects(own, kraft))]);
    let same = |topic, error, message| one(topic, error, message, message);
    let name = |name: &str, own, kraft| one(topic(name, 1, 1), InvalidTopicException, own, kraft);
    let assignment =
        |given: &[(i32, &[i32])], own, kraft| one(assigned("x", given), InvalidReplicaAssignment, own, kraft);
    let both = |given: &[(i32, &[i32])], message| assignment(given, message, message);
    let count = |count| {
        let own = "Number of partitions must be larger than 0.";
        one(
            topic("x", count, 1),
            InvalidPartitions,
            own,
            "Number of partitions was set to an invalid non-positive value.",
        )
    };
    let (invalid, broker_8) =
        ("Topic name is invalid: ", "The manual partition assignment includes broker 8");
    vec![
        same(topic("t", 1, 1), TopicAlreadyExists, "Topic 't' already exists."),
        same(topic("t", 0, 0), TopicAlreadyExists, "Topic 't' already exists."),
        name(
            "a_b",
            "Topic 'a_b' collides with existing topics: a.b",
            "Topic 'a_b' collides with existing topic: a.b",
        ),
        name("..", "Topic name cannot be \".\" or \"..\"", invalid),
        name("", "Topic name is illegal, it can't be empty", invalid),
        name("t/partitions", "Topic name \"t/partitions\" is illegal", invalid),
        name(&"x".repeat(250), "Topic name is illegal, it can't be longer", invalid),
        same(topic("__cluster_metadata", 1, 1), InvalidRequest, "Creation of internal topic"),
        // If a topic has two errors, the error code is the one that Kafka 4.4.0 reports.
        same(topic("a/b", 1, 3), InvalidTopicException, "Topic name"),
        same(
            configured("x", "nope", Some("1")).with_replication_factor(3),
            InvalidConfig,
            "Unknown topic config",
        ),
        same(topic("x", 0, 0), InvalidReplicationFactor, "Replication factor must be larger than 0"),
        count(0),
        count(-5),
        one(
            topic("x", 1, 0),
            InvalidReplicationFactor,
            "Replication factor must be larger than 0.",
            "Replication factor must be larger than 0, or -1",
        ),
        one(
            topic("x", 1, 2),
            InvalidReplicationFactor,
            "Replication factor: 2 larger than available brokers: 1.",
            "Unable to replicate the partition 2 time(s)",
        ),
        (vec![topic("x", i32::MAX, 1)], vec![too_many()]),
        (
            vec![topic("t", 6000, 1), topic("x", 6000, 1)],
            vec![mode.expects(refused(TopicAlreadyExists, ""), too_many()), too_many()],
        ),
        same(
            configured("x", "retention.ms", None),
            InvalidConfig,
            "Null value not supported for topic configs: retention.ms",
        ),
        same(configured("x", "nope", Some("1")), InvalidConfig, "Unknown topic config name: nope"),
        same(configured("x", "retention.ms", Some("soon")), InvalidConfig, "Invalid value soon"),
        one(
            assigned("x", &[(0, &[1])]).with_num_partitions(1),
            InvalidRequest,
            "Both numPartitions",
            "A manual partition assignment was specified",
        ),
        both(&[(1, &[1])], "partitions should be a consecutive 0-based integer sequence"),
        assignment(
            &[(0, &[1]), (0, &[1])],
            "partitions should be a consecutive",
            "Found multiple manual partition",
        ),
        assignment(
            &[(0, &[1]), (1, &[1, 8])],
            "All partitions should have the same number of replicas",
            broker_8,
        ),
        assignment(
            &[(0, &[1, 1])],
            "Duplicate replica assignment found",
            "The manual partition assignment includes the broker 1 more than once.",
        ),
        both(&[(0, &[])], "The manual partition assignment includes an empty replica list."),
        both(&[(0, &[8])], broker_8),
        both(&[(0, &[1, -1])], "The manual partition assignment includes broker -1"),
        both(&[(0, &[1, 8]), (1, &[8, 9])], broker_8),
        (
            vec![topic("x", 1, 1), topic("x", 2, 1)],
            vec![refused(InvalidRequest, mode.expects("Found multiple entries", "Duplicate topic name."))],
        ),
        (
            vec![topic("c.d", 1, 1), topic("c_d", 1, 1)],
            vec![
                ACCEPTED,
                mode.expects(
                    refused(InvalidTopicException, "Topic 'c_d' collides with existing topics: c.d"),
                    ACCEPTED,
                ),
            ],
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
fn create_topics_is_validated_the_same_in_every_mode() {
    in_each_mode(|rig, mode| {
        for validate_only in [true, false] {
            assert_topics(rig, mode, &[("a.b", 1), ("t", 2)]);
            for (row, (topics, expected)) in creations(mode).into_iter().enumerate() {
                let request = CreateTopicsRequest::default().with_topics(topics);
                let results = rig.call(7, request.with_validate_only(validate_only)).topics;
                for created in results.iter().filter(|result| result.error_code == 0) {
                    let lacks_id = mode.expects(validate_only, false);
                    assert_eq!((created.topic_id.is_nil(), created.replication_factor), (lacks_id, 1));
                }
                let found = results.into_iter().map(|result| (result.error_code, result.error_message));
                check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
            }
        }
        let mut created =
            vec![("a.b", 1), ("c.d", 1), ("c_d", 1), ("default", 3), ("given", 2), ("set", 1), ("t", 2)];
        created.retain(|(name, _)| *name != "c_d" || mode == Mode::KRaft);
        assert_topics(rig, mode, &created);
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

fn expansions(mode: Mode) -> Vec<Row<CreatePartitionsTopic>> {
    let one = |topic, error, own, kraft| (vec![topic], vec![refused(error, mode.expects(own, kraft))]);
    let assignment = |count, given: &[&[i32]], own, kraft| {
        one(more("t", count, Some(given)), InvalidReplicaAssignment, own, kraft)
    };
    let fewer = |count, own| {
        one(more("t", count, None), InvalidPartitions, own, "The topic t currently has 2 partition(s)")
    };
    let too_many = mode
        .expects(too_many(), refused(PolicyViolation, "Excessively large number of additional partitions"));
    let internal = refused(InvalidRequest, "The number of partitions of the internal topic");
    vec![
        one(more("u", 3, None), UnknownTopicOrPartition, "The topic 'u' does not exist.", ""),
        one(more("t/partitions", 3, None), UnknownTopicOrPartition, "", ""),
        (vec![more("__consumer_offsets", 3, None)], vec![mode.expects(internal, ACCEPTED)]),
        fewer(1, "Topic currently has 2 partitions, which is higher than the requested 1."),
        fewer(-3, "Topic currently has 2 partitions, which is higher than the requested -3."),
        one(
            more("t", 2, None),
            InvalidPartitions,
            "Topic already has 2 partitions.",
            "Topic already has 2 partition(s).",
        ),
        (vec![more("t", i32::MAX, None)], vec![too_many]),
        assignment(
            4,
            &[&[1]],
            "Increasing the number of partitions by 2 but 1 assignments provided.",
            "Attempted to add 2 additional partition(s), but only 1 assignment(s) were specified.",
        ),
        assignment(
            3,
            &[&[8]],
            "Unknown broker(s) in replica assignment: 8.",
            "The manual partition assignment includes broker 8",
        ),
        assignment(
            3,
            &[&[1, 1]],
            "Duplicate brokers not allowed in replica assignment: 1, 1 for partition id 2.",
            "The manual partition assignment includes the broker 1 more than once.",
        ),
        assignment(
            3,
            &[&[]],
            "Cannot have replication factor of 0 for partition id 2.",
            "The manual partition assignment includes an empty replica list.",
        ),
        (
            vec![more("t", 3, None), more("t", 4, None)],
            vec![refused(
                InvalidRequest,
                mode.expects("Duplicate topic in request.", "Duplicate topic name."),
            )],
        ),
        (
            vec![more("a.b", 3, None), more("t", 10_001, None)],
            vec![mode.expects(ACCEPTED, too_many), too_many],
        ),
        (vec![more("t", 4, Some(&[&[1], &[1]]))], vec![ACCEPTED]),
    ]
}

#[test]
fn create_partitions_is_validated_the_same_in_every_mode() {
    in_each_mode(|rig, mode| {
        rig.create("__consumer_offsets", 1);
        for validate_only in [true, false] {
            assert_topics(rig, mode, &[("__consumer_offsets", 1), ("a.b", 1), ("t", 2)]);
            for (row, (topics, expected)) in expansions(mode).into_iter().enumerate() {
                let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(10_000);
                let results = rig.call(3, request.with_validate_only(validate_only)).results;
                let found = results.into_iter().map(|result| (result.error_code, result.error_message));
                check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
            }
        }
        let expanded = [("__consumer_offsets", mode.expects(1, 3)), ("a.b", mode.expects(3, 1)), ("t", 4)];
        assert_topics(rig, mode, &expanded);
    });
}

pub(super) fn by_name(name: &str) -> DeleteTopicState {
    DeleteTopicState::default().with_name(Some(TopicName(text(name))))
}

#[test]
fn delete_topics_is_validated_the_same_in_every_mode() {
    in_each_mode(|rig, mode| {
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
            (
                vec![by_id(id("t")), by_name("t")],
                mode.expects(
                    vec![ACCEPTED, no_name],
                    vec![refused(InvalidRequest, "The provided topic name maps to an ID")],
                ),
            ),
            (vec![by_id(id("t"))], vec![mode.expects(no_id, ACCEPTED)]),
            (vec![by_name("a.b"), by_name("a.b")], vec![refused(InvalidRequest, "Duplicate topic name.")]),
            (vec![by_name("a.b")], vec![ACCEPTED]),
            (vec![by_name("t"), by_id(id("a.b"))], vec![no_name, no_id]),
        ];
        for (row, (topics, expected)) in rows.into_iter().enumerate() {
            let results =
                rig.call(6, DeleteTopicsRequest::default().with_topics(topics).with_timeout_ms(10_000));
            let found = results.responses.into_iter().map(|result| (result.error_code, result.error_message));
            check(&format!("{mode:?}, row {row}"), found.collect(), &expected);
        }
        assert_topics(rig, mode, &[]);
        rig.create("a_b", 1);
    });
}

#[test]
fn a_broker_with_deletion_disabled_deletes_no_topic_in_any_mode() {
    for mode in [Mode::Standalone, Mode::ZooKeeper, Mode::Etcd, Mode::KRaft] {
        let rig = Rig::with(mode, &[("delete.topic.enable", "false")]);
        rig.create("t", 1);
        let request = DeleteTopicsRequest::default().with_topics(vec![by_name("t")]).with_timeout_ms(10_000);
        assert_eq!(rig.call(6, request).responses[0].error_code, TopicDeletionDisabled.code(), "{mode:?}");
        assert_topics(&rig, mode, &[("t", 1)]);
    }
}

#[test]
fn a_request_sees_the_result_of_the_one_before_even_without_a_timeout() {
    in_each_mode(|rig, mode| {
        let create = |name: &str| {
            let request = CreateTopicsRequest::default().with_topics(vec![topic(name, 1, 1)]);
            rig.call(7, request.with_timeout_ms(0)).topics[0].error_code
        };
        let expand = || {
            let request = CreatePartitionsRequest::default().with_topics(vec![more("x.y", 2, None)]);
            rig.call(3, request).results[0].error_code
        };
        let delete = || {
            rig.call(6, DeleteTopicsRequest::default().with_topics(vec![by_name("x.y")])).responses[0]
                .error_code
        };
        let found = [create("x.y"), create("x_y"), expand(), expand(), delete(), delete()];
        let expected =
            [0, InvalidTopicException.code(), 0, InvalidPartitions.code(), 0, UnknownTopicOrPartition.code()];
        assert_eq!(found, expected, "{mode:?}");
    });
}

#[test]
fn only_a_zookeeper_cluster_accepts_an_assignment_with_a_broker_that_has_never_run() {
    let create = |rig: &Rig| {
        let request = CreateTopicsRequest::default().with_topics(vec![assigned("x", &[(0, &[2, 1])])]);
        rig.call(7, request).topics[0].error_code
    };
    for mode in [Mode::Standalone, Mode::KRaft] {
        assert_eq!(create(&Rig::new(mode)), InvalidReplicaAssignment.code());
    }
    let mut rig = Rig::new(Mode::ZooKeeper);
    let isr = |rig: &Rig| {
        rig.brokers[0].metadata.image().topic("x").unwrap().state(0).unwrap().placement.isr.clone()
    };
    assert_eq!((create(&rig), isr(&rig)), (0, vec![1]));
    rig.add_broker(Mode::ZooKeeper);
    assert_eq!(isr(&rig), [1, 2]);
}
