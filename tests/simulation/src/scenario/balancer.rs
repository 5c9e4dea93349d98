//! The balancer and the permit to stop, in a cluster of four brokers. Broker 3 keeps the only replicas of `__transaction_state`.

use kafka_protocol::error::ResponseError;
use thalweg_balance::Order;
use thalweg_balance::message::{Command, Phase, Status};
use thalweg_controller_model::EtcdFault;

use super::Stage;
use crate::check;
use crate::client::{Acks, Resource};
use crate::history::Partition;
use crate::workload::{eventually, producer, rebalance};

pub const SETTINGS: [(&str, &str); 4] = [
    ("balancer.mode", "auto"),
    ("balancer.heal.delay.ms", "8000"),
    ("balancer.settle.ms", "3000"),
    ("balancer.excluded.topics", "__transaction_state"),
];

const TOPICS: usize = 8;

impl Stage {
    /// Topics of one partition with three replicas, which the controller places.
    async fn placed_partitions(&mut self) -> Vec<Partition> {
        let partitions = Vec::from_iter(
            (0..TOPICS).map(|number| Partition { topic: format!("placed-{number}"), partition: 0 }),
        );
        for partition in &partitions {
            assert_eq!(
                self.client.create_placed_topic(&partition.topic, 3, &[("retention.ms", "-1")]).await,
                Ok(())
            );
            self.cluster.history.borrow_mut().partitions.insert(partition.clone(), Default::default());
            self.write(partition).await;
        }
        partitions
    }

    fn replicas_on(&self, broker: i32) -> usize {
        self.cluster
            .observer
            .states()
            .keys()
            .filter(|partition| self.cluster.observer.replicas(partition).contains(&broker))
            .count()
    }

    async fn wait_until_empty(&self, broker: i32) {
        assert!(
            self.cluster.within_ms(60_000, || self.replicas_on(broker) == 0).await,
            "broker {broker} keeps its replicas"
        );
    }

    async fn restart_controller(&mut self) {
        let (nodes, before) = (self.cluster.nodes(), self.cluster.nodes().controller_epoch());
        let controller = nodes.controller().expect("a controller");
        self.cluster.kill(controller);
        assert!(
            self.cluster.within_ms(30_000, || nodes.controller_epoch() > before).await,
            "no controller is elected"
        );
        self.cluster.start(controller);
    }

    async fn status(&mut self) -> Status {
        eventually(&mut self.client, "the status", async |client| client.command(Command::Status).await).await
    }

    async fn command(&mut self, command: Command) {
        eventually(&mut self.client, "a command", async |client| client.command::<()>(command.clone()).await)
            .await;
    }

    async fn refusal(&mut self, broker: i32, caller: &str) -> Option<String> {
        eventually(&mut self.client, "an answer", async |client| client.may_stop(broker, caller).await).await
    }

    /// Leaves broker 4 without replicas, and stopped.
    async fn partitions_without_broker_4(&mut self) -> Vec<Partition> {
        self.cluster.stop(4).await;
        self.cluster.sleep_ms(1_000).await;
        self.placed_partitions().await
    }
}

pub async fn a_dead_broker_is_replaced_across_a_failover_and_filled_again_with_the_fewest_copies(
    mut stage: Stage,
) {
    let partitions = stage.placed_partitions().await;
    // The random placement may have left a broker so empty that it is filled.
    check::balancer_rests(&stage.cluster).await;
    let (held, before) = (stage.replicas_on(1), stage.cluster.balancer.copies.get());
    stage.cluster.kill(1);
    stage.cluster.sleep_ms(6_000).await;
    assert_eq!(stage.replicas_on(1), held, "the delay is not over");
    stage.restart_controller().await;
    stage.wait_until_empty(1).await;
    assert_eq!(stage.cluster.balancer.copies.get() - before, held);
    for partition in &partitions {
        stage.write(partition).await;
    }

    stage.cluster.start(1);
    assert!(
        stage.cluster.within_ms(60_000, || stage.replicas_on(1) >= TOPICS * 3 / 4).await,
        "broker 1 stays empty"
    );
    check::balancer_rests(&stage.cluster).await;
    assert_eq!(stage.cluster.balancer.copies.get() - before, held + stage.replicas_on(1));
    // The leaders change after the last assignment, and the filling ends `balancer.settle.ms` after that.
    stage.cluster.sleep_ms(3_000).await;
    assert_eq!(stage.status().await.phase, Phase::Steady);
    assert_eq!(stage.strays(), [], "its former logs are deleted");
}

