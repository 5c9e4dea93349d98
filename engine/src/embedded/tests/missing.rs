//! Logs whose directories are gone or incomplete.

use super::snapshot::closed_directory;
use crate::{Engine, Error, Options, Snapshot};

/// `Engine::log` created an empty log, so a Raft node forgot its vote.
#[test]
fn a_missing_log_is_an_error_until_it_is_back_or_deleted() {
    let root = tempfile::tempdir().unwrap();
    let (data, backup) = (closed_directory(root.path()), root.path().join("backup"));
    Snapshot::open(&data).unwrap().backup(&backup).unwrap();
    for dir in [&data, &backup] {
        let open = || Engine::open(dir, Options::default()).unwrap();
        std::fs::rename(dir.join("a-0"), root.path().join("away")).unwrap();
        std::fs::remove_dir_all(dir.join("b-0")).unwrap();
        for _ in 0..2 {
            let engine = open();
            assert!(matches!(engine.log("a", 0), Err(Error::Corrupt(_))) && engine.logs().len() == 2);
            assert!(matches!(engine.backup(root.path().join("other")), Err(Error::Corrupt(_))));
            assert!(matches!(Snapshot::open(dir).unwrap().offsets("b", 0), Err(Error::Corrupt(_))));
        }
        open().delete_log("b", 0).wait().unwrap();
        std::fs::rename(root.path().join("away"), dir.join("a-0")).unwrap();
        let engine = open();
        assert_eq!(
            ["a", "b"].map(|name| engine.log(name, 0).unwrap().offsets().wait().unwrap()),
            [0..3, 0..0]
        );
        engine.close().unwrap();
        assert!(!dir.join("thalweg.missing").exists());
    }
}

#[test]
fn a_deleted_log_is_not_missing() {
    let root = tempfile::tempdir().unwrap();
    let dir = closed_directory(root.path());
    Engine::open(&dir, Options::default()).unwrap().delete_log("a", 0).wait().unwrap();
    assert_eq!(Engine::open(&dir, Options::default()).unwrap().logs(), [("b".to_owned(), 0)]);
}

/// The log was served without those records, and gave their offsets to new ones.
#[test]
fn a_log_without_its_first_or_last_segment_is_an_error_until_that_is_back_or_given_up() {
    for (segment, left) in [(0, 1..3), (2, 0..2)] {
        let root = tempfile::tempdir().unwrap();
        let (dir, away) = (closed_directory(root.path()), root.path().join("away"));
        let file = dir.join(format!("a-0/{segment:020}.log"));
        let open = || Engine::open(&dir, Options::default().shards(2)).unwrap();
        let offsets = |engine: Engine| engine.log("a", 0).and_then(|log| log.offsets().wait());
        let take_away = || {
            std::fs::rename(&file, &away).unwrap();
            for _ in 0..2 {
                assert!(matches!(offsets(open()), Err(Error::Corrupt(_))) && open().log("b", 0).is_ok());
            }
            assert!(matches!(open().backup(root.path().join("backup")), Err(Error::Corrupt(_))));
        };
        take_away();
        std::fs::rename(&away, &file).unwrap();
        assert_eq!(offsets(open()).unwrap(), 0..3);
        take_away();
        let list = std::fs::read(dir.join("thalweg.missing")).unwrap();
        std::fs::write(dir.join("thalweg.missing"), "\n").unwrap();
        assert_eq!(offsets(open()).unwrap(), left);
        std::fs::write(dir.join("thalweg.missing"), list).unwrap();
        open().delete_log("a", 0).wait().unwrap();
        assert_eq!(offsets(open()).unwrap(), 0..0);
    }
}

#[test]
fn the_remains_of_an_earlier_deletion_do_not_excuse_a_missing_segment() {
    let root = tempfile::tempdir().unwrap();
    let dir = closed_directory(root.path());
    std::fs::create_dir(dir.join(format!("a-0.{:032}-delete", 7))).unwrap();
    std::fs::remove_file(dir.join(format!("a-0/{:020}.log", 2))).unwrap();
    assert!(matches!(Engine::open(&dir, Options::default()).unwrap().log("a", 0), Err(Error::Corrupt(_))));
}

/// A read skipped them without an error, as if they had been compacted.
#[test]
fn the_records_of_a_missing_middle_segment_are_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Engine::open(&dir, Options::default().segment_bytes(4096)).unwrap().log("a", 0).unwrap();
    assert!((0..3).all(|_| open().append([crate::Record::new([7; 3000])]).wait().is_ok()));
    std::fs::remove_file(dir.path().join(format!("a-0/{:020}.log", 1))).unwrap();
    assert!(matches!(Snapshot::open(&dir).unwrap().read("a", 0, 1, 1), Err(Error::Corrupt(_))));
    std::fs::write(dir.path().join(format!("a-0/{:020}.log", 1)), "").unwrap();
    assert!(matches!(Snapshot::open(&dir).unwrap().read("a", 0, 1, 1), Err(Error::Corrupt(_))));
    let log = open();
    let read = |offset| log.read(offset, 1 << 20).wait().map(|records| records.next_offset());
    assert_eq!((read(0).unwrap(), read(2).unwrap()), (1, 3));
    assert!(matches!(read(1), Err(Error::Corrupt(damage)) if damage.what.contains("read on from offset 2")));
}

/// The engine opened without the records that only the journal had.
#[test]
fn an_emptied_journal_file_counts_as_missing() {
    let machine = super::Machine::new(1);
    machine.wait(machine.log("a").append([crate::Record::new("vote")])).unwrap();
    let world = machine.runner.world().power_loss();
    world.put_file("/data/thalweg-journal.0.d.0", &[]).unwrap();
    let refused = super::observer::read_directory(&world, "/data");
    assert!(
        matches!(refused, Err(Error::Corrupt(damage)) if damage.what.contains("the journal file is missing"))
    );
}

/// No file in a log's directory has its start offset, so deleted records came back with it.
#[test]
fn a_log_that_was_away_for_one_start_keeps_its_start_offset() {
    for (start, expected) in [(2, 2..3), (3, 3..3), (50, 50..50)] {
        let root = tempfile::tempdir().unwrap();
        let (dir, away) = (closed_directory(root.path()), root.path().join("away"));
        let log = || Engine::open(&dir, Options::default().shards(2)).unwrap().log("a", 0);
        let removal = if start > 3 { crate::LogHandle::restart_at } else { crate::LogHandle::delete_before };
        removal(&log().unwrap(), start).wait().unwrap();
        std::fs::rename(dir.join("a-0"), &away).unwrap();
        // A crash would not have left the empty segment that a close creates.
        let _absent = std::fs::remove_file(away.join(format!("{:020}.log", 50)));
        assert!(matches!(log(), Err(Error::Corrupt(_))));
        std::fs::rename(&away, dir.join("a-0")).unwrap();
        assert!((0..2).all(|_| log().unwrap().offsets().wait().unwrap() == expected), "{start}");
        assert!(!dir.join("thalweg.missing").exists());
    }
}
