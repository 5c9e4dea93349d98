//! Heartbeats of consumer groups (KIP-848) and share groups.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, MetadataRequest, ShareGroupHeartbeatRequest,
};
use uuid::Uuid;

use super::{Client, Reply, check, text, topic_name};
use crate::history::Partition;

pub const JOIN_EPOCH: i32 = 0;
pub const LEAVE_EPOCH: i32 = -1;

/// No member takes this long to revoke, so only its session timeout removes it.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;

/// The one topic that a group subscribes to.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub partitions: i32,
}

impl Topic {
    pub fn partition(&self, index: i32) -> Partition {
        Partition { topic: self.name.clone(), partition: index }
    }
}

/// The identity of a group member, as its coordinator stores it.
#[derive(Clone, Debug)]
pub struct Identity {
    pub group: &'static str,
    pub id: String,
    pub epoch: i32,
}

/// The member's epoch, and its partitions if the response has them.
pub type Assigned = (i32, Option<BTreeSet<i32>>);

impl Client {
    pub async fn topic(&mut self, name: &str) -> Reply<Topic> {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))];
        let request = MetadataRequest::default().with_topics(Some(topics));
        let found = self.call(self.cluster.any_broker(), 12, &request).await?.topics.remove(0);
        check(found.error_code)?;
        Ok(Topic { name: name.to_owned(), id: found.topic_id, partitions: found.partitions.len() as i32 })
    }

    /// `subscription` is sent in a full request, and `owned` also after a change.
    pub async fn consumer_heartbeat(
        &mut self,
        broker: i32,
        member: &Identity,
        subscription: Option<&Topic>,
        owned: Option<(Uuid, &BTreeSet<i32>)>,
    ) -> Reply<Assigned> {
        let listed = |(id, owned): (Uuid, &BTreeSet<i32>)| {
            let topic =
                TopicPartitions::default().with_topic_id(id).with_partitions(owned.iter().copied().collect());
            Vec::from_iter((!owned.is_empty()).then_some(topic))
        };
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(member.group)))
            .with_member_id(text(&member.id))
            .with_member_epoch(member.epoch)
            .with_rebalance_timeout_ms(subscription.map_or(-1, |_| REBALANCE_TIMEOUT_MS))
            .with_subscribed_topic_names(subscription.map(|topic| vec![topic_name(&topic.name)]))
            .with_topic_partitions(owned.map(listed));
        let response = self.call(broker, 1, &request).await?;
        check(response.error_code)?;
        let topics = response.assignment.map(|assignment| assignment.topic_partitions.into_iter());
        Ok((response.member_epoch, topics.map(|topics| topics.flat_map(|topic| topic.partitions).collect())))
    }

    pub async fn share_heartbeat(
        &mut self,
        broker: i32,
        member: &Identity,
        subscription: Option<&Topic>,
    ) -> Reply<Assigned> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(member.group)))
            .with_member_id(text(&member.id))
            .with_member_epoch(member.epoch)
            .with_subscribed_topic_names(subscription.map(|topic| vec![topic_name(&topic.name)]));
        let response = self.call(broker, 1, &request).await?;
        check(response.error_code)?;
        let topics = response.assignment.map(|assignment| assignment.topic_partitions.into_iter());
        Ok((response.member_epoch, topics.map(|topics| topics.flat_map(|topic| topic.partitions).collect())))
    }
}
