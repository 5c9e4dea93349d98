//! Truncations and deletions that only the journal has, alone and in a batch. `crash` has them in random order.

use std::time::Duration;

use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, SimOptions, SimWorld};

use super::snapshot::findings;
use super::{LIMIT, Machine, is_ready};
use crate::{Engine, Error, Options, Record, Snapshot};

/// The log is truncated only after a checkpoint in progress, whereas the other log has its record with the commit.
#[test]
fn no_reader_sees_one_log_of_a_batch_change_before_another() {
    let machine = Machine::new(1);
    let (entries, votes) = (machine.log("entries"), machine.log("votes"));
    machine.wait(entries.append(["a", "conflicting"].map(Record::new))).unwrap();
    assert_eq!(machine.wait(entries.offsets()).unwrap(), 0..2);
    let stall = Fault::stall(Duration::from_secs(4)).on(OpKind::Write).path("thalweg-checkpoint").nth(1);
    machine.runner.world().inject(stall);
    machine.runner.run_for(Duration::from_secs(6)).unwrap();
    let mut batch = machine.engine.batch();
    batch
        .truncate(&entries, 1)
        .append(&entries, ["b", "c"].map(Record::new))
        .append(&votes, [Record::new("2")]);
    let mut commit = batch.commit();
    machine.wait(votes.wait_for(0)).unwrap();
    assert!(is_ready(&mut commit).is_none());
    let (offsets, records) = (entries.offsets(), entries.read(1, 1));
    assert_eq!(machine.wait(offsets).unwrap(), 0..3);
    assert_eq!(machine.wait(records).unwrap()[0].value.as_deref(), Some(&b"b"[..]));
}

#[test]
fn an_invalid_removal_fails_its_whole_batch() {
    let machine = Machine::new(1);
    let (log, other) = (machine.log("a"), machine.log("b"));
    machine.wait(log.append(["a", "b"].map(Record::new))).unwrap();
    let commit = |add: &dyn Fn(&mut crate::Batch)| {
        let mut batch = machine.engine.batch();
        add(batch.append(&other, [Record::new("x")]));
        machine.wait(batch.commit()).unwrap_err()
    };
    let late = commit(&|batch| _ = batch.append(&log, [Record::new("c")]).truncate(&log, 1));
    assert!(matches!(late, Error::InvalidArgument(text) if text.contains("must come before")));
    assert!(matches!(
        commit(&|batch| _ = batch.truncate(&log, 3)),
        Error::OutOfRange { offset: 3, start: 0, end: 2 }
    ));
    assert!(matches!(
        commit(&|batch| _ = batch.truncate(&log, 1).delete_before(&log, 2)),
        Error::OutOfRange { end: 1, .. }
    ));
    let conflict = commit(&|batch| _ = batch.truncate(&log, 1).append_at(&log, 2, [Record::new("c")]));
    assert!(matches!(conflict, Error::Conflict { append: 1, end: 1 }));
    assert_eq!([&log, &other].map(|log| machine.wait(log.offsets()).unwrap()), [0..2, 0..0]);
}

/// A Raft group records what it purges, so it could not free a full disk.
#[test]
fn a_batch_that_deletes_records_succeeds_on_a_full_disk() {
    let world = SimWorld::new(SimOptions::new(1));
    world.set_disk_bytes(120 << 20);
    let machine = Machine::start(&world, Options::default());
    let (entries, state) = (machine.log("entries"), machine.log("state"));
    let append = || machine.wait(entries.append([Record::new(vec![7; 100_000])]));
    let end = (0..).find(|_| append().is_err()).unwrap();
    assert!(matches!(machine.wait(state.append([Record::new("purged")])), Err(Error::NoSpace(_))));
    let mut batch = machine.engine.batch();
    batch.delete_before(&entries, end - 1).append(&state, [Record::new("purged")]);
    machine.wait(batch.commit()).unwrap();
    machine.runner.run_for(Duration::from_secs(20)).unwrap();
    assert_eq!(append().unwrap(), end);
}

/// Without it, the deleted records would be served again.
#[test]
fn a_damaged_amendment_takes_its_log_offline() {
    let machine = Machine::new(1);
    let (log, other) = (machine.log("secrets"), machine.log("other"));
    machine.wait(log.append(["a", "b"].map(Record::new))).unwrap();
    machine.wait(log.delete_before(1)).unwrap();
    machine.wait(other.append([Record::new("attests it")])).unwrap();
    machine.damage("journal", "secrets");
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    assert!(matches!(machine.wait(machine.engine.log_async("secrets", 0)), Err(Error::Corrupt(_))));
    assert_eq!(machine.read(&machine.log("other"), 0).len(), 1);
}

/// Recovery would apply its amendment, and later appends would not continue that log.
#[test]
fn a_log_whose_truncation_is_abandoned_takes_no_more_appends() {
    let machine = Machine::new(1);
    let handle = machine.log("a");
    assert!((0..2).all(|_| machine.wait(handle.append([Record::new("a")])).is_ok()));
    machine.pass_a_checkpoint();
    stall_next_commit(&machine);
    let log = machine.storage.log(handle.id).unwrap();
    let abandoned = async move {
        log.io().timeout(Duration::from_secs(1), log.truncate_to(Offset::new(1))).await.is_err()
    };
    assert!(machine.runner.run(0, LIMIT, abandoned).unwrap());
    assert!(machine.wait(handle.append([Record::new("b")])).is_err());
}

