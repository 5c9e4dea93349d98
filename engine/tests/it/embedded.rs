//! The engine as a library, on real threads and the real disk. `src/embedded/tests.rs` has power losses and failed syncs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use tempfile::tempdir;
use thalweg_engine::{Engine, Error, Header, LogHandle, Options, Pending, Record, Retention, StoredRecord};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::journal::JournalFileId;

/// Set in a child process to the directory that it uses.
const CHILD_DIRECTORY: &str = "THALWEG_TEST_EMBEDDED";

fn open(dir: impl AsRef<Path>) -> Engine {
    Engine::open(dir, Options::default()).unwrap()
}

fn read_all(log: &LogHandle) -> Vec<StoredRecord> {
    let (mut all, mut offset) = (Vec::new(), log.offsets().wait().unwrap().start);
    loop {
        let records = log.read(offset, 64 << 10).wait().unwrap();
        if records.is_empty() {
            return all;
        }
        offset = records.next_offset();
        all.extend(records);
    }
}

fn values(log: &LogHandle) -> Vec<String> {
    read_all(log).into_iter().map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()).collect()
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "never happened: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Runs one test of this module in a process of its own.
fn child(test: &str, dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([&format!("embedded::{test}"), "--exact", "--nocapture"]).env(CHILD_DIRECTORY, dir);
    command
}

#[test]
fn records_keep_their_fields_and_offsets_across_a_reopen_with_other_shards() {
    fn is_shareable<T: Clone + Send + Sync>(_: &T) {}
    fn is_spawnable<T: Future + Send + 'static>(_: T) {}
    let root = tempdir().unwrap();
    let dir = root.path().join("new/data");
    let engine = Engine::open(&dir, Options::default().shards(3)).unwrap();
    let mut tombstone = Record::default().key("k");
    tombstone.headers.push(Header { name: "null".into(), value: None });
    let records = [
        Record::new("v").key("k").header("a", "1").header("a", "").timestamp_ms(5),
        tombstone,
        Record::new(""),
    ];
    for (name, partition) in [("b", 7), ("a", 0), ("b", 0)] {
        let log = engine.log(name, partition).unwrap();
        assert_eq!([log.append(&records).wait().unwrap(), log.append(&records).wait().unwrap()], [0, 3]);
        is_shareable(&(engine.clone(), log.clone()));
        is_spawnable(log.offsets());
    }
    engine.close().unwrap();

    let engine = open(&dir);
    assert_eq!(engine.logs(), [("a".into(), 0), ("b".into(), 0), ("b".into(), 7)]);
    let log = engine.log("b", 7).unwrap();
    let found = read_all(&log);
    assert_eq!(found.len(), 6);
    for (offset, (found, record)) in found.iter().zip(records.iter().cycle()).enumerate() {
        assert_eq!((&found.key, &found.value, &found.headers), (&record.key, &record.value, &record.headers));
        assert_eq!(found.offset, offset as u64);
        assert!(record.timestamp_ms.map_or(found.timestamp_ms > 1 << 40, |set| set == found.timestamp_ms));
    }
    assert_eq!(log.read(1, 0).wait().unwrap()[..], found[1..3]);
}

#[test]
fn appends_of_each_thread_keep_their_order_under_backpressure_and_close_completes_them() {
    let dir = tempdir().unwrap();
    let engine = Engine::open(&dir, Options::default().shards(2).buffer_bytes(64 << 10)).unwrap();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let engine = &engine;
            scope.spawn(move || {
                let log = engine.log("shared", 0).unwrap();
                (0..500).for_each(|number| drop(log.append([Record::new(format!("{thread} {number}"))])));
            });
        }
    });
    engine.close().unwrap();
    let found = values(&open(&dir).log("shared", 0).unwrap());
    for thread in 0..4 {
        let own = found.iter().filter(|value| value.starts_with(&format!("{thread} "))).cloned();
        assert!(own.eq((0..500).map(|number| format!("{thread} {number}"))));
    }
}

#[test]
fn a_wait_ends_with_a_record_a_timeout_or_the_close() {
    let dir = tempdir().unwrap();
    let engine = open(&dir);
    let log = engine.log("events", 0).unwrap();
    assert!(matches!(log.wait_for(0).wait_timeout(Duration::from_millis(10)), Err(Error::TimedOut)));
    let (first, never) = (log.wait_for(0), log.wait_for(2));
    drop(log.append(["a", "b"].map(Record::new)));
    assert_eq!((first.wait().unwrap(), log.wait_for(1).wait().unwrap()), (2, 2));
    engine.clone().close().unwrap();
    assert!(matches!(never.wait(), Err(Error::Closed)));
    assert!(matches!(log.append([Record::new("c")]).wait(), Err(Error::Closed)));
    assert!(matches!(log.read(0, 1).wait(), Err(Error::Closed)));
    assert!(matches!(engine.log("events", 0), Err(Error::Closed)));
    engine.close().unwrap();
}

