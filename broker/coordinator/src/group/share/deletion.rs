//! Deletes the share state of a group: for DeleteShareGroupOffsets, for DeleteGroups, and after a topic has been deleted.
//!
//! The group's state partition metadata records the intent first, so the partitions are not assigned again
//! without a new initialization, and a deletion that fails halfway can be retried.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::route::{Locked, with_lock};
use super::state::{Context, ShareGroup};
use super::state_partitions::StatePartitions;
use crate::bounds::GROUPS_PER_YIELD;
use crate::group::coordinator::{GroupCoordinator, GroupPartition};
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;
use crate::group::slot::{Group, Slot};
use crate::group::topics::TopicInfo;
use crate::share_state::{Operation, Retry, StateError};

/// The outcome of DeleteShareGroupOffsets for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedOffsets {
    pub name: StrBytes,
    /// The topic id, or nil if the topic has no offsets.
    pub id: Uuid,
    pub result: Result<(), StateError>,
}

/// A topic whose state is to be deleted, or the reason why it has none.
pub(super) type Candidate = (StrBytes, Result<TopicInfo, StateError>);

impl ShareGroup {
    /// Begins to delete the state of some topics. As in Kafka, a group that has never had state returns no topic at all.
    pub(super) fn begin_offset_deletion(
        &mut self,
        names: Vec<StrBytes>,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<Vec<Candidate>, Refusal> {
        self.check_empty()?;
        let Some(state_partitions) = &self.state_partitions else { return Ok(Vec::new()) };
        let unknown = ResponseError::UnknownTopicOrPartition;
        let candidate = |name: StrBytes| match context.topics.get(&name) {
            Some(topic)
                if state_partitions.initialized.contains_key(&topic.id)
                    || state_partitions.deleting.contains_key(&topic.id) =>
            {
                (name, Ok(topic))
            }
            Some(_) => (name, Err(StateError::new(unknown, "There is no offset information to delete."))),
            None => (name, Err(unknown.into())),
        };
        let candidates: Vec<Candidate> = names.into_iter().map(candidate).collect();
        self.update_state_partitions(context, out, |state_partitions| {
            candidates
                .iter()
                .flat_map(|(_, topic)| topic)
                .for_each(|topic| state_partitions.begin_deletion(topic.id));
        });
        Ok(candidates)
    }

    /// Begins to delete all state. Returns the topics that still exist; the share coordinator cleans up the
    /// state of deleted topics itself.
    pub(super) fn begin_group_deletion(
        &mut self,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<Vec<TopicInfo>, Refusal> {
        self.check_empty()?;
        let ids: Vec<Uuid> = self.topics_with_state().into_keys().collect();
        if !ids.is_empty() {
            self.update_state_partitions(context, out, |state_partitions| {
                ids.iter().for_each(|id| state_partitions.begin_deletion(*id))
            });
        }
        Ok(ids.into_iter().filter_map(|id| Some(context.topics.by_id(id)?.1)).collect())
    }

    /// Removes topics that have no share state any more from the state partition metadata.
    pub(super) fn forget_topics(&mut self, ids: &[Uuid], context: &Context<'_>, out: &mut Output) {
        if self.state_partitions.is_some() {
            self.update_state_partitions(context, out, |state_partitions| {
                ids.iter().for_each(|id| state_partitions.forget(*id))
            });
        }
    }

    fn topics_with_state(&self) -> BTreeMap<Uuid, StrBytes> {
        self.state_partitions.as_ref().map(StatePartitions::topics).unwrap_or_default()
    }
}

/// Deletes the share state of some topics of an empty group. The topics that succeed come first.
///
/// # Errors
/// If the group does not exist, has members, or is not a share group.
pub async fn delete_offsets(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    topics: Vec<StrBytes>,
) -> Result<Vec<DeletedOffsets>, Refusal> {
    let work = async move |group: Locked| {
        let candidates =
            group.step(false, |group, context, out| group.begin_offset_deletion(topics, context, out));
        let candidates = candidates.await?;
        let existing: Vec<TopicInfo> = candidates.iter().flat_map(|(_, topic)| topic).copied().collect();
        let failures = delete(&group, &existing).await?;
        let outcome = |(name, topic): Candidate| match topic {
            Ok(TopicInfo { id, .. }) => {
                DeletedOffsets { name, id, result: failures.get(&id).cloned().map_or(Ok(()), Err) }
            }
            Err(error) => DeletedOffsets { name, id: Uuid::nil(), result: Err(error) },
        };
        let mut outcomes: Vec<DeletedOffsets> = candidates.into_iter().map(outcome).collect();
        outcomes.sort_by_key(|outcome| outcome.result.is_err());
        Ok(outcomes)
    };
    with_lock(groups, group, work).await
}

/// Deletes all share state of an empty share group, before the group itself is deleted. A member may join meanwhile.
pub(in crate::group) async fn delete_state(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
) -> Result<(), GroupError> {
    let group = Locked::acquire(groups, partition.id, &slot.name).await;
    if !groups.metadata.image().features().share_groups {
        return delete_while_disabled(groups, partition, slot, &group).await;
    }
    let topics =
        group.step(false, ShareGroup::begin_group_deletion).await.map_err(|refusal| refusal.error)?;
    let failures = delete(&group, &topics).await.map_err(|refusal| refusal.error)?;
    // A retry skips a topic that has been deleted meanwhile.
    if failures.is_empty() { Ok(()) } else { Err(GroupError::NotAvailable) }
}

/// Deletes share state while share groups are disabled. A group may then write only tombstones, so it cannot
/// record the intent. After a failure the group is unchanged, and the deletion has to be retried.
async fn delete_while_disabled(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    group: &Locked,
) -> Result<(), GroupError> {
    let ids: Vec<Uuid> = match &*slot.group.borrow() {
        Group::Share(share) if share.member_count() > 0 => return Err(GroupError::NonEmpty),
        Group::Share(share) => share.topics_with_state().into_keys().collect(),
        _ => return Err(GroupError::NotFound),
    };
    let image = groups.metadata.snapshot();
    let topics = ids.iter().filter_map(|id| image.topic_by_id(*id));
    let partitions =
        topics.flat_map(|topic| (0..).take(topic.partitions.len()).map(|index| (topic.id, index)));
    let results = group.call(partitions.map(|partition| (partition, Operation::Delete)), Retry::Always).await;
    if results.iter().any(Result::is_err) {
        return Err(GroupError::NotAvailable);
    }
    if groups.metadata.image().features().share_groups {
        // A member may have joined meanwhile, and needs new state.
        return group.forget_topics(&ids).await.map_err(|refusal| refusal.error);
    }
    groups.replace_with_empty_group(partition, slot);
    Ok(())
}

/// Deletes the state of all partitions of `topics`, and updates the state partition metadata. Returns an
/// error for each topic that has failed.
async fn delete(group: &Locked, topics: &[TopicInfo]) -> Result<BTreeMap<Uuid, StateError>, Refusal> {
    let all = || topics.iter().flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)));
    let results = group.call(all().map(|partition| (partition, Operation::Delete)), Retry::Always).await;
    let failures: BTreeMap<_, _> =
        all().zip(results).filter_map(|((id, _), result)| Some((id, result.err()?))).collect();
    let deleted: Vec<Uuid> =
        topics.iter().map(|topic| topic.id).filter(|id| !failures.contains_key(id)).collect();
    group.forget_topics(&deleted).await?;
    Ok(failures)
}

