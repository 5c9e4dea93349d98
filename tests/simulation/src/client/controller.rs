//! Acts as a controller that sends roles and metadata one topic at a time.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::RequestHeader;
use thalweg_engine_core::log::Log;
use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrRequest, LeaderAndIsrTopic, Request, UpdateMetadataPartition,
    UpdateMetadataRequest, UpdateMetadataTopic,
};

use super::{Client, Reply, framed};

impl Client {
    /// Sends a broker the stored state of the topic of `log`. All of the topic's partitions must be
    /// only on that broker.
    pub async fn announce_topic(&mut self, broker: i32, log: &Log) -> Reply<()> {
        let (observer, name, id) = (&self.cluster.observer, log.name().topic.clone(), log.id().topic);
        let nodes = self.cluster.nodes();
        let (controller_id, controller_epoch) =
            nodes.controller().zip(nodes.controller_epoch()).ok_or(ResponseError::NotController)?;
        let states = observer.states().into_iter().filter(|(partition, _)| partition.topic == name);
        let roles: Vec<_> = states
            .map(|(partition, state)| LeaderAndIsrPartition {
                index: partition.partition,
                controller_epoch,
                leader: state.leader,
                leader_epoch: state.leader_epoch,
                isr: state.isr,
                partition_epoch: 0,
                replicas: vec![broker],
                adding_replicas: Vec::new(),
                removing_replicas: Vec::new(),
                is_new: false,
                leader_recovery_state: 0,
            })
            .collect();
        let partitions = roles.iter().map(|role| UpdateMetadataPartition {
            index: role.index,
            controller_epoch,
            leader: role.leader,
            leader_epoch: role.leader_epoch,
            isr: role.isr.clone(),
            partition_epoch: 0,
            replicas: vec![broker],
            offline_replicas: Vec::new(),
        });
        let topics = vec![UpdateMetadataTopic { name: name.clone(), id, partitions: partitions.collect() }];
        self.control(
            broker,
            &UpdateMetadataRequest {
                controller_id,
                controller_epoch,
                broker_epoch: -1,
                topics,
                live_brokers: Vec::new(),
            },
        )
        .await?;
        let topics = vec![LeaderAndIsrTopic { name, id, partitions: roles }];
        self.control(
            broker,
            &LeaderAndIsrRequest {
                controller_id,
                controller_epoch,
                broker_epoch: -1,
                kind: 0,
                topics,
                live_leaders: Vec::new(),
            },
        )
        .await
    }

    async fn control<R: Request>(&mut self, broker: i32, request: &R) -> Reply<()> {
        let header =
            RequestHeader::default().with_request_api_key(R::API_KEY).with_request_api_version(R::VERSION);
        let frame = framed(&header, 2, |frame| request.encode(frame).expect("a request can be encoded"));
        self.exchange(broker, frame).await.map(drop)
    }
}