/// The checkpoint has segments that are gone, and one that is longer than its file.
#[test]
fn the_files_that_an_amendment_has_shortened_are_neither_missing_nor_damaged() {
    let machine = Machine::start(&SimWorld::new(SimOptions::new(1)), Options::default().segment_bytes(4096));
    let log = machine.log("a");
    assert!((0..9).all(|_| machine.wait(log.append([Record::new([7; 1900])])).is_ok()));
    machine.pass_a_checkpoint();
    machine.wait(log.truncate(7)).unwrap();
    machine.wait(log.delete_before(4)).unwrap();
    machine.runner.run_for(Duration::from_millis(100)).unwrap();
    let root = tempfile::tempdir().unwrap();
    for (path, bytes) in machine.runner.world().live_image() {
        let path = root.path().join(path.strip_prefix("/").unwrap());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    let dir = root.path().join("data");

    assert_eq!(Vec::from_iter(findings(&dir).into_iter().filter(|it| it.contains("Damaged"))), [""; 0]);
    assert_eq!(Snapshot::open(&dir).unwrap().offsets("a", 0).unwrap(), 4..7);
    let log = Engine::open(&dir, Options::default()).unwrap().log("a", 0).unwrap();
    assert_eq!(log.offsets().wait().unwrap(), 4..7);
}

/// Recovery skipped the amendments of a log with a tombstone, which is written before the directory is renamed.
#[test]
fn a_crash_at_any_step_of_a_deletion_leaves_no_log_or_the_truncated_one() {
    for operations in 1.. {
        let machine = Machine::new(operations);
        let (log, world) = (machine.log("a"), machine.runner.world());
        machine.wait(log.append(["a", "old"].map(Record::new))).unwrap();
        machine.wait(log.truncate(1)).unwrap();
        machine.wait(log.append([Record::new("new")])).unwrap();
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + operations));
        let is_done =
            machine.runner.run(0, LIMIT, machine.engine.delete_log("a", 0)).is_ok_and(|done| done.is_ok());
        let machine = Machine::start(&world.process_kill(), Options::default());
        let found = machine.read(&machine.log("a"), 0);
        assert!(
            found.is_empty() || !is_done && found == [(0, "a".into()), (1, "new".into())],
            "{operations}: {found:?}"
        );
        if is_done {
            break;
        }
    }
}

#[test]
fn a_deletion_follows_the_appends_that_were_called_before_it() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    drop(log.append(["a", "b"].map(Record::new)));
    machine.wait(log.delete_before(1)).unwrap();
    assert_eq!(machine.wait(log.offsets()).unwrap(), 1..2);
}

/// A backup in between had neither the deleted record nor the one that was to replace it.
#[test]
fn no_reader_sees_a_deletion_before_an_append_that_was_called_earlier() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    machine.wait(log.append([Record::new("old")])).unwrap();
    stall_next_commit(&machine);
    drop(log.append([Record::new("new")]));
    drop(log.delete_before(1));
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(machine.wait(log.offsets()).unwrap(), 0..1);
}

/// It waited for journal space without a timeout.
#[test]
fn a_batch_is_refused_if_a_full_disk_leaves_no_room_for_its_commit() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    let world = machine.runner.world();
    world.inject(Fault::stall(Duration::from_secs(500)).on(OpKind::Write).path("thalweg-checkpoint"));
    world.inject(Fault::error(nix::errno::Errno::ENOSPC).on(OpKind::Allocate).path("journal"));
    let volume = machine.storage.log(log.id).unwrap().volume();

    let mut batch = machine.engine.batch();
    batch.delete_before(&log, 1);
    while volume.journals().all(|journal| journal.has_room_for(1, 1)) {
        machine.wait(log.append([Record::new("a")])).unwrap();
    }
    volume.disk_space.set_full(true);
    assert!(matches!(machine.wait(batch.commit()), Err(Error::NoSpace(_))));
}

/// The batch saw the start offset that the deletion in flight had set in memory, and stored none of its own.
#[test]
fn a_batch_that_repeats_a_deletion_in_flight_makes_it_durable() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    machine.wait(log.append(["a", "b"].map(Record::new))).unwrap();
    stall_next_commit(&machine);
    drop(log.delete_before(2));
    let mut batch = machine.engine.batch();
    batch.delete_before(&log, 2);
    machine.wait(batch.commit()).unwrap();
    assert_eq!(offsets_after_power_loss(&machine, "a"), 2..2);
}

/// Such a batch has no commit, and returned before that of the append on which its offset rests.
#[test]
fn a_batch_that_changes_nothing_waits_for_the_appends_before_it() {
    let confirmations: [fn(&mut crate::Batch, &crate::LogHandle); 2] = [
        |batch, log| _ = batch.truncate(log, 1),
        |batch, log| _ = batch.append_at(log, 1, Vec::<Record>::new()),
    ];
    for confirm in confirmations {
        let machine = Machine::new(1);
        let log = machine.log("a");
        stall_next_commit(&machine);
        drop(log.append([Record::new("a")]));
        let mut batch = machine.engine.batch();
        confirm(&mut batch, &log);
        machine.wait(batch.commit()).unwrap();
        assert_eq!(offsets_after_power_loss(&machine, "a"), 0..1);
    }
}

fn stall_next_commit(machine: &Machine) {
    machine
        .runner
        .world()
        .inject(Fault::stall(Duration::from_secs(2)).on(OpKind::Write).path("journal").nth(1));
}

fn offsets_after_power_loss(machine: &Machine, name: &str) -> std::ops::Range<u64> {
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    machine.wait(machine.log(name).offsets()).unwrap()
}
