//! The behavior of a cluster member before it has the cluster's metadata.

use std::cell::RefCell;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_controller::testing::node::path;
use thalweg_controller::testing::{Op, cluster, readiness};
use thalweg_coordinator::transaction::deliver;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::TransactionMarker;
use thalweg_metadata::{Alteration, AlterationError, ConfigEdit, ConfigResource, EditKind};
use uuid::Uuid;

use super::rig::{Rig, Topic, run};

const ORDERS: Topic = ("orders", 5, 1);
const LONG_RETENTION: &str = r#""retention.ms":"999999999999""#;

/// `retention.ms` of the first log of a topic, and of the topic in the metadata if it is there.
fn retention(rig: &Rig, (_, id, _): Topic) -> (Option<i64>, Option<Option<i64>>) {
    let topic = Uuid::from_u128(id);
    let ms = |options: &thalweg_engine_core::log::LogOptions| {
        options.retention_ms.map(|ms| ms.to_string().parse().unwrap())
    };
    let log = rig.shard.storage.log(PartitionId { topic, index: 0 }).unwrap();
    (ms(&log.options()), rig.shard.metadata.image().topic_by_id(topic).map(|topic| ms(&topic.config.log)))
}

#[test]
fn a_topic_waits_for_its_settings_while_zookeeper_is_unreachable() {
    run(&[], async |rig| {
        rig.store(ORDERS, LONG_RETENTION);
        rig.disconnect_zookeeper(3);
        let request = rig.metadata(1, &[ORDERS]);
        assert_eq!(rig.connect().await.request(&request).await.unwrap().error_code, 0);
        let image = rig.shard.metadata.snapshot();
        assert_eq!(image.topic("orders").unwrap().config.log.retention_ms, Some(999_999_999_999));
    });
}

