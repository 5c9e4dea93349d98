//! Controller failover: epochs, fenced writes, and how the new controller handles the state that the old one has left.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DeleteTopicsRequest;
use thalweg_controller::testing::node::{self, BrokerNode, TopicNode, path};
use thalweg_controller::testing::{Op, TopicError, cluster};
use thalweg_metadata::Election;

use super::admin::by_name;
use super::store::{led_by, old_topic, plan};
use super::*;

#[test]
fn a_controller_resigns_when_its_node_is_deleted_and_the_next_has_a_higher_epoch() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        assert_eq!(rig.data(path::CONTROLLER_EPOCH).unwrap(), b"1");
        rig.fail_over();
        assert_eq!(rig.data(path::CONTROLLER_EPOCH).unwrap(), b"2");
    });
}

/// Broker 7 is elected controller, and broker 1 misses the watch event.
fn deposed(mode: Mode) -> Rig {
    let rig = Rig::new(mode);
    rig.create("t", 1);
    let elected = r#"{"version":1,"brokerid":7,"timestamp":"1"}"#;
    let ops = [
        Op::delete(path::CONTROLLER),
        Op::create(path::CONTROLLER, elected),
        Op::set(path::CONTROLLER_EPOCH, "2", -1),
    ];
    rig.write_unnoticed(&ops);
    rig
}

#[test]
fn a_deposed_controller_changes_nothing() {
    on_each_store(|mode| {
        let event = format!("{}/log_dir_event_0000000000", path::LOG_DIR_EVENTS);
        for op in [
            old_topic("u", &[1], None).remove(0),
            Op::create(path::delete_topic("unknown"), ""),
            Op::create(path::delete_topic("t"), ""),
            Op::create(path::REASSIGN_PARTITIONS, plan(&[("t", 0, &[2])])),
            Op::create(path::PREFERRED_ELECTION, plan(&[("t", 0, &[])])),
            Op::create(event, r#"{"version":1,"broker":1,"event":1}"#),
        ] {
            let rig = deposed(mode);
            rig.store.change(&[op]);
            let before = rig
                .dump("/brokers")
                .into_iter()
                .chain(rig.dump("/admin"))
                .chain(rig.dump(path::LOG_DIR_EVENTS));
            rig.settle();
            assert!(before.into_iter().all(|(path, data)| rig.data(&path) == Some(data)));
            assert!(cluster(&rig.brokers[0].lifecycle).active().is_none());
        }
        let rig = deposed(mode);
        let deleted = rig.call(6, DeleteTopicsRequest::default().with_topics(vec![by_name("t")]));
        assert_eq!(deleted.responses[0].error_code, ResponseError::NotController.code());
        let created = rig.call(7, CreateTopicsRequest::default().with_topics(vec![topic("u", 1, 1)]));
        assert_eq!(created.topics[0].error_code, ResponseError::NotController.code());
        assert_eq!((rig.data(&path::delete_topic("t")), rig.data(&path::topic_config("u"))), (None, None));
    });
}

/// The leader has its epoch from the next controller, and would give up on FENCED_LEADER_EPOCH (KAFKA-14154).
#[test]
fn a_deposed_controller_returns_not_controller_to_a_leader_with_a_newer_epoch() {
    on_each_store(|mode| {
        let rig = deposed(mode);
        assert_eq!(rig.alter(rig.broker_epoch() - 1, 1, 1, &[1]), ResponseError::StaleBrokerEpoch.code());
        assert_eq!(rig.alter(rig.broker_epoch(), 1, 1, &[1]), ResponseError::NotController.code());
    });
}

/// Broker 7 restarts, maybe with an empty disk. The controller admits its earlier incarnation to the ISR before the event
/// arrives, and dies. So the `state` node is younger than the registration, and does not account for it.
#[test]
fn the_next_controller_notices_a_restart_that_came_just_before_the_last_write() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let register = Op::create(path::broker(7), node::write(&BrokerNode::new(&[], None, 0)));
        rig.write(std::slice::from_ref(&register));
        rig.write(&old_topic("t", &[1, 7], None));
        rig.alter(rig.broker_epoch(), 0, 0, &[1]);
        rig.write_unnoticed(&[Op::delete(path::broker(7)), register]);
        rig.alter(rig.broker_epoch(), 0, 1, &[1, 7]);
        assert_eq!(rig.state("t").isr, [1, 7]);
        rig.fail_over();
        assert_eq!((rig.state("t").isr, rig.state("t").leader_epoch), (vec![1], 1));
        rig.fail_over();
        assert_eq!(rig.state("t").leader_epoch, 1, "a restart is handled once");
    });
}

/// Kafka's controller does not store which broker registrations it has seen.
#[test]
fn a_leader_that_registered_after_kafkas_last_write_gets_a_new_epoch() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.write_unnoticed(&old_topic("t", &[7], Some(&led_by(7))));
        rig.write_unnoticed(&[Op::create(path::broker(7), node::write(&BrokerNode::new(&[], None, 0)))]);
        rig.write_unnoticed(&old_topic("u", &[7], Some(&led_by(7))));
        rig.fail_over();
        assert_eq!(["t", "u"].map(|name| rig.state(name).leader_epoch), [4, 3]);
    });
}

