//! The rules of single operations that the random runs of `crash` reach rarely or not at all.

use std::collections::BTreeMap;
use std::task::{Context, Waker};
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, SimOptions, SimWorld};

use super::{LIMIT, Machine, is_ready};
use crate::{Engine, Error, LogHandle, Options, Pending, Record, Retention};

fn machine_with(seed: u64, options: Options) -> Machine {
    Machine::start(&SimWorld::new(SimOptions::new(seed)), options)
}

fn stall_journal(machine: &Machine) {
    machine
        .runner
        .world()
        .inject(Fault::stall(Duration::from_secs(3)).on(OpKind::Write).path("journal").nth(1));
}

fn append_to_both(machine: &Machine, logs: &[LogHandle; 2], bytes: usize) -> Pending<Vec<u64>> {
    let mut batch = machine.engine.batch();
    batch
        .append(&logs[0], [Record::new(vec![b'A'; bytes])])
        .append(&logs[1], [Record::new(vec![b'B'; bytes])]);
    batch.commit()
}

fn ends_after(world: &SimWorld) -> [u64; 2] {
    let machine = Machine::start(world, Options::default());
    ["a", "b"].map(|name| machine.wait(machine.log(name).offsets()).unwrap().end)
}

/// Flips a bit in the first run of the byte in the journal, as if that page had not been written.
fn tear(world: &SimWorld, byte: u8) {
    let image = world.live_image();
    let mut journals = image.iter().filter(|(path, _)| path.to_string_lossy().contains("thalweg-journal"));
    let (path, at) = journals
        .find_map(|(path, bytes)| Some((path, bytes.chunks(64).position(|run| run == [byte; 64])?)))
        .unwrap();
    world.corrupt(path, 64 * at as u64, 1).unwrap();
}

/// Recovery replays the intact entries of any other torn commit. The larger batch exceeds the size of an ordinary commit.
#[test]
fn no_append_of_a_torn_batch_is_replayed() {
    for (bytes, torn) in [(1000, b'A'), (1000, b'B'), (700_000, b'B')] {
        let machine = Machine::new(1);
        machine.wait(append_to_both(&machine, &["a", "b"].map(|name| machine.log(name)), bytes)).unwrap();
        let world = machine.runner.world().power_loss();
        assert_eq!(ends_after(&world.fork(2)), [1, 1]);
        tear(&world, torn);
        assert_eq!(ends_after(&world), [0, 0]);
    }
}

#[test]
fn a_batch_does_not_outlive_an_earlier_append_to_one_of_its_logs() {
    let machine = Machine::new(1);
    let logs = ["a", "b"].map(|name| machine.log(name));
    machine.runner.run_for(Duration::from_secs(5)).unwrap();
    stall_journal(&machine);
    let mut earlier = logs[0].append([Record::new([b'x'; 50_000])]);
    machine.runner.settle().unwrap();
    let _batch = append_to_both(&machine, &logs, 50_000);
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    assert!(is_ready(&mut earlier).is_none());
    assert_eq!(ends_after(&machine.runner.world().power_loss())[1], 0);
}

#[test]
fn a_batch_brings_a_log_with_large_appends_back_to_the_journal() {
    let machine = Machine::new(1);
    let logs = ["a", "b"].map(|name| machine.log(name));
    let journal = machine.storage.volumes()[0].journal(thalweg_engine_core::journal::Lane::Durable);
    let is_direct = |_: &u64| {
        let before = journal.committed_bytes();
        machine.wait(logs[0].append([Record::new(vec![b'x'; 200_000])])).unwrap();
        journal.committed_bytes() - before < 200_000
    };
    let appends = (1..1000).find(is_direct).unwrap();
    machine.wait(append_to_both(&machine, &logs, 200_000)).unwrap();
    let world = machine.runner.world().power_loss();
    tear(&world, b'B');
    assert_eq!(ends_after(&world), [appends, 0]);
}

