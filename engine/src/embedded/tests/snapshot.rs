//! Snapshots in the situations that random operations rarely reach, and on real files.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::verify;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use super::observer::unless_changed;
use super::{LIMIT, Machine};
use crate::{Engine, Error, Options, Record, Records, Retention, Snapshot};

impl Machine {
    pub fn with_io<T: 'static>(&self, work: impl AsyncFnOnce(&Io) -> T + 'static) -> T {
        let io = self.runner.io(0).clone();
        self.runner.run(0, LIMIT, async move { work(&io).await }).unwrap()
    }

    pub fn snapshot(&self) -> Result<Snapshot, Error> {
        self.with_io(async |io| Snapshot::open_on(io, "/data".into()).await)
    }

    pub fn read_snapshot(&self, snapshot: &Snapshot, offset: u64) -> Result<Records, Error> {
        let snapshot = snapshot.clone();
        self.with_io(async move |io| snapshot.read_on(io, "a", 0, offset, 1).await)
    }

    pub fn pass_a_checkpoint(&self) {
        self.runner.run_for(Duration::from_secs(11)).unwrap();
    }

    /// Flips a bit of `text` in the file whose path contains `part`.
    pub fn damage(&self, part: &str, text: &str) {
        let files = self
            .runner
            .world()
            .live_image()
            .into_iter()
            .filter(|(path, _)| path.to_str().unwrap().contains(part));
        let mut found = files.filter_map(|(path, bytes)| {
            Some((path, bytes.windows(text.len()).position(|it| it == text.as_bytes())?))
        });
        let (path, at) = found.next().unwrap();
        self.runner.world().corrupt(path, at as u64, 3).unwrap();
    }
}

pub fn findings(dir: &Path) -> Vec<String> {
    let mut findings = Vec::new();
    verify::log_dirs(&[dir.to_owned()], &mut |finding| findings.push(format!("{finding:?}")));
    findings
}

#[test]
fn a_snapshot_has_the_appends_that_bypass_the_journal() {
    let machine =
        Machine::start(&SimWorld::new(SimOptions::new(1)), Options::default().segment_bytes(1 << 20));
    let log = machine.log("a");
    for number in 0..60 {
        machine.runner.run_for(Duration::from_millis(30)).unwrap();
        if number == 50 {
            // This proves that the last appends are in no commit.
            machine.runner.world().inject(Fault::error(Errno::EIO).on(OpKind::Write).path("journal"));
        }
        machine.wait(log.append([Record::new(vec![number; 200_000])])).unwrap();
    }
    let snapshot = machine.snapshot().unwrap();
    assert_eq!(snapshot.offsets("a", 0).unwrap(), 0..60);
    for number in (0..60).rev() {
        assert_eq!(
            machine.read_snapshot(&snapshot, number).unwrap()[0].value.as_ref().unwrap()[0],
            number as u8
        );
    }
}

#[test]
fn a_snapshot_starts_over_if_the_journal_is_reused_before_it_is_read() {
    let machine = Machine::new(1);
    let (log, io) = (machine.log("a"), machine.runner.io(0).clone());
    let append = || machine.wait(log.append([Record::new([1; 70_000])])).unwrap();
    append();
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    let stall = machine
        .runner
        .world()
        .inject(Fault::stall(Duration::from_secs(60)).on(OpKind::Open).path("thalweg-journal"));
    let opening =
        machine.runner.io(0).spawn("reader", async move { Snapshot::open_on(&io, "/data".into()).await });
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    machine.runner.world().remove_fault(stall);
    while append() < 500 {
        machine.runner.run_for(Duration::from_millis(100)).unwrap();
    }
    assert_eq!(machine.runner.run(0, LIMIT, opening).unwrap().unwrap().offsets("a", 0).unwrap(), 0..501);
}

#[test]
fn a_snapshot_skips_truncated_records_in_commits_that_another_log_needs() {
    let machine = Machine::new(1);
    let (log, unflushed) = (machine.log("a"), machine.log("b"));
    machine.runner.world().inject(Fault::error(Errno::EMFILE).on(OpKind::Open).path("b-0/0"));
    for log in [&unflushed, &log, &log] {
        machine.wait(log.append([Record::new("a")])).unwrap();
    }
    machine.wait(log.truncate(1)).unwrap();
    assert_eq!(machine.snapshot().unwrap().offsets("a", 0).unwrap(), 0..1);
}