#[test]
fn the_controller_epoch_outlives_the_sessions_of_all_brokers() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.store.set_open(false);
        rig.store.disconnect();
        rig.runner.run_for(Duration::from_secs(30)).unwrap();
        assert_eq!(
            (rig.data(path::CONTROLLER), rig.data(path::CONTROLLER_EPOCH).unwrap()),
            (None, b"1".to_vec())
        );
        rig.store.set_open(true);
        rig.runner.run_for(Duration::from_secs(30)).unwrap();
        assert_eq!(rig.data(path::CONTROLLER_EPOCH).unwrap(), b"2");
    });
}

#[test]
fn pending_requests_get_not_controller_when_the_controller_resigns() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let controller = cluster(&rig.brokers[0].lifecycle).active().unwrap();
        let io = rig.runner.io(1).clone();
        let answers = rig.runner.run(1, LIMIT, async move {
            let resigning = Rc::clone(&controller);
            io.spawn("resignation", async move { resigning.end() }).detach();
            let queued = controller.elect(Election::Preferred, None).await.err();
            [queued, controller.stop_broker(1, -1).await.err(), controller.reassign(Vec::new()).await.err()]
        });
        assert_eq!(answers.unwrap(), [Some(ResponseError::NotController); 3]);
    });
}

#[test]
fn blocks_of_producer_ids_never_overlap_and_a_deposed_controller_has_none() {
    on_each_store(|mode| {
        let next = |rig: &Rig| {
            let controller = cluster(&rig.brokers[0].lifecycle).active().unwrap();
            rig.runner.run(1, LIMIT, async move { controller.next_producer_ids(1).await }).unwrap()
        };
        let rig = Rig::new(mode);
        let (first, count) = next(&rig).unwrap();
        rig.fail_over();
        assert_eq!(next(&rig).unwrap().0, first + i64::from(count));
        assert_eq!(next(&deposed(mode)), Err(TopicError::NotController));
    });
}

#[test]
fn a_state_node_that_has_changed_unnoticed_is_not_overwritten() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.write(&[Op::create(path::broker(7), node::write(&BrokerNode::new(&[], None, 0)))]);
        rig.write(&old_topic("t", &[1, 7], None));
        rig.write_unnoticed(&[Op::set(path::state("t", 0), led_by(7), -1)]);
        rig.alter(rig.broker_epoch(), 0, 0, &[1]);
        rig.settle();
        assert_eq!((rig.state("t").isr, rig.leader("t")), (vec![7], Some(7)));
    });
}

#[test]
fn a_partition_whose_creation_was_interrupted_goes_online() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        let mut half = old_topic("t", &[1], Some(""));
        half.pop();
        rig.write_unnoticed(&half);
        rig.fail_over();
        assert_eq!(rig.leader("t"), Some(1));

        rig.store.change(&old_topic("u", &[1], None));
        rig.store.disconnect();
        rig.settle();
        assert_eq!(rig.leader("u"), Some(1), "after a broken connection");
    });
}

#[test]
fn a_reassignment_continues_when_its_topic_gets_an_id() {
    on_each_store(|mode| {
        let mut rig = Rig::new(mode);
        let mut nodes = old_topic("t", &[1], Some(&led_by(1)));
        let moving = r#"{"version":2,"partitions":{"0":[2,1]},"adding_replicas":{"0":[2]},"removing_replicas":{"0":[1]}}"#;
        nodes[0] = Op::create(path::topic("t"), moving);
        rig.write(&nodes);
        let id = rig.node::<TopicNode>(&path::topic("t")).id().unwrap();
        rig.add_broker(mode);
        assert_eq!(
            (rig.replicas("t", 0), rig.node::<TopicNode>(&path::topic("t")).id()),
            (vec![2], Some(id))
        );
    });
}

#[test]
fn the_next_controller_resumes_pending_elections_deletions_and_events() {
    on_each_store(|mode| {
        let mut rig = Rig::with(mode, &[("auto.leader.rebalance.enable", "false")]);
        rig.write(&[old_topic("t", &[2, 1], None), old_topic("gone", &[1], None)].concat());
        rig.add_broker(mode);
        let event = format!("{}/log_dir_event_0000000000", path::LOG_DIR_EVENTS);
        let left = [
            (path::PREFERRED_ELECTION.to_owned(), plan(&[("t", 0, &[])])),
            (path::delete_topic("gone"), String::new()),
            (event, r#"{"version":1,"broker":1,"event":1}"#.to_owned()),
        ];
        rig.write_unnoticed(&left.clone().map(|(path, data)| Op::create(path, data)));
        rig.fail_over();
        assert_eq!((rig.leader("t"), rig.data(&path::topic("gone"))), (Some(2), None));
        assert!(left.iter().all(|(path, _)| rig.data(path).is_none()));
    });
}

/// The count of offline partitions is computed from the broker's metadata, so the topic must not be in it.
#[test]
fn a_topic_that_is_being_deleted_does_not_count_as_offline() {
    on_each_store(|mode| {
        let rig = Rig::new(mode);
        rig.write(&old_topic("t", &[2], Some(&led_by(2))));
        assert_eq!(rig.leader("t"), Some(-1));
        rig.register_older_broker(7);
        rig.write(&[Op::create(path::delete_topic("t"), "")]);
        rig.fail_over();
        assert_eq!((rig.topics(), rig.data(&path::topic("t")).is_some()), (vec![], true));
    });
}
