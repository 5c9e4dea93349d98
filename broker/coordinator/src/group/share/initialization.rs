//! Creates the share state of a group's partitions: for the topics that its members subscribe to, and for AlterShareGroupOffsets.
//!
//! The group records the intent in its state partition metadata, the share coordinator creates the state, and
//! the group records the outcome.
//!
//! An initialization discards the existing state unless that has a higher epoch. So an attempt that may still
//! arrive, from a replaced coordinator or over a stalled connection, is retried only with a higher group
//! epoch.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_net::LogLimiter;
use uuid::Uuid;

use super::record::Writer;
use super::route::{Locked, with_lock};
use super::state::{Context, ShareGroup};
use super::state_partitions::{StatePartitions, entry_bytes};
use crate::bounds::LOGGED_BYTES_MAX;
use crate::canary::Canary;
use crate::group::coordinator::GroupCoordinator;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;
use crate::share_state::{Operation, Retry, StateError};

/// Start offsets by topic id and partition.
pub type StartOffsets = BTreeMap<Uuid, BTreeMap<i32, i64>>;

/// The partitions whose start offset could not be set.
pub type Failures = BTreeMap<(Uuid, i32), StateError>;

/// The start offset that makes the partition's leader apply `share.auto.offset.reset`.
const NO_START_OFFSET: i64 = -1;

/// The share state that an initialization creates.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Initialization {
    pub state_epoch: i32,
    pub offsets: StartOffsets,
}

impl Initialization {
    /// Extends each failure to the other partitions of its topic. Those are not recorded as initialized
    /// either, so the next heartbeat may replace their start offsets.
    pub(super) fn failures_by_topic(&self, mut failures: Failures) -> Failures {
        for (id, offsets) in &self.offsets {
            let Some(error) = offsets.keys().find_map(|index| failures.get(&(*id, *index))).cloned() else {
                continue;
            };
            for index in offsets.keys() {
                failures.entry((*id, *index)).or_insert_with(|| error.clone());
            }
        }
        failures
    }
}

impl ShareGroup {
    /// Whether a subscribed partition needs an initialization.
    pub(super) fn lacks_state(&self, context: &Context<'_>) -> bool {
        !self.missing(context).is_empty()
    }

    /// Whether an initialization has begun and has not succeeded yet.
    pub(crate) fn is_initializing(&self) -> bool {
        self.state_partitions
            .as_ref()
            .is_some_and(|state_partitions| !state_partitions.initializing.is_empty())
    }

    /// The partitions that need an initialization, with their start offsets. A partition that is added to a
    /// subscribed topic starts at 0, so that the group gets all of its records.
    fn missing(&self, context: &Context<'_>) -> StartOffsets {
        let none = StatePartitions::default();
        let state_partitions = self.state_partitions.as_ref().unwrap_or(&none);
        let topics = self.subscribed.iter().filter_map(|name| context.topics.get(name));
        let missing = topics.map(|topic| {
            let start =
                if state_partitions.initialized.contains_key(&topic.id) { 0 } else { NO_START_OFFSET };
            (
                topic.id,
                state_partitions
                    .missing(topic, context.clock.now)
                    .into_iter()
                    .map(|index| (index, start))
                    .collect(),
            )
        });
        missing.filter(|(_, offsets): &(Uuid, BTreeMap<i32, i64>)| !offsets.is_empty()).collect()
    }

    /// Begins to initialize the subscribed partitions that need it, as far as they fit into the state
    /// partition metadata record.
    pub(super) fn begin_initialization(&mut self, context: &Context<'_>, out: &mut Output) -> Initialization {
        let (mut offsets, mut room) = (self.missing(context), self.state_partitions_room(context));
        let wanted = offsets.len();
        offsets.retain(|id, offsets| {
            let left = room.checked_sub(growth(*id, offsets, context));
            room = left.unwrap_or(room);
            left.is_some()
        });
        let was_full = std::mem::replace(&mut self.is_state_partitions_full, offsets.len() < wanted);
        if self.is_state_partitions_full && !was_full {
            out.notice(format!("{} subscribed topics are not assigned. {FULL}", wanted - offsets.len()));
        }
        self.begin(offsets, context, out)
    }

