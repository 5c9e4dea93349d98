//! Tests of the rules of the share coordinator.

use kafka_protocol::error::ResponseError::{
    self, FencedLeaderEpoch, FencedStateEpoch, InvalidRequest, UnknownTopicOrPartition,
};
use uuid::Uuid;

use super::batch::{StateBatch, combine};
use super::error::StateError;
use super::key::ShareKey;
use super::operation::{Operation, Outcome, StateUpdate, Summary};
use super::record::StateRecord;
use super::retention::{Kind, Retention};
use super::state::{Context, States};
use crate::bounds::share::STATE_BATCHES_MAX;

const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

pub(super) fn batch(
    first_offset: i64,
    last_offset: i64,
    delivery_state: i8,
    delivery_count: i16,
) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

/// An update in state epoch 2 and leader epoch 0.
pub(super) fn update(start_offset: i64, batches: &[StateBatch]) -> StateUpdate {
    StateUpdate {
        state_epoch: 2,
        leader_epoch: 0,
        start_offset,
        delivery_complete_count: 0,
        batches: batches.to_vec(),
    }
}

pub(super) fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic: Uuid::from_u128(7), partition }
}

/// The share partition `key(0)`, and the records written for it.
struct Fixture {
    states: States,
    context: Context,
    records: Vec<StateRecord>,
}

impl Fixture {
    fn empty() -> Fixture {
        let context = Context { now_ms: 1000, updates_per_snapshot: 500, partition_exists: true };
        Fixture { states: States::default(), context, records: Vec::new() }
    }

    fn initialized() -> Fixture {
        let mut fixture = Fixture::empty();
        fixture.run(Operation::Initialize { state_epoch: 2, start_offset: -1 }).expect("initialized");
        fixture
    }

    fn run(&mut self, operation: Operation) -> Result<Outcome, StateError> {
        let (outcome, record) = self.states.decide(&key(0), &operation, self.context)?;
        if let Some(record) = record {
            self.records.push(record.clone());
            self.states.apply(&key(0), record);
        }
        Ok(outcome)
    }

    fn error(&mut self, operation: Operation) -> Option<ResponseError> {
        self.run(operation).err().map(|error| error.error)
    }

    fn write(&mut self, update: StateUpdate) {
        self.run(Operation::Write(update)).expect("written");
    }

    fn summary(&mut self) -> Summary {
        self.run(Operation::ReadSummary).expect("a summary").summary
    }

    fn kinds(&self) -> Vec<Kind> {
        self.records.iter().map(Kind::from).collect()
    }
}

#[test]
fn the_higher_delivery_count_wins_and_then_the_higher_state() {
    let stored = [batch(0, 9, AVAILABLE, 2)];
    let added = [batch(0, 1, ACKNOWLEDGED, 1), batch(4, 5, ACKNOWLEDGED, 2), batch(8, 12, AVAILABLE, 3)];
    let expected = [batch(0, 3, AVAILABLE, 2), added[1], batch(6, 7, AVAILABLE, 2), added[2]];
    assert_eq!(combine(&stored, &added, 0), expected);
    assert_eq!(combine(&added, &stored, 0), expected);
}

#[test]
fn equal_neighbors_merge_and_gaps_stay() {
    let added = [batch(7, 8, ARCHIVED, 1), batch(3, 5, ARCHIVED, 1), batch(0, 3, ARCHIVED, 1)];
    assert_eq!(combine(&[], &added, -1), [batch(0, 5, ARCHIVED, 1), added[0]]);
}

#[test]
fn the_start_offset_truncates_ranges() {
    let stored = [batch(0, 3, ARCHIVED, 1), batch(4, 9, AVAILABLE, 1)];
    assert_eq!(combine(&stored, &[], 6), [batch(6, 9, AVAILABLE, 1)]);
}

#[test]
fn an_uninitialized_partition_has_a_summary_but_cannot_be_read_or_written() {
    let mut fixture = Fixture::empty();
    let refusal = fixture.run(Operation::Read { leader_epoch: 0 }).expect_err("no state");
    assert_eq!(refusal, StateError::invalid("Read operation on uninitialized share partition not allowed."));
    assert_eq!(fixture.error(Operation::Write(update(0, &[]))), Some(InvalidRequest));
    assert_eq!(fixture.summary(), Summary::ABSENT);
    assert_eq!(fixture.error(Operation::Delete), None);
    assert_eq!(fixture.records, []);
}

