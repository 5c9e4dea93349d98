//! Compares the stored state with a simple model that has one entry per offset, under random operations,
//! snapshots, pruning, and reloads that lose the records which were not stored yet.

use std::collections::BTreeMap;

use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::{Seeds, assert_coverage};

use super::batch::StateBatch;
use super::operation::{Operation, StateUpdate};
use super::record::StateRecord;
use super::retention::{Kind, Retention};
use super::state::{Context, States};
use super::tests::{batch, key};
use crate::runtime::RecordSet;

const PARTITIONS: i32 = 3;

#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Model {
    state_epoch: i32,
    start_offset: i64,
    delivery_complete_count: i32,
    /// The delivery count and the state of each offset.
    offsets: BTreeMap<i64, (i16, i8)>,
}

type Models = BTreeMap<i32, Model>;

impl Model {
    fn write(&mut self, update: &StateUpdate) {
        if update.start_offset > self.start_offset {
            (self.start_offset, self.delivery_complete_count) =
                (update.start_offset, update.delivery_complete_count);
        } else if update.start_offset == self.start_offset {
            self.delivery_complete_count = self.delivery_complete_count.max(update.delivery_complete_count);
        }
        for (offset, written) in update.batches.iter().flat_map(expand) {
            let known = self.offsets.entry(offset).or_insert(written);
            *known = std::cmp::max_by_key(written, *known, |&(count, state)| {
                (matches!(state, 2 | 4), count, state)
            });
        }
        self.offsets = self.offsets.split_off(&self.start_offset);
    }
}

fn expand(batch: &StateBatch) -> impl Iterator<Item = (i64, (i16, i8))> {
    (batch.first_offset..=batch.last_offset)
        .map(|offset| (offset, (batch.delivery_count, batch.delivery_state)))
}

struct World {
    prng: Prng,
    context: Context,
    states: States,
    retention: Retention,
    models: Models,
    /// The records from `log_start` on, each with the base offset of its batch.
    log: Vec<(i64, RecordSet)>,
    log_start: i64,
    log_end: i64,
    /// The models for the records that are in the log.
    stored_models: Models,
    /// Records that are applied in memory, but not in the log yet.
    queued: Vec<RecordSet>,
    reloads_after_pruning: usize,
}

impl World {
    fn new(seed: u64) -> World {
        let mut prng = Prng::new(seed);
        let context =
            Context { now_ms: 1, updates_per_snapshot: prng.pick(&[0, 3, 500]), partition_exists: true };
        let (states, retention, models, log, stored_models, queued) = Default::default();
        World {
            prng,
            context,
            states,
            retention,
            models,
            log,
            log_start: 0,
            log_end: 0,
            stored_models,
            queued,
            reloads_after_pruning: 0,
        }
    }

    fn number(&mut self, bound: u8) -> u8 {
        u8::try_from(self.prng.below(bound.into())).expect("below the bound")
    }

    fn step(&mut self) {
        self.context.now_ms += 1;
        let partition = i32::from(self.number(100)) % PARTITIONS;
        match self.number(100) {
            0..8 => self.initialize(partition),
            8..10 => self.delete(partition),
            10..20 => self.snapshot(partition),
            20..40 => self.store(),
            40..48 => self.prune(),
            48..54 => self.reload(),
            _ => self.write(partition),
        }
        assert_eq!(self.observe(), self.models);
    }

    fn run(&mut self, partition: i32, operation: &Operation) -> bool {
        let Ok((_, record)) = self.states.decide(&key(partition), operation, self.context) else {
            return false;
        };
        record.into_iter().for_each(|record| self.submit(partition, record));
        true
    }

    fn submit(&mut self, partition: i32, record: StateRecord) {
        self.queued.push(record.encode(&key(partition)));
        self.states.apply(&key(partition), record);
    }

    fn initialize(&mut self, partition: i32) {
        let (state_epoch, start_offset) = (self.number(4).into(), self.prng.pick(&[-1, 0, 5]));
        let is_fenced = self.models.get(&partition).is_some_and(|model| state_epoch < model.state_epoch);
        assert_eq!(self.run(partition, &Operation::Initialize { state_epoch, start_offset }), !is_fenced);
        if !is_fenced {
            let delivery_complete_count = if start_offset == -1 { -1 } else { 0 };
            self.models.insert(
                partition,
                Model { state_epoch, start_offset, delivery_complete_count, ..Model::default() },
            );
        }
    }

