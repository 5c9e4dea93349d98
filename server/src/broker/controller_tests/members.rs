//! The record of members: replicas on brokers that are down, unregistration, and the replication of internal topics.

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, FindCoordinatorRequest, GroupId,
    OffsetCommitRequest, UnregisterBrokerRequest,
};
use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::{self, BrokerNode, ConfigNode, path};
use thalweg_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

use super::admin::more;
use super::store::old_topic;
use super::*;

const ONE_PARTITION: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];

type Outcome = Result<(), ResponseError>;

fn outcome(code: i16) -> Outcome {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

impl Rig {
    /// Registers a broker that has no process.
    fn register(&self, id: i32, node: &BrokerNode) {
        self.write(&[Op::create(path::broker(id), node::write(node))]);
    }

    /// Lets a Thalweg broker register and stop.
    fn visit(&self, id: i32) {
        self.register(id, &BrokerNode::new(&[], None, 0));
        self.write(&[Op::delete(path::broker(id))]);
    }

    fn create_with_factor(&self, name: &str, factor: i16) -> Outcome {
        let request = CreateTopicsRequest::default().with_topics(vec![topic(name, 1, factor)]);
        outcome(self.call(7, request).topics[0].error_code)
    }

    fn unregister(&self, id: i32) -> Outcome {
        let code = self.call(0, UnregisterBrokerRequest::default().with_broker_id(BrokerId(id))).error_code;
        self.settle();
        outcome(code)
    }

    fn move_to(&self, name: &str, replicas: &[i32]) -> Outcome {
        let partition = ReassignablePartition::default()
            .with_replicas(Some(replicas.iter().copied().map(BrokerId).collect()));
        let topic =
            ReassignableTopic::default().with_name(TopicName(text(name))).with_partitions(vec![partition]);
        let moved = self.call(0, AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]));
        self.settle();
        outcome(moved.responses[0].partitions[0].error_code)
    }

    /// Makes broker 1 create the topics of groups and of transactions.
    fn find_coordinators(&self) {
        for kind in [0, 1] {
            self.call(3, FindCoordinatorRequest::default().with_key(text("k")).with_key_type(kind));
        }
        self.settle();
    }

    fn commit(&self) -> Outcome {
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("t")))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let request =
            OffsetCommitRequest::default().with_group_id(GroupId(text("k"))).with_topics(vec![topic]);
        outcome(self.call(8, request).topics[0].partitions[0].error_code)
    }

    fn min_isr(&self, topic: &str) -> (String, i32) {
        let stored =
            self.node::<ConfigNode>(&path::topic_config(topic)).config["min.insync.replicas"].clone();
        (stored, self.brokers[0].metadata.image().topic(topic).unwrap().config.min_insync_replicas)
    }
}

#[test]
fn a_member_that_is_down_gets_replicas_and_catches_up_when_it_returns() {
    on_each_store(|mode| {
        let mut rig = Rig::with(mode, &ONE_PARTITION);
        assert_eq!(rig.create_with_factor("t", 2), Err(InvalidReplicationFactor));
        rig.visit(2);
        rig.fail_over();
        assert_eq!((rig.create_with_factor("t", 2), rig.create_with_factor("u", 1)), (Ok(()), Ok(())));
        let expand = |topic| {
            let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
            outcome(rig.call(3, request).results[0].error_code)
        };
        assert_eq!([expand(more("t", 2, None)), expand(more("t", 3, Some(&[&[2, 1]])))], [Ok(()); 2]);
        assert_eq!(expand(more("u", 2, Some(&[&[2]]))), Err(InvalidReplicaAssignment), "it has no leader");
        assert_eq!((rig.move_to("u", &[3]), rig.move_to("u", &[2])), (Err(InvalidReplicaAssignment), Ok(())));
        rig.find_coordinators();
        for name in ["t", OFFSETS_TOPIC] {
            assert_eq!((rig.replicas(name, 0), rig.state(name).isr), (vec![1, 2], vec![1]));
        }
        assert_eq!(rig.commit(), Ok(()));
        rig.add_broker(mode);
        assert_eq!(["t", OFFSETS_TOPIC].map(|name| rig.state(name).isr), [[1, 2]; 2]);
        assert_eq!(rig.replicas("u", 0), [2]);
    });
}

#[test]
fn without_a_record_the_brokers_with_replicas_are_members() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.visit(2);
        rig.write(&old_topic("old", &[1, 2], None));
        rig.write_unnoticed(&[Op::delete(path::MEMBERS)]);
        rig.fail_over();
        assert_eq!(rig.create_with_factor("t", 2), Ok(()));
    });
}