pub async fn a_replaced_broker_keeps_a_log_whose_records_it_cannot_find_elsewhere(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.write(&partition).await;
    stage.cluster.stop(1).await;
    stage.wait_until_empty(1).await;
    let holders = stage.cluster.observer.replicas(&partition);
    holders.iter().for_each(|id| stage.cluster.kill(*id));
    stage.cluster.start(1);
    let is_kept = || stage.strays().iter().any(|(broker, name)| *broker == 1 && name.contains("t-0"));
    assert!(stage.cluster.within_ms(60_000, is_kept).await, "the log is not set aside");
    holders.iter().for_each(|id| stage.cluster.start(*id));
}

/// The record lies beyond the high watermark that the broker recovers.
pub async fn a_replaced_broker_keeps_a_log_whose_last_record_the_leader_lacks(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.block(1, 2);
    assert_eq!(producer::write(&mut stage.client, &partition, Acks::Leader).await, Ok(()));
    stage.cluster.sleep_ms(200).await;
    stage.cluster.kill(1);
    stage.wait_until_empty(1).await;
    stage.unblock(1, 2);
    stage.write(&partition).await;
    stage.cluster.start(1);
    let is_kept = || stage.strays().iter().any(|(broker, name)| *broker == 1 && name.contains("t-0"));
    assert!(stage.cluster.within_ms(60_000, is_kept).await, "the log is not set aside");
}

pub async fn a_throttle_that_a_reassignment_has_left_does_not_hold_up_the_healing(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    for side in ["leader", "follower"] {
        for (of, key, value) in [(Resource::Topic("t"), "replicas", "*"), (Resource::Brokers, "rate", "1")] {
            let key = format!("{side}.replication.throttled.{key}");
            assert_eq!(stage.client.alter_setting(2, of, &key, value).await, Ok(()));
        }
    }
    stage.cluster.stop(1).await;
    stage.wait_until_empty(1).await;
    stage.write(&partition).await;
}

pub async fn a_rolling_restart_with_permits_keeps_the_minimum_and_copies_nothing(mut stage: Stage) {
    let partitions = stage.partitions_without_broker_4().await;
    stage.cluster.start(4);
    for broker in [1, 2, 3] {
        let is_permitted =
            async |client: &mut crate::client::Client| match client.may_stop(broker, "roller").await? {
                None => Ok(()),
                Some(_) => Err(ResponseError::RequestTimedOut),
            };
        eventually(&mut stage.client, "a permit", is_permitted).await;
        // Without the permit, broker 4 would be filled by now.
        stage.cluster.sleep_ms(5_000).await;
        stage.cluster.stop(broker).await;
        let isr = |partition| stage.cluster.observer.state(partition).map_or(0, |state| state.isr.len());
        assert!(partitions.iter().all(|partition| isr(partition) >= 2), "a partition is below its minimum");
        stage.cluster.start(broker);
    }
    assert_eq!(stage.cluster.balancer.copies.get(), 0);
    assert!(
        stage.cluster.within_ms(30_000, || stage.replicas_on(4) > 0).await,
        "broker 4 is not filled afterwards"
    );
    check::balancer_rests(&stage.cluster).await;
}

pub async fn one_permit_outlasts_its_controller(mut stage: Stage) {
    let other = if stage.cluster.nodes().controller() == Some(1) { 2 } else { 1 };
    assert_eq!(stage.refusal(other, "first").await, None);
    stage.restart_controller().await;
    check::settle(&stage.cluster).await;
    for broker in [other, 4] {
        assert!(
            stage.refusal(broker, "second").await.is_some_and(|why| why.starts_with("first has the permit"))
        );
    }
    assert_eq!(stage.client.command(Command::ReturnPermit(other)).await, Ok(true));
    assert_eq!(stage.refusal(4, "second").await, None);
}

