//! Brokers that are ill while their sessions last.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_sim::Fault;
use thalweg_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

use super::Stage;
use crate::client::{Acks, Batch, Client, Identity, Isolation, Route, ShareSession};
use crate::history::Partition;
use crate::workload::{eventually, producer};

/// The defaults, so that no session expires and no follower lags for too long within the limits here.
pub const SETTINGS: [(&str, &str); 3] = [
    ("etcd.session.timeout.ms", "6000"),
    ("zookeeper.session.timeout.ms", "6000"),
    ("replica.lag.time.max.ms", "30000"),
];

impl Stage {
    /// The brokers have only just started, and one is judged only after it has answered a probe.
    async fn probed_partition(&mut self, replicas: &[i32]) -> Partition {
        self.cluster.sleep_ms(1_000).await;
        self.partition(replicas).await
    }

    /// Starts a write every 100 ms, each on a connection of its own, until one is acknowledged. That must be within `limit_ms`.
    async fn takes_writes_within(&self, partition: &Partition, limit_ms: u64) {
        let mut writes = Vec::new();
        for _ in 0..limit_ms / 100 {
            let (mut client, partition) = (Client::new(&self.cluster), partition.clone());
            let write = async move {
                if producer::write(&mut client, &partition, Acks::All).await.is_err() {
                    std::future::pending().await
                }
            };
            writes.push(self.cluster.io.spawn("write", write));
            self.cluster.sleep_ms(100).await;
            if writes.iter().any(|write| write.is_finished()) {
                return;
            }
        }
        panic!(
            "{partition} takes no write within {limit_ms} ms: {:?}",
            self.cluster.observer.state(partition)
        );
    }

    fn start_write(&self, partition: &Partition) {
        let (mut client, partition) = (Client::new(&self.cluster), partition.clone());
        self.cluster
            .io
            .spawn("write", async move { producer::write(&mut client, &partition, Acks::All).await })
            .detach();
    }

    /// The outcome of a write that only the broker's own disk has to take.
    async fn write_at(&mut self, broker: i32, partition: &Partition) -> Result<i64, ResponseError> {
        self.client
            .produce(
                broker,
                partition,
                Acks::Leader,
                &Batch::of_row(0, None, self.cluster.io.wall_clock_ms()),
            )
            .await
    }

    /// A KRaft controller hears of a slow disk only when the broker next reports its replicas.
    fn slow_disk_limit_ms(&self) -> u64 {
        if self.cluster.plan.quorum.is_some() { 4_000 } else { 2_500 }
    }
}

fn stall_ms(ms: u64) -> Fault {
    Fault::stall(Duration::from_millis(ms))
}

pub async fn a_killed_leader_is_replaced_within_a_second(mut stage: Stage) {
    let partition = stage.probed_partition(&[1, 2, 3]).await;
    stage.cluster.kill(1);
    stage.takes_writes_within(&partition, 1_000).await;
}

/// On the slow network, the new controller's reads alone take most of a second.
pub async fn a_killed_controller_is_replaced_within_a_second(mut stage: Stage) {
    let partition = stage.probed_partition(&[3, 1, 2]).await;
    stage.cluster.kill(3);
    stage
        .takes_writes_within(&partition, 1_000 + 100 * stage.cluster.plan.latency_max.as_millis() as u64)
        .await;
}

pub async fn a_frozen_controller_is_replaced_within_three_seconds(mut stage: Stage) {
    let partition = stage.probed_partition(&[3, 1, 2]).await;
    stage.cluster.set_paused(3, true);
    stage.takes_writes_within(&partition, 3_000).await;
    stage.cluster.set_paused(3, false);
}

/// It keeps its session, so nothing else would ever replace it.
pub async fn a_leader_that_no_peer_reaches_is_replaced_and_knows_it(mut stage: Stage) {
    let partition = stage.probed_partition(&[1, 2, 3]).await;
    [2, 3].into_iter().for_each(|other| stage.block(other, 1));
    stage.takes_writes_within(&partition, 3_000).await;
    assert_eq!(stage.write_at(1, &partition).await, Err(ResponseError::NotLeaderOrFollower));
    assert!(!stage.cluster.is_ready(1) && stage.cluster.is_ready(2));
    [2, 3].into_iter().for_each(|other| stage.unblock(other, 1));
    assert!(stage.cluster.within_ms(10_000, || stage.cluster.is_ready(1)).await, "broker 1 stays unready");
}

pub async fn a_leader_that_does_not_reach_the_controller_gets_another(mut stage: Stage) {
    let partition = stage.probed_partition(&[1, 2, 3]).await;
    stage.block(1, 3);
    stage.block(3, 1);
    stage.takes_writes_within(&partition, 6_000).await;
    stage.unblock(1, 3);
    stage.unblock(3, 1);
}