impl Locked {
    async fn forget_topics(&self, ids: &[Uuid]) -> Result<(), Refusal> {
        let forgotten = self.step(false, |group, context, out| {
            group.forget_topics(ids, context, out);
            Ok(())
        });
        forgotten.await
    }
}

/// Removes deleted topics from the share groups and from the share coordinator of this shard.
pub(in crate::group) async fn forget_deleted_topics(groups: &Rc<GroupCoordinator>) {
    groups.state.share_state.forget_deleted_topics().await;
    // Cache the results, so that the control plane is queried once per topic.
    let mut is_deleted = BTreeMap::new();
    for partition in groups.ready_partitions() {
        for slots in partition.all_slots().chunks(GROUPS_PER_YIELD) {
            for slot in slots {
                forget_in_group(groups, &partition, slot, &mut is_deleted).await;
            }
            groups.io.yield_now().await;
        }
    }
}

async fn forget_in_group(
    groups: &Rc<GroupCoordinator>,
    partition: &GroupPartition,
    slot: &Slot,
    is_deleted: &mut BTreeMap<Uuid, bool>,
) {
    let topics = match &*slot.group.borrow() {
        Group::Share(group) => group.topics_with_state(),
        _ => return,
    };
    for (id, name) in &topics {
        if !is_deleted.contains_key(id) {
            is_deleted.insert(*id, groups.state.share_state.is_topic_deleted(*id, Some(name)).await);
        }
    }
    let deleted: Vec<Uuid> = topics.into_keys().filter(|id| is_deleted.get(id) == Some(&true)).collect();
    if !deleted.is_empty()
        && let Ok(partition) = groups.partition(partition.id)
    {
        let _repeated_by_the_next_scan =
            groups.apply_share(&partition, &slot.name, false, |group, context, out| {
                group.forget_topics(&deleted, context, out);
                Ok(())
            });
    }
}