    fn delete(&mut self, partition: i32) {
        assert!(self.run(partition, &Operation::Delete));
        self.models.remove(&partition);
    }

    fn snapshot(&mut self, partition: i32) {
        if let Some(record) = self.states.idle_snapshot(&key(partition), self.context.now_ms, 5) {
            self.submit(partition, record);
        }
    }

    /// A random update. Its ranges overlap, are unordered, and reach below the start offset.
    fn update(&mut self, state_epoch: i32, around: i64) -> StateUpdate {
        let batches = (0..self.number(5)).map(|_| {
            let first = (around - 3).max(0) + i64::from(self.number(25));
            batch(
                first,
                first + i64::from(self.number(6)),
                self.prng.pick(&[0, 2, 3, 4]),
                self.number(4).into(),
            )
        });
        let batches = batches.collect();
        let start_offset = (around + i64::from(self.number(5)) - 2).max(-1);
        StateUpdate {
            state_epoch,
            leader_epoch: 0,
            start_offset,
            delivery_complete_count: self.number(9).into(),
            batches,
        }
    }

    /// Writes two updates, merged as they would be on their way to another broker.
    fn write(&mut self, partition: i32) {
        let around = self.models.get(&partition).map_or(0, |model| model.start_offset);
        let state_epoch = self.prng.pick(&[1, 3, 3]);
        let updates = [self.update(state_epoch, around), self.update(state_epoch, around)];
        let mut operation = Operation::Write(updates[0].clone());
        assert!(operation.absorb(&Operation::Write(updates[1].clone())));
        let is_written = self.run(partition, &operation);
        let model = self.models.get_mut(&partition).filter(|model| model.state_epoch <= state_epoch);
        assert_eq!(is_written, model.is_some());
        if let Some(model) = model {
            updates.iter().for_each(|update| model.write(update));
        }
    }

    /// Appends the queued records to the log as one batch.
    fn store(&mut self) {
        let base_offset = self.log_end;
        for records in std::mem::take(&mut self.queued) {
            let (key, record) = decode(&records);
            self.retention.stored(&key, Kind::from(&record), base_offset);
            self.log.push((base_offset, records));
            self.log_end += 1;
        }
        self.stored_models = self.models.clone();
    }

    fn prune(&mut self) {
        self.log_start = self.log_start.max(self.retention.first_needed_offset());
        self.log.retain(|(base_offset, _)| *base_offset >= self.log_start);
    }

    fn reload(&mut self) {
        (self.states, self.retention, self.queued) = Default::default();
        for (base_offset, records) in &self.log {
            let (key, record) = decode(records);
            self.retention.stored(&key, Kind::from(&record), *base_offset);
            self.states.apply(&key, record);
        }
        self.models = self.stored_models.clone();
        self.reloads_after_pruning += usize::from(self.log_start > 0);
    }

    fn observe(&self) -> Models {
        let ask = |partition, operation| {
            Some(self.states.decide(&key(partition), &operation, self.context).ok()?.0)
        };
        let model = |partition| {
            let batches = ask(partition, Operation::Read { leader_epoch: 0 })?.batches;
            assert!(batches.windows(2).all(|pair| is_separate(pair[0], pair[1])), "{batches:?}");
            let summary = ask(partition, Operation::ReadSummary)?.summary;
            let model = Model {
                state_epoch: summary.state_epoch,
                start_offset: summary.start_offset,
                delivery_complete_count: summary.delivery_complete_count,
                offsets: batches.iter().flat_map(expand).collect(),
            };
            Some((partition, model))
        };
        (0..PARTITIONS).filter_map(model).collect()
    }
}

/// Whether the two ranges are in ascending order and cannot be merged.
fn is_separate(one: StateBatch, next: StateBatch) -> bool {
    let differs = (one.delivery_count, one.delivery_state) != (next.delivery_count, next.delivery_state);
    one.last_offset + i64::from(!differs) < next.first_offset
}

fn decode(records: &RecordSet) -> (super::ShareKey, StateRecord) {
    let (key, value) = records.iter().next().expect("one record");
    StateRecord::decode(key, value).expect("a valid record")
}

#[test]
fn the_state_matches_a_model_of_each_offset() {
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "share_state::simulation",
        variable: "SHARE_STATE_SEED",
        count: 50,
    };
    let reloads = seeds.run(|seed| {
        let mut world = World::new(seed);
        (0..250).for_each(|_| world.step());
        world.reloads_after_pruning
    });
    assert_coverage("reloads of a pruned log", 4.0, reloads.into_iter());
}
