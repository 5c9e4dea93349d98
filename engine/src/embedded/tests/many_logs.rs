//! What one log's operation costs beside many others.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use super::Machine;
use crate::{LogHandle, Options, Record};

fn busy_logs(machine: &Machine, count: u32) -> Vec<LogHandle> {
    let logs: Vec<_> = (0..count).map(|partition| machine.engine.log_async("a", partition)).collect();
    let logs: Vec<_> = logs.into_iter().map(|log| machine.wait(log).unwrap()).collect();
    let appends: Vec<_> = logs.iter().map(|log| log.append(["a", "b"].map(Record::new))).collect();
    assert!(appends.into_iter().all(|append| machine.wait(append).is_ok()));
    logs
}

/// Each of them opened its segment at once, and most failed with "Too many open files".
#[test]
fn appends_and_truncations_of_all_logs_stay_within_the_open_file_limit() {
    let machine = Machine::start(
        &SimWorld::new(SimOptions { open_files_max: 256, ..SimOptions::new(1) }),
        Options::default(),
    );
    drop(busy_logs(&machine, 600));
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    let truncations: Vec<_> = busy_logs(&machine, 600).iter().map(|log| log.truncate(3)).collect();
    truncations.into_iter().for_each(|truncation| machine.wait(truncation).unwrap());
}

/// The checkpoint of a truncation flushed and synced every busy log.
#[test]
fn a_truncation_syncs_no_other_log() {
    let machine = Machine::new(1);
    let logs = busy_logs(&machine, 1000);
    let before = machine.runner.world().syncs_issued();
    machine.wait(logs[0].truncate(1)).unwrap();
    let syncs = machine.runner.world().syncs_issued() - before;
    assert!(syncs < 100, "{syncs} syncs");
}

/// Each of them wrote the checkpoint of all logs: 910 kB beside 1,000 others.
#[test]
fn removals_are_durable_without_a_checkpoint() {
    let machine = Machine::new(1);
    let logs = busy_logs(&machine, 5);
    machine.pass_a_checkpoint();
    let checkpoint = || machine.runner.world().read_file("/data/thalweg-checkpoint.0");
    let before = checkpoint();
    machine.wait(logs[0].delete_before(1)).unwrap();
    machine.runner.run_for(Duration::from_secs(60)).unwrap();
    machine.wait(logs[1].truncate(0)).unwrap();
    machine.wait(logs[2].restart_at(70)).unwrap();
    machine.wait(logs[3].truncate(1)).unwrap();
    assert_eq!(checkpoint(), before);
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    let offsets = |partition| {
        machine.wait(machine.wait(machine.engine.log_async("a", partition)).unwrap().offsets()).unwrap()
    };
    assert_eq!([0, 1, 2, 3, 4].map(offsets), [1..2, 0..0, 70..70, 0..1, 0..2]);
}

/// Each read decoded the checkpoint of all logs.
#[test]
fn a_snapshot_reads_an_unchanged_checkpoint_once() {
    let machine = Machine::new(1);
    drop(busy_logs(&machine, 5));
    machine.pass_a_checkpoint();
    let snapshot = machine.snapshot().unwrap();
    machine.read_snapshot(&snapshot, 0).unwrap();
    // The first read of the file is that of its header.
    machine
        .runner
        .world()
        .inject(Fault::error(Errno::EIO).on(OpKind::Read).path("thalweg-checkpoint.0").nth(2));
    assert_eq!(machine.read_snapshot(&snapshot, 0).unwrap().len(), 2);
}

/// It scanned all journal files, however little was written.
#[test]
fn a_refresh_reads_only_the_new_commits() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    assert!((0..300).all(|_| machine.wait(log.append([Record::new("old")])).is_ok()));
    machine.pass_a_checkpoint();
    let mut snapshot = machine.snapshot().unwrap();

    for end in 301..305 {
        machine.wait(log.append([Record::new("new")])).unwrap();
        machine.runner.run_for(Duration::from_secs(3)).unwrap();
        let world = machine.runner.world();
        // A scan needs more reads.
        let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::Read).path("journal").from(14));
        snapshot = machine.with_io(async move |io| snapshot.refreshed_on(io).await).unwrap();
        world.remove_fault(fault);
        assert_eq!(snapshot.offsets("a", 0).unwrap(), 0..end);
    }
}
