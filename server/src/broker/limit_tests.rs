//! Tests a cluster member's limits on controller requests, and how it stores a user's credentials.

use kafka_protocol::error::ResponseError;
use thalweg_engine_sim::{SimOptions, SimWorld};

use super::rig::{Rig, run, run_on};

fn run_with_little_memory(test: impl AsyncFnOnce(Rig) + 'static) {
    run_on(&SimWorld::new(SimOptions { memory_bytes: 512 << 20, ..SimOptions::new(1) }), &[], &[], test);
}

#[test]
fn a_member_with_little_memory_applies_the_metadata_of_200_000_partitions() {
    run_with_little_memory(async |rig| {
        rig.send_metadata(1, &[("a", 1, 100_000), ("b", 2, 100_000)]).await;
        assert_eq!(
            rig.shard.metadata.image().topics().map(|topic| topic.partitions.len()).sum::<usize>(),
            200_000
        );
    });
}

#[test]
fn one_partition_with_a_huge_index_creates_none_of_those_below_it() {
    run_with_little_memory(async |rig| {
        let mut request = rig.metadata(1, &[("t", 1, 1)]);
        request.topics[0].partitions[0].index = 300_000;
        let response = rig.connect().await.request(&request).await.unwrap();
        assert_eq!(response.error_code, ResponseError::UnknownServerError.code());
        assert!(rig.shard.metadata.image().topic("t").is_none());
    });
}

#[test]
fn a_topic_name_cannot_escape_the_log_directory() {
    run(&[], async |rig| {
        let response = rig.connect().await.request(&rig.roles(1, ("../t", 1, 1))).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, ResponseError::KafkaStorageError.code());
    });
}

#[test]
fn the_changes_of_a_users_credentials_are_one_write_to_zookeeper() {
    const NODE: &str = "/config/users/al";
    let stored = r#"{"version":1,"config":{"SCRAM-SHA-512":"old"}}"#;
    run(&[("/config", ""), ("/config/users", ""), (NODE, stored)], async |rig| {
        let changes = [("SCRAM-SHA-512", None), ("SCRAM-SHA-256", Some("new".to_owned()))];
        let changes = changes.map(|(mechanism, credential)| ("al".to_owned(), mechanism, credential));
        rig.shard.control_plane.set_users(changes.into()).await.unwrap();
        let tree = rig.zookeeper.tree.borrow();
        let (data, stat) = tree.get(NODE).unwrap();
        let data: serde_json::Value = serde_json::from_slice(data).unwrap();
        assert_eq!((&data["config"], stat.version), (&serde_json::json!({"SCRAM-SHA-256": "new"}), 1));
    });
}
