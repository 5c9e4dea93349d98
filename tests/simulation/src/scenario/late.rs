//! Requests of the controller (broker 3) that arrive after they have timed out and later ones have been sent.

use std::time::Duration;

use bytes::Bytes;

use super::Stage;
use crate::check;
use crate::client::Client;
use crate::history::Partition;
use crate::machine::Host;
use crate::workload::eventually;

const STALL_MS: u64 = 15_000;
const STOP_REPLICA: u8 = 5;
const UPDATE_METADATA: u8 = 6;

impl Stage {
    /// Creates and deletes a topic while the first request about it is delayed on its way to broker 1, and
    /// then delivers that request.
    async fn overtake_creation(&mut self, replicas: &[i32]) {
        let (cluster, from, to) = (&self.cluster, Host::broker(3), Host::broker(1));
        cluster.sleep_ms(500).await;
        cluster.network.borrow_mut().stall_requests(from, to, Duration::from_millis(STALL_MS));
        let _may_time_out = self.client.create_topic("old", &[replicas.to_vec()], &[]).await;
        let _may_time_out = self.client.delete_topic("old").await;
        cluster.network.borrow_mut().reset_senders(from, to);
        let is_deleted = || !cluster.observer.topics().contains(&"old".to_owned());
        assert!(cluster.within_ms(3_000, is_deleted).await, "the topic is not deleted");
        cluster.history.borrow_mut().topics.insert("old".to_owned(), false);
        cluster.sleep_ms(STALL_MS).await;
    }

    /// The recent requests of one API to broker 2, oldest first.
    fn sent(&self, api: u8) -> Vec<Bytes> {
        let requests = self.cluster.network.borrow().recent_requests().into_iter().rev();
        let sent = requests.filter(|(to, frame)| *to == Host::broker(2) && frame[4..6] == [0, api]);
        let sent: Vec<Bytes> = sent.map(|(_, frame)| frame).collect();
        assert!(!sent.is_empty(), "no recent request has API key {api}");
        sent
    }

    async fn deliver(&mut self, requests: Vec<Bytes>) {
        for request in requests {
            self.client.exchange(2, request).await.expect("a response");
        }
        self.cluster.sleep_ms(500).await;
    }

    /// Deletes topic `t` and creates it again. Then broker 2 gets the deletion's requests of one API once more.
    async fn repeat_deletion(&mut self, api: u8) -> Partition {
        self.client.create_topic("t", &[vec![2]], &[]).await.expect("a creation");
        self.cluster.sleep_ms(500).await;
        self.client.delete_topic("t").await.expect("a deletion");
        let deletion = self.sent(api);
        let partition = self.partition(&[2]).await;
        self.deliver(deletion).await;
        partition
    }
}

pub async fn late_metadata_does_not_bring_back_a_deleted_topic(mut stage: Stage) {
    stage.overtake_creation(&[3]).await;
}

/// Such a log would conflict with the next topic of the same name.
pub async fn a_late_role_creates_no_log_of_a_deleted_topic(mut stage: Stage) {
    stage.overtake_creation(&[2, 1]).await;
    let partition = Partition { topic: "old".to_owned(), partition: 0 };
    assert!(stage.cluster.log(1, &partition).is_none(), "broker 1 has a log of a deleted topic");
}

pub async fn late_metadata_does_not_delete_a_recreated_topic(mut stage: Stage) {
    stage.repeat_deletion(UPDATE_METADATA).await;
    let topic = stage.client.metadata(2, "t").await.expect("a response").topics.remove(0);
    assert!(topic.error_code == 0, "broker 2 has forgotten the new topic");
}

pub async fn a_late_stop_does_not_delete_the_log_of_a_recreated_topic(mut stage: Stage) {
    let partition = stage.repeat_deletion(STOP_REPLICA).await;
    assert!(stage.cluster.log(2, &partition).is_some(), "broker 2 has deleted the log of the new topic");
}

pub async fn late_metadata_restores_no_old_leader_and_hides_no_broker(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.kill(1);
    stage.wait_for_leader(&partition, 2).await;
    stage.cluster.sleep_ms(300).await;
    let without_broker_1 = stage.sent(UPDATE_METADATA);
    stage.cluster.start(1);
    check::settle(&stage.cluster).await;
    eventually(&mut stage.client, "an election", Client::elect_preferred_leaders).await;
    stage.wait_for_leader(&partition, 1).await;
    stage.cluster.sleep_ms(500).await;
    stage.deliver(without_broker_1).await;
    let metadata = stage.client.metadata(2, "t").await.expect("a response");
    let known = &metadata.topics[0].partitions[0];
    let shown = (known.leader_id.0, known.isr_nodes.len(), metadata.brokers.len());
    assert!(shown == (1, 3, 3), "broker 2 shows as leader, ISR size and broker count {shown:?}");
}