#[test]
fn the_directory_stays_locked_until_the_last_handle_is_dropped() {
    let dir = tempdir().unwrap();
    let log = open(&dir).log("events", 0).unwrap();
    assert!(matches!(Engine::open(&dir, Options::default()), Err(Error::Locked(_))));
    let append = log.append([Record::new("a")]);
    drop(log);
    assert_eq!(append.wait().unwrap(), 0);
    assert!(dir.path().join(".kafka_cleanshutdown").exists());
}

/// The shard once owned the handle of a log that it was creating, so nobody waited for the close.
#[test]
fn a_dropped_log_async_result_does_not_delay_the_release_of_the_directory() {
    let dir = tempdir().unwrap();
    let engine = open(&dir);
    drop(engine.log_async("before", 0));
    drop(engine);
    drop(open(&dir).log_async("after", 0));
    assert_eq!(open(&dir).logs(), [("after".into(), 0), ("before".into(), 0)]);
}

#[test]
fn invalid_arguments_are_errors_and_store_nothing() {
    let root = tempdir().unwrap();
    let (dir, options) = (root.path().join("data"), Options::default);
    for options in [options().shards(0), options().cache_bytes(1), options().segment_bytes(u32::MAX)] {
        assert!(matches!(Engine::open(&dir, options), Err(Error::InvalidArgument(_))) && !dir.exists());
    }
    fs::write(root.path().join("file"), "").unwrap();
    assert!(matches!(Engine::open(root.path().join("file"), options()), Err(Error::Io(_))));

    let engine = Engine::open(&dir, options().batch_bytes_max(2000)).unwrap();
    let long = "x".repeat(250);
    let names = ["", "..", "../up", "a b", &long, "__consumer_offsets", "__cluster_metadata"];
    for (name, partition) in names.map(|name| (name, 0)).into_iter().chain([("a", 10_000), ("a", u32::MAX)]) {
        assert!(matches!(engine.log(name, partition), Err(Error::InvalidArgument(_))), "{name} {partition}");
    }
    let log = engine.log(&long[1..], 9_999).unwrap();
    assert_eq!(engine.logs().len(), 1);
    assert!(matches!(log.append([] as [Record; 0]).wait(), Err(Error::InvalidArgument(_))));
    assert!(matches!(log.append([Record::new("a").timestamp_ms(-2)]).wait(), Err(Error::InvalidArgument(_))));
    let endless = std::iter::repeat(Record::new("a"));
    assert!(matches!(log.append(endless).wait(), Err(Error::TooLarge { max: 2000, .. })));
    assert_eq!(log.append([Record::new([0; 1900])]).wait().unwrap(), 0);
    for offset in [2, u64::MAX] {
        assert!(matches!(log.read(offset, 1).wait(), Err(Error::OutOfRange { start: 0, end: 1, .. })));
        assert!(matches!(log.delete_before(offset).wait(), Err(Error::OutOfRange { start: 0, end: 1, .. })));
    }
}