#[test]
fn a_batch_that_cannot_be_atomic_is_refused_as_a_whole() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [engine, other] = dirs.each_ref().map(|dir| Engine::open(dir, Options::default().shards(2)).unwrap());
    let first = engine.log("t", 0).unwrap();
    let commit = |log: &LogHandle, appends: usize, bytes: usize| {
        let mut batch = engine.batch();
        for log in std::iter::once(&first).chain(std::iter::repeat_n(log, appends)) {
            batch.append(log, [Record::new(vec![0; bytes])]);
        }
        batch.commit().wait()
    };
    for log in [engine.log("t", 1), engine.log("u", 0), engine.log("u", 1), other.log("t", 0)] {
        assert!(matches!(commit(&log.unwrap(), 1, 1), Err(Error::InvalidArgument(_))));
    }
    let near = engine.log("t", 2).unwrap();
    assert!(matches!(commit(&near, 8192, 1), Err(Error::InvalidArgument(_))));
    assert!(matches!(commit(&near, 1, 4 << 20), Err(Error::TooLarge { .. })));
    assert_eq!(commit(&near, 8191, 1).unwrap()[..3], [0, 0, 1]);
    near.set_retention(Retention::default().compact()).wait().unwrap();
    assert!(matches!(commit(&near, 1, 1), Err(Error::InvalidArgument(text)) if text.contains("key")));
    engine.delete_log("t", 2).wait().unwrap();
    assert!(matches!(commit(&near, 1, 1), Err(Error::Deleted)));
    assert_eq!(first.append([Record::new("next")]).wait().unwrap(), 1);
    assert!(matches!(first.restart_at(u64::MAX).wait(), Err(Error::InvalidArgument(_))));
}

/// A Raft step without entries failed, and with it the state that it had to store.
#[test]
fn an_append_without_records_does_not_fail_its_batch() {
    let machine = Machine::new(1);
    let [entries, state] = ["a", "b"].map(|name| machine.log(name));
    let commit = |offset| {
        let mut batch = machine.engine.batch();
        batch.append_at(&entries, offset, [] as [Record; 0]).append(&state, [Record::new("vote")]);
        machine.wait(batch.commit())
    };
    assert!(matches!(commit(1), Err(Error::Conflict { append: 0, end: 0 })));
    assert_eq!(commit(0).unwrap(), [0, 0]);
    assert!(matches!(machine.wait(entries.append_at(0, [] as [Record; 0])), Err(Error::InvalidArgument(_))));
    assert_eq!(ends_after(&machine.runner.world().power_loss()), [0, 1]);
}

#[test]
fn neighbouring_appends_share_a_kafka_batch_and_keep_their_offsets_and_conflicts() {
    let machine = Machine::new(1);
    let [log, other] = ["a", "b"].map(|name| machine.log(name));
    let commit = |expected| {
        let mut batch = machine.engine.batch();
        for value in ["a", "b", "c"] {
            batch.append(&log, [Record::new(value)]);
        }
        batch.append(&log, [Record::new([0; 20_000])]).append(&other, [Record::new("x")]);
        batch.append_at(&log, expected, [Record::new("e")]).append(&log, [Record::new("f")]);
        machine.wait(batch.commit())
    };
    assert!(matches!(commit(3), Err(Error::Conflict { append: 5, end: 4 })));
    assert_eq!(commit(4).unwrap(), [0, 1, 2, 3, 0, 4, 5]);
    assert_eq!([0, 3, 4].map(|offset| machine.wait(log.read(offset, 1)).unwrap().next_offset()), [3, 4, 6]);
    machine.wait(log.truncate(2)).unwrap();
    assert_eq!(ends_after(&machine.runner.world().power_loss()), [2, 1]);
}

