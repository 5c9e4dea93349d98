//! The records of a share group in `__consumer_offsets` (types 10 to 15), and their replay.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use thalweg_messages::record::share_group_current_member_assignment_value::TopicPartitions;
use thalweg_messages::record::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};
use thalweg_messages::record::share_group_target_assignment_member_value::TopicPartition;
use thalweg_messages::record::{
    self, Record, ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue, ShareGroupMemberMetadataKey as SubscriptionKey,
    ShareGroupMemberMetadataValue as SubscriptionValue, ShareGroupMetadataKey as EpochKey,
    ShareGroupMetadataValue as EpochValue, ShareGroupStatePartitionMetadataKey as StatePartitionsKey,
    ShareGroupStatePartitionMetadataValue as StatePartitionsValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey, ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use uuid::Uuid;

use super::member::{Current, Member, Subscription};
use super::state::{Context, ShareGroup};
use super::state_partitions::{Entry, StatePartitions};
use crate::group::assignor::Assignment;
use crate::group::machine::{Output, own};

/// The only state that a member of a share group has.
const STABLE: i8 = 0;

/// Emits the records of one group.
pub(super) struct Writer<'a> {
    group: StrBytes,
    out: &'a mut Output,
}

impl Writer<'_> {
    pub(super) fn new<'a>(group: &str, out: &'a mut Output) -> Writer<'a> {
        Writer { group: own(group), out }
    }

    pub(super) fn subscription(&mut self, member: &StrBytes, subscription: &Subscription) {
        let Subscription { rack_id, client_id, client_host, topics } = subscription.clone();
        let value = SubscriptionValue {
            rack_id,
            client_id,
            client_host,
            subscribed_topic_names: topics.into_iter().collect(),
        };
        self.out.put(&SubscriptionKey { group_id: self.group.clone(), member_id: member.clone() }, &value);
    }

    pub(super) fn epoch(&mut self, group: &ShareGroup) {
        let value = EpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash };
        self.out.put(&EpochKey { group_id: self.group.clone() }, &value);
    }

    pub(super) fn target_epoch(&mut self, group: &ShareGroup) {
        let value =
            TargetEpochValue { assignment_epoch: group.target_epoch, assignment_timestamp: group.target_ms };
        self.out.put(&TargetEpochKey { group_id: self.group.clone() }, &value);
    }

    pub(super) fn target(&mut self, member: &StrBytes, target: &Assignment) {
        let topics =
            target.clone().into_iter().map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
        let value = TargetValue { topic_partitions: topics.collect() };
        self.out.put(&TargetKey { group_id: self.group.clone(), member_id: member.clone() }, &value);
    }

    pub(super) fn current(&mut self, member: &StrBytes, current: &Current) {
        let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
        let value = CurrentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: STABLE,
            assigned_partitions: current.assigned.clone().into_iter().map(topic).collect(),
        };
        self.out.put(&CurrentKey { group_id: self.group.clone(), member_id: member.clone() }, &value);
    }

    pub(super) fn state_partitions(&mut self, state_partitions: &StatePartitions) {
        let info = |(id, entry): (&Uuid, &Entry)| TopicPartitionsInfo {
            topic_id: *id,
            topic_name: entry.name.clone(),
            partitions: entry.partitions.iter().copied().collect(),
        };
        let deleting = state_partitions.deleting.clone().into_iter();
        let value = StatePartitionsValue {
            initializing_topics: state_partitions.initializing.iter().map(info).collect(),
            initialized_topics: state_partitions.initialized.iter().map(info).collect(),
            deleting_topics: deleting
                .map(|(topic_id, topic_name)| TopicInfo { topic_id, topic_name })
                .collect(),
        };
        self.out.put(&StatePartitionsKey { group_id: self.group.clone() }, &value);
    }

    /// Emits a member's tombstones. Kafka fails to load them in any other order.
    pub(super) fn remove_member(&mut self, member: &StrBytes) {
        self.out.delete(&CurrentKey { group_id: self.group.clone(), member_id: member.clone() });
        self.out.delete(&TargetKey { group_id: self.group.clone(), member_id: member.clone() });
        self.out.delete(&SubscriptionKey { group_id: self.group.clone(), member_id: member.clone() });
    }
}

impl ShareGroup {
    /// Emits the tombstones of all of the group's records, in the order that Kafka requires.
    pub(crate) fn tombstones(&self, name: &str, out: &mut Output) {
        let mut writer = Writer::new(name, out);
        self.members.keys().for_each(|member| writer.remove_member(member));
        out.delete(&TargetEpochKey { group_id: own(name) });
        out.delete(&StatePartitionsKey { group_id: own(name) });
        out.delete(&EpochKey { group_id: own(name) });
    }
}