#[test]
fn records_are_deleted_only_on_request() {
    let dir = tempdir().unwrap();
    let options = Options::default().segment_bytes(4096).retention_check_interval(Duration::from_millis(1));
    let engine = Engine::open(&dir, options.clone()).unwrap();
    let [kept, by_age, by_size, by_offset] =
        [0, 1, 2, 3].map(|partition| engine.log("t", partition).unwrap());
    let fill = |log: &LogHandle| {
        let appends: Vec<_> = (0..10).map(|_| log.append([Record::new([1; 3000]).timestamp_ms(1)])).collect();
        appends.into_iter().try_for_each(|append| append.wait().map(drop)).unwrap();
    };
    let offsets = |log: &LogHandle| log.offsets().wait().unwrap();
    [&kept, &by_age, &by_size, &by_offset].into_iter().for_each(fill);
    by_age.set_retention(Retention::default().max_age(Duration::from_secs(3600))).wait().unwrap();
    by_size.set_retention(Retention::default().max_bytes(9000)).wait().unwrap();
    // Another handle does not reset the retention.
    engine.log("t", 2).unwrap();
    by_offset.delete_before(4).wait().unwrap();
    by_offset.delete_before(2).wait().unwrap();
    assert!(matches!(by_offset.read(3, 1).wait(), Err(Error::OutOfRange { offset: 3, start: 4, end: 10 })));
    eventually("retention deletes", || (offsets(&by_age), offsets(&by_size)) == (10..10, 7..10));
    eventually("the file is deleted", || !dir.path().join("t-3/00000000000000000003.log").exists());
    engine.close().unwrap();

    let engine = Engine::open(&dir, options).unwrap();
    let [kept, by_age, by_size, by_offset] =
        [0, 1, 2, 3].map(|partition| engine.log("t", partition).unwrap());
    fill(&by_age);
    // Once retention has run for one log, it has run for all.
    by_size.set_retention(Retention::default().max_bytes(0)).wait().unwrap();
    eventually("retention deletes", || offsets(&by_size) == (10..10));
    assert_eq!([&kept, &by_age, &by_offset].map(offsets), [0..10, 10..20, 4..10]);
}

/// Appends to four logs and prints each acknowledged end offset, until the process is killed.
fn append_until_killed(dir: &Path) {
    let engine = Engine::open(dir, Options::default().shards(2).segment_bytes(64 << 10)).unwrap();
    let logs = [0, 1, 2, 3].map(|partition| engine.log("t", partition).unwrap());
    let mut in_flight = std::collections::VecDeque::new();
    for number in 0..100_000 {
        let (log, record) = (&logs[number % 4], Record::new(format!("{:0500}", number / 4)));
        in_flight.push_back((log.partition(), log.append([&record, &record])));
        if let Some((partition, append)) = (number >= 32).then(|| in_flight.pop_front()).flatten() {
            println!("\nacknowledged {partition} {}", append.wait().unwrap() + 2);
        }
    }
}

/// Runs `test` in a child process, and kills that once `is_enough` holds for the end offsets that it has printed, by partition.
/// Returns the last of those.
fn kill_child(
    test: &str,
    dir: &Path,
    is_enough: impl Fn(&BTreeMap<u32, usize>) -> bool,
) -> BTreeMap<u32, usize> {
    let mut child = child(test, dir).stdout(Stdio::piped()).spawn().unwrap();
    let mut ends = BTreeMap::new();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    for line in lines.filter(|line| line.starts_with("acknowledged ")) {
        let words: Vec<_> = line.split(' ').collect();
        ends.insert(words[1].parse().unwrap(), words[2].parse().unwrap());
        if is_enough(&ends) {
            child.kill().unwrap();
        }
    }
    assert_eq!(child.wait().unwrap().code(), None);
    ends
}

/// Kills a child process after this many acknowledgements. Returns the acknowledged end offset of each partition.
fn kill_while_appending(dir: &Path, appends: usize) -> BTreeMap<u32, usize> {
    let ends = kill_child("acknowledged_appends_survive_kill_9", dir, |ends| {
        ends.values().sum::<usize>() > 2 * appends
    });
    assert_eq!(ends.len(), 4);
    ends
}

#[test]
fn acknowledged_appends_survive_kill_9() {
    if let Some(dir) = std::env::var_os(CHILD_DIRECTORY) {
        return append_until_killed(dir.as_ref());
    }
    let dir = tempdir().unwrap();
    let ends = kill_while_appending(dir.path(), 1000);
    let engine = Engine::open(&dir, Options::default().shards(3)).unwrap();
    for (partition, end) in ends {
        let found = values(&engine.log("t", partition).unwrap());
        assert!(found.len() >= end && found.len().is_multiple_of(2), "{} of {end}", found.len());
        assert!(found.iter().enumerate().all(|(offset, value)| *value == format!("{:0500}", offset / 2)));
    }
}

/// A thread for each of three shards changes two logs in step, so their atomic batches meet in the commits of one journal. Every
/// third batch first has to remove a record. Prints the acknowledged number of records.
fn commit_batches_until_killed(dir: &Path) {
    let engine = Engine::open(dir, Options::default().shards(3)).unwrap();
    let write = |shard: u32| {
        let logs = [shard, shard + 3].map(|partition| engine.log("t", partition).unwrap());
        for offset in 0..100_000 {
            let (mut surplus, mut batch) = (engine.batch(), engine.batch());
            for log in &logs {
                if offset % 3 == 0 {
                    surplus.append(log, [Record::new("surplus")]);
                    batch.truncate(log, offset);
                }
                batch.append(log, [Record::new(offset.to_string())]);
            }
            surplus.commit().wait().unwrap();
            batch.commit().wait().unwrap();
            println!("\nacknowledged {shard} {}", offset + 1);
        }
    };
    std::thread::scope(|scope| (0..3).for_each(|shard| drop(scope.spawn(move || write(shard)))));
}