#[test]
fn an_unsynced_append_returns_before_its_write_and_sync_reports_that_write() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    machine.runner.run_for(Duration::from_secs(5)).unwrap();
    stall_journal(&machine);
    let (mut append, mut sync) = (log.append_unsynced([Record::new("a")]), log.sync());
    machine.runner.run_for(Duration::from_secs(2)).unwrap();
    assert!(append.ends_within(Duration::ZERO) && !sync.ends_within(Duration::ZERO));
    assert_eq!((append.wait().unwrap(), machine.read(&log, 0)), (0, Vec::new()));
    machine.wait(sync).unwrap();

    machine.runner.world().inject(Fault::error(Errno::EIO).on(OpKind::Write).path("journal"));
    assert_eq!(machine.wait(log.append_unsynced([Record::new("b")])).unwrap(), 1);
    for _ in 0..2 {
        assert!(matches!(machine.wait(log.sync()), Err(Error::Fenced(_))));
    }
}

#[test]
fn an_async_append_waits_for_room_and_can_be_cancelled_until_then() {
    fn sendable<T: Send>(future: T) -> T {
        future
    }
    let machine = machine_with(1, Options::default().buffer_bytes(1));
    let log = machine.log("events");
    drop(log.append_async([Record::new("never polled")]));
    let _first = log.append([Record::new("a")]);
    let mut cancelled = Box::pin(log.append_async([Record::new("cancelled")]));
    assert!(cancelled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(cancelled);
    let (other, mut batch) = (log.clone(), machine.engine.batch());
    batch.append(&log, [Record::new("c")]);
    let rest = async move { other.append_async([Record::new("b")]).await.and(batch.commit_async().await) };
    assert_eq!(machine.runner.run(0, LIMIT, sendable(rest)).unwrap().unwrap(), [2]);
    assert_eq!(machine.read(&log, 0), [(0, "a".into()), (1, "b".into()), (2, "c".into())]);
}

#[test]
fn a_deleted_log_ends_its_waits_and_stays_deleted_after_a_power_loss() {
    let machine = Machine::new(1);
    let [gone, _kept] = ["gone", "kept"].map(|name| machine.log(name));
    machine.wait(gone.append([Record::new("a")])).unwrap();
    let waiter = gone.wait_for(1);
    for name in ["unknown", "gone", "gone"] {
        machine.wait(machine.engine.delete_log(name, 0)).unwrap();
    }
    assert!(matches!(machine.wait(waiter), Err(Error::Deleted)));
    assert_eq!(machine.engine.logs(), [("kept".into(), 0)]);
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    assert_eq!(machine.engine.logs(), [("kept".into(), 0)]);
}

#[test]
fn a_deletion_comes_after_earlier_appends_and_before_later_ones() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    let (_slow, earlier) = (log.restart_at(5), log.append([Record::new("earlier")]));
    let (deletion, later) = (machine.engine.delete_log("a", 0), log.append([Record::new("later")]));
    assert_eq!(machine.wait(earlier).unwrap(), 5);
    assert!(matches!(machine.wait(later), Err(Error::Deleted)));
    machine.wait(deletion).unwrap();
}

#[test]
fn a_failed_deletion_keeps_the_whole_log() {
    let machine = Machine::new(1);
    machine.wait(append_to_both(&machine, &["a", "b"].map(|name| machine.log(name)), 10)).unwrap();
    machine.runner.world().inject(Fault::error(Errno::EIO).on(OpKind::Rename).path("a-0").nth(1));
    assert!(matches!(machine.wait(machine.engine.delete_log("a", 0)), Err(Error::Fenced(_))));
    machine.runner.run_for(Duration::from_secs(30)).unwrap();
    assert_eq!(ends_after(&machine.runner.world().power_loss()), [1, 1]);
}