#[test]
fn only_running_brokers_count_while_a_kafka_broker_runs_or_holds_replicas() {
    let rig = Rig::with(Mode::ZooKeeper, &ONE_PARTITION);
    rig.find_coordinators();
    rig.register(3, &BrokerNode { features: Default::default(), ..BrokerNode::new(&[], None, 0) });
    rig.visit(2);
    assert_eq!(rig.create_with_factor("t", 3), Err(InvalidReplicationFactor));
    assert_eq!((rig.create_with_factor("t", 2), rig.replicas(OFFSETS_TOPIC, 0)), (Ok(()), vec![1]));
    rig.write(&[Op::delete(path::broker(3))]);
    rig.fail_over();
    assert_eq!(rig.create_with_factor("u", 2), Err(InvalidReplicationFactor));
    assert_eq!(rig.move_to("t", &[1]), Ok(()));
    assert_eq!((rig.create_with_factor("u", 2), rig.replicas("u", 0)), (Ok(()), vec![1, 2]));
}

#[test]
fn an_unregistered_broker_gets_no_replicas_until_it_restarts() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.create("t", 1);
        rig.visit(2);
        assert_eq!(
            [1, 2, 2].map(|id| rig.unregister(id)),
            [Err(InvalidRequest), Ok(()), Err(BrokerIdNotRegistered)]
        );
        assert_eq!(rig.create_with_factor("u", 2), Err(InvalidReplicationFactor));
        rig.register(2, &BrokerNode::new(&[], None, 0));
        assert_eq!(rig.unregister(2), Ok(()));
        rig.fail_over();
        assert_eq!(rig.create_with_factor("u", 2), Err(InvalidReplicationFactor), "although it runs");
        rig.write(&[Op::delete(path::broker(2))]);
        assert_eq!(rig.unregister(2), Err(BrokerIdNotRegistered));
        rig.register(2, &BrokerNode::new(&[], None, 0));
        assert_eq!(
            rig.create_with_factor("u", 2),
            Err(InvalidReplicationFactor),
            "it had only lost its session"
        );
        rig.write(&[Op::delete(path::broker(2))]);
        rig.register(2, &BrokerNode::new(&[], None, 1));
        rig.write(&[Op::delete(path::broker(2))]);
        assert_eq!(rig.create_with_factor("u", 2), Ok(()));
    });
}

#[test]
fn internal_topics_grow_with_the_cluster_unless_an_operator_has_narrowed_them() {
    on_each_store(|mode| {
        let mut rig = Rig::with(mode, &[&ONE_PARTITION[..], &[("min.insync.replicas", "2")]].concat());
        rig.create("t", 1);
        rig.find_coordinators();
        assert_eq!((rig.replicas(OFFSETS_TOPIC, 0), rig.commit()), (vec![1], Ok(())));
        rig.add_broker(mode);
        assert_eq!((rig.state(OFFSETS_TOPIC).isr, rig.commit()), (vec![1, 2], Ok(())));
        assert_eq!(rig.min_isr(TRANSACTIONS_TOPIC), ("1".to_owned(), 1));
        assert_eq!(rig.move_to(OFFSETS_TOPIC, &[1]), Ok(()));
        rig.fail_over();
        rig.add_broker(mode);
        assert_eq!((rig.replicas(OFFSETS_TOPIC, 0), rig.state(TRANSACTIONS_TOPIC).isr.len()), (vec![1], 3));
        assert_eq!(rig.min_isr(TRANSACTIONS_TOPIC), ("2".to_owned(), 2));

        assert_eq!((rig.move_to(TRANSACTIONS_TOPIC, &[1, 2]), rig.unregister(3)), (Ok(()), Ok(())));
        assert_eq!(rig.replicas(TRANSACTIONS_TOPIC, 0), [1, 2]);
        assert_eq!(rig.min_isr(TRANSACTIONS_TOPIC), ("1".to_owned(), 1));
        rig.register(4, &BrokerNode::new(&[], None, 0));
        assert_eq!(
            (rig.replicas(OFFSETS_TOPIC, 0), rig.replicas(TRANSACTIONS_TOPIC, 0)),
            (vec![1], vec![1, 2, 4])
        );
    });
}

#[test]
fn a_record_of_an_unknown_version_is_left_untouched_and_stops_no_topic() {
    on_each_store(|mode| {
        let (rig, later) = (Rig::new(mode), br#"{"version":2,"brokers":{"2":{}}}"#);
        rig.write(&[Op::set(path::MEMBERS, &later[..], -1)]);
        rig.fail_over();
        rig.create("t", 1);
        assert_eq!(
            (rig.unregister(2), rig.data(path::MEMBERS).unwrap()),
            (Err(RequestTimedOut), later.to_vec())
        );
    });
}

#[test]
fn a_move_makes_no_partition_under_replicated() {
    let rig = Rig::new(Mode::Etcd);
    rig.visit(2);
    assert_eq!((rig.create_with_factor("moving", 1), rig.create_with_factor("short", 2)), (Ok(()), Ok(())));
    assert_eq!((rig.move_to("moving", &[2]), rig.replicas("moving", 0)), (Ok(()), vec![2, 1]));
    let shard = Rc::clone(&rig.brokers[0]);
    let scrape = async move { thalweg_metrics::testing::scrape(&shard.sampler, "/metrics").await };
    let metrics = rig.runner.run(1, LIMIT, scrape).unwrap();
    assert!(metrics.lines().any(|line| line == "thalweg_under_replicated_partitions 1"), "{metrics}");
}
