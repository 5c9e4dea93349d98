//! How the controller handles nodes that tools, operators and other controllers write to its store.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::CreatableTopicConfig;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, DeleteTopicsRequest,
};
use thalweg_controller::testing::node::{self, PlanNode, StateNode, TopicNode, path};
use thalweg_controller::testing::{Op, TOPIC_NODES_BYTES_MAX, cluster};
use thalweg_engine_core::format::topic_id;
use thalweg_metadata::bounds::CONFIG_TEXT_BYTES_MAX;
use uuid::Uuid;

use super::admin::{by_name, more};
use super::store::{led_by, old_topic, plan};
use super::*;

#[test]
fn topics_without_an_id_get_one_that_they_keep() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let stored = old_topic("stored", &[1], Some(&led_by(1)));
        rig.write(&[old_topic("a", &[1], None), old_topic("b", &[1], None), stored].concat());
        let ids = || ["a", "b", "stored"].map(|name| rig.node::<TopicNode>(&path::topic(name)).id().unwrap());
        let [a, b, stored] = ids();
        assert!(a != b && [a, b].iter().all(|id| id.get_version_num() == 4));
        assert_eq!(stored, topic_id::from_name("stored"), "brokers know its logs by this id");
        // An old tool adds a partition.
        rig.write(&[Op::set(path::topic("a"), r#"{"version":1,"partitions":{"0":[1],"1":[1]}}"#, -1)]);
        rig.fail_over();
        assert_eq!((ids(), rig.leader("b")), ([a, b, stored], Some(1)));
        assert_eq!(rig.topics()[0], ("a".to_owned(), 2));
    });
}

#[test]
fn topic_ids_are_deterministic_for_a_seed() {
    on_each_store(|mode| {
        let id = || {
            let rig = Rig::new(mode);
            rig.create("t", 1);
            rig.node::<TopicNode>(&path::topic("t")).id()
        };
        assert_eq!(id(), id());
    });
}

#[test]
fn a_deletion_mark_deletes_only_a_topic_that_is_older() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let mark = [Op::create(path::delete_topic("t"), "")];
        rig.write(&mark);
        assert_eq!(rig.data(&path::delete_topic("t")), None);
        rig.store.change(&mark);
        rig.write(&old_topic("t", &[1], None));
        assert_eq!((rig.leader("t"), rig.data(&path::delete_topic("t"))), (Some(1), None));
        // A partition that the assignment does not name.
        rig.write(&[Op::create(path::partition("t", 7), ""), Op::create(path::topic_config("t"), "")]);
        rig.write(&mark);
        let left =
            [path::topic("t"), path::topic_config("t"), path::delete_topic("t")].map(|path| rig.data(&path));
        assert_eq!((rig.leader("t"), left), (None, [None, None, None]));
    });
}

/// Broker 2 has never been seen, so in ZooKeeper it may be Kafka's.
#[test]
fn a_deletion_waits_for_an_unknown_broker_only_in_a_store_that_admits_kafka() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.write(&old_topic("t", &[1, 2], None));
        rig.write(&[Op::create(path::delete_topic("t"), "")]);
        assert_eq!(rig.data(&path::topic("t")).is_some(), matches!(mode, Mode::ZooKeeper));
    });
}

#[test]
fn a_topic_whose_deletion_waits_for_a_broker_is_neither_created_nor_expanded() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.register_older_broker(2);
        rig.write(&old_topic("t", &[1, 2], None));
        assert_eq!(
            rig.call(6, DeleteTopicsRequest::default().with_topics(vec![by_name("t")])).responses[0]
                .error_code,
            0
        );
        let created = rig.call(7, CreateTopicsRequest::default().with_topics(vec![topic("t", 1, 1)]));
        assert_eq!(created.topics[0].error_message.as_deref(), Some("Topic 't' is marked for deletion."));
        let expanded = rig.call(3, CreatePartitionsRequest::default().with_topics(vec![more("t", 2, None)]));
        assert_eq!(expanded.results[0].error_code, ResponseError::InvalidTopicException.code());
    });
}