/// Recovery kept the old segment, which reached beyond the new log start. The recovery after that one brought its records back.
#[test]
fn an_interrupted_restart_has_the_same_result_in_every_later_recovery() {
    for offset in [0, 2, 9] {
        for operations in 1.. {
            let machine = Machine::new(operations);
            let (log, mut world) = (machine.log("a"), machine.runner.world().clone());
            machine.wait(log.append(["a", "b", "c", "d"].map(Record::new))).unwrap();
            world.crash_at(CrashPoint::OpIssued(world.ops_issued() + operations));
            let is_done = machine.runner.run(0, LIMIT, log.restart_at(offset)).is_ok();
            let [first, second] = [(); 2].map(|()| {
                world = world.power_loss();
                let machine = Machine::start(&world, Options::default());
                machine.wait(machine.log("a").offsets()).unwrap()
            });
            assert!(first == (offset..offset) || first == (0..4) && !is_done, "{first:?}");
            assert_eq!(first, second, "restart at {offset}, crash after {operations} operations");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_close_ends_a_truncation_that_cannot_write_its_checkpoint() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    machine.wait(log.append([Record::new("a")])).unwrap();
    // It needs one because it cannot tell the readers in other processes otherwise.
    for path in ["thalweg-checkpoint", "thalweg.truncated"] {
        machine.runner.world().inject(Fault::error(Errno::EMFILE).on(OpKind::Open).path(path));
    }
    let truncation = log.truncate(0);
    machine.engine.shared().queues[0].close(Error::Closed);
    assert!(matches!(machine.wait(truncation), Err(Error::Fenced(_))));
    machine.runner.world().clear_faults();
    // Its amendment is durable, so recovery completes it.
    assert_eq!(ends_after(&machine.runner.world().power_loss()), [0, 0]);
}

/// The newest segment of a log was never freed, so empty queues could keep a disk full.
#[test]
fn drained_queues_free_a_full_disk() {
    let machine = Machine::new(1);
    machine.runner.world().set_disk_bytes(120 << 20);
    let logs = ["a", "b"].map(|name| machine.log(name));
    let append = |log: &LogHandle| machine.wait(log.append([Record::new(vec![b'x'; 500_000])]));
    assert!(matches!(logs.iter().cycle().find_map(|log| append(log).err()), Some(Error::NoSpace(_))));
    let ends = logs.each_ref().map(|log| machine.wait(log.offsets()).unwrap().end);
    machine.wait(logs[0].delete_before(ends[0])).unwrap();
    machine.wait(logs[1].delete_before(ends[1] - 1)).unwrap();
    machine.runner.run_for(Duration::from_secs(12)).unwrap();
    assert_eq!(machine.wait(logs[0].size_bytes()).unwrap(), 0);
    assert_eq!(append(&logs[0]).unwrap(), ends[0]);
    assert_eq!(machine.read(&logs[1], ends[1] - 1).len(), 1);
    assert!(machine.wait(logs[1].size_bytes()).unwrap() < 600_000, "one record keeps its segment");
    machine.wait(logs[1].delete_before(ends[1])).unwrap();
    machine.runner.run_for(Duration::from_secs(6)).unwrap();
    assert_eq!(machine.wait(logs[1].size_bytes()).unwrap(), 0);
    assert_eq!(ends_after(&machine.runner.world().power_loss()), [ends[0] + 1, ends[1]]);
}

/// It waited for its checkpoint until there was space, and so did `close`.
#[test]
fn a_truncation_that_cannot_be_stored_fails_and_changes_nothing() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    machine.wait(log.append(["a", "b", "c"].map(Record::new))).unwrap();
    machine.runner.run_for(Duration::from_secs(30)).unwrap();
    machine.runner.world().set_disk_bytes(0);
    assert!(matches!(machine.wait(log.truncate(1)), Err(Error::NoSpace(_))));
    assert!(matches!(machine.wait(log.restart_at(9)), Err(Error::NoSpace(_))));
    assert_eq!(machine.read(&log, 0).len(), 3);
    machine.runner.world().set_disk_bytes(1 << 30);
    machine.runner.run_for(Duration::from_secs(30)).unwrap();
    machine.wait(log.truncate(1)).unwrap();
    assert_eq!(machine.read(&log, 0).len(), 1);
}

/// A compacted log in which each of the keys 0 to 9 has the offsets `key` and `key + 10`, with one record in each segment.
fn overwritten_log(seed: u64) -> (Machine, LogHandle) {
    let machine = machine_with(seed, Options::default().segment_bytes(4096));
    let log = machine.log("table");
    for key in (0..10).chain(0..11) {
        machine.wait(log.append([Record::new([b'x'; 3000]).key([key])])).unwrap();
    }
    machine.runner.run_for(Duration::from_secs(30)).unwrap();
    assert_eq!(offsets_by_key(&machine, &log)[&0], [0, 10], "nothing is compacted unasked");
    machine.wait(log.set_retention(Retention::default().compact())).unwrap();
    (machine, log)
}

fn offsets_by_key(machine: &Machine, log: &LogHandle) -> BTreeMap<u8, Vec<u64>> {
    let (mut found, mut offset) = (BTreeMap::<_, Vec<_>>::new(), 0);
    loop {
        let records = machine.wait(log.read(offset, 1 << 20)).unwrap();
        if records.is_empty() {
            return found;
        }
        offset = records.next_offset();
        records
            .into_iter()
            .for_each(|record| found.entry(record.key.unwrap()[0]).or_default().push(record.offset));
    }
}

fn run_until_first_rewrite(machine: &Machine) {
    let has_begun =
        || machine.runner.world().read_file("/data/table-0/00000000000000000000.log.cleaned").is_some();
    machine.runner.run_until(LIMIT, has_begun).unwrap();
}

#[test]
fn compaction_keeps_the_last_record_of_each_key_through_a_power_loss() {
    for seed in 0..8 {
        let (machine, _log) = overwritten_log(seed);
        run_until_first_rewrite(&machine);
        machine.runner.run_for(Duration::from_millis(seed * seed)).unwrap();
        let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
        let log = machine.log("table");
        machine.wait(log.set_retention(Retention::default().compact())).unwrap();
        machine.runner.run_for(Duration::from_secs(60)).unwrap();
        assert_eq!(
            offsets_by_key(&machine, &log),
            (0..11).map(|key| (key, vec![u64::from(key) + 10])).collect()
        );
    }
}

/// The pass went on with its offset map, and removed records in favour of those that were truncated.
#[test]
fn a_truncation_interrupts_compaction() {
    let (machine, log) = overwritten_log(1);
    machine
        .runner
        .world()
        .inject(Fault::stall(Duration::from_secs(3)).on(OpKind::Sync).path(".log.cleaned").nth(1));
    run_until_first_rewrite(&machine);
    machine.wait(log.truncate(10)).unwrap();
    machine.runner.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(offsets_by_key(&machine, &log), (0..10).map(|key| (key, vec![u64::from(key)])).collect());
}

#[test]
fn concurrent_deletions_share_a_checkpoint_that_syncs_no_log() {
    for count in [100, 1000] {
        let machine = Machine::new(1);
        let logs: Vec<_> = (0..count).map(|partition| machine.engine.log_async("a", partition)).collect();
        let logs: Vec<_> = logs.into_iter().map(|log| machine.wait(log).unwrap()).collect();
        let syncs = (1..=3).map(|end| {
            let appends: Vec<_> = logs.iter().map(|log| log.append([Record::new("a")])).collect();
            assert!(appends.into_iter().all(|append| machine.wait(append).is_ok()));
            let before = machine.runner.world().syncs_issued();
            let deletions: Vec<_> = logs[..50].iter().map(|log| log.delete_before(end)).collect();
            deletions.into_iter().for_each(|deletion| machine.wait(deletion).unwrap());
            machine.runner.world().syncs_issued() - before
        });
        let syncs = Vec::from_iter(syncs);
        assert!(syncs.iter().any(|syncs| *syncs <= 4), "{syncs:?} with {count} logs");
    }
}