#[test]
fn negative_epochs_and_reversed_ranges_are_invalid() {
    let mut fixture = Fixture::initialized();
    let operations = [
        Operation::Initialize { state_epoch: -1, start_offset: 0 },
        Operation::Read { leader_epoch: -1 },
        Operation::Write(StateUpdate { leader_epoch: -1, ..update(0, &[]) }),
        Operation::Write(StateUpdate { state_epoch: -1, ..update(0, &[]) }),
        Operation::Write(update(0, &[batch(5, 4, AVAILABLE, 1)])),
        Operation::Write(update(0, &[batch(5, i64::MAX, AVAILABLE, 1)])),
    ];
    for operation in operations {
        assert_eq!(fixture.error(operation.clone()), Some(InvalidRequest), "{operation:?}");
    }
}

#[test]
fn a_read_fences_earlier_leaders_and_stores_only_a_new_epoch() {
    let mut fixture = Fixture::initialized();
    assert_eq!(
        [3, 3, 2].map(|leader_epoch| fixture.error(Operation::Read { leader_epoch })),
        [None, None, Some(FencedLeaderEpoch)]
    );
    assert_eq!(fixture.error(Operation::Write(update(0, &[]))), Some(FencedLeaderEpoch));
    assert_eq!(fixture.kinds(), [Kind::Snapshot, Kind::Update]);
}

#[test]
fn a_write_does_not_raise_the_epochs() {
    let mut fixture = Fixture::initialized();
    fixture.write(StateUpdate { leader_epoch: 9, state_epoch: 9, ..update(1, &[]) });
    assert_eq!(
        fixture.summary(),
        Summary { state_epoch: 2, leader_epoch: 0, start_offset: 1, delivery_complete_count: 0 }
    );
}

#[test]
fn a_reset_discards_the_ranges_and_fences_both_old_epochs() {
    let mut fixture = Fixture::initialized();
    fixture.run(Operation::Read { leader_epoch: 1 }).expect("read");
    fixture.write(StateUpdate { leader_epoch: 1, ..update(50, &[batch(60, 61, ACKNOWLEDGED, 1)]) });
    fixture.run(Operation::Initialize { state_epoch: 4, start_offset: 10 }).expect("reset");

    let late = StateUpdate { leader_epoch: 1, ..update(70, &[]) };
    assert_eq!(fixture.error(Operation::Write(late)), Some(FencedStateEpoch));
    assert_eq!(fixture.error(Operation::Read { leader_epoch: 0 }), Some(FencedLeaderEpoch));
    assert_eq!(
        fixture.error(Operation::Initialize { state_epoch: 3, start_offset: 0 }),
        Some(FencedStateEpoch)
    );
    let read = fixture.run(Operation::Read { leader_epoch: 1 }).expect("read");
    assert_eq!((read.summary.start_offset, read.summary.state_epoch, read.batches), (10, 4, Vec::new()));
}

#[test]
fn a_late_write_moves_neither_the_start_offset_nor_the_count_back() {
    let mut fixture = Fixture::initialized();
    assert!(!fixture.summary().has_lag());
    let lags =
        [(10, 3), (5, 9), (10, 1), (10, 4), (20, 0), (-1, 7)].map(|(start, delivery_complete_count)| {
            fixture.write(StateUpdate { delivery_complete_count, ..update(start, &[]) });
            fixture.summary().lag(100)
        });
    assert_eq!(lags, [87, 87, 87, 86, 80, 80]);
}

#[test]
fn a_late_write_with_a_higher_delivery_count_does_not_undo_an_acceptance() {
    let (late, accepted) = (batch(0, 9, AVAILABLE, 2), batch(0, 4, ACKNOWLEDGED, 1));
    for writes in [[late, accepted], [accepted, late]] {
        let mut fixture = Fixture::initialized();
        writes.iter().for_each(|one| fixture.write(update(0, &[*one])));
        let read = fixture.run(Operation::Read { leader_epoch: 0 }).expect("read");
        assert_eq!(read.batches, [accepted, batch(5, 9, AVAILABLE, 2)]);
        assert_eq!(
            fixture.kinds(),
            [Kind::Snapshot, Kind::Update, Kind::Snapshot],
            "Kafka would replay an update differently"
        );
    }
}

#[test]
fn a_snapshot_follows_the_configured_number_of_updates() {
    let mut fixture = Fixture::initialized();
    fixture.context.updates_per_snapshot = 2;
    (0..4).for_each(|offset| fixture.write(update(0, &[batch(offset, offset, ACKNOWLEDGED, 1)])));
    assert_eq!(fixture.kinds(), [Kind::Snapshot, Kind::Update, Kind::Update, Kind::Snapshot, Kind::Update]);
    let StateRecord::Snapshot(snapshot) = &fixture.records[3] else { panic!("a snapshot") };
    assert_eq!((snapshot.snapshot_epoch, &snapshot.batches[..]), (1, &[batch(0, 2, ACKNOWLEDGED, 1)][..]));
}