pub async fn a_broker_that_starts_without_a_link_to_the_controller_gets_its_roles(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[1]).await, Rc::clone(&stage.cluster));
    cluster.stop(1).await;
    stage.block(1, 3);
    stage.block(3, 1);
    cluster.start(1);
    stage.takes_writes_within(&partition, 12_000).await;
    stage.unblock(1, 3);
    stage.unblock(3, 1);
}

/// The coordinator, broker 2, has to get its marker to the leader.
pub async fn a_broken_link_between_two_brokers_stops_no_transaction(mut stage: Stage) {
    let partition = stage.probed_partition(&[1, 2, 3]).await;
    let state = stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await;
    eventually(&mut stage.client, "a reassignment", async |client| {
        client.reassign(&state, Some(&[2, 1, 3])).await
    })
    .await;
    eventually(&mut stage.client, "an election", async |client| client.elect_preferred_leaders().await).await;
    stage.wait_for_leader(&state, 2).await;
    let producer = stage.transactional_producer().await;
    eventually(&mut stage.client, "a transaction", async |client| {
        client.add_to_transaction(&producer, &partition).await
    })
    .await;
    stage.block(1, 2);
    stage.block(2, 1);
    // This first aborts the open transaction.
    stage.transactional_producer().await;
    stage.unblock(1, 2);
    stage.unblock(2, 1);
}

/// Some clients keep their coordinator after a closed connection, and look for another only after this error.
pub async fn a_coordinator_that_no_peer_reaches_sends_its_clients_away(mut stage: Stage) {
    let partition = stage.probed_partition(&[3, 1, 2]).await;
    eventually(&mut stage.client, "a commit", async |client| client.commit_offset("g", &partition, 1).await)
        .await;
    stage.replicate_coordinator(OFFSETS_TOPIC, "g").await;
    stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await;
    let producer = stage.transactional_producer().await;
    let topic = stage.client.topic(&partition.topic).await.expect("a topic");
    [1, 2].into_iter().for_each(|other| stage.block(other, 3));
    stage.cluster.sleep_ms(3_000).await;
    let (client, refused) = (&mut stage.client, ResponseError::NotCoordinator);
    assert_eq!(client.committed_offset_at(3, "g", &partition).await, Err(refused));
    assert_eq!(client.commit_offset_at(3, "g", None, &partition, 2).await, Err(refused));
    assert_eq!(client.end_transaction_at(3, &producer, false).await.err(), Some(refused));
    let member = Identity { group: "s", id: "m".to_owned(), epoch: 1 };
    let (wanted, session) = ([0].into(), &mut ShareSession::default());
    let shared = client.share_fetch(3, (&member, &topic), session, &wanted, &Default::default()).await;
    let shared = &shared.expect("a response")[0];
    assert_eq!((shared.outcome, shared.leader), (Err(ResponseError::NotLeaderOrFollower), -1));
    assert_eq!(client.metadata(3, &partition.topic).await.err(), Some(ResponseError::NetworkException));
    [1, 2].into_iter().for_each(|other| stage.unblock(other, 3));
}

pub async fn a_marker_for_a_frozen_leader_goes_to_its_successor(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await;
    let producer = stage.transactional_producer().await;
    eventually(&mut stage.client, "a transaction", async |client| {
        client.add_to_transaction(&producer, &partition).await
    })
    .await;
    cluster.set_paused(1, true);
    let (began, mut client) = (cluster.now(), Client::new(&cluster));
    eventually(&mut client, "an abort", async |client| client.end_transaction_at(3, &producer, false).await)
        .await;
    stage.wait_for_leader(&partition, 2).await;
    let has_marker = async |client: &mut Client| match client
        .list_offset(Route::to(2), &partition, -1, Isolation::Uncommitted)
        .await?
    {
        0 => Err(ResponseError::OffsetNotAvailable),
        _ => Ok(()),
    };
    eventually(&mut client, "the marker", has_marker).await;
    assert!(cluster.now().since(began) < Duration::from_secs(6), "the marker waits for its timeout");
    cluster.set_paused(1, false);
}