#[test]
fn the_batches_of_several_shards_share_a_journal_and_stay_atomic_through_kill_9() {
    if let Some(dir) = std::env::var_os(CHILD_DIRECTORY) {
        return commit_batches_until_killed(dir.as_ref());
    }
    let dir = tempdir().unwrap();
    let test = "the_batches_of_several_shards_share_a_journal_and_stay_atomic_through_kill_9";
    let ends = kill_child(test, dir.path(), |ends| ends.len() == 3 && ends.values().all(|end| *end >= 40));
    let names = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
    let journals = names.filter_map(|name| Some(JournalFileId::parse(name.to_str()?)?.shard.0));
    assert_eq!(BTreeSet::from_iter(journals), BTreeSet::from([0]));
    let engine = open(&dir);
    for (shard, end) in ends {
        let [mut one, other] =
            [shard, shard + 3].map(|partition| values(&engine.log("t", partition).unwrap()));
        assert_eq!(one, other);
        one.pop_if(|last| last == "surplus");
        assert_eq!(one, Vec::from_iter((0..end.max(one.len())).map(|offset| offset.to_string())));
    }
}

#[test]
fn a_log_whose_directory_is_missing_after_a_crash_is_not_created_again() {
    let (dir, away) = (tempdir().unwrap(), tempdir().unwrap());
    let ends = kill_while_appending(dir.path(), 10);
    let rename = |from: &Path, to: &Path| {
        ["t-0", "t-1", "t-2", "t-3"].map(|name| fs::rename(from.join(name), to.join(name)).unwrap())
    };
    rename(dir.path(), away.path());
    assert!(matches!(open(&dir).log("t", 0), Err(Error::Corrupt(_))));
    rename(away.path(), dir.path());
    assert!(values(&open(&dir).log("t", 0).unwrap()).len() >= ends[&0]);
}

#[test]
fn a_damaged_record_is_an_error_of_its_log_only() {
    let dir = tempdir().unwrap();
    let engine = Engine::open(&dir, Options::default().segment_bytes(4096)).unwrap();
    for name in ["damaged", "intact", "damaged", "damaged"] {
        engine.log(name, 0).unwrap().append([Record::new([b'x'; 3000])]).wait().unwrap();
    }
    engine.close().unwrap();
    let segment = dir.path().join("damaged-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[1000] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    let engine = open(&dir);
    let read = engine.log("damaged", 0).and_then(|log| log.read(0, 1 << 20).wait());
    assert!(matches!(&read, Err(Error::Corrupt(corruption)) if corruption.path == segment), "{read:?}");
    assert_eq!(values(&engine.log("intact", 0).unwrap()).len(), 1);
    engine.close().unwrap();
    assert_eq!(fs::read(&segment).unwrap(), bytes);
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(
            |path| {
                if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
            },
        )
        .collect()
}

/// Its content was moved to a `.torn` file.
#[test]
fn a_foreign_file_that_is_named_like_a_segment_is_refused_and_unchanged() {
    let dir = tempdir().unwrap();
    open(&dir).log("own", 0).unwrap().append([Record::new("a")]).wait().unwrap();
    fs::remove_file(dir.path().join("own-0/partition.metadata")).unwrap();
    fs::create_dir(dir.path().join("report-2026")).unwrap();
    for content in ["started at noon\n", "ok"] {
        fs::write(dir.path().join("report-2026/00000000000000000001.log"), content).unwrap();
        let before = files(dir.path());
        let refusal = Engine::open(&dir, Options::default());
        assert!(matches!(refusal, Err(Error::Unusable(why)) if why.contains("report-2026")));
        assert_eq!(files(dir.path()), before);
    }
    fs::remove_dir_all(dir.path().join("report-2026")).unwrap();
    assert_eq!(values(&open(&dir).log("own", 0).unwrap()), ["a"]);
}

#[test]
fn the_directory_of_a_cluster_member_or_of_kafka_is_refused_and_unchanged() {
    let standalone = [("meta.properties", "#\nversion=0\n"), ("__cluster_metadata-0/partition.metadata", "")];
    let cases: [&[_]; 6] = [
        &standalone[..1],
        &[("thalweg.kraft", "")],
        &[("thalweg.incomplete/README", "")],
        &[standalone[0], standalone[1], ("__cluster_metadata-0/quorum-state", "")],
        &[standalone[1], ("meta.properties", "#\n#Mon Jan 05 10:00:00 UTC 2026\nversion=1\n")],
        &[standalone[0], standalone[1], ("t-0.0123456789abcdef0123456789abcdef-future/file", "")],
    ];
    for case in cases {
        let dir = tempdir().unwrap();
        for (name, content) in case {
            fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            fs::write(dir.path().join(name), content).unwrap();
        }
        let before = files(dir.path());
        assert!(matches!(Engine::open(&dir, Options::default()), Err(Error::Unusable(_))), "{case:?}");
        assert_eq!(files(dir.path()), before);
    }
}

/// Makes the log's shard panic, through a waker. Returns an append that is queued behind the panic.
fn crash(log: &LogHandle) -> Pending<u64> {
    struct Panics;
    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("on purpose");
        }
    }
    let mut waiter = pin!(log.wait_for(log.offsets().wait().unwrap().end));
    assert!(waiter.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::new(Panics)))).is_pending());
    let never = log.wait_for(u64::MAX);
    (0..100).for_each(|_| drop(log.append([Record::new([b'x'; 20_000])])));
    assert!(matches!(never.wait(), Err(Error::Crashed(_))));
    log.append([Record::new("late")])
}