#[test]
fn a_snapshot_never_returns_the_records_that_have_replaced_its_own() {
    for is_deleted in [false, true] {
        let machine = Machine::new(1);
        let fill = |value| {
            (0..3).for_each(|_| assert!(machine.wait(machine.log("a").append([Record::new(value)])).is_ok()))
        };
        fill("old");
        machine.pass_a_checkpoint();
        let log = machine.log("a");
        // Neither change alters the log's truncation sequence in the checkpoint.
        machine.wait(log.truncate(if is_deleted { 3 } else { 2 })).unwrap();
        let snapshot = machine.snapshot().unwrap();
        machine.wait(if is_deleted { machine.engine.delete_log("a", 0) } else { log.truncate(1) }).unwrap();
        machine.pass_a_checkpoint();
        fill("new");
        machine.pass_a_checkpoint();
        assert!(matches!(machine.read_snapshot(&snapshot, 1), Err(Error::Changed)));
    }
}

#[test]
fn a_later_compaction_hides_no_key_of_a_snapshot() {
    let machine = Machine::start(&SimWorld::new(SimOptions::new(1)), Options::default().segment_bytes(4096));
    let log = machine.log("a");
    let append = |key| machine.wait(log.append([Record::new([1; 1500]).key([key])])).unwrap();
    assert_eq!([0, 1, 2].map(append), [0, 1, 2]);
    machine.pass_a_checkpoint();
    let snapshot = machine.snapshot().unwrap();
    assert_eq!([0, 3, 4].map(append), [3, 4, 5]);
    machine.pass_a_checkpoint();
    machine.wait(log.set_retention(Retention::default().compact())).unwrap();
    machine.runner.run_for(Duration::from_secs(60)).unwrap();
    assert!(matches!(machine.read_snapshot(&snapshot, 0), Err(Error::Changed)));
    assert_eq!(machine.read_snapshot(&machine.snapshot().unwrap(), 0).unwrap()[0].offset, 1);
}

#[test]
fn a_log_is_known_to_be_compacted_as_soon_as_it_has_a_gap() {
    let machine = Machine::start(&SimWorld::new(SimOptions::new(1)), Options::default().segment_bytes(4096));
    let log = machine.log("a");
    for key in [0, 1, 2, 0, 3, 4] {
        machine.wait(log.append([Record::new([1; 1500]).key([key])])).unwrap();
    }
    machine.pass_a_checkpoint();
    machine.wait(log.set_retention(Retention::default().compact())).unwrap();
    let has_gap = (0..60_000).any(|_| {
        machine.runner.run_for(Duration::from_millis(1)).unwrap();
        machine.wait(log.read(0, 1)).unwrap()[0].offset > 0
    });
    assert!(has_gap);
    let snapshot = machine.snapshot().unwrap();
    assert_eq!(
        Vec::from_iter(snapshot.view.logs.values().flatten().map(|log| log.first_dirty_offset.get() > 0)),
        [true]
    );
}

#[test]
fn damage_is_an_error_and_leaves_no_backup() {
    let machine = Machine::new(1);
    machine.wait(machine.log("a").append([Record::new("payload")])).unwrap();
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    machine.damage("thalweg-journal", "payload");
    assert!(matches!(machine.snapshot(), Err(Error::Corrupt(_))));
    machine.pass_a_checkpoint();
    machine.damage(".log", "payload");
    let snapshot = machine.snapshot().unwrap();
    assert!(matches!(machine.read_snapshot(&snapshot, 0), Err(Error::Corrupt(_))));
    machine.with_io(async move |io| {
        snapshot.view.backup(io, "/backup".as_ref(), |_| Ok(())).await.unwrap_err();
        assert_eq!(io.list_dir("/".as_ref()).await.unwrap().len(), 1);
    });
}

#[test]
fn a_torn_batch_counts_neither_for_a_snapshot_nor_for_verify() {
    let (machine, dir) = (Machine::new(1), tempfile::tempdir().unwrap());
    let mut batch = machine.engine.batch();
    batch
        .append(&machine.log("a"), [Record::new("whole")])
        .append(&machine.log("b"), [Record::new("payload")]);
    machine.wait(batch.commit()).unwrap();
    machine.damage("thalweg-journal", "payload");
    for (path, bytes) in machine.runner.world().live_image() {
        let path = dir.path().join(path.strip_prefix("/data").unwrap());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o444)).unwrap();
    }
    assert_eq!(Snapshot::open(&dir).unwrap().offsets("a", 0).unwrap(), 0..0);
    assert_eq!(findings(dir.path()).iter().filter(|finding| finding.contains("a start skips it")).count(), 2);
}