    /// Begins to reset partitions of an empty group.
    pub(super) fn begin_alteration(
        &mut self,
        offsets: StartOffsets,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<Initialization, Refusal> {
        self.check_empty()?;
        let growth: usize = offsets.iter().map(|(id, offsets)| growth(*id, offsets, context)).sum();
        if growth > self.state_partitions_room(context) {
            return Err(GroupError::InvalidRequest.with(FULL.to_owned()));
        }
        Ok(self.begin(offsets, context, out))
    }

    fn state_partitions_room(&self, context: &Context<'_>) -> usize {
        let used = self.state_partitions.as_ref().map_or(0, StatePartitions::record_bytes);
        context.settings.value_bytes_max.saturating_sub(used).min(context.room)
    }

    fn begin(&mut self, offsets: StartOffsets, context: &Context<'_>, out: &mut Output) -> Initialization {
        let is_repeated = |state_partitions: &StatePartitions| {
            offsets.keys().any(|id| state_partitions.initializing.contains_key(id))
        };
        if self.state_partitions.as_ref().is_some_and(is_repeated)
            && !Canary::InitializationKeepsEpoch.is_active()
        {
            self.raise_epoch(context, out);
        }
        let until = context.clock.now.after(context.settings.initialize_retry_interval);
        let begin = |state_partitions: &mut StatePartitions| {
            for (id, offsets) in &offsets {
                let name = context.topics.by_id(*id).map_or("", |(name, _)| name);
                state_partitions.begin_initialization(
                    *id,
                    name,
                    &Vec::from_iter(offsets.keys().copied()),
                    until,
                );
            }
        };
        if !offsets.is_empty() {
            self.update_state_partitions(context, out, begin);
        }
        Initialization { state_epoch: self.epoch, offsets }
    }

    /// Makes the topics without a failure assignable. The others are initialized again after the next heartbeat.
    pub(super) fn complete_initialization(
        &mut self,
        begun: &Initialization,
        failures: &Failures,
        context: &Context<'_>,
        out: &mut Output,
    ) {
        self.update_state_partitions(context, out, |state_partitions| {
            for (id, offsets) in &begun.offsets {
                if offsets.keys().any(|index| failures.contains_key(&(*id, *index))) {
                    state_partitions.in_flight.remove(id);
                } else {
                    state_partitions.complete_initialization(*id, &Vec::from_iter(offsets.keys().copied()));
                }
            }
        });
    }

    /// Changes the state partition metadata, and stores it if its record has changed.
    pub(super) fn update_state_partitions(
        &mut self,
        context: &Context<'_>,
        out: &mut Output,
        update: impl FnOnce(&mut StatePartitions),
    ) {
        let state_partitions = self.state_partitions.get_or_insert_default();
        let before = state_partitions.clone();
        update(state_partitions);
        if *state_partitions != (StatePartitions { in_flight: state_partitions.in_flight.clone(), ..before })
        {
            Writer::new(context.name, out).state_partitions(state_partitions);
            self.changed();
        }
    }
}

const FULL: &str = "The share group has more partitions than max.message.bytes of the offsets topic or \
                    coordinator.memory.bytes allows. Delete the offsets of topics that it no longer reads.";

fn growth(id: Uuid, offsets: &BTreeMap<i32, i64>, context: &Context<'_>) -> usize {
    entry_bytes(context.topics.by_id(id).map_or("", |(name, _)| name), offsets.len())
}

/// Rate-limits the log lines about initializations that fail. Each heartbeat retries them.
static FAILURES: LogLimiter = LogLimiter::new();

/// Initializes the subscribed partitions, until none is left or an attempt fails.
pub(super) async fn initialize_subscribed(group: Locked) {
    loop {
        let begun =
            group.step(false, |group, context, out| Ok(group.begin_initialization(context, out))).await;
        let Some(begun) = begun.ok().filter(|begun| !begun.offsets.is_empty()) else { return };
        let Ok(failures) = initialize(&group, &begun, Retry::AfterResponse).await else { return };
        let Some(error) = failures.values().next() else { continue };
        if let Some(suppressed) = FAILURES.due(error.to_string(), group.now()) {
            let name = group.name.as_str();
            tracing::warn!(
                suppressed,
                "Unable to initialize share group state for {:?}: {error} Retrying after the next heartbeat.",
                format!("{name:.LOGGED_BYTES_MAX$}")
            );
        }
        return;
    }
}

/// Sets the start offsets of existing partitions, and discards their delivery state. The group is created if it does not exist.
///
/// # Errors
/// If the group has members, or is not a share group.
pub async fn alter_offsets(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    offsets: StartOffsets,
) -> Result<Failures, Refusal> {
    let alter = async move |group: Locked| {
        let begun =
            group.step(true, |group, context, out| group.begin_alteration(offsets, context, out)).await?;
        // No heartbeat would retry an offset reset, so retry it here, even across a failover of the share coordinator.
        if begun.offsets.is_empty() {
            Ok(Failures::new())
        } else {
            initialize(&group, &begun, Retry::Always).await
        }
    };
    with_lock(groups, group, alter).await
}

async fn initialize(group: &Locked, begun: &Initialization, retry: Retry) -> Result<Failures, Refusal> {
    let state_epoch = begun.state_epoch;
    let all = || {
        begun
            .offsets
            .iter()
            .flat_map(|(id, offsets)| offsets.iter().map(|(index, start)| ((*id, *index), *start)))
    };
    let operation =
        |(partition, start_offset)| (partition, Operation::Initialize { state_epoch, start_offset });
    let results = group.call(all().map(operation), retry).await;
    let failures = all().zip(results).filter_map(|((partition, _), result)| Some((partition, result.err()?)));
    let failures = begun.failures_by_topic(failures.collect());
    let completed = group.step(false, |group, context, out| {
        group.complete_initialization(begun, &failures, context, out);
        Ok(())
    });
    completed.await?;
    Ok(failures)
}
