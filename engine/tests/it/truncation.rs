//! After a truncation, producer and transaction state is that of the batches that are left: in memory, and after a restart.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine::error::{AppendError, Rejection};
use thalweg_engine::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::{CrashPoint, Prng, SimOptions, SimWorld};
use thalweg_engine::log::{Log, LogOptions, TransactionMarker};
use thalweg_engine::runtime::EngineOptions;
use thalweg_protocol::batch::{BatchBuilder, stamp};

use crate::faults::{append, create, partition};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

const NOW_MS: i64 = 1_700_000_000_000;

/// A batch with one record. Producers have the epoch 0 unless another one is given.
#[derive(Clone, Copy, Debug)]
enum Batch {
    Plain,
    Idempotent { id: i64, epoch: i16, sequence: i32 },
    Transactional { id: i64, sequence: i32 },
    Marker { id: i64, epoch: i16, commits: bool },
}

fn idempotent(id: i64, sequence: i32) -> Batch {
    Batch::Idempotent { id, epoch: 0, sequence }
}

fn transactional(id: i64, sequence: i32) -> Batch {
    Batch::Transactional { id, sequence }
}

fn marker(id: i64, commits: bool) -> Batch {
    Batch::Marker { id, epoch: 0, commits }
}

impl Batch {
    fn bytes(self) -> Vec<u8> {
        let builder = match self {
            Batch::Plain => BatchBuilder::new(),
            Batch::Idempotent { id, epoch, sequence } => BatchBuilder::new().producer(id, epoch, sequence),
            Batch::Transactional { id, sequence } => {
                BatchBuilder::new().producer(id, 0, sequence).transactional()
            }
            Batch::Marker { id, epoch, commits } => {
                return TransactionMarker { producer_id: id, epoch, coordinator_epoch: 0, commits }
                    .batch(NOW_MS);
            }
        };
        builder.record(NOW_MS, None, Some(&[7; 100])).build()
    }
}

/// A follower's log with about six batches in a segment.
struct Follower {
    world: SimWorld,
    server: Server,
    id: PartitionId,
}

impl Follower {
    fn start(world: SimWorld) -> Follower {
        let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
        let id = partition(1);
        if server.log(id).is_none() {
            create(&server, 1);
        }
        server.set_options(id, LogOptions { retention_ms: None, segment_bytes: 1_000, ..small_options() });
        Follower { world, server, id }
    }

    fn with(batches: &[Batch]) -> Follower {
        let follower = Follower::start(SimWorld::new(SimOptions::new(1)));
        follower.copy(batches);
        follower
    }

    fn restart(self) -> Follower {
        let world = self.world.power_loss();
        drop(self);
        Follower::start(world)
    }

    fn log(&self) -> Rc<Log> {
        self.server.log(self.id).unwrap()
    }

    fn copy(&self, batches: &[Batch]) {
        let log = self.log();
        let stamped = batches.iter().zip(log.end()..).flat_map(|(batch, offset)| {
            let mut bytes = batch.bytes();
            stamp(&mut bytes, offset, 1);
            bytes
        });
        let response = stamped.collect();
        self.server.run(self.id, async move { log.append_copies(response).await }).unwrap().unwrap();
    }

    fn truncate(&self, end: i64) {
        let log = self.log();
        assert_eq!(self.server.run(self.id, async move { log.cut(end).await }).unwrap().unwrap(), end);
    }

    /// As the next leader. Returns the batch's offset.
    fn produce(&self, batch: Batch) -> Result<i64, Rejection> {
        self.log().begin_epoch(2, true);
        match append(&self.server, self.id, batch.bytes().into()) {
            Ok(appended) => Ok(appended.base_offset),
            Err(AppendError::Rejected(rejection)) => Err(rejection),
            Err(error) => panic!("{error}"),
        }
    }

    /// Raises the high watermark to the log end offset.
    fn state(&self) -> State {
        let log = self.log();
        log.tell_high_watermark(log.end());
        let producers = log.active_producers();
        let last_batches = producers.iter().filter_map(|entry| {
            entry.batches.back().map(|last| (entry.producer_id, (last.last_sequence, last.last_offset)))
        });
        let aborted = log.aborted_in(0..i64::MAX).into_iter();
        State {
            last_batches: last_batches.collect(),
            open: (0..PRODUCERS).filter_map(|id| Some((id, log.transaction_of(id)?))).collect(),
            aborted: aborted.map(|one| (one.producer_id, one.first_offset, one.last_offset)).collect(),
            last_stable: log.last_stable(),
        }
    }
}

/// Ids are below this. In a random history the even ones are transactional.
const PRODUCERS: i64 = 6;