#[test]
fn a_snapshot_changes_no_file() {
    let machine = Machine::new(1);
    machine.wait(machine.log("a").append([Record::new("a")])).unwrap();
    machine.pass_a_checkpoint();
    let state = || (machine.runner.world().live_image(), machine.runner.world().syncs_issued());
    let before = state();
    machine.read_snapshot(&machine.snapshot().unwrap(), 0).unwrap();
    assert!(state() == before);
}

#[test]
fn unsuitable_directories_are_refused_in_the_terms_of_the_library() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    assert!(matches!(Snapshot::open(&dir), Err(Error::Io(_))) && !dir.exists());
    Engine::open(&dir, Options::default()).unwrap().log("a", 0).unwrap();
    let snapshot = Snapshot::open(&dir).unwrap();
    for target in [root.path(), &dir.join("inside")] {
        assert!(matches!(snapshot.backup(target), Err(Error::Unusable(_))));
    }
    std::fs::write(dir.join("a-0/thalweg.refused"), "damage").unwrap();
    std::os::unix::fs::symlink(root.path().join("unmounted"), dir.join("b-0")).unwrap();
    for name in ["a", "b"] {
        assert!(matches!(Snapshot::open(&dir).unwrap().offsets(name, 0), Err(Error::Corrupt(_))));
        let error = Engine::open(&dir, Options::default()).unwrap().log(name, 0).unwrap_err().to_string();
        assert!(error.contains("the engine") && !error.contains("broker"), "{error}");
    }
    std::fs::write(dir.join("meta.properties"), "").unwrap();
    assert!(matches!(Snapshot::open(&dir), Err(Error::Unusable(_))));
}

/// Leaves the logs `a` and `b` in `root/data`, each with three segments of one record. Those of `b` have a key.
pub fn closed_directory(root: &Path) -> std::path::PathBuf {
    let engine = Engine::open(root.join("data"), Options::default().segment_bytes(4096)).unwrap();
    for name in ["a", "b"].repeat(3) {
        let record = Record { key: (name == "b").then(|| "key".into()), ..Record::new([1; 3000]) };
        engine.log(name, 0).unwrap().append([record]).wait().unwrap();
    }
    engine.close().unwrap();
    root.join("data")
}

#[test]
fn missing_files_are_damage() {
    let root = tempfile::tempdir().unwrap();
    let (data, backup) = (closed_directory(root.path()), root.path().join("backup"));
    Snapshot::open(&data).unwrap().backup(&backup).unwrap();
    for dir in [&data, &backup] {
        std::fs::remove_file(dir.join("a-0/00000000000000000001.log")).unwrap();
        let snapshot = Snapshot::open(dir).unwrap();
        assert_eq!(snapshot.read("a", 0, 0, 1 << 20).unwrap().next_offset(), 1);
        assert!(matches!(snapshot.read("a", 0, 1, 1), Err(Error::Corrupt(_))));
        assert!(matches!(snapshot.backup(root.path().join("other")), Err(Error::Corrupt(_))));
        std::fs::remove_dir_all(dir.join("b-0")).unwrap();
        assert!(matches!(Snapshot::open(dir).unwrap().offsets("b", 0), Err(Error::Corrupt(_))));
    }
    std::fs::remove_file(data.join("thalweg-checkpoint.0")).unwrap();
    assert!(Snapshot::open(&data).unwrap_err().to_string().contains("checkpoint is missing"));
}

#[test]
fn a_backup_does_not_pass_a_missing_segment_off_as_compacted() {
    let root = tempfile::tempdir().unwrap();
    let (dir, backup) = (closed_directory(root.path()), root.path().join("backup"));
    std::fs::remove_file(dir.join("b-0/00000000000000000001.log")).unwrap();
    Snapshot::open(&dir).unwrap().backup(&backup).unwrap();
    assert!(findings(&backup).iter().any(|finding| finding.contains("a segment is missing")));
}

