//! Requests of a running broker: ISR changes, directory assignments and producer ids.

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::alter_partition_request::BrokerState;
use kafka_protocol::messages::*;
use thalweg_messages::metadata::{ProducerIdsRecord, Record};
use uuid::Uuid;

use super::partition::Event;
use super::{Controller, Records, contains_all, has_duplicates};
use crate::state::Partition;
use crate::wire::broker_ids;

const PRODUCER_ID_BLOCK: i32 = 1_000;

impl Controller {
    pub fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        out: &mut Records,
    ) -> Result<AlterPartitionResponse, ResponseError> {
        use alter_partition_response::{PartitionData, TopicData};
        self.check_epoch(request.broker_id.0, request.broker_epoch)?;
        let mut response = AlterPartitionResponse::default();
        for topic in &request.topics {
            let results = topic.partitions.iter().map(|wanted| {
                let result = PartitionData::default().with_partition_index(wanted.partition_index);
                match self.alter_isr(request.broker_id.0, topic.topic_id, wanted, out) {
                    Ok(now) => result
                        .with_leader_id(BrokerId(now.leader))
                        .with_leader_epoch(now.leader_epoch)
                        .with_isr(broker_ids(&now.isr))
                        .with_leader_recovery_state(now.is_recovering.into())
                        .with_partition_epoch(now.partition_epoch),
                    Err(error) => result.with_error_code(error.code()),
                }
            });
            response
                .topics
                .push(TopicData::default().with_topic_id(topic.topic_id).with_partitions(results.collect()));
        }
        Ok(response)
    }

    fn alter_isr(
        &self,
        broker: i32,
        topic: Uuid,
        wanted: &alter_partition_request::PartitionData,
        out: &mut Records,
    ) -> Result<Partition, ResponseError> {
        let (name, partition) = self.find(topic, wanted.partition_index)?;
        let isr: Vec<i32> = wanted.new_isr_with_epochs.iter().map(|member| member.broker_id.0).collect();
        check_proposal(broker, partition, wanted, &isr)?;
        if !wanted.new_isr_with_epochs.iter().all(|member| self.is_eligible(member)) {
            return Err(IneligibleReplica);
        }
        let (mut change, mut now) = (self.change(name, wanted.partition_index), partition.clone());
        (change.target.isr, change.target.is_recovering) = (isr, wanted.leader_recovery_state > 0);
        if let Some(record) = change.build() {
            now.merge(&record);
            out.push(record.into());
        }
        // The change has completed a reassignment that removes the leader.
        if now.leader == broker { Ok(now) } else { Err(NewLeaderElected) }
    }

    fn is_eligible(&self, member: &BrokerState) -> bool {
        let (id, epoch) = (member.broker_id.0, member.broker_epoch);
        self.state.is_active(id) && (epoch == -1 || self.check_epoch(id, epoch).is_ok())
    }

    fn find(&self, topic: Uuid, index: i32) -> Result<(&str, &Partition), ResponseError> {
        let (name, topic) = self.state.topic_by_id(topic).ok_or(UnknownTopicId)?;
        Ok((name, topic.partition(index).ok_or(UnknownTopicOrPartition)?))
    }

    pub fn assign_directories(
        &self,
        request: &AssignReplicasToDirsRequest,
        out: &mut Records,
    ) -> Result<AssignReplicasToDirsResponse, ResponseError> {
        use assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
        let broker = request.broker_id.0;
        self.check_epoch(broker, request.broker_epoch)?;
        let (mut response, mut departures) = (AssignReplicasToDirsResponse::default(), Records::new());
        for directory in &request.directories {
            let topics = directory.topics.iter().map(|topic| {
                let results = topic.partitions.iter().map(|partition| {
                    let index = partition.partition_index;
                    let assigned = self.assign(broker, (topic.topic_id, index), directory.id, out);
                    let code = assigned
                        .map(|departure| departures.extend(departure))
                        .err()
                        .map_or(0, |error| error.code());
                    PartitionData::default().with_partition_index(index).with_error_code(code)
                });
                TopicData::default().with_topic_id(topic.topic_id).with_partitions(results.collect())
            });
            response
                .directories
                .push(DirectoryData::default().with_id(directory.id).with_topics(topics.collect()));
        }
        out.extend(departures);
        Ok(response)
    }

    /// Returns the record with which the replica leaves the ISR, if the directory is offline.
    fn assign(
        &self,
        broker: i32,
        (topic, index): (Uuid, i32),
        directory: Uuid,
        out: &mut Records,
    ) -> Result<Option<Record>, ResponseError> {
        let (name, partition) = self.find(topic, index)?;
        let at = partition.replicas.iter().position(|id| *id == broker).ok_or(NotLeaderOrFollower)?;
        let mut change = self.change(name, index);
        change.target.directories[at] = directory;
        out.extend(change.build().map(Record::from));
        let is_offline = !self.state.is_online(broker, directory);
        Ok(is_offline.then(|| self.update_partition(name, index, Event::Leaves(broker))).flatten())
    }

    pub fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
        out: &mut Records,
    ) -> Result<AllocateProducerIdsResponse, ResponseError> {
        let (broker_id, broker_epoch, first) =
            (request.broker_id.0, request.broker_epoch, self.state.next_producer_id);
        self.check_epoch(broker_id, broker_epoch)?;
        let next_producer_id = first + i64::from(PRODUCER_ID_BLOCK);
        out.push(ProducerIdsRecord { broker_id, broker_epoch, next_producer_id }.into());
        let response = AllocateProducerIdsResponse::default().with_producer_id_start(ProducerId(first));
        Ok(response.with_producer_id_len(PRODUCER_ID_BLOCK))
    }
}

fn check_proposal(
    broker: i32,
    partition: &Partition,
    wanted: &alter_partition_request::PartitionData,
    isr: &[i32],
) -> Result<(), ResponseError> {
    let is_malformed =
        has_duplicates(isr) || !contains_all(&partition.replicas, isr) || !isr.contains(&broker);
    let recovers_wrongly = wanted.leader_recovery_state > 0 && (isr.len() > 1 || !partition.is_recovering);
    let rules = [
        (wanted.leader_epoch > partition.leader_epoch, NotController),
        (wanted.partition_epoch > partition.partition_epoch, NotController),
        (wanted.leader_epoch < partition.leader_epoch, FencedLeaderEpoch),
        (broker != partition.leader, InvalidRequest),
        (wanted.partition_epoch < partition.partition_epoch, InvalidUpdateVersion),
        (is_malformed || recovers_wrongly, InvalidRequest),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, error)| Err(error))
}