#[derive(Debug, Default, PartialEq)]
struct State {
    /// Sequence and offset, by producer.
    last_batches: BTreeMap<i64, (i32, i64)>,
    /// The first offset, by producer.
    open: BTreeMap<i64, i64>,
    /// Producer, first offset, and the marker's offset.
    aborted: Vec<(i64, i64, i64)>,
    last_stable: i64,
}

impl State {
    /// Of a log that never had other batches.
    fn of(batches: &[Batch]) -> State {
        let mut state = State::default();
        for (batch, offset) in batches.iter().zip(0..) {
            match *batch {
                Batch::Plain => (),
                Batch::Idempotent { id, sequence, .. } => {
                    state.last_batches.insert(id, (sequence, offset));
                }
                Batch::Transactional { id, sequence } => {
                    state.last_batches.insert(id, (sequence, offset));
                    state.open.entry(id).or_insert(offset);
                }
                Batch::Marker { id, commits, .. } => {
                    let first = state.open.remove(&id).filter(|_| !commits);
                    state.aborted.extend(first.map(|first| (id, first, offset)));
                }
            }
        }
        state.last_stable = state.open.values().copied().min().unwrap_or(batches.len() as i64);
        state
    }
}

/// A batch that may follow `history`. Producers with high ids are rare, so that their state lies far back.
fn next_batch(history: &[Batch], prng: &mut Prng) -> Batch {
    let id = prng.below(PRODUCERS as u64).min(prng.below(PRODUCERS as u64)) as i64;
    let sequence = State::of(history).last_batches.get(&id).map_or(0, |(last, _)| last + 1);
    match prng.below(10) {
        0..3 => Batch::Plain,
        _ if id % 2 == 1 => idempotent(id, sequence),
        3..5 => marker(id, prng.chance(0.5)),
        _ => transactional(id, sequence),
    }
}

#[test]
fn the_state_is_that_of_a_log_that_never_had_the_truncated_batches() {
    seeds::run("truncation::the_state_is_that_of_a_log_that_never_had_the_truncated_batches", 40, |seed| {
        let (mut prng, mut history) = (Prng::new(seed), Vec::new());
        let mut follower = Follower::start(SimWorld::new(SimOptions::varied(seed)));
        for round in 0..4 {
            let copied = history.len();
            (0..prng.between(1, 60)).for_each(|_| history.push(next_batch(&history, &mut prng)));
            follower.copy(&history[copied..]);
            if prng.chance(0.5) {
                // A replicated marker is forgotten at the next checkpoint, and an unclean election truncates below it.
                assert_eq!(follower.state(), State::of(&history), "round {round}, before");
                follower.server.runner.run_for(Duration::from_secs(5)).unwrap();
            }
            if prng.chance(0.4) {
                follower = follower.restart();
            }
            history.truncate(history.len().saturating_sub(prng.between(1, 30) as usize));
            follower.truncate(history.len() as i64);
            if prng.chance(0.4) {
                follower = follower.restart();
            }
            assert_eq!(follower.state(), State::of(&history), "round {round}");
        }
    });
}

/// Memory has only a producer's last five batches.
#[test]
fn a_producer_that_loses_many_batches_goes_on_after_the_last_one_that_is_left() {
    let mut batches = vec![idempotent(1, 0), idempotent(1, 1)];
    batches.extend([Batch::Plain; 100]);
    batches.extend((2..10).map(|sequence| idempotent(1, sequence)));
    let follower = Follower::with(&batches);
    follower.truncate(102);
    let out_of_order = follower.produce(idempotent(1, 10));
    assert!(
        matches!(out_of_order, Err(Rejection::OutOfOrderSequence { expected: 2, .. })),
        "{out_of_order:?}"
    );
    assert_eq!(follower.produce(idempotent(1, 1)).unwrap(), 1, "a duplicate");
    assert_eq!(follower.produce(idempotent(1, 2)).unwrap(), 102, "no duplicate any more");
}

#[test]
fn a_producer_whose_lost_batches_begin_with_an_empty_abort_keeps_its_sequence() {
    let mut batches = vec![transactional(2, 0), marker(2, true), marker(2, false)];
    batches.extend((1..7).map(|sequence| transactional(2, sequence)));
    let follower = Follower::with(&batches);
    follower.truncate(2);
    assert_eq!(follower.state(), State::of(&batches[..2]));
}

