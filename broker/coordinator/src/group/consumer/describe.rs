//! A consumer group in a ConsumerGroupDescribe response.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::Context;
use super::member::{Member, by_topic};
use super::state::ConsumerGroup;
use crate::group::assignor::Assignment;
use crate::group::machine::own;

/// The description of a consumer group, for ConsumerGroupDescribe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub state: &'static str,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: StrBytes,
    pub members: Vec<DescribedMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub instance_id: Option<StrBytes>,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub topics: Vec<StrBytes>,
    /// The subscribed regular expression. Empty if the member has none, as in Kafka.
    pub regex: Option<StrBytes>,
    pub is_classic: bool,
    /// The partitions that the member owns, including those pending revocation.
    pub assignment: Vec<DescribedTopic>,
    pub target: Vec<DescribedTopic>,
}

/// The partitions of one topic. Topics that no longer exist are left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTopic {
    pub id: Uuid,
    pub name: StrBytes,
    pub partitions: Vec<i32>,
}

impl ConsumerGroup {
    pub(crate) fn describe(&self, cx: &Context) -> Described {
        Described {
            state: self.state_name(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: StrBytes::from_static_str(self.assignor(cx).name()),
            members: self.members.iter().map(|(id, member)| describe_member(id, member, cx)).collect(),
        }
    }
}

fn describe_member(id: &StrBytes, member: &Member, cx: &Context) -> DescribedMember {
    let profile = &member.profile;
    DescribedMember {
        member_id: id.clone(),
        member_epoch: member.current.epoch,
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        topics: profile.topics.to_vec(),
        regex: Some(profile.regex.clone()),
        is_classic: member.is_classic(),
        assignment: describe_topics(by_topic(member.current.owned()), cx),
        target: describe_topics(member.target().clone(), cx),
    }
}

fn describe_topics(assignment: Assignment, cx: &Context) -> Vec<DescribedTopic> {
    let topic = |(id, partitions)| Some(DescribedTopic { id, name: own(cx.topics.by_id(id)?.0), partitions });
    assignment.into_iter().filter_map(topic).collect()
}

impl Described {
    /// The approximate size of the description in a response.
    pub(crate) fn bytes(&self) -> usize {
        self.members.iter().map(DescribedMember::bytes).sum()
    }
}

impl DescribedMember {
    fn bytes(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.regex].into_iter().flatten();
        let texts = optional.chain([&self.member_id, &self.client_id, &self.client_host]).chain(&self.topics);
        let topic = |topic: &DescribedTopic| {
            size_of::<DescribedTopic>() + topic.name.len() + 4 * topic.partitions.len()
        };
        let topics: usize = self.assignment.iter().chain(&self.target).map(topic).sum();
        topics + texts.map(|text| size_of::<StrBytes>() + text.len()).sum::<usize>()
    }
}