#[test]
fn a_topic_whose_settings_are_unreadable_or_gone_keeps_every_record() {
    run(&[], async |rig| {
        let (broken, deleted, replaced) = (("broken", 1, 1), ("deleted", 2, 1), ("replaced", 3, 1));
        rig.store(broken, "not JSON");
        rig.store(("replaced", 4, 1), r#""retention.ms":"1""#);
        for topic in [broken, deleted, replaced] {
            rig.send_roles(1, topic).await;
            assert_eq!(retention(&rig, topic), (None, None), "{topic:?}");
            rig.send_metadata(1, &[topic]).await;
            assert_eq!(retention(&rig, topic), (None, Some(None)), "{topic:?}");
        }
    });
}

#[test]
fn a_recreated_topic_does_not_get_the_settings_of_its_predecessor() {
    run(&[], async |rig| {
        rig.store(("orders", 4, 1), r#""retention.ms":"1""#);
        rig.send_metadata(1, &[("orders", 4, 1)]).await;
        rig.store(ORDERS, LONG_RETENTION);
        rig.send_roles(1, ORDERS).await;
        assert_eq!(retention(&rig, ORDERS), (Some(999_999_999_999), None));
    });
}

#[test]
fn topics_inherit_the_dynamic_defaults_and_unreadable_ones_stop_the_start() {
    let nodes =
        |defaults| [("/config", ""), ("/config/brokers", ""), ("/config/brokers/<default>", defaults)];
    run(&nodes(r#"{"version":1,"config":{"log.retention.ms":"-1"}}"#), async |rig| {
        rig.store(ORDERS, "");
        rig.send_roles(1, ORDERS).await;
        assert_eq!(retention(&rig, ORDERS), (None, None));
    });
    run(&nodes("not JSON"), async |rig| {
        assert!(rig.broker.outcome().unwrap_err().to_string().contains("/config/brokers/<default>"));
    });
}

#[test]
fn an_alteration_is_based_on_the_settings_in_zookeeper() {
    run(&[], async |rig| {
        rig.store(ORDERS, "");
        rig.send_metadata(1, &[ORDERS]).await;
        let alter = async |resource, name: &str| {
            let edit =
                ConfigEdit { name: name.to_owned(), kind: EditKind::Set, value: Some("1000000".to_owned()) };
            let alteration = Alteration { resource, edits: vec![edit], replaces: false };
            rig.shard.control_plane.alter_configs(vec![alteration], false).await.remove(0)
        };
        let topic = ConfigResource::Topic("orders".to_owned());
        for (entity, resource, earlier, later) in [
            ("topics/orders", topic.clone(), "retention.ms", "segment.ms"),
            ("brokers/1", ConfigResource::Broker, "log.retention.ms", "log.roll.ms"),
            ("brokers/<default>", ConfigResource::Cluster, "log.retention.ms", "log.roll.ms"),
        ] {
            // Simulate another broker's alteration, whose change notification has not arrived.
            rig.put(&path::config(entity), format!(r#"{{"version":1,"config":{{"{earlier}":"5"}}}}"#));
            alter(resource, later).await.unwrap();
            let stored = cluster(&rig.shard.lifecycle).settings(entity).await.unwrap();
            assert_eq!(stored.keys().collect::<Vec<_>>(), [earlier, later]);
        }
        let nodes = [
            path::state("orders", 0),
            path::partition("orders", 0),
            path::partitions("orders"),
            path::topic("orders"),
        ];
        rig.zookeeper.change(&nodes.map(Op::delete));
        assert_eq!(alter(topic, "segment.ms").await, Err(AlterationError::NoTopic("orders".to_owned())));
    });
}

/// Requests the metadata of all topics. The cell gets the number of partitions in the response, or the error.
async fn client_request(rig: &Rig) -> Rc<RefCell<Option<std::io::Result<usize>>>> {
    let (mut client, outcome) = (rig.connect().await, Rc::new(RefCell::new(None)));
    let noted = Rc::clone(&outcome);
    let asking = async move {
        let request = MetadataRequest::default().with_topics(None);
        let response = client.client_request::<MetadataResponse>(3, 12, &request).await;
        noted.replace(Some(
            response.map(|response| response.topics.iter().map(|topic| topic.partitions.len()).sum()),
        ));
    };
    rig.shard.io.spawn("client", asking).detach();
    rig.pause(1).await;
    outcome
}

#[test]
fn client_requests_are_held_until_the_metadata_is_complete() {
    run(&[], async |rig| {
        let all = [("a", 1, 2), ("b", 2, 3)];
        all.into_iter().for_each(|topic| rig.store(topic, ""));
        // The controller sends no metadata for these two topics.
        rig.store(("deleted", 3, 1), "");
        rig.put(&path::delete_topic("deleted"), "");
        rig.store(("leaderless", 4, 0), "");
        let outcome = client_request(&rig).await;
        for part in [&[][..], &[("a", 1, 2)], &[("b", 2, 1)], &[("b", 2, 3)]] {
            assert!(outcome.borrow().is_none(), "before {part:?}");
            rig.send_metadata(1, part).await;
        }
        assert_eq!(outcome.take().unwrap().unwrap(), 5);
    });
}

#[test]
fn a_client_is_disconnected_if_no_metadata_comes() {
    run(&[], async |rig| {
        let outcome = client_request(&rig).await;
        rig.pause(20).await;
        assert!(outcome.take().unwrap().is_err());
    });
}

#[test]
fn a_topic_that_the_controller_leaves_out_does_not_block_the_others_for_ever() {
    run(&[], async |rig| {
        rig.store(("unparsable", 1, 1), "");
        rig.send_metadata(1, &[]).await;
        assert_eq!(rig.shard.metrics.not_ready(), Some(readiness::PARTIAL_METADATA));
        rig.pause(70).await;
        assert_eq!(client_request(&rig).await.take().unwrap().unwrap(), 0);
    });
}

#[test]
fn a_broker_is_ready_while_it_has_complete_metadata_from_the_active_controller() {
    run(&[], async |rig| {
        let not_ready = || rig.shard.metrics.not_ready();
        rig.store(ORDERS, "");
        assert_eq!(not_ready(), Some(readiness::UNREACHED));
        rig.send_metadata(1, &[ORDERS]).await;
        assert_eq!(not_ready(), Some(readiness::NO_ROLES));
        rig.send_roles(1, ORDERS).await;
        assert_eq!(not_ready(), None);

        rig.zookeeper.change(&[Op::delete(path::CONTROLLER)]);
        rig.pause(1).await;
        assert_eq!(not_ready(), Some(readiness::NO_CONTROLLER));
        rig.put(path::CONTROLLER_EPOCH, "2");
        rig.put(path::CONTROLLER, r#"{"version":1,"brokerid":7,"timestamp":"2"}"#);
        rig.pause(1).await;
        assert_eq!(not_ready(), Some(readiness::UNREACHED));
        rig.send_metadata(2, &[]).await;
        assert_eq!(not_ready(), None);

        rig.disconnect_zookeeper(10);
        rig.pause(2).await;
        assert_eq!(not_ready(), None, "the session outlives its connection");
        rig.pause(6).await;
        assert_eq!(not_ready(), Some(readiness::NO_SESSION));
        rig.pause(10).await;
        assert_eq!(not_ready(), Some(readiness::UNREACHED));
        rig.send_metadata(2, &[ORDERS]).await;
        assert_eq!(not_ready(), Some(readiness::NO_ROLES));
        rig.send_roles(2, ORDERS).await;
        assert_eq!(not_ready(), None);
    });
}

#[test]
fn a_marker_is_dropped_only_for_a_partition_that_zookeeper_confirms_as_deleted() {
    run(&[], async |rig| {
        let known = ("__transaction_state", 1, 1);
        [known, ORDERS, ("deleting", 2, 1)].into_iter().for_each(|topic| rig.store(topic, ""));
        rig.put(&path::delete_topic("deleting"), "");
        rig.send_metadata(1, &[known]).await;
        let marker = TransactionMarker { producer_id: 1, epoch: 0, coordinator_epoch: 0, commits: true };
        let places = [("orders", 0), ("orders", 1), ("deleting", 0), ("deleted", 0)];
        let places = places.map(|(topic, index)| (StrBytes::from_static_str(topic), index)).to_vec();
        assert_eq!(deliver(&rig.shard.transactions, marker, false, places.clone()).await, places[..1]);
        rig.disconnect_zookeeper(60);
        assert_eq!(deliver(&rig.shard.transactions, marker, false, places.clone()).await, places);
    });
}

#[test]
fn a_controllers_request_may_have_200_000_partitions() {
    run(&[], async |rig| {
        let (large, mut controller) = (("large", 1, 200_000), rig.connect().await);
        assert_eq!(controller.request(&rig.metadata(2, &[large])).await.unwrap().error_code, 0);
        assert_eq!(rig.shard.metadata.image().topic("large").unwrap().partitions.len(), 200_000);
        // Use a stale controller epoch, so that the request is decoded but no log is created.
        let response = controller.request(&rig.roles(1, large)).await.unwrap();
        assert_eq!(response.error_code, ResponseError::StaleControllerEpoch.code());
    });
}