#[test]
fn a_transaction_whose_marker_is_truncated_is_open_again_from_its_first_batch() {
    for commits in [true, false] {
        let mut batches = vec![Batch::Plain, transactional(2, 0), marker(2, true), transactional(2, 1)];
        batches.extend([Batch::Plain; 40]);
        batches.extend([transactional(2, 2), marker(2, commits)]);
        let follower = Follower::with(&batches);
        assert_eq!(follower.state().last_stable, 46);
        let follower = follower.restart();
        follower.truncate(45);
        let state = follower.state();
        assert_eq!((state.last_stable, state.aborted), (3, Vec::new()));
        follower.copy(&[marker(2, false)]);
        assert_eq!(follower.restart().state().aborted, [(2, 3, 45)]);
    }
}

#[test]
fn a_truncated_abort_does_not_hide_the_records_that_take_its_offsets() {
    let mut batches = vec![Batch::Plain, transactional(2, 0), marker(2, false)];
    // The segment is closed, with its transaction index.
    batches.extend([Batch::Plain; 20]);
    let follower = Follower::with(&batches);
    follower.truncate(1);
    let batches = [Batch::Plain, transactional(2, 0), marker(2, true)];
    follower.copy(&batches[1..]);
    // The first start replays the journal, and only the second one believes the indexes for these offsets.
    assert_eq!(follower.restart().restart().state(), State::of(&batches));
}

/// The replay put the marker into an earlier segment, and left the index of the segment that had it.
#[test]
fn a_truncated_abort_is_also_taken_out_of_an_index_that_a_replay_has_left_behind() {
    let batches = [Batch::Plain, Batch::Plain, transactional(2, 0), marker(2, false)];
    let follower = Follower::with(&batches);
    let abort = AbortedTransaction { producer_id: 2, first_offset: 2, last_offset: 3, last_stable_offset: 4 };
    let index = format!("/data/topic1-0/{:020}.txnindex", 2);
    follower.world.put_file(index, &transaction_index::encode(&[abort])).unwrap();
    follower.truncate(3);
    follower.copy(&[marker(2, true), Batch::Plain]);
    assert_eq!(follower.restart().restart().state().aborted, []);
}

#[test]
fn a_truncated_marker_does_not_fence_the_epoch_that_it_ended() {
    let fence = Batch::Marker { id: 2, epoch: 1, commits: false };
    let batches = [transactional(2, 0), transactional(2, 1), fence];
    let follower = Follower::with(&batches);
    follower.truncate(2);
    assert_eq!(follower.state(), State::of(&batches[..2]));
    assert_eq!(follower.produce(transactional(2, 2)).unwrap(), 2);
}

#[test]
fn a_producer_whose_new_epoch_is_truncated_begins_it_again() {
    let bumped = Batch::Idempotent { id: 1, epoch: 1, sequence: 0 };
    let follower = Follower::with(&[idempotent(1, 0), bumped, Batch::Plain]);
    follower.truncate(1);
    assert_eq!((follower.produce(bumped).unwrap(), follower.log().end()), (1, 2));
}

#[test]
fn a_log_that_begins_again_at_its_leaders_start_has_no_state() {
    let follower =
        Follower::with(&[idempotent(1, 0), transactional(2, 0), marker(2, false), transactional(4, 0)]);
    let log = follower.log();
    follower.server.run(follower.id, async move { log.begin_at(9).await }).unwrap().unwrap();
    let empty = || State { last_stable: 9, ..State::default() };
    assert_eq!((follower.state(), follower.log().last_epoch()), (empty(), -1));
    assert_eq!(follower.restart().state(), empty());
}

#[test]
fn a_truncation_lowers_the_high_watermark_and_drops_later_epochs() {
    let follower = Follower::with(&[Batch::Plain; 3]);
    follower.produce(Batch::Plain).unwrap();
    let log = follower.log();
    log.tell_high_watermark(4);
    log.begin_epoch(3, false);
    assert_eq!((log.high_watermark(), log.last_epoch()), (4, 2));
    follower.truncate(2);
    assert_eq!((log.high_watermark(), log.last_epoch()), (2, 1));
    let log = follower.restart().log();
    assert_eq!((log.end(), log.last_epoch()), (2, 1));
}

/// The checkpoint says where the log ends before the indexes do.
#[test]
fn a_crash_during_a_truncation_leaves_no_abort_behind() {
    let mut batches = vec![Batch::Plain, transactional(2, 0), marker(2, false)];
    batches.extend([Batch::Plain; 6]);
    for ops in 1.. {
        let follower = Follower::with(&batches);
        follower.world.crash_at(CrashPoint::OpIssued(follower.world.ops_issued() + ops));
        let log = follower.log();
        if follower.server.run(follower.id, async move { log.cut(2).await }).is_ok() {
            break;
        }
        let follower = follower.restart();
        follower.truncate(2);
        follower.copy(&[marker(2, true), Batch::Plain]);
        assert_eq!(follower.restart().restart().state().aborted, [], "after {ops} operations");
    }
}