#[test]
fn an_idle_partition_gets_one_new_snapshot_and_then_none() {
    let mut fixture = Fixture::initialized();
    assert!(fixture.states.needs_idle_snapshots());
    assert_eq!(fixture.states.idle_snapshot(&key(0), 1299, 300), None);
    let snapshot = fixture.states.idle_snapshot(&key(0), 1300, 300).expect("it is old enough");
    fixture.states.apply(&key(0), snapshot);
    assert!(!fixture.states.needs_idle_snapshots());
}

#[test]
fn fencing_takes_precedence_over_a_missing_partition() {
    let mut fixture = Fixture::initialized();
    fixture.context.partition_exists = false;
    assert_eq!(
        fixture.error(Operation::Initialize { state_epoch: 1, start_offset: 0 }),
        Some(FencedStateEpoch)
    );
    for operation in [Operation::Write(update(0, &[])), Operation::Delete, Operation::ReadSummary] {
        assert_eq!(fixture.error(operation), Some(UnknownTopicOrPartition));
    }
}

#[test]
fn a_deletion_clears_the_epochs_and_frees_the_memory() {
    let mut fixture = Fixture::initialized();
    fixture.write(update(0, &[batch(1, 2, ARCHIVED, 1)]));
    fixture.run(Operation::Delete).expect("deleted");
    assert_eq!(fixture.states.bytes(), 0);
    assert_eq!(fixture.error(Operation::Initialize { state_epoch: 1, start_offset: 0 }), None);
}

#[test]
fn the_ranges_of_a_partition_are_bounded() {
    let mut fixture = Fixture::initialized();
    let ranges: Vec<_> =
        (0..).step_by(2).map(|at| batch(at, at, ARCHIVED, 1)).take(STATE_BATCHES_MAX + 1).collect();
    let (last, allowed) = ranges.split_last().expect("some");
    fixture.write(update(0, allowed));
    assert_eq!(fixture.error(Operation::Write(update(0, &[*last]))), Some(InvalidRequest));
    fixture.write(update(1, &[*last]));
}

#[test]
fn the_log_is_needed_from_the_oldest_current_snapshot() {
    let mut retention = Retention::default();
    let records = [
        (0, Kind::Snapshot),
        (1, Kind::Snapshot),
        (0, Kind::Update),
        (0, Kind::Snapshot),
        (1, Kind::Tombstone),
        (0, Kind::Tombstone),
    ];
    let needed = (10..).zip(records).map(|(offset, (partition, kind))| {
        retention.stored(&key(partition), kind, offset);
        retention.first_needed_offset()
    });
    assert_eq!(needed.collect::<Vec<_>>(), [10, 10, 10, 11, 13, 15]);
}

#[test]
fn an_unknown_record_fails_the_load() {
    let fixture = Fixture::initialized();
    let records = fixture.records[0].encode(&key(0));
    let (key, value) = records.iter().next().expect("a record");
    let value = value.expect("a value");
    assert!(StateRecord::decode(key, Some(value)).is_ok());
    let with_prefix = |prefix: u8, bytes: &[u8]| [&[0, prefix], &bytes[2..]].concat();
    assert!(StateRecord::decode(&with_prefix(2, key), Some(value)).is_err(), "an unknown type");
    assert!(StateRecord::decode(key, Some(&with_prefix(1, value))).is_err(), "an unknown version");
    assert!(StateRecord::decode(&with_prefix(1, key), None).is_err(), "the tombstone of an update");
    assert!((0..value.len()).all(|length| StateRecord::decode(key, Some(&value[..length])).is_err()));
}

#[test]
fn a_truncation_keeps_the_state_below_the_log_end_and_recounts_the_finished_records() {
    let stored = [batch(12, 14, AVAILABLE, 2), batch(15, 19, ACKNOWLEDGED, 1)];
    let truncated = |end| {
        let mut fixture = Fixture::initialized();
        fixture.write(StateUpdate { delivery_complete_count: 5, ..update(10, &stored) });
        let record = fixture.states.truncation(&key(0), end, 2000)?;
        fixture.states.apply(&key(0), record);
        assert!(fixture.states.truncation(&key(0), end, 3000).is_none());
        let Summary { start_offset, delivery_complete_count, .. } = fixture.summary();
        Some((
            start_offset,
            delivery_complete_count,
            fixture.run(Operation::Read { leader_epoch: 0 }).unwrap().batches,
        ))
    };
    assert_eq!(truncated(20), None);
    assert_eq!(truncated(19), Some((10, 4, vec![stored[0], batch(15, 18, ACKNOWLEDGED, 1)])));
    assert_eq!(truncated(15), Some((10, 0, vec![stored[0]])));
    assert_eq!(truncated(3), Some((3, 0, Vec::new())));
    assert!(Fixture::initialized().states.truncation(&key(0), 0, 2000).is_none());
}
