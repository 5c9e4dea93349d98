//! Consumer groups (KIP-848) and share groups.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_metadata::OFFSETS_TOPIC;

use super::Stage;
use crate::client::{Client, Identity, JOIN_EPOCH, LEAVE_EPOCH, Reply, Topic};
use crate::cluster::Cluster;
use crate::machine::Host;
use crate::workload::{ConsumerGroup, ShareGroup, create_topic, eventually};

const INITIALIZE_SHARE_GROUP_STATE: u8 = 83;

pub async fn a_partition_moves_to_a_member_only_after_its_revocation(stage: Stage) {
    let cluster = &stage.cluster;
    create_topic(cluster, "t", &vec![vec![1, 2, 3]; 5], &[("retention.ms", "-1")]).await;
    let group = ConsumerGroup::start(cluster, "t").await;
    cluster.sleep_ms(4_000).await;
    // Each broker may be the coordinator.
    for id in cluster.brokers() {
        cluster.cut_power(id);
        cluster.sleep_ms(3_000).await;
        cluster.start(id);
        crate::check::settle(cluster).await;
    }
    group.finish().await;
}

pub async fn a_replaced_coordinator_ends_no_consumer_of_a_newer_group(stage: Stage) {
    heartbeat_at_a_replaced_coordinator(stage, async |client, broker, member, topic| {
        let owned = BTreeSet::new();
        Ok(client.consumer_heartbeat(broker, member, Some(topic), Some((topic.id, &owned))).await?.0)
    })
    .await;
}

pub async fn a_replaced_coordinator_ends_no_share_consumer_of_a_newer_group(stage: Stage) {
    heartbeat_at_a_replaced_coordinator(stage, async |client, broker, member, topic| {
        Ok(client.share_heartbeat(broker, member, Some(topic)).await?.0)
    })
    .await;
}

/// A member joins at broker 2, and then reaches broker 3, which has not learnt of its successor. `heartbeat` returns the epoch.
async fn heartbeat_at_a_replaced_coordinator(
    mut stage: Stage,
    heartbeat: impl AsyncFn(&mut Client, i32, &Identity, &Topic) -> Reply<i32>,
) {
    let member = |epoch| Identity { group: "g", id: "m".to_owned(), epoch };
    stage.partition(&[1]).await;
    let topic = eventually(&mut stage.client, "a topic", async |client| client.topic("t").await).await;
    eventually(&mut stage.client, "a coordinator", async |client| client.group_coordinator("g").await).await;
    let state = stage.replicate_coordinator(OFFSETS_TOPIC, "g").await;
    stage.cluster.sleep_ms(500).await;
    let not_found = Err(ResponseError::GroupIdNotFound);
    assert_eq!(heartbeat(&mut stage.client, 3, &member(1), &topic).await, not_found);
    stage.isolate(3);
    stage.wait_for_leader(&state, 2).await;
    let join = async |client: &mut Client| heartbeat(client, 2, &member(JOIN_EPOCH), &topic).await;
    let epoch = eventually(&mut stage.client, "a join", join).await;
    let leave = heartbeat(&mut stage.client, 3, &member(LEAVE_EPOCH), &topic).await;
    assert_eq!(leave, not_found, "broker 3 still responds from its old state");
    let reply = heartbeat(&mut stage.client, 3, &member(epoch), &topic).await;
    assert!(reply.is_err_and(|error| error.is_retriable()), "a replaced coordinator returns {reply:?}");
    stage.reconnect(3);
}

pub async fn an_acknowledged_acceptance_outlasts_its_leader(stage: Stage) {
    fail_over_a_queue(stage).await;
}

pub async fn a_new_leader_delivers_what_its_predecessor_has_left(stage: Stage) {
    fail_over_a_queue(stage).await;
}

/// During a backlog, the leader loses its connections to the other brokers, so that it cannot store share
/// state. Then it loses power.
async fn fail_over_a_queue(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    for _ in 0..40 {
        stage.write(&partition).await;
    }
    let (cluster, links) = (&stage.cluster, [(1, 2), (2, 1), (1, 3), (3, 1)]);
    let group = ShareGroup::start(cluster, "t").await;
    assert!(cluster.within_ms(30_000, || group.finished() > 20).await, "the share group does not start");
    links.iter().for_each(|(from, to)| stage.block(*from, *to));
    cluster.sleep_ms(1_000).await;
    cluster.cut_power(1);
    stage.wait_for_leader(&partition, 2).await;
    cluster.sleep_ms(6_000).await;
    links.iter().for_each(|(from, to)| stage.unblock(*from, *to));
    cluster.start(1);
    group.finish().await;
}

pub async fn a_late_initialization_of_a_replaced_coordinator_undoes_no_acceptance(stage: Stage) {
    repeat_an_initialization(stage, |cluster, sender, _| cluster.kill(sender)).await;
}

pub async fn a_late_initialization_of_a_lost_connection_undoes_no_acceptance(stage: Stage) {
    repeat_an_initialization(stage, |cluster, sender, receiver| {
        cluster.network.borrow_mut().reset_senders(Host::broker(sender), receiver);
    })
    .await;
}

/// The group coordinator gets no response to its first initialization. That request arrives again when the group has accepted records.
async fn repeat_an_initialization(mut stage: Stage, interrupt: fn(&Cluster, i32, Host)) {
    let cluster = &Rc::clone(&stage.cluster);
    for partition in create_topic(cluster, "t", &vec![vec![1, 2, 3]; 10], &[("retention.ms", "-1")]).await {
        stage.write(&partition).await;
    }
    let sender = eventually(&mut stage.client, "a coordinator", async |client| {
        client.group_coordinator(ShareGroup::ID).await
    })
    .await;
    let group = ShareGroup::start_stable(cluster, "t").await;
    let sent = cluster.io.timeout(Duration::from_secs(30), first_initialization(cluster));
    let (receiver, request) = sent.await.expect("an initialization between brokers");
    interrupt(cluster, sender, receiver);
    cluster.sleep_ms(15_000).await;
    assert!(group.finished() >= 10, "the share group does not start");
    for id in cluster.brokers().filter(|id| cluster.is_running(*id)) {
        stage.client.exchange(id, request.clone()).await.expect("a response");
    }
    // The leaders read the state again.
    cluster.brokers().for_each(|id| cluster.kill(id));
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(15_000).await;
    group.finish().await;
}

/// Waits for the first InitializeShareGroupState request, and returns it with its receiver as soon as it is sent.
async fn first_initialization(cluster: &Cluster) -> (Host, Bytes) {
    loop {
        let requests = cluster.network.borrow().recent_requests();
        if let Some(sent) =
            requests.into_iter().find(|(_, frame)| frame[4..6] == [0, INITIALIZE_SHARE_GROUP_STATE])
        {
            return sent;
        }
        cluster.io.sleep(Duration::from_micros(100)).await;
    }
}
