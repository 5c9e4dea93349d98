//! Topics, settings, reassignments and elections.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, DescribeConfigsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
};

use super::{BROKER_TIMEOUT_MS, Client, Reply, check, text, topic_name};
use crate::history::Partition;

/// A resource that has settings.
#[derive(Clone, Copy)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// The default of all brokers.
    Brokers,
}

impl<'a> Resource<'a> {
    fn type_and_name(self) -> (i8, &'a str) {
        match self {
            Resource::Topic(name) => (2, name),
            Resource::Brokers => (4, ""),
            Resource::Group(name) => (32, name),
        }
    }
}

impl Client {
    /// Under KRaft every broker forwards admin requests.
    fn controller(&self) -> Reply<i32> {
        let cluster = &self.cluster;
        let controller = if cluster.plan.quorum.is_some() {
            let mut live: Vec<i32> = cluster.brokers().filter(|id| cluster.observer.is_live(*id)).collect();
            cluster.random(|prng| prng.shuffle(&mut live));
            live.pop()
        } else {
            cluster.nodes().controller()
        };
        controller.ok_or(ResponseError::NotController)
    }

    /// `assignments`: the replicas of each partition.
    pub async fn create_topic(
        &mut self,
        name: &str,
        assignments: &[Vec<i32>],
        settings: &[(&str, &str)],
    ) -> Reply<()> {
        let assignment = |(index, replicas): (i32, &Vec<i32>)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(broker_ids(replicas))
        };
        let assignments = (0..).zip(assignments).map(assignment).collect();
        let topic = CreatableTopic::default().with_num_partitions(-1).with_replication_factor(-1);
        self.create(name, topic.with_assignments(assignments), settings).await
    }

    /// Creates a topic with one partition, whose replicas the controller chooses.
    pub async fn create_placed_topic(
        &mut self,
        name: &str,
        factor: i16,
        settings: &[(&str, &str)],
    ) -> Reply<()> {
        self.create(
            name,
            CreatableTopic::default().with_num_partitions(1).with_replication_factor(factor),
            settings,
        )
        .await
    }

    async fn create(&mut self, name: &str, topic: CreatableTopic, settings: &[(&str, &str)]) -> Reply<()> {
        let setting = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = topic.with_name(topic_name(name)).with_configs(settings.iter().map(setting).collect());
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(BROKER_TIMEOUT_MS);
        check(self.call(self.controller()?, 7, &request).await?.topics[0].error_code)
    }

    /// Grows a topic to `count` partitions. `assignments`: the replicas of each new one.
    pub async fn add_partitions(&mut self, name: &str, count: i32, assignments: &[Vec<i32>]) -> Reply<()> {
        let assignment =
            |replicas: &Vec<i32>| CreatePartitionsAssignment::default().with_broker_ids(broker_ids(replicas));
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(count)
            .with_assignments(Some(assignments.iter().map(assignment).collect()));
        let request =
            CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(BROKER_TIMEOUT_MS);
        check(self.call(self.controller()?, 3, &request).await?.results[0].error_code)
    }

    pub async fn delete_topic(&mut self, name: &str) -> Reply<()> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(BROKER_TIMEOUT_MS);
        check(self.call(self.controller()?, 5, &request).await?.responses[0].error_code)
    }

    pub async fn alter_setting(
        &mut self,
        broker: i32,
        of: Resource<'_>,
        key: &str,
        value: &str,
    ) -> Reply<()> {
        let (kind, name) = of.type_and_name();
        let setting = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let resource =
            AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(vec![setting])]);
        check(self.call(broker, 1, &request).await?.responses[0].error_code)
    }

    pub async fn setting(&mut self, broker: i32, of: Resource<'_>, key: &str) -> Reply<Option<String>> {
        let (kind, name) = of.type_and_name();
        let resource = DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(Some(vec![text(key)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let result = self.call(broker, 4, &request).await?.results.remove(0);
        check(result.error_code).map(|()| result.configs[0].value.as_deref().map(str::to_owned))
    }

    /// Reassigns a partition, or cancels its reassignment if `replicas` is `None`.
    pub async fn reassign(&mut self, partition: &Partition, replicas: Option<&[i32]>) -> Reply<()> {
        let wanted = ReassignablePartition::default().with_partition_index(partition.partition);
        let topic = ReassignableTopic::default()
            .with_name(topic_name(&partition.topic))
            .with_partitions(vec![wanted.with_replicas(replicas.map(broker_ids))]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        let response = self.call(self.controller()?, 0, &request).await?;
        check(response.error_code)?;
        check(response.responses[0].partitions[0].error_code)
    }

    /// Requests a preferred leader election for all partitions.
    pub async fn elect_preferred_leaders(&mut self) -> Reply<()> {
        let request = ElectLeadersRequest::default().with_topic_partitions(None);
        check(self.call(self.controller()?, 2, &request).await?.error_code)
    }

    pub async fn elect_unclean_leaders(&mut self) -> Reply<()> {
        self.elect_unclean(None).await
    }

    pub async fn elect_unclean_leader(&mut self, partition: &Partition) -> Reply<()> {
        let topic = TopicPartitions::default()
            .with_topic(super::text(&partition.topic).into())
            .with_partitions(vec![partition.partition]);
        self.elect_unclean(Some(vec![topic])).await
    }

    async fn elect_unclean(&mut self, topics: Option<Vec<TopicPartitions>>) -> Reply<()> {
        let request = ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(topics);
        check(self.call(self.controller()?, 2, &request).await?.error_code)
    }
}

fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}