#[test]
fn journaled_records_without_a_directory_are_damage_unless_their_log_was_deleted() {
    let machine = Machine::new(1);
    for name in ["a", "b"] {
        machine.wait(machine.log(name).append([Record::new("a")])).unwrap();
    }
    machine.wait(machine.engine.delete_log("b", 0)).unwrap();
    assert_eq!(machine.snapshot().unwrap().logs().len(), 1);
    machine.runner.world().rename("/data/a-0", "/elsewhere").unwrap();
    assert!(matches!(machine.snapshot().and_then(|it| it.offsets("a", 0)), Err(Error::Corrupt(_))));
}

#[test]
fn the_real_path_decides_whether_a_backup_is_inside_the_directory() {
    let root = tempfile::tempdir().unwrap();
    let (dir, link) = (closed_directory(root.path()), root.path().join("link"));
    std::os::unix::fs::symlink(&dir, &link).unwrap();
    let snapshot = Snapshot::open(&dir).unwrap();
    assert!(matches!(snapshot.backup(link.join("backup-1")), Err(Error::Unusable(_))));
    snapshot.backup(dir.join("../backup")).unwrap();
}

#[test]
fn the_backup_of_a_private_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let root = tempfile::tempdir().unwrap();
    let (dir, backup) = (closed_directory(root.path()), root.path().join("backup"));
    std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o700)).unwrap();
    Snapshot::open(&dir).unwrap().backup(&backup).unwrap();
    assert_eq!(backup.metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_snapshot_has_the_logs_of_all_shards() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(&dir, Options::default().shards(2)).unwrap();
    for partition in 0..2 {
        let log = engine.log("a", partition).unwrap();
        log.restart_at(7).wait().and(log.append([Record::new("a")]).wait()).unwrap();
    }
    let snapshot = Snapshot::open(&dir).unwrap();
    assert_eq!([0, 1].map(|partition| snapshot.offsets("a", partition).unwrap()), [7..8, 7..8]);
}

#[test]
fn snapshots_and_backups_beside_a_writing_thread_have_whole_batches() {
    let (root, acknowledged) = (tempfile::tempdir().unwrap(), AtomicU64::new(0));
    let (dir, value) = (root.path().join("data"), |offset: u64| offset.to_be_bytes().repeat(1000));
    let engine = Engine::open(&dir, Options::default().segment_bytes(1 << 20)).unwrap();
    let logs = ["a", "b"].map(|name| engine.log(name, 0).unwrap());
    let check = |round: u32| {
        let (before, snapshot) = (acknowledged.load(Ordering::SeqCst), Snapshot::open(&dir)?);
        let offsets = snapshot.offsets("a", 0)?;
        assert!(offsets.end >= before && offsets.end == snapshot.offsets("b", 0)?.end);
        let path = root.path().join(round.to_string());
        snapshot.backup(&path)?;
        assert_eq!(findings(&path), [""; 0]);
        for snapshot in [Snapshot::open(&path)?, snapshot] {
            let mut next = offsets.start;
            while next < offsets.end {
                for record in snapshot.read("a", 0, next, 1 << 20)? {
                    assert!(record.offset == next && record.value.unwrap() == value(next));
                    next += 1;
                }
            }
        }
        let mut open_files =
            std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fd.ok()?.path().read_link().ok());
        assert!(!open_files.any(|file| file.starts_with(&path)));
        std::fs::remove_dir_all(path).unwrap();
        Ok(())
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for offset in 0..3000 {
                let (mut batch, record) = (engine.batch(), Record::new(value(offset)));
                batch.append(&logs[0], [&record]).append(&logs[1], [&record]);
                batch.commit().wait().unwrap();
                acknowledged.store(offset + 1, Ordering::SeqCst);
                if offset % 25 == 0 {
                    logs[offset as usize % 2].delete_before(offset.saturating_sub(300)).wait().unwrap();
                }
            }
        });
        engine.backup(root.path().join("own")).unwrap();
        assert_eq!(findings(&root.path().join("own")), [""; 0]);
        let rounds: Vec<_> =
            (1..).take_while(|_| !writer.is_finished()).map(|round| unless_changed(check(round))).collect();
        println!("{} of {} rounds were undisturbed", rounds.iter().flatten().count(), rounds.len());
    });
    check(0).unwrap();
}
