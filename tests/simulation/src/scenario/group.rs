//! Consumer groups (KIP-848) and share groups.

use super::Stage;
use crate::workload::{ConsumerGroup, ShareGroup, create_topic};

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

pub async fn an_acknowledged_acceptance_outlasts_its_leader(stage: Stage) {
    fail_over_a_queue(stage).await;
}

pub async fn a_new_leader_delivers_what_its_predecessor_has_left(stage: Stage) {
    fail_over_a_queue(stage).await;
}

/// In the middle of a backlog the leader loses its connections to the other brokers, so that it can store no share state, and
/// then its power.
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
