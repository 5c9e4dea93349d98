//! Truncations inside an append, and purges of the newest segment. Both carry records through the journal.

use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::log::compress_batch;
use thalweg_engine_sim::{CrashPoint, SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, Codec};

use super::{LIMIT, Machine, is_ready};
use crate::{LogHandle, Options, Record};

type Contents = (u64, Vec<(u64, String)>, u64);

fn value(offset: u64) -> String {
    format!("{offset:0700}")
}

fn expected(start: u64, end: u64) -> Contents {
    (start, (start..end).map(|offset| (offset, value(offset))).collect(), end)
}

fn contents(machine: &Machine, log: &LogHandle) -> Contents {
    let (offsets, mut records) = (machine.wait(log.offsets()).unwrap(), Vec::new());
    loop {
        let read = machine.read(log, records.last().map_or(offsets.start, |(last, _)| last + 1));
        if read.is_empty() {
            return (offsets.start, records, offsets.end);
        }
        records.extend(read);
    }
}

/// Four appends of four records, two in each segment.
fn filled(seed: u64, start: u64) -> (Machine, LogHandle) {
    let machine =
        Machine::start(&SimWorld::new(SimOptions::new(seed)), Options::default().segment_bytes(6000));
    let log = machine.log("a");
    for first in (0..16).step_by(4) {
        machine.wait(log.append((first..first + 4).map(|offset| Record::new(value(offset))))).unwrap();
    }
    machine.wait(log.delete_before(start)).unwrap();
    (machine, log)
}

/// What two recoveries in a row find, of which the first crashes after `operations`. None if it needs fewer.
fn recovered(world: &SimWorld, operations: u64) -> Option<Contents> {
    let world = world.fork(operations);
    world.crash_at(CrashPoint::OpIssued(world.ops_issued() + operations));
    Machine::try_start(&world, Options::default()).is_none().then(|| {
        let machine = Machine::start(
            &if operations.is_multiple_of(2) { world.power_loss() } else { world.process_kill() },
            Options::default(),
        );
        contents(&machine, &machine.log("a"))
    })
}

#[test]
fn a_crash_at_any_step_leaves_the_log_whole_or_ending_inside_the_append() {
    // In the first append of a segment, in a later one, in the active segment, and in the append where the log starts.
    for (start, end, crash) in [(0, 2), (0, 7), (0, 14), (5, 7)].into_iter().flat_map(|(start, end)| {
        [SimWorld::power_loss, SimWorld::process_kill].map(|crash| (start, end, crash))
    }) {
        for operations in 1.. {
            let (machine, log) = filled(operations, start);
            let world = machine.runner.world();
            world.crash_at(CrashPoint::OpIssued(world.ops_issued() + operations));
            let is_done = machine.runner.run(0, LIMIT, log.truncate(end)).is_ok_and(|done| done.is_ok());
            let world = crash(world);
            let machine = Machine::start(&world.fork(operations), Options::default());
            let found = contents(&machine, &machine.log("a"));
            let is_right = found == expected(start, end) || found == expected(start, 16) && !is_done;
            assert!(
                is_right,
                "{start}..{end}, crash after {operations} operations: {}..{}",
                found.0, found.2
            );
            if found.2 == end && operations.is_multiple_of(4) {
                (1..).map_while(|again| recovered(&world, again)).for_each(|again| assert_eq!(again, found));
            }
            if is_done {
                break;
            }
        }
    }
}

/// A Raft node reads its committed entries while it drops the others.
#[test]
fn the_records_that_stay_are_readable_throughout_a_truncation() {
    let (machine, log) = filled(1, 0);
    let mut truncation = log.truncate(7);
    while is_ready(&mut truncation).transpose().unwrap().is_none() {
        assert_eq!(machine.read(&log, 6)[0], (6, value(6)));
        machine.runner.run_for(Duration::from_micros(50)).unwrap();
    }
    assert_eq!(machine.wait(log.append([Record::new(value(7))])).unwrap(), 7);
    machine.runner.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(contents(&machine, &log), expected(0, 8));
}

#[test]
fn a_log_ends_inside_compressed_and_compacted_batches() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let machine = Machine::new(1);
        let log = machine.log("a");
        machine.as_broker(&log, async move |log| {
            let mut batch = BatchBuilder::new().producer(7, 0, 0);
            [2, 3, 6]
                .into_iter()
                .for_each(|delta| batch.push_at(delta, 1, None, Some(value(delta as u64).as_bytes()), &[]));
            log.append(Bytes::from(compress_batch(log.io(), &batch.build(), codec).await.unwrap()))
                .await
                .unwrap();
        });
        for (end, left) in [(5, expected(2, 4).1), (1, Vec::new())] {
            machine.wait(log.truncate(end)).unwrap();
            let restarted =
                Machine::start(&machine.runner.world().fork(end).power_loss(), Options::default());
            assert_eq!(contents(&restarted, &restarted.log("a")), (0, left.clone(), end));
            assert_eq!(contents(&machine, &log), (0, left, end));
        }
    }
}

/// A Raft log is never empty after a purge, and kept its newest segment for ever.
#[test]
fn a_crash_at_any_step_of_a_purge_keeps_the_remaining_records() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    assert!((0..17).all(|_| machine.wait(log.append([Record::new(vec![b'x'; 1 << 20])])).is_ok()));
    for first in [17, 21] {
        machine.wait(log.append((first..first + 4).map(|offset| Record::new(value(offset))))).unwrap();
    }
    machine.wait(log.delete_before(19)).unwrap();
    let before = machine.runner.world().power_loss();
    for operations in (1..).step_by(3) {
        let machine = Machine::start(&before.fork(operations), Options::default());
        let (log, world) = (machine.storage.log(machine.log("a").id).unwrap(), machine.runner.world());
        machine.runner.run_for(Duration::from_millis(4900)).unwrap();
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + operations));
        let is_done =
            machine.runner.run_until(LIMIT, || log.size_bytes() < 10_000 && !log.state().is_dirty()).is_ok();
        let machine = Machine::start(&world.power_loss(), Options::default());
        assert_eq!(
            contents(&machine, &machine.log("a")),
            expected(19, 25),
            "crash after {operations} operations"
        );
        if is_done {
            break;
        }
        assert!(operations < 1000, "the segment is not freed");
    }
}
