//! What a change costs the store: the nodes that all brokers read, and the versions of a topic's node.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest};
use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::{self, TopicNode, path};

use super::admin::more;
use super::store::{led_by, old_topic, plan};
use super::*;

/// More than a change of one partition reads, with what two brokers read in the background meanwhile.
const READS_MAX: usize = 100;

impl Rig {
    /// Two brokers, and a topic `t` whose first `hosted` partitions are on broker 1. The others are on a broker that is down.
    fn with_wide_topic(mode: Mode, hosted: usize, partitions: usize) -> Rig {
        let mut rig = Rig::new(mode);
        rig.add_broker(mode);
        let replicas: Vec<_> =
            (0..partitions).map(|index| vec![if index < hosted { 1 } else { 9 }]).collect();
        let topic = node::write(&TopicNode::new(Uuid::from_u128(500), &replicas));
        let mut ops = vec![Op::create(path::topic("t"), topic), Op::create(path::partitions("t"), "")];
        for index in hosted as i32..partitions as i32 {
            ops.extend([
                Op::create(path::partition("t", index), ""),
                Op::create(path::state("t", index), led_by(9)),
            ]);
        }
        rig.write(&ops);
        rig
    }

    fn reads_of(&self, change: impl FnOnce()) -> usize {
        let before = self.store.nodes_read();
        change();
        self.settle();
        self.store.nodes_read() - before
    }

    fn begin_move_to_broker_2(&self, index: i32) {
        let partition = ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(vec![BrokerId(2)]));
        let topic =
            ReassignableTopic::default().with_name(TopicName(text("t"))).with_partitions(vec![partition]);
        let response = self.call(0, AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]));
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
    }

    fn topic_version(&self) -> i32 {
        self.store.stat(&path::topic("t")).unwrap().version
    }
}

/// The controller read the states of all partitions again after each of its own writes to the topic's node.
#[test]
fn moving_or_adding_a_partition_does_not_read_the_whole_topic() {
    on_each_store(|mode| {
        let rig = Rig::with_wide_topic(mode, 1, 300);
        let moving = rig.reads_of(|| rig.begin_move_to_broker_2(0));
        assert_eq!((rig.replicas("t", 0), rig.topic_version()), (vec![2], 2));
        let adding = rig.reads_of(|| {
            let expansion = CreatePartitionsRequest::default().with_topics(vec![more("t", 301, None)]);
            assert_eq!(rig.call(3, expansion).results[0].error_code, 0);
        });
        assert_eq!(rig.topics(), [("t".to_owned(), 301)]);
        assert!(
            moving.max(adding) < READS_MAX,
            "{moving} reads for a move, and {adding} for a new partition"
        );
    });
}

/// Each completed move replaced the node of the whole topic, so etcd's history grew with the square of the partitions.
#[test]
fn moves_in_a_large_topic_complete_in_one_write_but_do_not_wait_for_a_stuck_one() {
    on_each_store(|mode| {
        // Its moves wait 2 s for each other. Each may first have to wait for the follower's current fetch.
        let rig = Rig::with_wide_topic(mode, 5, 2000);
        // Broker 8 never starts.
        rig.write(&[Op::create(path::REASSIGN_PARTITIONS, plan(&[("t", 4, &[8])]))]);
        let before = rig.topic_version();
        for index in 0..4 {
            rig.begin_move_to_broker_2(index);
            rig.runner.run_for(Duration::from_millis(200)).unwrap();
        }
        rig.settle();
        assert_eq!([0, 1, 2, 3].map(|index| rig.replicas("t", index)), [[2]; 4]);
        assert_eq!(rig.topic_version() - before, 4 + 1);
    });
}

/// The controller listed all topics after each change of one.
#[test]
fn changes_among_many_topics_share_one_listing() {
    const TOPICS: usize = 1000;
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let offline = |number: usize| {
            let topic = TopicNode::new(Uuid::from_u128(500 + number as u128), &[vec![9]]);
            Op::create(path::topic(&number.to_string()), node::write(&topic))
        };
        rig.write(&(0..TOPICS).map(offline).collect::<Vec<_>>());
        let creating = rig.reads_of(|| {
            let topics = (0..10).map(|number| topic(&format!("new-{number}"), 1, 1)).collect();
            let created = rig.call(7, CreateTopicsRequest::default().with_topics(topics));
            assert!(created.topics.iter().all(|topic| topic.error_code == 0));
        });
        assert!(creating < 2 * TOPICS + 10 * READS_MAX, "{creating} reads for ten topics");
        let adding = rig.reads_of(|| {
            let expansion = CreatePartitionsRequest::default().with_topics(vec![more("new-0", 2, None)]);
            assert_eq!(rig.call(3, expansion).results[0].error_code, 0);
        });
        assert!(adding < READS_MAX, "{adding} reads for a new partition");

        // A tool's topic is found although the last listing has just ended, and nothing else wakes the controller.
        rig.store.change(&[offline(TOPICS)]);
        rig.runner.run_for(Duration::from_millis(50)).unwrap();
        rig.write(&old_topic("late", &[1], None));
        assert_eq!(rig.leader("late"), Some(1));
    });
}

#[test]
fn a_broker_gets_metadata_that_is_applied_in_several_parts() {
    on_each_store(|mode| {
        let mut rig = Rig::new(mode);
        let names: Vec<_> = (0..600).map(|number| format!("t{number:03}")).collect();
        rig.write(&names.iter().flat_map(|name| old_topic(name, &[9], Some(&led_by(9)))).collect::<Vec<_>>());
        rig.add_broker(mode);
        for broker in &rig.brokers {
            assert!(broker.metadata.image().topics().map(|topic| &topic.name).eq(&names));
        }
    });
}