#[test]
fn a_reassignment_plan_is_carried_out_across_a_failover_and_then_removed() {
    on_each_store(|mode| {
        let mut rig = Rig::new(mode);
        rig.create("t", 3);
        let entries = plan(&[("t", 0, &[2]), ("t", 1, &[1]), ("t", 2, &[2, 2]), ("unknown", 0, &[1])]);
        rig.write(&[Op::create(path::REASSIGN_PARTITIONS, entries)]);
        assert_eq!(rig.node::<PlanNode>(path::REASSIGN_PARTITIONS).partitions.len(), 1, "broker 2 is down");
        let expanded = rig.call(3, CreatePartitionsRequest::default().with_topics(vec![more("t", 4, None)]));
        assert_eq!(expanded.results[0].error_code, ResponseError::ReassignmentInProgress.code());
        rig.fail_over();
        rig.add_broker(mode);
        assert_eq!((rig.replicas("t", 0), rig.replicas("t", 2)), (vec![2], vec![1]));
        assert_eq!((rig.leader("t"), rig.data(path::REASSIGN_PARTITIONS)), (Some(2), None));
    });
}

#[test]
fn a_request_supersedes_a_reassignment_plan() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.create("t", 1);
        rig.write(&[Op::create(path::REASSIGN_PARTITIONS, plan(&[("t", 0, &[2])]))]);
        let cancel = ReassignablePartition::default().with_replicas(None);
        let topic =
            ReassignableTopic::default().with_name(TopicName(text("t"))).with_partitions(vec![cancel]);
        let cancelled = rig.call(0, AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]));
        assert_eq!(cancelled.responses[0].partitions[0].error_code, 0);
        rig.settle();
        assert_eq!((rig.replicas("t", 0), rig.data(path::REASSIGN_PARTITIONS)), (vec![1], None));
    });
}

#[test]
fn preferred_leaders_are_elected_on_a_plan_and_periodically() {
    on_each_store(|mode| {
        let rig = imbalanced(mode, &[]);
        let entries =
            r#"{"version":1,"partitions":[{"topic":"t","partition":0},{"topic":"unknown","partition":0}]}"#;
        rig.write(&[Op::create(path::PREFERRED_ELECTION, entries)]);
        assert_eq!(
            (rig.leader("t"), rig.leader("u"), rig.data(path::PREFERRED_ELECTION)),
            (Some(2), Some(1), None)
        );
        rig.runner.run_for(Duration::from_secs(300)).unwrap();
        assert_eq!(rig.leader("u"), Some(2));
    });
}

/// Broker 1 leads `t` and `u`, whose preferred replica, broker 2, is in sync.
fn imbalanced(mode: Mode, settings: &[(&'static str, &'static str)]) -> Rig {
    let mut rig = Rig::with(mode, settings);
    rig.write(&["t", "u"].map(|name| old_topic(name, &[2, 1], None)).concat());
    rig.add_broker(mode);
    rig
}

#[test]
fn the_automatic_rebalance_follows_its_settings() {
    on_each_store(|mode| {
        let often = ("leader.imbalance.check.interval.seconds", "20");
        for (settings, seconds, leader) in [
            (&[][..], 30, 1),
            (&[often], 30, 2),
            (&[often, ("leader.imbalance.per.broker.percentage", "99")], 30, 2),
            (&[often, ("leader.imbalance.per.broker.percentage", "100")], 30, 1),
            (&[often, ("auto.leader.rebalance.enable", "false")], 310, 1),
        ] {
            let rig = imbalanced(mode, settings);
            rig.runner.run_for(Duration::from_secs(seconds)).unwrap();
            assert_eq!(rig.leader("t"), Some(leader), "{settings:?}");
        }
    });
}

#[test]
fn a_new_controller_rebalances_without_waiting_for_the_interval() {
    on_each_store(|mode| {
        let rig = imbalanced(mode, &[]);
        rig.fail_over();
        rig.settle();
        assert_eq!(rig.leader("t"), Some(2));
    });
}

