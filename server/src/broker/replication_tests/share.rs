//! Share partitions when leadership moves, and dead letters for another broker.

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::share_state::ShareKey;
use thalweg_metadata::{Alteration, ConfigEdit, ConfigResource, EditKind, SHARE_STATE_TOPIC};

use super::fixture::{Fixture, TOPIC, TOPIC_ID, follower, leader, run};
use super::mock::port;
use crate::broker::rig::Topic;
use crate::broker::share_tests::member::{ACCEPT, GROUP, Member, REJECT, error};

const STATE: Topic = (SHARE_STATE_TOPIC, 9, 1);
const DEAD_LETTERS: Topic = ("dlq.orders", 11, 1);

fn key() -> ShareKey {
    ShareKey { group: GROUP.into(), topic: TOPIC_ID, partition: 0 }
}

/// Broker 1 leads the share state and three records, which the returned member holds. Broker 2 leads the dead letters.
async fn start(fixture: &Fixture) -> Member {
    fixture.store(STATE, "");
    fixture.store(DEAD_LETTERS, r#""errors.deadletterqueue.group.enable":"true""#);
    let mut request = fixture.metadata(1, &[TOPIC, STATE, DEAD_LETTERS]);
    request.topics[1].partitions[0].replicas = vec![1, 2];
    let dead_letters = &mut request.topics[2].partitions[0];
    (dead_letters.leader, dead_letters.isr, dead_letters.replicas) = (2, vec![2], vec![2]);
    assert_eq!(fixture.connect().await.request(&request).await.unwrap().error_code, 0);
    fixture.update_metadata(&leader(0, &[1])).await;
    fixture.send_roles(1, STATE).await;
    fixture.assign(leader(0, &[1])).await;
    fixture.append(3).await;
    fixture.shard.metadata.allow_features(true);
    fixture.shard.share_state.initialize(&key(), 1, 0).await.unwrap();
    let mut member = Member::new(fixture.connect().await, "a", TOPIC_ID);
    assert_eq!(member.fetch(10).await, [(0, 2, 1)]);
    member
}

#[test]
fn a_former_leader_names_the_new_one() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        fixture.assign(follower(1)).await;
        fixture.update_metadata(&follower(1)).await;
        assert_eq!(member.acknowledge(0, 2, ACCEPT).await, Some(ResponseError::UnknownTopicOrPartition));
        let response = member.fetch_with(|_| ()).await;
        let (partition, node) = (&response.responses[0].partitions[0], &response.node_endpoints[0]);
        assert_eq!(error(partition.error_code), Some(ResponseError::NotLeaderOrFollower));
        assert_eq!((partition.current_leader.leader_id, partition.current_leader.leader_epoch), (2, 1));
        assert_eq!((node.node_id, node.port, node.rack.as_deref()), (2, port(2).into(), Some("rack-2")));
    });
}

#[test]
fn locks_survive_a_new_epoch_only_if_no_other_broker_can_have_led() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        fixture.assign(leader(1, &[1])).await;
        assert_eq!(member.acknowledge(0, 0, ACCEPT).await, None);
        fixture.assign(leader(3, &[1])).await;
        assert_eq!(member.fetch(10).await, [(1, 2, 1)]);
    });
}

#[test]
fn a_replaced_leader_cannot_acknowledge() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        fixture.shard.share_state.read(&key(), 1).await.unwrap();
        assert_eq!(member.acknowledge(0, 2, ACCEPT).await, Some(ResponseError::NotLeaderOrFollower));
    });
}

#[test]
fn an_acknowledgement_is_refused_below_min_insync_replicas() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        let require = async |replicas: &str| {
            let (name, value) = ("min.insync.replicas".to_owned(), Some(replicas.to_owned()));
            let edits = vec![ConfigEdit { name, kind: EditKind::Set, value }];
            let resource = ConfigResource::Topic(SHARE_STATE_TOPIC.to_owned());
            let alteration = Alteration { resource, edits, replaces: false };
            fixture.shard.control_plane.alter_configs(vec![alteration], false).await.remove(0).unwrap();
            fixture.pause(1).await;
        };
        require("2").await;
        assert_eq!(member.acknowledge(0, 2, ACCEPT).await, Some(ResponseError::CoordinatorNotAvailable));
        assert_eq!(fixture.shard.share_state.read(&key(), 0).await.unwrap().batches, []);
        require("1").await;
        assert_eq!(member.acknowledge(0, 2, ACCEPT).await, None);
    });
}

#[test]
fn share_requests_are_refused_while_the_feature_is_off() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        fixture.shard.metadata.allow_features(false);
        assert_eq!(
            error(member.fetch_with(|_| ()).await.error_code),
            Some(ResponseError::UnsupportedVersion)
        );
        assert_eq!(member.acknowledge(0, 2, ACCEPT).await, Some(ResponseError::UnsupportedVersion));
    });
}

#[test]
fn a_record_is_archived_when_another_broker_has_stored_its_dead_letter() {
    run(async |fixture| {
        let mut member = start(&fixture).await;
        let (name, value) = ("errors.deadletterqueue.topic.name".to_owned(), Some(DEAD_LETTERS.0.to_owned()));
        let edits = vec![ConfigEdit { name, kind: EditKind::Set, value }];
        let alteration =
            Alteration { resource: ConfigResource::Group(GROUP.to_owned()), edits, replaces: false };
        fixture.shard.control_plane.alter_configs(vec![alteration], false).await.remove(0).unwrap();
        fixture.pause(1).await;
        fixture.leader.produce_error.set(Some(ResponseError::NotEnoughReplicas));
        assert_eq!(member.acknowledge(0, 2, REJECT).await, None);
        let figures = || {
            let statistics = fixture.shard.share_partitions.statistics();
            (statistics.in_flight_records, statistics.dead_letters)
        };
        fixture.pause(1).await;
        assert_eq!(figures(), (3, 0));
        fixture.leader.produce_error.set(None);
        fixture.pause(2).await;
        assert_eq!(figures(), (0, 3));
        let request = fixture.leader.last_produce.take().unwrap();
        assert_eq!((request.acks, request.topic_data[0].name.as_str()), (-1, DEAD_LETTERS.0));
    });
}
