//! DescribeShareGroupOffsets: the stored start offsets of a group, and its lag.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::group::coordinator::GroupCoordinator;
use crate::group::error::{GroupError, Refusal};
use crate::share_state::{Operation, Outcome, Retry, ShareKey, StateError, Summary};

/// The position of a group in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescribedOffset {
    /// The share partition's start offset, or -1 if none is stored.
    pub start_offset: i64,
    pub leader_epoch: i32,
    /// The number of records that are neither acknowledged nor archived, if a start offset is stored.
    pub lag: Option<i64>,
}

/// The partitions for which the group has share state, by topic id. A group that is missing or of another type has none.
///
/// # Errors
/// If this broker is not the group's coordinator.
pub async fn initialized_partitions(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
) -> Result<Vec<(Uuid, Vec<i32>)>, Refusal> {
    let partitions = groups.with_group(group, |owner, partition, name| {
        owner.apply_share(partition, name, false, |group, context, _| Ok(group.assignable(context)))
    });
    match partitions.await {
        Ok(partitions) => Ok(partitions.into_iter().collect()),
        Err(Refusal { error: GroupError::NotFound, .. }) => Ok(Vec::new()),
        Err(refusal) => Err(refusal),
    }
}

/// The start offset and lag of the group in each partition, given by topic id and index. Any broker can serve this.
pub async fn describe_offsets(
    groups: &GroupCoordinator,
    group: &StrBytes,
    partitions: &[(Uuid, i32)],
) -> Vec<Result<DescribedOffset, StateError>> {
    let share_state = &groups.state.share_state;
    let read =
        |&(topic, partition)| (ShareKey { group: group.clone(), topic, partition }, Operation::ReadSummary);
    let results = share_state.call_all(partitions.iter().map(read).collect(), Retry::Always).await;
    let summary = |result: Result<Outcome, StateError>| match result {
        Ok(outcome) => Ok(outcome.summary),
        // A partition that does not exist has no offset.
        Err(StateError {
            error: ResponseError::UnknownTopicOrPartition | ResponseError::InvalidRequest,
            ..
        }) => Ok(Summary::ABSENT),
        Err(error) => Err(error),
    };
    let summaries: Vec<_> = partitions.iter().copied().zip(results.into_iter().map(summary)).collect();
    // The end offsets are read last, so that the lag is not negative.
    let started = summaries.iter().filter(|(_, summary)| summary.as_ref().is_ok_and(Summary::has_lag));
    let end_offsets = share_state.end_offsets(started.map(|(partition, _)| *partition).collect()).await;
    let describe = |(partition, summary): ((Uuid, i32), Result<Summary, StateError>)| {
        let summary = summary?;
        let end_offset =
            || end_offsets.get(&partition).copied().unwrap_or(Err(ResponseError::LeaderNotAvailable));
        let lag = summary.has_lag().then(end_offset).transpose()?.map(|end_offset| summary.lag(end_offset));
        Ok(DescribedOffset { start_offset: summary.start_offset, leader_epoch: summary.leader_epoch, lag })
    };
    summaries.into_iter().map(describe).collect()
}