/// The broker that has crashed is still in the ISR.
pub async fn no_broker_may_stop_right_after_another_has_crashed(mut stage: Stage) {
    let controller = stage.cluster.nodes().controller().expect("a controller");
    let others = Vec::from_iter(stage.cluster.brokers().filter(|id| *id != controller));
    stage.partition(&others).await;
    stage.cluster.kill(others[0]);
    assert!(stage.refusal(others[1], "caller").await.is_some_and(|why| why.ends_with("Partitions: t-0.")));
    assert_eq!(stage.refusal(controller, "caller").await, None, "it shares no partition with that broker");
}

pub async fn no_broker_may_stop_without_a_quorum(mut stage: Stage) {
    stage.status().await;
    stage.cluster.etcd().begin(EtcdFault::NoLeader);
    for _ in 0..3 {
        assert_ne!(stage.client.may_stop(1, "caller").await, Ok(None));
        stage.cluster.sleep_ms(1_000).await;
    }
    stage.cluster.etcd().end(EtcdFault::NoLeader);
}

pub async fn a_pause_outlasts_its_controller(mut stage: Stage) {
    stage.partitions_without_broker_4().await;
    stage.command(Command::SetPaused(true)).await;
    stage.cluster.start(4);
    stage.restart_controller().await;
    stage.cluster.sleep_ms(15_000).await;
    assert_eq!((stage.replicas_on(4), stage.status().await.phase), (0, Phase::Paused));
    stage.command(Command::SetPaused(false)).await;
    assert!(
        stage.cluster.within_ms(30_000, || stage.replicas_on(4) > 0).await,
        "broker 4 is not filled afterwards"
    );
    check::balancer_rests(&stage.cluster).await;
}

pub async fn a_foreign_reassignment_and_a_manual_assignment_stay(mut stage: Stage) {
    let manual = stage.partition(&[1, 2, 3]).await;
    let foreign = stage.partitions_without_broker_4().await.remove(0);
    assert_eq!(stage.client.reassign(&foreign, Some(&[4, 2, 3])).await, Ok(()));
    stage.cluster.sleep_ms(20_000).await;
    assert_eq!(
        stage.cluster.observer.replicas(&foreign),
        [4, 2, 3, 1],
        "its target is dead, which is its owner's business"
    );
    stage.cluster.start(4);
    assert!(stage.cluster.within_ms(30_000, || stage.replicas_on(4) > 3).await, "broker 4 is not filled");
    check::balancer_rests(&stage.cluster).await;
    assert_eq!(
        [&manual, &foreign].map(|partition| stage.cluster.observer.replicas(partition)),
        [[1, 2, 3], [4, 2, 3]]
    );
}

pub async fn a_full_disk_gets_no_copy_and_no_new_partition(mut stage: Stage) {
    stage.cluster.disk(4).set_disk_bytes(1 << 20);
    stage.cluster.sleep_ms(5_000).await;
    stage.placed_partitions().await;
    assert_eq!(
        stage.client.create_placed_topic("wide", 4, &[]).await,
        Err(ResponseError::InvalidReplicationFactor)
    );
    stage.cluster.sleep_ms(10_000).await;
    assert_eq!(stage.replicas_on(4), 0);
    stage.cluster.disk(4).set_disk_bytes(1 << 40);
    assert!(
        stage.cluster.within_ms(30_000, || stage.replicas_on(4) > 0).await,
        "broker 4 is not filled once it has room"
    );
    check::balancer_rests(&stage.cluster).await;
}

pub async fn a_decommission_goes_on_under_the_next_controller(mut stage: Stage) {
    stage.placed_partitions().await;
    let leaving = if stage.cluster.nodes().controller() == Some(1) { 2 } else { 1 };
    stage
        .command(Command::Order(Order {
            leaving: [leaving].into(),
            rebalances: false,
            concurrent_moves: 1,
            ..rebalance()
        }))
        .await;
    stage.restart_controller().await;
    stage.wait_until_empty(leaving).await;
    stage.cluster.sleep_ms(10_000).await;
    let status = stage.status().await;
    assert_eq!((status.order, stage.replicas_on(leaving)), (None, 0));
    assert_eq!(status.brokers[leaving as usize - 1].state, "unregistered");
}