/// The latest value of each key of one group. The order of different keys does not matter, so any result of
/// compaction is valid.
#[derive(Default)]
pub(crate) struct Replay {
    epoch: Option<EpochValue>,
    target_epoch: Option<TargetEpochValue>,
    state_partitions: Option<StatePartitionsValue>,
    subscriptions: BTreeMap<StrBytes, SubscriptionValue>,
    targets: BTreeMap<StrBytes, TargetValue>,
    currents: BTreeMap<StrBytes, CurrentValue>,
}

impl Replay {
    /// Adds one record from the log.
    ///
    /// # Errors
    /// If the record is malformed, or is not a share group record.
    pub(crate) fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        match record::prefix(key).map_err(|error| error.to_string())? {
            EpochKey::TYPE => self.epoch = value.map(read).transpose()?,
            TargetEpochKey::TYPE => self.target_epoch = value.map(read).transpose()?,
            StatePartitionsKey::TYPE => self.state_partitions = value.map(read).transpose()?,
            SubscriptionKey::TYPE => {
                set(&mut self.subscriptions, read::<SubscriptionKey>(key)?.member_id, value)?
            }
            TargetKey::TYPE => set(&mut self.targets, read::<TargetKey>(key)?.member_id, value)?,
            CurrentKey::TYPE => set(&mut self.currents, read::<CurrentKey>(key)?.member_id, value)?,
            other => return Err(format!("type {other} is not a record of a share group")),
        }
        Ok(())
    }

    /// The group with fresh sessions. None if it has been deleted.
    pub(crate) fn finish(mut self, context: &Context<'_>) -> Option<ShareGroup> {
        if self.epoch.is_none() && self.state_partitions.is_none() && self.subscriptions.is_empty() {
            return None;
        }
        let mut group = ShareGroup::new();
        if let Some(value) = self.epoch {
            (group.epoch, group.metadata_hash) = (value.epoch, value.metadata_hash);
        }
        if let Some(value) = self.target_epoch {
            (group.target_epoch, group.target_ms) = (value.assignment_epoch, value.assignment_timestamp);
        }
        group.state_partitions = self.state_partitions.map(|value| state_partitions(value, context));
        for (id, value) in self.subscriptions {
            let member = Member {
                subscription: value.into(),
                current: self.currents.remove(&id).map(Current::from).unwrap_or_default(),
                target: self.targets.remove(&id).map(target),
                deadline: context.clock.now.after(context.settings.session_timeout),
            };
            group.members.insert(id, member);
        }
        group.collect_subscriptions();
        group.changed();
        Some(group)
    }
}

fn read<R: Record>(bytes: &[u8]) -> Result<R, String> {
    R::read(bytes).map_err(|error| error.to_string())
}

fn set<R: Record>(
    values: &mut BTreeMap<StrBytes, R>,
    member: StrBytes,
    value: Option<&[u8]>,
) -> Result<(), String> {
    match value {
        Some(value) => values.insert(member, read(value)?),
        None => values.remove(&member),
    };
    Ok(())
}

/// Kafka stores partitions in no particular order.
fn sorted(topic: Uuid, mut partitions: Vec<i32>) -> (Uuid, Vec<i32>) {
    partitions.sort_unstable();
    partitions.dedup();
    (topic, partitions)
}

fn target(value: TargetValue) -> Assignment {
    value.topic_partitions.into_iter().map(|topic| sorted(topic.topic_id, topic.partitions)).collect()
}

/// Restores the state partition metadata. The previous coordinator may still have initializations in flight,
/// so they are retried only after the retry interval.
fn state_partitions(value: StatePartitionsValue, context: &Context<'_>) -> StatePartitions {
    let entry = |info: TopicPartitionsInfo| {
        (info.topic_id, Entry { name: info.topic_name, partitions: info.partitions.into_iter().collect() })
    };
    let until = context.clock.now.after(context.settings.initialize_retry_interval);
    StatePartitions {
        in_flight: value.initializing_topics.iter().map(|info| (info.topic_id, until)).collect(),
        initializing: value.initializing_topics.into_iter().map(entry).collect(),
        initialized: value.initialized_topics.into_iter().map(entry).collect(),
        deleting: value.deleting_topics.into_iter().map(|info| (info.topic_id, info.topic_name)).collect(),
    }
}

impl From<SubscriptionValue> for Subscription {
    fn from(value: SubscriptionValue) -> Subscription {
        let SubscriptionValue { rack_id, client_id, client_host, subscribed_topic_names } = value;
        Subscription { rack_id, client_id, client_host, topics: subscribed_topic_names.into_iter().collect() }
    }
}

impl From<CurrentValue> for Current {
    fn from(value: CurrentValue) -> Current {
        let assigned =
            value.assigned_partitions.into_iter().map(|topic| sorted(topic.topic_id, topic.partitions));
        Current {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            assigned: assigned.collect(),
        }
    }
}
