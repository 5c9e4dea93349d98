//! The share partitions of one partition of the state topic. Pure: it does no I/O and reads no clock.
//!
//! [`States::decide`] turns an operation into at most one record and changes nothing. [`States::apply`] is the only function that
//! changes the state, for new and replayed records alike.

use std::collections::HashMap;
use std::ops::Range;

use kafka_protocol::error::ResponseError;
use uuid::Uuid;

use super::batch::{Precedence, StateBatch, combine, combine_by};
use super::error::StateError;
use super::key::ShareKey;
use super::operation::{Operation, Outcome, StateUpdate, Summary, UNSET};
use super::record::{Snapshot, StateRecord, Update};
use crate::bounds::share::STATE_BATCHES_MAX;

/// The inputs of a decision besides the state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context {
    pub now_ms: i64,
    pub updates_per_snapshot: u32,
    /// Whether the metadata has the topic and the partition.
    pub partition_exists: bool,
}

/// The state of all share partitions in one partition of the state topic.
#[derive(Default)]
pub(super) struct States {
    by_key: HashMap<ShareKey, State>,
    bytes: usize,
}

struct State {
    /// The last snapshot with all later updates applied.
    current: Snapshot,
    /// The highest leader epoch so far. It survives an initialization, which resets the one in `current`.
    leader_epoch_max: i32,
    updates_since_snapshot: u32,
}

/// The memory of a share partition without ranges.
pub(super) fn empty_state_bytes(key: &ShareKey) -> usize {
    384 + 2 * key.group.len()
}

impl States {
    /// The response to an operation, and the record that has to be stored before it is sent.
    pub(super) fn decide(
        &self,
        key: &ShareKey,
        operation: &Operation,
        context: Context,
    ) -> Result<(Outcome, Option<StateRecord>), StateError> {
        operation.validate(key.partition)?;
        let state = self.by_key.get(key);
        let uninitialized = |name| {
            StateError::invalid(format!("{name} operation on uninitialized share partition not allowed."))
        };
        let decision = match operation {
            Operation::Initialize { state_epoch, start_offset } => {
                (Outcome::default(), Some(initialize(state, *state_epoch, *start_offset, context.now_ms)?))
            }
            Operation::Read { leader_epoch } => {
                state.ok_or_else(|| uninitialized("Read"))?.read(*leader_epoch, context)?
            }
            Operation::Write(update) => (
                Outcome::default(),
                Some(state.ok_or_else(|| uninitialized("Write"))?.write(update, context)?),
            ),
            Operation::Delete => (Outcome::default(), state.map(|_| StateRecord::Tombstone)),
            Operation::ReadSummary => (
                Outcome { summary: state.map_or(Summary::ABSENT, State::summary), batches: Vec::new() },
                None,
            ),
        };
        if context.partition_exists {
            Ok(decision)
        } else {
            Err(ResponseError::UnknownTopicOrPartition.into())
        }
    }

    pub(super) fn apply(&mut self, key: &ShareKey, record: StateRecord) {
        if !self.by_key.contains_key(key) {
            // The first record may be an update if its snapshot has been pruned. A later snapshot or
            // tombstone then replaces it.
            let state =
                State { current: Snapshot::default(), leader_epoch_max: 0, updates_since_snapshot: 0 };
            self.bytes += state.bytes(key);
            self.by_key.insert(key.detached(), state);
        }
        let Some(state) = self.by_key.get_mut(key) else { return };
        self.bytes -= state.bytes(key);
        match record {
            StateRecord::Snapshot(snapshot) => (state.current, state.updates_since_snapshot) = (snapshot, 0),
            StateRecord::Update(update) => state.apply_update(&update),
            StateRecord::Tombstone => return drop(self.by_key.remove(key)),
        }
        state.leader_epoch_max = state.leader_epoch_max.max(state.current.leader_epoch);
        self.bytes += state.bytes(key);
    }

