//! Scripted brokers. Each method sends one request, and writes the response to the transcript.

use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::assign_replicas_to_dirs_request as assignment;
use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::{
    AlterPartitionRequest, AssignReplicasToDirsRequest, BrokerId, BrokerRegistrationRequest,
};
use thalweg_messages::BrokerHeartbeatRequest;
use uuid::Uuid;

use super::driver::Driver;
use crate::settings::{CLUSTER_ID, DEFAULT_FEATURES};
use crate::wire::{plain_ids, text};

/// A broker epoch above every real one.
pub(super) const WRONG_EPOCH: i64 = 9_999_999;

pub(super) const LOST: Uuid = Uuid::from_u128(2);

/// A running broker.
#[derive(Default)]
pub(super) struct Broker {
    /// The metadata offset that the broker keeps reporting; `None` if it keeps up with the log.
    pub stuck_at: Option<i64>,
}

/// How a broker's last process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Clean,
    Crash,
    DiskReplaced,
}

pub(super) fn directory(broker: i32, disk: usize) -> Uuid {
    Uuid::from_u128(100 * broker as u128 + disk as u128)
}

impl Driver {
    /// The registration of a new broker process. Brokers with even ids have two directories.
    pub fn registration(&self, broker: i32, exit: Exit) -> BrokerRegistrationRequest {
        let feature = |(name, max)| Feature::default().with_name(text(name)).with_max_supported_version(max);
        let listener = Listener::default().with_name(text("PLAINTEXT")).with_host(text("b")).with_port(9092);
        let first_disk = if exit == Exit::DiskReplaced { 2 } else { 0 };
        BrokerRegistrationRequest::default()
            .with_broker_id(BrokerId(broker))
            .with_cluster_id(text(CLUSTER_ID))
            .with_incarnation_id(Uuid::from_u128(1_000 + self.lines.len() as u128))
            .with_listeners(vec![listener])
            .with_features(DEFAULT_FEATURES.map(feature).into())
            .with_rack(None)
            .with_log_dirs(
                (first_disk..).take(2 - broker as usize % 2).map(|disk| directory(broker, disk)).collect(),
            )
            .with_previous_broker_epoch(if exit == Exit::Clean { self.registered_epoch(broker) } else { -1 })
    }

    pub fn register(&mut self, what: &str, request: &BrokerRegistrationRequest) {
        let (broker, response) = (request.broker_id.0, self.call(4, request));
        if response.error_code == 0 {
            self.brokers.remove(&broker);
        }
        self.note(format!("broker {broker} registers, {what}: {}", response.error_code));
        if response.error_code == 0 {
            assert_eq!(response.broker_epoch, self.registered_epoch(broker));
            self.brokers.insert(broker, Broker::default());
        }
    }

    pub fn start(&mut self, broker: i32, exit: Exit) {
        self.register(&format!("{exit:?}"), &self.registration(broker, exit));
        self.set_fenced(broker, false);
    }

    /// Stops the broker's heartbeats, so that its session expires.
    pub fn silence(&mut self, broker: i32) {
        self.set_fenced(broker, self.state.brokers[&broker].fenced);
        self.brokers.remove(&broker);
        let (start, fence) = (self.lines.len(), format!("CHANGE.0 {{brokerId:{broker},"));
        self.note(format!("broker {broker} is silent"));
        self.wait_until("a session expires", |driver| {
            driver.lines[start..].iter().any(|line| line.contains(&fence))
        });
    }

    /// A heartbeat that requests no state change.
    pub fn heartbeat_of(&self, broker: i32) -> BrokerHeartbeatRequest {
        let stuck_at = self.brokers.get(&broker).and_then(|running| running.stuck_at);
        BrokerHeartbeatRequest {
            broker_id: broker,
            broker_epoch: self.registered_epoch(broker),
            current_metadata_offset: stuck_at.unwrap_or(self.position.offset - 1),
            want_fence: self.state.brokers.get(&broker).is_none_or(|known| known.fenced),
            ..Default::default()
        }
    }