#[test]
fn a_deletion_mark_is_removed_and_its_topic_stays_if_deletion_is_disabled() {
    on_each_store(|mode| {
        let rig = Rig::with(mode, &[("delete.topic.enable", "false")]);
        rig.create("t", 1);
        let mark = [Op::create(path::delete_topic("t"), "")];
        rig.write(&mark);
        assert_eq!((rig.leader("t"), rig.data(&path::delete_topic("t"))), (Some(1), None));

        rig.write_unnoticed(&mark);
        let cluster = cluster(&rig.brokers[0].lifecycle);
        let existing = rig.runner.run(1, LIMIT, async move { cluster.existing_partitions("t").await });
        assert_eq!(existing.unwrap().unwrap().len(), 1, "transaction markers are still owed to it");
        rig.fail_over();
        assert_eq!((rig.leader("t"), rig.data(&path::delete_topic("t"))), (Some(1), None));
    });
}

#[test]
fn nodes_that_cannot_be_parsed_are_left_alone_and_stop_no_other_topic() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let broken = [path::topic("a"), path::topic_config("c"), path::REASSIGN_PARTITIONS.to_owned()];
        let others = [old_topic("b", &[1], Some("{")), old_topic("c", &[2, 1], Some(&led_by(2)))].concat();
        rig.write(&[&broken.clone().map(|path| Op::create(path, "{"))[..], &others].concat());
        rig.fail_over();
        rig.create("t", 1);
        assert_eq!(["a", "b", "c", "t"].map(|name| rig.leader(name)), [None, Some(-1), Some(-1), Some(1)]);
        assert!(broken.iter().chain([&path::state("b", 0)]).all(|path| rig.data(path).unwrap() == b"{"));
        let created = rig.call(7, CreateTopicsRequest::default().with_topics(vec![topic("a", 1, 1)]));
        assert_eq!(created.topics[0].error_code, ResponseError::TopicAlreadyExists.code());
        rig.write(&[Op::set(path::state("b", 0), led_by(1), -1)]);
        assert_eq!(rig.leader("b"), Some(1));
    });
}

#[test]
fn unclean_leader_election_enable_is_case_insensitive() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let config = r#"{"version":1,"config":{"unclean.leader.election.enable":"TRUE"}}"#;
        rig.store.change(&[Op::create(path::topic_config("t"), config)]);
        rig.write(&old_topic("t", &[2, 1], Some(&led_by(2))));
        assert_eq!(rig.node::<StateNode>(&path::state("t", 0)).isr, [1]);
    });
}

#[test]
fn a_topic_too_large_for_the_store_is_refused_and_leaves_no_nodes() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        // The replicas are offline brokers with long ids, so that the node is full without a log being created.
        let replicas: Vec<i32> = (1_000_000_000..).take(TOPIC_NODES_BYTES_MAX / 11 - 100).collect();
        let full = TopicNode::new(Uuid::from_u128(500), &[vec![2], replicas]);
        rig.write(&[Op::create(path::topic("full"), node::write(&full))]);
        let expanded =
            rig.call(3, CreatePartitionsRequest::default().with_topics(vec![more("full", 500, None)]));
        assert_eq!(expanded.results[0].error_code, ResponseError::PolicyViolation.code());
        assert!(rig.node::<TopicNode>(&path::topic("full")) == full);

        // JSON takes six bytes for a control character.
        let padded = format!("{}5", "\u{b}".repeat(CONFIG_TEXT_BYTES_MAX - 1));
        let keys = [
            "retention.ms",
            "retention.bytes",
            "flush.ms",
            "flush.messages",
            "delete.retention.ms",
            "file.delete.delay.ms",
        ];
        let config =
            |key| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(&padded)));
        let large = topic("large", 1, 1).with_configs(keys.map(config).to_vec());
        let created = rig.call(7, CreateTopicsRequest::default().with_topics(vec![large])).topics.remove(0);
        assert_eq!(created.error_code, ResponseError::PolicyViolation.code());
        assert_eq!((rig.data(&path::topic("large")), rig.data(&path::topic_config("large"))), (None, None));
    });
}

#[test]
fn a_new_topic_does_not_inherit_settings_that_were_left_behind() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.write(&[Op::create(path::topic_config("t"), r#"{"version":1,"config":{"retention.ms":"1"}}"#)]);
        rig.create("t", 1);
        assert_eq!(rig.brokers[0].metadata.image().topic("t").unwrap().config.stored().count(), 0);
    });
}