pub async fn a_disk_that_hangs_holds_up_no_deletion_and_no_metadata(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[2, 1, 3]).await, Rc::clone(&stage.cluster));
    stage.client.create_topic("gone", &[vec![2, 1]], &[]).await.expect("a creation");
    cluster.sleep_ms(500).await;
    let hang = cluster.disk(1).inject(stall_ms(20_000));
    stage.start_write(&partition);
    stage.wait_for_isr(&partition, &[2, 3]).await;
    let began = cluster.now();
    let _may_time_out = stage.client.create_topic("alone", &[vec![1]], &[]).await;
    for topic in ["alone", "gone"] {
        let _may_time_out = stage.client.delete_topic(topic).await;
    }
    eventually(&mut stage.client, "a creation", async |client| {
        client.create_topic("gone", &[vec![2, 3]], &[]).await
    })
    .await;
    let is_current = async |client: &mut Client| {
        let known = client.metadata(1, "gone").await?;
        let replicas = known.topics[0].partitions.first().map(|partition| partition.replica_nodes.clone());
        if replicas == Some(vec![2.into(), 3.into()]) {
            Ok(())
        } else {
            Err(ResponseError::UnknownTopicOrPartition)
        }
    };
    eventually(&mut stage.client, "current metadata", is_current).await;
    assert!(cluster.now().since(began) < Duration::from_secs(15), "they wait for the disk");
    cluster.disk(1).remove_fault(hang);
    cluster.history.borrow_mut().topics.extend([("alone".to_owned(), false), ("gone".to_owned(), true)]);
}

pub async fn a_coordinator_whose_disk_hangs_releases_its_commits(mut stage: Stage) {
    let partition = stage.probed_partition(&[1]).await;
    eventually(&mut stage.client, "a commit", async |client| client.commit_offset("g", &partition, 1).await)
        .await;
    stage.replicate_coordinator(OFFSETS_TOPIC, "g").await;
    eventually(&mut stage.client, "a commit", async |client| client.commit_offset("g", &partition, 2).await)
        .await;
    let hang = stage.cluster.disk(3).inject(stall_ms(20_000));
    let committed = stage.client.commit_offset_at(3, "g", None, &partition, 3).await;
    assert!(
        matches!(committed, Err(ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable)),
        "{committed:?}"
    );
    stage.cluster.disk(3).remove_fault(hang);
}

pub async fn a_leader_whose_disk_hangs_hands_over(mut stage: Stage) {
    let partition = stage.probed_partition(&[1, 2, 3]).await;
    let hang = stage.cluster.disk(1).inject(stall_ms(20_000));
    stage.takes_writes_within(&partition, stage.slow_disk_limit_ms()).await;
    stage.cluster.disk(1).remove_fault(hang);
}

/// The leader is needed in the ISR until the other broker is back in it. Its waiting writes must then not outlast its leadership.
pub async fn a_leader_whose_disk_hangs_while_another_broker_resumes_releases_its_writes(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[2, 1, 3]).await, Rc::clone(&stage.cluster));
    cluster.set_paused(2, true);
    cluster.sleep_between_ms(4_000, 12_000).await;
    stage.wait_for_leader(&partition, 1).await;
    cluster.set_paused(2, false);
    cluster.sleep_between_ms(0, 500).await;
    let hang = cluster.disk(1).inject(stall_ms(20_000));
    stage.takes_writes_within(&partition, 10_000).await;
    cluster.sleep_ms(1_000).await;
    assert_eq!(stage.write_at(1, &partition).await, Err(ResponseError::NotLeaderOrFollower));
    cluster.disk(1).remove_fault(hang);
}

pub async fn a_follower_whose_disk_crawls_leaves_the_isr(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let (crawl, began) = (cluster.disk(2).inject(stall_ms(500)), cluster.now());
    while cluster.observer.state(&partition).is_some_and(|state| state.isr.contains(&2)) {
        assert!(cluster.now().since(began) < Duration::from_secs(3), "broker 2 stays in the ISR");
        stage.start_write(&partition);
        cluster.sleep_ms(20).await;
    }
    stage.takes_writes_within(&partition, 400).await;
    cluster.disk(2).remove_fault(crawl);
}

/// The request ends when its timeout says.
pub async fn the_last_isr_member_keeps_a_partition_although_its_disk_hangs(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[1]).await, Rc::clone(&stage.cluster));
    let (hang, before) = (cluster.disk(1).inject(stall_ms(20_000)), cluster.observer.state(&partition));
    for _ in 0..3 {
        assert_eq!(stage.write_at(1, &partition).await, Err(ResponseError::RequestTimedOut));
    }
    assert_eq!(cluster.observer.state(&partition), before);
    cluster.disk(1).remove_fault(hang);
}

pub async fn nothing_moves_while_all_disks_are_equally_slow(mut stage: Stage) {
    let (partition, cluster) = (stage.probed_partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let before = cluster.observer.state(&partition);
    let crawls = Vec::from_iter(cluster.brokers().map(|id| (id, cluster.disk(id).inject(stall_ms(400)))));
    for _ in 0..300 {
        stage.start_write(&partition);
        cluster.sleep_ms(200).await;
        assert_eq!(cluster.observer.state(&partition), before);
    }
    crawls.into_iter().for_each(|(id, crawl)| cluster.disk(id).remove_fault(crawl));
    cluster.sleep_ms(5_000).await;
}