    pub fn keep_sessions(&mut self) {
        for heartbeat in self.brokers.keys().map(|broker| self.heartbeat_of(*broker)).collect::<Vec<_>>() {
            assert_eq!(self.call(1, &heartbeat).error_code, 0);
        }
    }

    pub fn heartbeat(&mut self, broker: i32, what: &str, change: impl FnOnce(&mut BrokerHeartbeatRequest)) {
        let mut request = self.heartbeat_of(broker);
        change(&mut request);
        let response = self.call(2, &request);
        let flags = [
            (response.is_caught_up, " caught-up"),
            (response.is_fenced, " fenced"),
            (response.should_shut_down, " stop"),
        ];
        let flags: String = flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
        self.note(format!("broker {broker} {what}: {}{flags}", response.error_code));
    }

    pub fn set_fenced(&mut self, broker: i32, want_fence: bool) {
        self.heartbeat(broker, if want_fence { "fences" } else { "unfences" }, |request| {
            request.want_fence = want_fence
        });
    }

    pub fn shut_down(&mut self, broker: i32) {
        self.heartbeat(broker, "shuts down", |request| request.want_shut_down = true);
    }

    pub fn fail_directory(&mut self, broker: i32, failed: Uuid) {
        let what = format!("loses dir{}", failed.as_u128());
        self.heartbeat(broker, &what, |request| request.offline_log_dirs = vec![failed]);
    }

    /// The leader's AlterPartition request for `isr`, with the current epochs.
    pub fn proposal(&self, topic: &str, index: i32, isr: &[i32]) -> AlterPartitionRequest {
        let now = self.partition(topic, index);
        let member = |id: &i32| {
            BrokerState::default().with_broker_id(BrokerId(*id)).with_broker_epoch(self.registered_epoch(*id))
        };
        let wanted = PartitionData::default()
            .with_partition_index(index)
            .with_leader_epoch(now.leader_epoch)
            .with_partition_epoch(now.partition_epoch)
            .with_new_isr_with_epochs(isr.iter().map(member).collect());
        let broker = now.leader.max(1);
        AlterPartitionRequest::default()
            .with_broker_id(BrokerId(broker))
            .with_broker_epoch(self.registered_epoch(broker))
            .with_topics(vec![
                TopicData::default().with_topic_id(self.topic_id(topic)).with_partitions(vec![wanted]),
            ])
    }

    pub fn propose(&mut self, what: &str, request: &AlterPartitionRequest) {
        let response = self.call(3, request);
        let result = response.topics.first().map(|topic| &topic.partitions[0]).map(|now| {
            let (epochs, isr) = ((now.leader_epoch, now.partition_epoch), plain_ids(&now.isr));
            format!(
                " {} leader {} {epochs:?} {isr:?} {}",
                now.error_code, now.leader_id.0, now.leader_recovery_state
            )
        });
        self.note(format!("AlterPartition {what}: {}{}", response.error_code, result.unwrap_or_default()));
    }

    pub fn set_isr(&mut self, topic: &str, index: i32, isr: &[i32]) {
        self.propose(&format!("{topic}-{index} to {isr:?}"), &self.proposal(topic, index, isr));
    }

    pub fn assign(&mut self, broker: i32, topic: &str, index: i32, directory: Uuid) {
        let partitions = vec![assignment::PartitionData::default().with_partition_index(index)];
        let topics = vec![
            assignment::TopicData::default().with_topic_id(self.topic_id(topic)).with_partitions(partitions),
        ];
        let request = AssignReplicasToDirsRequest::default()
            .with_broker_id(BrokerId(broker))
            .with_broker_epoch(self.registered_epoch(broker))
            .with_directories(vec![
                assignment::DirectoryData::default().with_id(directory).with_topics(topics),
            ]);
        let response = self.call(0, &request);
        let codes = (
            response.error_code,
            response.directories.first().map(|found| found.topics[0].partitions[0].error_code),
        );
        self.note(format!(
            "broker {broker} assigns {topic}-{index} to dir{}: {codes:?}",
            directory.as_u128()
        ));
    }
}