    /// Whether new snapshots would let the log start advance. They would not if nothing was written since the
    /// last idle snapshots.
    pub(super) fn needs_idle_snapshots(&self) -> bool {
        self.by_key.values().any(|state| state.current.created_ms == state.current.written_ms)
    }

    /// A new snapshot of a share partition whose last one is at least `interval_ms` old.
    pub(super) fn idle_snapshot(&self, key: &ShareKey, now_ms: i64, interval_ms: i64) -> Option<StateRecord> {
        let current = &self.by_key.get(key)?.current;
        let snapshot_epoch = current.snapshot_epoch.wrapping_add(1);
        (now_ms.saturating_sub(current.written_ms) >= interval_ms).then(|| {
            StateRecord::Snapshot(Snapshot { snapshot_epoch, written_ms: now_ms, ..current.clone() })
        })
    }

    /// The offsets from the start offset to the end of the last stored range.
    pub(super) fn extent(&self, key: &ShareKey) -> Option<Range<i64>> {
        let Snapshot { start_offset, batches, .. } = &self.by_key.get(key)?.current;
        let ends = batches.iter().map(|batch| batch.last_offset.saturating_add(1));
        Some(*start_offset..ends.fold(*start_offset, i64::max))
    }

    /// A snapshot without the state from offset `end` on, if there is any such state.
    pub(super) fn truncation(&self, key: &ShareKey, end: i64, now_ms: i64) -> Option<StateRecord> {
        let current = &self.by_key.get(key)?.current;
        if self.extent(key)?.end <= end {
            return None;
        }
        let kept = current.batches.iter().filter(|batch| batch.first_offset < end);
        let batches: Vec<_> =
            kept.map(|batch| StateBatch { last_offset: batch.last_offset.min(end - 1), ..*batch }).collect();
        let finished = batches.iter().filter(|batch| batch.is_finished());
        let count: i64 =
            finished.map(|batch| (batch.last_offset + 1).max(0) - batch.first_offset.max(0)).sum();
        let delivery_complete_count = i32::try_from(count).unwrap_or(i32::MAX);
        let start_offset = current.start_offset.min(end);
        Some(next_snapshot(Snapshot { start_offset, delivery_complete_count, batches, ..*current }, now_ms))
    }

