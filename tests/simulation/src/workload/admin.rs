//! An operator's requests.

use std::rc::Rc;

use thalweg_balance::Order;
use thalweg_balance::message::{Command, Request, Top};
use thalweg_controller::testing::Op;

use super::{KEPT, Workload, random_replicas};
use crate::check;
use crate::client::{Acks, Batch, Client, Reply, Resource};
use crate::history::{DeletedTopic, Partition};

/// Settings that have no effect at the values that the workload uses.
const HARMLESS_KEYS: [&str; 3] = ["delete.retention.ms", "max.message.bytes", "segment.ms"];

pub async fn delete_records(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    while workload.continues_after(4_000).await {
        let partition = workload.any_partition();
        let Ok(leader) = client.leader(partition).await else { continue };
        let high_watermark = cluster.history.borrow_mut().of(partition).high_watermark;
        let before = cluster.random(|prng| prng.between(0, high_watermark as u64)) as i64;
        let _unknown = delete_below(&mut client, leader.broker, partition, before).await;
    }
}

/// Sends one DeleteRecords request, and returns the low watermark.
pub async fn delete_below(
    client: &mut Client,
    broker: i32,
    partition: &Partition,
    offset: i64,
) -> Reply<i64> {
    let cluster = Rc::clone(&client.cluster);
    let deletable_below = cluster.history.borrow_mut().of(partition).deletable_below;
    cluster.history.borrow_mut().of(partition).deletable_below = deletable_below.max(offset);
    let known_epoch = cluster.log(broker, partition).map_or(-1, |log| log.leader_epoch());
    let low_watermark = client.delete_records(broker, partition, offset).await?;
    tracing::debug!("{partition}: records below {offset} are deleted");
    cluster.history.borrow_mut().of(partition).deletions.acknowledge(offset, broker, known_epoch);
    Ok(low_watermark)
}

/// Alters several settings of one topic in a row, each at another broker.
pub async fn alter_settings(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    let mut number = 100_000_000;
    while workload.continues_after(6_000).await {
        for key in HARMLESS_KEYS {
            number += 1;
            let value = number.to_string();
            let reply = client.alter_setting(cluster.any_broker(), Resource::Topic(KEPT), key, &value).await;
            let mut history = cluster.history.borrow_mut();
            let (acknowledged, unknown) = history.settings.entry((KEPT.to_owned(), key)).or_default();
            match reply {
                Ok(()) => *acknowledged = Some(value),
                Err(_) => drop(unknown.insert(value)),
            }
            drop(history);
            check::settings(cluster);
        }
    }
}

/// A topic name is reused only if every request about it got a response.
pub async fn create_and_delete_topics(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    let is_tiered = cluster.plan.tiering.is_some();
    let settings = cluster.plan.topic_settings(if is_tiered { &[("retention.ms", "-1")] } else { &[] });
    let mut number = 0;
    while workload.continues_after(4_000).await {
        let name = format!("passing-{number}");
        let existed = cluster.history.borrow_mut().topics.remove(&name);
        if existed.is_none()
            && cluster.plan.quorum.is_none()
            && cluster.nodes().controller().is_some()
            && cluster.random(|prng| prng.chance(0.1))
        {
            // Simulates a controller that crashed between removing a topic and removing its deletion marker.
            cluster.nodes().change(&[Op::create(format!("/admin/delete_topics/{name}"), "")]);
            cluster.sleep_ms(500).await;
        }
        let deleted = DeletedTopic::before_deletion(cluster, &name).filter(|_| existed == Some(true));
        let reply = match existed {
            Some(true) => client.delete_topic(&name).await,
            // While a broker is down, the controller has to place a replica on it.
            _ if cluster.brokers().any(|id| !cluster.observer.is_live(id)) && number % 2 == 0 => {
                client.create_placed_topic(&name, 3, &settings).await
            }
            _ => client.create_topic(&name, &[random_replicas(cluster)], &settings).await,
        };
        tracing::debug!("Topic {name}, which existed: {existed:?}, is created or deleted: {reply:?}");
        if reply.is_ok() {
            cluster.history.borrow_mut().topics.insert(name.clone(), existed != Some(true));
            cluster.history.borrow_mut().deleted_topics.extend(deleted);
            if is_tiered && existed != Some(true) {
                fill(&mut client, name).await;
            }
        }
        if reply.is_err() || cluster.random(|prng| prng.chance(0.3)) {
            number += 1;
        }
    }
}

/// Writes a few segments, so that the topic has objects when it is deleted. Nothing checks these records.
async fn fill(client: &mut Client, topic: String) {
    let partition = Partition { topic, partition: 0 };
    for _ in 0..6 {
        client.cluster.sleep_ms(50).await;
        let Some(state) = client.cluster.observer.state(&partition).filter(|state| state.leader >= 0) else {
            return;
        };
        let batch = Batch::new(&[0; 7], None, client.cluster.io.wall_clock_ms());
        let _unknown = client.produce(state.leader, &partition, Acks::Leader, &batch).await;
    }
}

/// Reassigns partitions, cancels reassignments, and elects preferred leaders.
pub async fn move_partitions(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    while workload.continues_after(3_000).await {
        let partition = workload.any_partition();
        let _may_be_refused = match cluster.random(|prng| prng.below(10)) {
            0..=3 => client.reassign(partition, Some(&random_replicas(cluster))).await,
            4 => client.reassign(partition, None).await,
            _ => client.elect_preferred_leaders().await,
        };
    }
}

/// Orders rebalances, pauses the balancer, takes permits to stop, and asks for the load. Any of it may fail.
pub async fn direct_balancer(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    while workload.continues_after(5_000).await {
        let broker = cluster.any_broker();
        match cluster.random(|prng| prng.below(8)) {
            0..=2 => _ = client.command::<()>(Command::Order(rebalance())).await,
            3 => _ = client.command::<()>(Command::Cancel(rebalance())).await,
            4 => {
                let _unknown = client.command::<()>(Command::SetPaused(true)).await;
                cluster.sleep_between_ms(0, 2_000).await;
                let _unknown = client.command::<()>(Command::SetPaused(false)).await;
            }
            5 | 6 => {
                let _unknown = client.may_stop(broker, "operator").await;
                cluster.sleep_between_ms(0, 2_000).await;
                let _unknown = client.command::<bool>(Command::ReturnPermit(broker)).await;
            }
            _ => drop(client.inquire::<Top>(broker, &Request::Top).await),
        }
    }
}

pub fn rebalance() -> Order {
    let order = Order {
        throttle: 1 << 20,
        concurrent_moves: 3,
        tolerance_percent: 10,
        disk_limit_percent: 90,
        ..Order::default()
    };
    Order { rebalances: true, rack_aware: true, ..order }
}
