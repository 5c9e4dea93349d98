//! A held file may be the only copy of its records, so no start deletes or replaces it without applying it.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::canary::Canary;
use thalweg_engine_core::recovery::resolve::{Change, inspect, keep_directory};
use thalweg_protocol::batch::HEADER_BYTES;

use super::events::Events;
use super::files::{Copy, put};
use super::machine::{Machine, Stop};
use super::rules::{DIRECTORY, crashed, files_named, id, machine, produce, served};
use crate::faults::{append, numbered};

/// Asserts that `is_kept` holds, and that it does not without the rule that `canary` disables.
pub fn assert_kept(canary: Canary, is_kept: impl Fn() -> bool + Send) {
    assert!(is_kept());
    let without_rule = move || {
        canary.activate();
        is_kept()
    };
    let is_still_kept = std::thread::scope(|scope| scope.spawn(without_rule).join().unwrap());
    assert_eq!(is_still_kept, !Canary::ARE_BUILT_IN, "{canary:?}");
}

/// Starts the broker without the partition's directory, and returns the held file that this leaves.
fn hold(machine: &mut Machine) -> PathBuf {
    machine.world.rename(DIRECTORY, "/away").unwrap();
    assert_eq!(served(machine), None);
    files_named(machine, "thalweg-held.").remove(0)
}

/// A held file has batches 3 and 4. The copy is of the log directory when the journal had only batch 3.
fn held_and_earlier_copy() -> (Machine, PathBuf, Copy) {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    let server = machine.start().unwrap();
    append(&server, id(), numbered(3, 100)).unwrap();
    let mut copy = Copy::of(&machine.world, &["/data".into()], true);
    copy.0.retain(|path, _| !path.starts_with(DIRECTORY));
    append(&server, id(), numbered(4, 100)).unwrap();
    machine.stop(server, Stop::Kill);
    let held = hold(&mut machine);
    (machine, held, copy)
}

fn restore(machine: &Machine, copy: &Copy) {
    for prefix in ["thalweg-checkpoint", ".kafka_cleanshutdown"] {
        files_named(machine, prefix).iter().for_each(|path| machine.world.remove(path).unwrap());
    }
    copy.restore(&machine.world, Path::new("/data"), Path::new("/data"));
}

fn set_aside(machine: &mut Machine) {
    let server = machine.start().unwrap();
    let storage = Rc::clone(server.storage_of(id()));
    server.run(id(), async move { storage.set_held_records_aside(id()).await }).unwrap().unwrap();
    machine.stop(server, Stop::Clean);
}

fn has_held_file(machine: &Machine, content: &[u8]) -> bool {
    let files = files_named(machine, "thalweg-held.");
    files.iter().any(|path| machine.world.read_file(path).is_some_and(|bytes| bytes == content))
}

#[test]
fn a_restored_journal_replaces_no_held_file_that_goes_further_or_is_damaged() {
    for is_damaged in [false, true] {
        assert_kept(Canary::HeldFileReplaced, move || {
            let ((mut machine, held, copy), events) = (held_and_earlier_copy(), Events::collect());
            if is_damaged {
                machine.world.corrupt(&held, 10, 1).unwrap();
            }
            let content = machine.world.read_file(&held).unwrap();
            restore(&machine, &copy);
            assert_eq!(served(&mut machine), None);
            let is_kept = has_held_file(&machine, &content);
            assert_eq!(events.has(&["held_file_superseded"], ".torn"), is_kept);
            is_kept
        });
    }
}

/// Batch 3 is damaged in the restored journal, so the second file has only batch 4.
#[test]
fn a_held_file_is_not_replaced_by_one_that_starts_later() {
    assert_kept(Canary::HeldFileReplaced, || {
        let mut machine = crashed();
        let mut copy = Copy::of(&machine.world, &["/data".into()], true);
        copy.0.retain(|path, _| !path.starts_with(DIRECTORY));
        let batch = numbered(3, 100);
        let records = &batch[HEADER_BYTES..];
        let find = |bytes: &[u8]| bytes.windows(records.len()).position(|window| window == records);
        let journaled = copy.0.values_mut().find_map(|bytes| find(bytes).map(|at| &mut bytes[at]));
        *journaled.unwrap() ^= 1;
        let held = hold(&mut machine);
        let content = machine.world.read_file(&held).unwrap();
        restore(&machine, &copy);
        assert_eq!(served(&mut machine), None);
        has_held_file(&machine, &content)
    });
}

#[test]
fn a_held_file_that_is_set_aside_replaces_no_earlier_one() {
    assert_kept(Canary::HeldFileReplaced, || {
        let (mut machine, held, copy) = held_and_earlier_copy();
        let content = machine.world.read_file(&held).unwrap();
        set_aside(&mut machine);
        restore(&machine, &copy);
        set_aside(&mut machine);
        has_held_file(&machine, &content)
    });
}

#[test]
fn recover_reports_a_held_file_that_makes_way_for_another() {
    let (mut machine, held, copy) = held_and_earlier_copy();
    let content = machine.world.read_file(&held).unwrap();
    set_aside(&mut machine);
    restore(&machine, &copy);
    assert_eq!(served(&mut machine), None);
    let changes = machine.run(async |io| {
        let inspection = inspect(&io, &["/data".into()]).await.unwrap();
        keep_directory(&io, &inspection.disputes[0]).await.unwrap()
    });
    let is_reported = |change: &Change| match change {
        Change::Renamed { to, .. } => machine.world.read_file(to).is_some_and(|bytes| bytes == content),
        _ => false,
    };
    assert!(changes.iter().any(is_reported), "{changes:?}");
}

/// The directory has the file's batches, and more before and after a gap.
#[test]
fn a_held_file_that_is_set_aside_and_adds_nothing_hides_no_segment() {
    assert_kept(Canary::HeldFileEndsLog, || {
        let mut machine = crashed();
        let held = hold(&mut machine);
        let content = machine.world.read_file(&held).unwrap();
        machine.world.rename("/away", DIRECTORY).unwrap();
        produce(&mut machine, &[5], Stop::Clean);
        put(&machine.world, &Path::new(DIRECTORY).join("00000000000000000100.log"), &[]);
        produce(&mut machine, &[6], Stop::Clean);
        for prefix in ["thalweg-checkpoint", "recovery-point"] {
            files_named(&machine, prefix).iter().for_each(|path| machine.world.remove(path).unwrap());
        }
        put(&machine.world, &held.with_added_extension("aside"), &content);
        served(&mut machine) == Some(vec![1, 2, 3, 4, 5, 6])
    });
}

/// The held file's log directory is offline while the log is continued after its batches.
#[test]
fn a_held_file_with_the_records_of_a_gap_before_an_empty_segment_is_kept() {
    assert_kept(Canary::EmptySegmentHidesGap, || {
        let mut machine = crashed();
        let held = hold(&mut machine);
        let content = machine.world.read_file(&held).unwrap();
        machine.world.remove(&held).unwrap();
        machine.world.rename("/away", DIRECTORY).unwrap();
        put(&machine.world, &Path::new(DIRECTORY).join("00000000000000000004.log"), &[]);
        produce(&mut machine, &[], Stop::Clean);
        produce(&mut machine, &[5], Stop::Kill);
        put(&machine.world, &held, &content);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 5]));
        has_held_file(&machine, &content)
    });
}
