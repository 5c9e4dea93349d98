//! Transactions whose coordinator is replaced, or whose requests are late.

use std::rc::Rc;
use std::time::Duration;

use thalweg_metadata::TRANSACTIONS_TOPIC;

use super::Stage;
use crate::client::{Acks, Batch, Client, Producer};
use crate::history::{Fate, Outcome, Partition};
use crate::workload::{create_topic, eventually, producer};

const WRITE_TXN_MARKERS: [u8; 2] = [0, 27];

impl Stage {
    /// Writes one record to each of `partitions` in a new transaction, and returns the transaction's number.
    pub(super) async fn transact(
        &mut self,
        writer: &Producer,
        partitions: &[Partition],
        sequence: i32,
    ) -> usize {
        let number = self.cluster.history.borrow_mut().begin_transaction();
        for partition in partitions {
            let records = self.cluster.history.borrow_mut().new_records(1, Fate::InTransaction(number));
            let batch = Batch::new(&records, Some((writer, sequence)), self.cluster.io.wall_clock_ms());
            let write = async |client: &mut Client| {
                if !writer.bumps_epoch {
                    client.add_to_transaction(writer, partition).await?;
                }
                let leader = client.leader(partition).await?.broker;
                client.produce(leader, partition, Acks::All, &batch).await
            };
            let offset = eventually(&mut self.client, "a transactional write", write).await;
            producer::commit(&self.client, partition, offset, &records);
        }
        number
    }

    pub(super) async fn commit_at(
        &mut self,
        broker: i32,
        writer: &Producer,
        number: usize,
    ) -> Option<Producer> {
        self.cluster.history.borrow_mut().transactions[number] = Outcome::CommitRequested;
        let next = self.client.end_transaction_at(broker, writer, true).await.ok()?;
        self.cluster.history.borrow_mut().transactions[number] = Outcome::Committed;
        Some(next)
    }
}

/// Broker 3 has only seen the first transaction, so to it the second commit looks like a retry. Kafka confirms it.
pub async fn a_replaced_coordinator_confirms_no_commit(mut stage: Stage) {
    let (partitions, cluster) = ([stage.partition(&[1]).await], Rc::clone(&stage.cluster));
    let (state, writer) =
        (stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await, stage.transactional_producer().await);
    let first = stage.transact(&writer, &partitions, 0).await;
    stage.commit_at(3, &writer, first).await.expect("a commit");
    cluster.sleep_ms(500).await;
    stage.isolate(3);
    stage.wait_for_leader(&state, 2).await;
    let second = stage.transact(&writer, &partitions, 1).await;
    stage.commit_at(3, &writer, second).await;
    stage.reconnect(3);
}

/// In transaction version 2, a producer learns of a new coordinator only when it commits. To broker 3, the first commit
/// has no transaction (INVALID_TXN_STATE), and the second an unknown epoch (PRODUCER_FENCED).
pub async fn a_replaced_coordinator_lets_a_commit_be_retried(mut stage: Stage) {
    let partitions = [stage.partition(&[1]).await];
    let state = stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await;
    let mut writer = Producer { bumps_epoch: true, ..stage.transactional_producer().await };
    stage.isolate(3);
    stage.wait_for_leader(&state, 2).await;
    for _ in 0..2 {
        let number = stage.transact(&writer, &partitions, 0).await;
        let error = stage.client.end_transaction_at(3, &writer, true).await.err();
        assert!(error.is_some_and(|it| it.is_retriable()), "a replaced coordinator returns {error:?}");
        writer = stage.commit_at(2, &writer, number).await.expect("a commit");
    }
    stage.reconnect(3);
}

/// In transaction version 2, a marker has the epoch of the producer's next transaction.
pub async fn a_late_marker_does_not_commit_the_next_transaction(mut stage: Stage) {
    let (partitions, cluster) = ([stage.partition(&[1]).await], Rc::clone(&stage.cluster));
    let writer = Producer { bumps_epoch: true, ..stage.transactional_producer().await };
    let first = stage.transact(&writer, &partitions, 0).await;
    let writer = stage.commit_at(3, &writer, first).await.expect("a commit");
    stage.transact(&writer, &partitions, 0).await;
    let mut requests = cluster.network.borrow().recent_requests().into_iter();
    let (_, marker) = requests.find(|(_, frame)| frame[4..6] == WRITE_TXN_MARKERS).expect("a marker");
    stage.client.exchange(1, marker).await.expect("a response");
}

/// Broker 2 loads a commit that broker 1 lacks, reaches only its own partition, and crashes. Broker 1 then aborts the transaction.
pub async fn a_loaded_decision_is_replicated_before_its_markers(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let settings = [("retention.ms", "-1"), ("min.insync.replicas", "1")];
    let partitions = create_topic(&cluster, "t", &[vec![1], vec![2]], &settings).await;
    let (state, writer) =
        (stage.replicate_coordinator(TRANSACTIONS_TOPIC, "p").await, stage.transactional_producer().await);
    let number = stage.transact(&writer, &partitions, 0).await;
    stage.block(1, 3);
    stage.block(1, 2);
    // Let the fetch that broker 1 has already sent return.
    cluster.sleep_ms(700).await;
    let commit = cluster.io.timeout(Duration::from_millis(300), stage.commit_at(3, &writer, number)).await;
    assert!(commit.is_err(), "the decision waits for broker 1");
    cluster.kill(3);
    stage.wait_for_leader(&state, 2).await;
    cluster.sleep_ms(500).await;
    cluster.kill(2);
    stage.wait_for_leader(&state, 1).await;
    stage.unblock(1, 3);
    stage.unblock(1, 2);
}
