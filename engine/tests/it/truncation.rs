//! After a truncation, producer and transaction state is that of the batches that are left: in memory, and after a restart.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use nix::errno::Errno;
use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, Prng, SimOptions, SimWorld};

use crate::replica::{Batch, NOW_MS, Replica, idempotent, keeping, marker, transactional};
use crate::seeds;

impl Replica {
    /// The producer and transaction state, after raising the high watermark to the log end offset.
    fn state(&self) -> State {
        self.commit();
        let log = &self.log;
        let producers = log.active_producers();
        let last_batches = producers.iter().filter_map(|entry| {
            entry.batches.back().map(|last| (entry.producer_id, (last.last_sequence, last.last_offset)))
        });
        let aborted = log.aborted_in(Offset::range(0..i64::MAX)).into_iter();
        State {
            last_batches: last_batches.collect(),
            open: (0..PRODUCERS)
                .filter_map(|id| Some((id, log.open_transaction_offset(id).map(Offset::get)?)))
                .collect(),
            aborted: aborted.map(|one| (one.producer_id, one.first_offset, one.last_offset)).collect(),
            last_stable: log.last_stable_offset().get(),
        }
    }
}

/// Producer ids are below this. In a random history, the even ones are transactional.
const PRODUCERS: i64 = 6;

#[derive(Debug, Default, PartialEq)]
struct State {
    /// The sequence and offset of each producer's last batch.
    last_batches: BTreeMap<i64, (i32, i64)>,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, i64>,
    /// The producer id, first offset and marker offset of each aborted transaction.
    aborted: Vec<(i64, i64, i64)>,
    last_stable: i64,
}