    pub(super) fn contains(&self, key: &ShareKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// The keys of all share partitions, in a fixed order so that simulations are deterministic.
    pub(super) fn keys(&self) -> Vec<ShareKey> {
        let mut keys: Vec<ShareKey> = self.by_key.keys().cloned().collect();
        keys.sort_unstable();
        keys
    }

    /// The topic of each share partition.
    pub(super) fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.by_key.keys().map(|key| key.topic)
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// An estimate of the memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

fn initialize(
    previous: Option<&State>,
    state_epoch: i32,
    start_offset: i64,
    now_ms: i64,
) -> Result<StateRecord, StateError> {
    previous.map_or(Ok(()), |previous| previous.check_state_epoch(state_epoch))?;
    Ok(StateRecord::Snapshot(Snapshot {
        snapshot_epoch: previous.map_or(0, |previous| previous.current.snapshot_epoch.wrapping_add(1)),
        state_epoch,
        leader_epoch: 0,
        start_offset,
        delivery_complete_count: if start_offset == -1 { UNSET } else { 0 },
        created_ms: now_ms,
        written_ms: now_ms,
        batches: Vec::new(),
    }))
}

fn next_snapshot(state: Snapshot, now_ms: i64) -> StateRecord {
    let snapshot_epoch = state.snapshot_epoch.wrapping_add(1);
    StateRecord::Snapshot(Snapshot { snapshot_epoch, created_ms: now_ms, written_ms: now_ms, ..state })
}

impl State {
    fn read(
        &self,
        leader_epoch: i32,
        context: Context,
    ) -> Result<(Outcome, Option<StateRecord>), StateError> {
        self.check_leader_epoch(leader_epoch)?;
        let fence = (leader_epoch > self.leader_epoch_max)
            .then(|| self.record(Update { leader_epoch, ..self.empty_update() }, context));
        let summary = Summary { leader_epoch: 0, delivery_complete_count: 0, ..self.summary() };
        Ok((Outcome { summary, batches: self.current.batches.clone() }, fence))
    }

    /// The record for a write. It raises no epoch: only a read raises the leader epoch, and only an
    /// initialization the state epoch.
    fn write(&self, update: &StateUpdate, context: Context) -> Result<StateRecord, StateError> {
        self.check_leader_epoch(update.leader_epoch)?;
        self.check_state_epoch(update.state_epoch)?;
        let stored = (self.current.start_offset, self.current.delivery_complete_count);
        let (start_offset, delivery_complete_count) = update.progress().max(stored);
        let batches = combine_by(Precedence::Finished, &[], &update.batches, start_offset);
        let combined = combine_by(Precedence::Finished, &self.current.batches, &batches, start_offset);
        if combined.len() > STATE_BATCHES_MAX {
            return Err(StateError::invalid(format!(
                "A share partition cannot have more than {STATE_BATCHES_MAX} state batches."
            )));
        }
        let update = Update { start_offset, delivery_complete_count, batches, ..self.empty_update() };
        let replayed = self.updated(&update);
        if replayed.batches == combined {
            return Ok(self.record(update, context));
        }
        // Under Kafka's rules the update would make a finished record unfinished again. Write a snapshot
        // instead, which Kafka and this broker interpret alike.
        Ok(next_snapshot(Snapshot { batches: combined, ..replayed }, context.now_ms))
    }

    fn check_leader_epoch(&self, epoch: i32) -> Result<(), StateError> {
        if epoch < self.leader_epoch_max { Err(ResponseError::FencedLeaderEpoch.into()) } else { Ok(()) }
    }

    fn check_state_epoch(&self, epoch: i32) -> Result<(), StateError> {
        if epoch < self.current.state_epoch { Err(ResponseError::FencedStateEpoch.into()) } else { Ok(()) }
    }

    /// An update that changes nothing.
    fn empty_update(&self) -> Update {
        let Snapshot { snapshot_epoch, leader_epoch, start_offset, delivery_complete_count, .. } =
            self.current;
        Update { snapshot_epoch, leader_epoch, start_offset, delivery_complete_count, batches: Vec::new() }
    }

    /// The record to write: the update itself or, after enough updates, a snapshot that includes it.
    fn record(&self, update: Update, context: Context) -> StateRecord {
        if self.updates_since_snapshot < context.updates_per_snapshot {
            return StateRecord::Update(update);
        }
        next_snapshot(self.updated(&update), context.now_ms)
    }

    fn apply_update(&mut self, update: &Update) {
        self.current = self.updated(update);
        self.updates_since_snapshot = self.updates_since_snapshot.saturating_add(1);
    }

    /// The state with `update` applied. In the records of older Kafka versions, -1 stands for an unchanged
    /// start offset or leader epoch.
    fn updated(&self, update: &Update) -> Snapshot {
        let current = &self.current;
        let start_offset = if update.start_offset == -1 { current.start_offset } else { update.start_offset };
        Snapshot {
            start_offset,
            leader_epoch: if update.leader_epoch == -1 { current.leader_epoch } else { update.leader_epoch },
            delivery_complete_count: update.delivery_complete_count,
            batches: combine(&current.batches, &update.batches, start_offset),
            ..*current
        }
    }

    fn summary(&self) -> Summary {
        let Snapshot { state_epoch, leader_epoch, start_offset, delivery_complete_count, .. } = self.current;
        Summary { state_epoch, leader_epoch, start_offset, delivery_complete_count }
    }

    fn bytes(&self, key: &ShareKey) -> usize {
        empty_state_bytes(key) + size_of_val(&self.current.batches[..])
    }
}