#[test]
fn a_shard_panic_fails_all_operations_and_loses_nothing() {
    let dir = tempdir().unwrap();
    let engine = Engine::open(&dir, Options::default().shards(2)).unwrap();
    let [log, other] = [0, 1].map(|partition| engine.log("t", partition).unwrap());
    log.append([Record::new("a")]).wait().unwrap();
    let on_other_shard = other.wait_for(0);
    assert!(matches!(crash(&log).wait(), Err(Error::Crashed(_))));
    assert!(matches!(on_other_shard.wait(), Err(Error::Crashed(_))));
    assert!(matches!(engine.close(), Err(Error::Crashed(cause)) if cause.contains("on purpose")));
    assert_eq!(values(&open(&dir).log("t", 0).unwrap())[0], "a");
}

#[test]
fn no_thread_or_descriptor_is_left_after_a_close_or_a_panic() {
    let Some(dir) = std::env::var_os(CHILD_DIRECTORY) else {
        let dir = tempdir().unwrap();
        let output =
            child("no_thread_or_descriptor_is_left_after_a_close_or_a_panic", dir.path()).output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        return assert!(stdout.contains(" 1 passed"), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    };
    let entries = |dir| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let descriptors = || Vec::from_iter(entries("/proc/self/fd").filter_map(|path| path.read_link().ok()));
    let threads = || {
        let names = entries("/proc/self/task").filter_map(|path| fs::read_to_string(path.join("comm")).ok());
        names.collect::<Vec<_>>()
    };
    let (descriptors_before, threads_before) = (descriptors(), threads());
    for (driver, panics) in
        [DriverChoice::Auto, DriverChoice::Epoll].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let engine = Engine::open(&dir, Options::default().shards(2).driver(driver)).unwrap();
        let logs = [0, 1].map(|partition| engine.log("t", partition).unwrap());
        for log in &logs {
            (0..20).for_each(|_| drop(log.append([Record::new([b'x'; 200_000])])));
            log.append([Record::new("a")]).wait().unwrap();
            read_all(log);
        }
        let _handles = (logs[1].wait_for(u64::MAX), panics.then(|| crash(&logs[0])));
        assert_eq!(engine.close().is_err(), panics);
        assert_eq!(descriptors(), descriptors_before, "{driver:?}, panics: {panics}");
        // The kernel lists a thread for a moment after it was joined. An idle pool thread would stay for seconds.
        // A prefault thread is not joined, and runs only on an idle core, so it may take longer to exit.
        let without_prefault = || Vec::from_iter(threads().into_iter().filter(|name| name != "memory\n"));
        for (threads, polls) in [(&without_prefault as &dyn Fn() -> Vec<String>, 100), (&threads, 6_000)] {
            for _ in (0..polls).take_while(|_| threads() != threads_before) {
                std::thread::sleep(Duration::from_millis(10));
            }
            assert_eq!(threads(), threads_before, "{driver:?}, panics: {panics}");
        }
    }
}