impl State {
    /// The expected state of a log that has only ever had these batches.
    fn of(batches: &[Batch]) -> State {
        let mut state = State::default();
        for (batch, offset) in batches.iter().zip(0..) {
            match *batch {
                Batch::Plain | Batch::Timed(_) => (),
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

/// A random batch that may follow `history`. Producers with high ids are rare, so that their last batches lie
/// far back in the log.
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
        let mut follower = Replica::start(SimWorld::new(SimOptions::varied(seed)), keeping());
        for round in 0..4 {
            let copied = history.len();
            (0..prng.between(1, 60)).for_each(|_| history.push(next_batch(&history, &mut prng)));
            follower.copy(&history[copied..]);
            if prng.chance(0.5) {
                // The log drops a replicated marker from memory at the next checkpoint, and an unclean
                // election truncates below it.
                assert_eq!(follower.state(), State::of(&history), "round {round}, before");
                follower.wait(5);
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

/// Only a producer's last five batches are kept in memory.
#[test]
fn a_producer_with_many_truncated_batches_continues_after_its_last_remaining_one() {
    let mut batches = vec![idempotent(1, 0), idempotent(1, 1)];
    batches.extend([Batch::Plain; 100]);
    batches.extend((2..10).map(|sequence| idempotent(1, sequence)));
    let follower = Replica::with(&batches);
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
    let follower = Replica::with(&batches);
    follower.truncate(2);
    assert_eq!(follower.state(), State::of(&batches[..2]));
}

#[test]
fn a_transaction_whose_marker_is_truncated_is_open_again_from_its_first_batch() {
    for commits in [true, false] {
        let mut batches = vec![Batch::Plain, transactional(2, 0), marker(2, true), transactional(2, 1)];
        batches.extend([Batch::Plain; 40]);
        batches.extend([transactional(2, 2), marker(2, commits)]);
        let follower = Replica::with(&batches);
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
    let follower = Replica::with(&batches);
    follower.truncate(1);
    let batches = [Batch::Plain, transactional(2, 0), marker(2, true)];
    follower.copy(&batches[1..]);
    // The first start replays the journal, and only the second one relies on the indexes for these offsets.
    assert_eq!(follower.restart().restart().state(), State::of(&batches));
}

/// The replay puts the marker into an earlier segment, and leaves the index of the marker's original segment behind.
#[test]
fn a_truncated_abort_is_also_removed_from_an_index_that_a_replay_left_behind() {
    let batches = [Batch::Plain, Batch::Plain, transactional(2, 0), marker(2, false)];
    let follower = Replica::with(&batches);
    let abort = AbortedTransaction { producer_id: 2, first_offset: 2, last_offset: 3, last_stable_offset: 4 };
    let index = format!("/data/topic1-0/{:020}.txnindex", 2);
    follower.world.put_file(index, &transaction_index::encode(&[abort])).unwrap();
    follower.truncate(3);
    follower.copy(&[marker(2, true), Batch::Plain]);
    assert_eq!(follower.restart().restart().state().aborted, []);
}

#[test]
fn a_truncated_marker_does_not_fence_the_epoch_that_it_ended() {
    let fence = Batch::Marker { id: 2, epoch: 1, coordinator_epoch: 0, commits: false };
    let batches = [transactional(2, 0), transactional(2, 1), fence];
    let follower = Replica::with(&batches);
    follower.truncate(2);
    assert_eq!(follower.state(), State::of(&batches[..2]));
    assert_eq!(follower.produce(transactional(2, 2)).unwrap(), 2);
}

#[test]
fn a_producer_whose_new_epoch_is_truncated_begins_it_again() {
    let bumped = Batch::Idempotent { id: 1, epoch: 1, sequence: 0 };
    let follower = Replica::with(&[idempotent(1, 0), bumped, Batch::Plain]);
    follower.truncate(1);
    assert_eq!((follower.produce(bumped).unwrap(), follower.log.end().get()), (1, 2));
}

#[test]
fn a_full_truncation_clears_the_producer_and_transaction_state() {
    let follower =
        Replica::with(&[idempotent(1, 0), transactional(2, 0), marker(2, false), transactional(4, 0)]);
    follower.run(async |log| log.truncate_fully_and_start_at(Offset::new(9)).await).unwrap();
    let empty = || State { last_stable: 9, ..State::default() };
    assert_eq!((follower.state(), follower.log.last_epoch()), (empty(), -1));
    assert_eq!(follower.restart().state(), empty());
}

#[test]
fn a_truncation_lowers_the_high_watermark_and_drops_later_epochs() {
    let follower = Replica::with(&[Batch::Plain; 3]);
    follower.produce(Batch::Plain).unwrap();
    let log = &follower.log;
    log.advance_high_watermark(Offset::new(4));
    log.begin_epoch(3, false);
    assert_eq!((log.high_watermark().get(), log.last_epoch()), (4, 2));
    follower.truncate(2);
    assert_eq!((log.high_watermark().get(), log.last_epoch()), (2, 1));
    let log = follower.restart().log;
    assert_eq!((log.end().get(), log.last_epoch()), (2, 1));
}

/// The checkpoint records the new log end before the indexes are truncated.
#[test]
fn a_crash_during_a_truncation_leaves_no_abort_behind() {
    let mut batches = vec![Batch::Plain, transactional(2, 0), marker(2, false)];
    batches.extend([Batch::Plain; 6]);
    for ops in 1.. {
        let follower = Replica::with(&batches);
        follower.world.crash_at(CrashPoint::OpIssued(follower.world.ops_issued() + ops));
        let log = follower.log.clone();
        if follower
            .server
            .run(log.id(), async move { log.truncate_to(Offset::new(2)).await.map(Offset::get) })
            .is_ok()
        {
            break;
        }
        let follower = follower.restart();
        follower.truncate(2);
        follower.copy(&[marker(2, true), Batch::Plain]);
        assert_eq!(follower.restart().restart().state().aborted, [], "after {ops} operations");
    }
}

#[test]
fn a_truncation_removes_bytes_and_segments_and_the_last_remaining_segment_is_reused() {
    let follower = Replica::with(&[Batch::Plain; 12]);
    let batch_bytes = Batch::Plain.bytes().len() as u64;
    for (target, end, segments) in
        [(13, 12, &[0, 5, 10][..]), (12, 12, &[0, 5, 10]), (7, 7, &[0, 5]), (0, 0, &[0])]
    {
        assert_eq!(
            follower
                .run(async move |log| log.truncate_to(Offset::new(target)).await.map(Offset::get))
                .unwrap(),
            end
        );
        assert_eq!(
            (follower.log.size_bytes(), &follower.files(".log")[..]),
            (end as u64 * batch_bytes, segments)
        );
    }
    follower.copy(&[Batch::Plain; 6]);
    assert_eq!(follower.files(".log"), [0, 5]);
}

#[test]
fn a_truncation_below_the_log_start_begins_the_log_there() {
    let follower = Replica::with(&[Batch::Plain; 12]);
    follower.commit();
    follower.delete_records(7);
    follower.truncate(3);
    let log = &follower.log;
    assert_eq!((log.log_start().get(), log.high_watermark().get(), log.size_bytes()), (3, 3, 0));
    follower.copy(&[Batch::Plain]);
    assert_eq!(follower.restart().stored(), [Batch::Plain.at(3, 1)]);
}

#[test]
fn a_truncation_at_or_above_the_log_end_drops_an_epoch_without_records() {
    let follower = Replica::with(&[Batch::Plain; 2]);
    for (epoch, target) in [(4, 2), (6, 3)] {
        follower.log.begin_epoch(epoch, true);
        assert_eq!(follower.log.last_epoch(), epoch);
        follower.run(async move |log| log.truncate_to(Offset::new(target)).await.map(Offset::get)).unwrap();
        assert_eq!((follower.log.last_epoch(), follower.log.end().get()), (1, 2));
    }
}

#[test]
fn a_truncated_record_does_not_count_for_the_max_timestamp() {
    let follower = Replica::with(&[1, 3, 2, 9].map(|ms| Batch::Timed(NOW_MS + ms)));
    follower.truncate(3);
    follower.commit();
    let greatest = follower.run(async |log| log.max_timestamp().await).unwrap().unwrap();
    assert_eq!((greatest.offset, greatest.timestamp_ms), (1, NOW_MS + 3));
}

/// Deleting a topic is how an operator frees a full disk.
#[test]
fn removing_a_log_whose_truncation_waits_for_space_does_not_fence_its_directory() {
    let follower = Replica::with(&[Batch::Plain; 3]);
    follower.wait(5);
    follower.world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Truncate).path(".log"));
    let (log, outcome) = (Rc::clone(&follower.log), Rc::new(Cell::new(None)));
    let result = Rc::clone(&outcome);
    let truncation = async move { result.set(Some(log.truncate_to(Offset::new(1)).await.map(Offset::get))) };
    follower.server.runner.io(0).spawn("truncation", truncation).detach();
    follower.wait(5);

    let storage = Rc::clone(follower.server.storage_of(follower.log.id()));
    follower.run(async move |log| storage.remove(log.id()).await).unwrap();
    assert!(matches!(outcome.take(), Some(Err(AppendError::Removed))));
    assert!(follower.log.volume().failure().is_none());
}

/// Under KRaft controllers, a broker applies no further metadata while it applies a topic's settings.
#[test]
fn new_options_do_not_wait_for_a_truncation_that_a_full_disk_blocks() {
    let follower = Replica::new(keeping());
    follower.world.set_disk_bytes(1 << 20);
    // As after a failed flush. The truncation then needs a checkpoint.
    follower.log.volume().disk_space.set_full(true);
    let (log, is_truncated) = (Rc::clone(&follower.log), Rc::new(Cell::new(false)));
    let outcome = Rc::clone(&is_truncated);
    let truncation =
        async move { outcome.set(log.truncate_fully_and_start_at(Offset::new(9)).await.is_ok()) };
    follower.server.runner.io(0).spawn("truncation", truncation).detach();
    follower.wait(5);

    follower.server.set_options(follower.log.id(), LogOptions { durability: Durability::Os, ..keeping() });
    assert!(!is_truncated.get());

    follower.world.set_disk_bytes(1 << 40);
    follower.wait(5);
    assert!(is_truncated.get());
    follower.log.volume().disk_space.set_full(false);
    follower.copy(&[Batch::Plain]);
    assert_eq!(follower.log.end().get(), 10);
}
