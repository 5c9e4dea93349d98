//! Tests of when a cluster enables consumer groups (KIP-848) and share groups. Broker 1 observes; brokers 1
//! to 3 have the replicas of `__consumer_offsets`.

use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};

use super::*;
use crate::node::TopicNode;

const THALWEG: bool = true;
const KAFKA: bool = false;

struct Brokers {
    io: Io,
    server: Rc<SimulatedZooKeeper>,
    observer: Rc<Cluster>,
}

impl Brokers {
    async fn join(io: &Io, id: i32) -> Rc<Cluster> {
        let config = ClusterConfig { is_controller_eligible: false, ..config() };
        Cluster::join(io, &config, member(Some(id), None, None)).await.unwrap()
    }

    fn start(&self, id: i32, is_capable: bool) {
        let mut node = broker();
        node.features.retain(|_, _| is_capable);
        self.server.change(&[Op::create(format!("/k{}", path::broker(id)), node::write(&node))]);
    }

    /// Registers a broker through a real session, unlike [`start`](Self::start).
    async fn register(&self, id: i32) -> Rc<Cluster> {
        let cluster = Brokers::join(&self.io, id).await;
        cluster.register(broker()).await;
        cluster
    }

    fn stop(&self, id: i32) {
        self.server.change(&[Op::delete(format!("/k{}", path::broker(id)))]);
    }

    fn create(&self, topic: &str, replicas: &[i32]) {
        let node = TopicNode::new(uuid::Uuid::from_u128(200), &[replicas.to_vec()]);
        self.server.change(&[Op::create(format!("/k{}", path::topic(topic)), node::write(&node))]);
    }

    /// Waits for a watch to fire, and returns the live and the stopped brokers that block the new group types.
    async fn blocking_brokers(&self) -> [Vec<i32>; 2] {
        self.observer.group_support_changed().await;
        let support = self.observer.group_support().await.unwrap();
        [support.incapable, support.unknown]
    }

    /// Stops all brokers, runs `meanwhile` unobserved, and starts broker 1 up to just before its registration.
    async fn restart_all(&mut self, meanwhile: impl FnOnce(&Brokers)) {
        self.observer.leave().await;
        (2..=3).for_each(|id| self.stop(id));
        meanwhile(self);
        self.observer = Brokers::join(&self.io, 1).await;
    }
}

const NONE: [Vec<i32>; 2] = [Vec::new(), Vec::new()];

/// Runs `test` on three brokers that support the new group types.
fn with_three(test: impl AsyncFnOnce(Brokers) + 'static) {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let brokers = Brokers { observer: Brokers::join(&io, 1).await, io, server };
        brokers.observer.register(broker()).await;
        (2..=3).for_each(|id| brokers.start(id, THALWEG));
        brokers.create(OFFSETS_TOPIC, &[1, 2, 3]);
        assert_eq!(brokers.blocking_brokers().await, NONE);
        test(brokers).await;
    });
}

#[test]
fn a_running_kafka_broker_disables_the_new_group_types_even_without_a_replica() {
    with_three(async |brokers| {
        brokers.start(4, KAFKA);
        assert_eq!(brokers.blocking_brokers().await, [vec![4], vec![]]);
        brokers.stop(4);
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn a_stopped_thalweg_broker_keeps_the_new_group_types_enabled_across_observed_restarts() {
    with_three(async |brokers| {
        brokers.stop(3);
        assert_eq!(brokers.blocking_brokers().await, NONE);
        brokers.start(4, KAFKA);
        assert_eq!(brokers.blocking_brokers().await, [vec![4], vec![]]);
        brokers.stop(4);
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn a_stopped_broker_that_last_ran_kafka_disables_the_new_group_types_until_it_is_upgraded() {
    with_three(async |brokers| {
        brokers.stop(3);
        brokers.start(3, KAFKA);
        assert_eq!(brokers.blocking_brokers().await, [vec![3], vec![]]);
        brokers.stop(3);
        assert_eq!(brokers.blocking_brokers().await, [vec![], vec![3]]);
        brokers.start(3, THALWEG);
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn a_broker_that_was_never_seen_counts_only_with_a_replica_of_an_internal_topic() {
    with_three(async |brokers| {
        brokers.create("orders", &[8]);
        brokers.create(SHARE_STATE_TOPIC, &[1, 9]);
        assert_eq!(brokers.blocking_brokers().await, [vec![], vec![9]]);
        let moved = node::write(&TopicNode::new(uuid::Uuid::from_u128(200), &[vec![1, 2]]));
        brokers.server.change(&[Op::set(format!("/k{}", path::topic(SHARE_STATE_TOPIC)), moved, -1)]);
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn after_a_full_restart_the_first_broker_enables_the_new_group_types_before_it_registers() {
    with_three(async |mut brokers| {
        brokers.restart_all(|_| {}).await;
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn an_unobserved_kafka_run_makes_the_group_support_of_all_stopped_brokers_unknown() {
    with_three(async |mut brokers| {
        let kafka_runs = |brokers: &Brokers| {
            brokers.start(3, KAFKA);
            brokers.stop(3);
        };
        brokers.restart_all(kafka_runs).await;
        assert_eq!(brokers.blocking_brokers().await, [vec![], vec![2, 3]]);
        brokers.start(2, THALWEG);
        assert_eq!(brokers.blocking_brokers().await, [vec![], vec![3]]);
    });
}

/// Regression: a broker that stopped right after registering was assumed to be Kafka. That disabled the
/// features in a cluster without Kafka, and UNSUPPORTED_VERSION is fatal for a consumer.
#[test]
fn an_unobserved_thalweg_run_does_not_disable_the_new_group_types() {
    with_three(async |brokers| {
        (2..=3).for_each(|id| brokers.stop(id));
        for _ in 0..2 {
            brokers.register(3).await.leave().await;
        }
        brokers.register(2).await;
        assert_eq!(brokers.blocking_brokers().await, NONE);
    });
}

#[test]
fn a_thalweg_registration_does_not_hide_an_unobserved_kafka_registration() {
    for stays in [false, true] {
        with_three(async move |brokers| {
            let capable = brokers.register(4).await;
            if !stays {
                capable.leave().await;
            }
            brokers.stop(3);
            brokers.start(3, KAFKA);
            brokers.stop(3);
            assert_eq!(brokers.blocking_brokers().await, [vec![], vec![3]]);
        });
    }
}

#[test]
fn the_group_records_marker_is_created_only_after_a_coordinator_has_seen_such_a_record() {
    with_three(async |brokers| {
        let is_marked = || brokers.server.tree.borrow().get("/k/thalweg/group_records").is_some();
        assert!(!brokers.observer.group_support().await.unwrap().has_records && !is_marked());
        brokers.observer.note_group_records();
        brokers.blocking_brokers().await;
        assert!(brokers.observer.group_support().await.unwrap().has_records && is_marked());
        brokers.server.change(&[Op::delete("/k/thalweg/group_records")]);
        brokers.blocking_brokers().await;
        assert!(!is_marked());
    });
}

#[test]
fn a_group_support_node_in_another_format_is_refused_and_left_untouched() {
    with_three(async |brokers| {
        let newer = br#"{"version":2,"capable":[],"registered":{},"changes":0}"#;
        brokers.server.change(&[Op::set("/k/thalweg/group_support", &newer[..], -1)]);
        assert!(matches!(brokers.observer.group_support().await, Err(ClusterError::Malformed { .. })));
        assert_eq!(brokers.server.tree.borrow().get("/k/thalweg/group_support").unwrap().0, newer);
    });
}
