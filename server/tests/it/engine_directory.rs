//! A directory that passes between the engine, as a library, and the broker.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{DeleteTopicsRequest, TopicName};
use tempfile::tempdir;
use thalweg_engine::{Engine, Error, Options, Record};
use thalweg_server::{Broker, Config};

use crate::client::Client;
use crate::{CHILD_DIRECTORY, child};

/// Names with a gap in their partitions, and names that a broker would not create side by side.
const LOGS: [(&str, u32); 4] = [("gaps", 1), ("gaps", 4), ("a.b", 0), ("a_b", 0)];
const RECORDS: usize = 50;

/// A broker that checks its default retention of 7 days all the time.
fn start(dir: &std::path::Path) -> Broker {
    let config = Config::in_directory(dir).set("num.shards", 3).set("log.retention.check.interval.ms", 1);
    Broker::start(config).unwrap()
}

fn values(engine: &Engine, name: &str, partition: u32) -> Vec<String> {
    let records = engine.log(name, partition).unwrap().read(0, 1 << 20).wait().unwrap();
    records.into_iter().map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()).collect()
}

/// Appends records from 1970, and waits for the kill with the engine open.
fn append_and_wait(dir: &std::path::Path) {
    let engine = Engine::open(dir, Options::default().shards(2)).unwrap();
    for (name, partition) in LOGS {
        let log = engine.log(name, partition).unwrap();
        let appends: Vec<_> =
            (0..RECORDS).map(|at| log.append([Record::new(at.to_string()).timestamp_ms(1)])).collect();
        appends.into_iter().try_for_each(|append| append.wait().map(drop)).unwrap();
        // The broker must replay the last record from an atomic commit, and not what was truncated.
        log.append([Record::new("truncated")]).wait().unwrap();
        log.truncate(RECORDS as u64 - 2).wait().unwrap();
        let mut batch = engine.batch();
        for at in RECORDS - 2..RECORDS {
            batch.append(&log, [Record::new(at.to_string()).timestamp_ms(1)]);
        }
        batch.commit().wait().unwrap();
    }
    engine.log("deleted", 0).unwrap().append([Record::new("deleted")]).wait().unwrap();
    engine.delete_log("deleted", 0).wait().unwrap();
    println!("\nacknowledged");
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

#[test]
fn a_broker_serves_all_records_of_a_killed_engine_and_hands_the_directory_back() {
    if let Some(dir) = std::env::var_os(CHILD_DIRECTORY) {
        return append_and_wait(dir.as_ref());
    }
    let dir = tempdir().unwrap();
    let test =
        "engine_directory::a_broker_serves_all_records_of_a_killed_engine_and_hands_the_directory_back";
    let mut child = child(test, dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap() == "acknowledged"));
    assert_eq!(Broker::start(Config::in_directory(&dir)).unwrap_err().event(), Some("log_dir_locked"));
    child.kill().unwrap();
    child.wait().unwrap();

    let broker = start(dir.path());
    assert!(matches!(Engine::open(&dir, Options::default()), Err(Error::Locked(_))));
    let mut client = Client::of(&broker);
    // Retention does run: it deletes an equally old record of a topic that the broker has created.
    client.produce("expiring", 0, "old");
    let deadline = Instant::now() + Duration::from_secs(60);
    while client.is_readable_from_start("expiring") {
        assert!(Instant::now() < deadline, "retention has not run");
        std::thread::sleep(Duration::from_millis(5));
    }
    let mut expected: Vec<_> = (0..RECORDS).map(|at| at.to_string()).collect();
    for (name, partition) in LOGS {
        assert_eq!(client.consume(name, partition as i32), expected);
        client.produce(name, partition as i32, "broker");
    }
    assert_eq!((client.partitions("gaps"), client.consume("gaps", 2).len()), (5, 0));
    broker.stop().unwrap();

    let engine = Engine::open(&dir, Options::default()).unwrap();
    assert_eq!(engine.logs().len(), 8, "the metadata log is hidden");
    assert!(matches!(engine.delete_log("gaps", 4).wait(), Err(Error::Unusable(_))));
    expected.push("broker".into());
    for (name, partition) in LOGS {
        assert_eq!(values(&engine, name, partition), expected);
    }
    let added = [("gaps", 4), ("gaps", 5), ("new", 0)];
    for (name, partition) in added {
        engine.log(name, partition).unwrap().append([Record::new("engine")]).wait().unwrap();
    }
    engine.close().unwrap();

    let broker = start(dir.path());
    expected.push("engine".into());
    let found = added.map(|(name, partition)| Client::of(&broker).consume(name, partition as i32));
    assert_eq!(found, [expected, vec!["engine".into()], vec!["engine".into()]]);
}

/// One start of a broker ended the program's backups for good, without asking.
#[test]
fn a_broker_refuses_the_directory_of_a_program_and_serves_its_backup() {
    let (dir, backups) = (tempdir().unwrap(), tempdir().unwrap());
    let log = Engine::open(&dir, Options::default()).unwrap().log("t", 0).unwrap();
    log.append([Record::new("engine")]).wait().unwrap();
    drop(log);
    // As in `thalweg-server`, whose default it is.
    let without_adoption = |dir: &std::path::Path| {
        Broker::start(Config::in_directory(dir).set("library.adoption.enable", false))
    };
    assert_eq!(without_adoption(dir.path()).unwrap_err().event(), Some("library_dir_refused"));
    let copy = backups.path().join("copy");
    Engine::open(&dir, Options::default()).unwrap().backup(&copy).unwrap();
    let broker = without_adoption(&copy).unwrap();
    assert_eq!(Client::of(&broker).consume("t", 0), ["engine"]);
}

/// An adopted topic once inherited `log.cleanup.policy=compact`, and the cleaner dropped its records without keys.
#[test]
fn an_adopted_topic_does_not_inherit_compaction() {
    let dir = tempdir().unwrap();
    let log = Engine::open(&dir, Options::default()).unwrap().log("t", 0).unwrap();
    log.append([Record::new("engine")]).wait().unwrap();
    drop(log);
    for offset in [1, 2] {
        let config = Config::in_directory(&dir).set("log.cleanup.policy", "compact");
        let broker = Broker::start(config.set("library.adoption.enable", offset == 1)).unwrap();
        // A compacted topic would reject this record, which has no key.
        assert_eq!(Client::of(&broker).produce("t", 0, "broker"), offset);
        assert_eq!(Client::of(&broker).consume("t", 0)[0], "engine");
    }
}

/// Leaves what a crash during the deletion of `t` does: the deletion is stored, and the log is still there.
fn interrupt_deletion(dir: &std::path::Path) {
    let (log, away) = (dir.join("t-0"), tempdir().unwrap());
    fs::rename(&log, away.path().join("t-0")).unwrap();
    // The file keeps the broker from creating an empty log.
    fs::write(&log, "").unwrap();
    let broker = start(dir);
    let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName("t".into())]);
    assert_eq!(Client::of(&broker).call(4, &request.with_timeout_ms(30_000)).responses[0].error_code, 0);
    broker.stop().unwrap();
    fs::remove_file(&log).unwrap();
    fs::rename(away.path().join("t-0"), &log).unwrap();
}

/// The broker once finished the deletion, and so removed records that the engine had acknowledged since.
#[test]
fn an_interrupted_deletion_is_finished_unless_the_engine_has_run_since() {
    let dir = tempdir().unwrap();
    // Retention would delete the client's record, whose timestamp is old.
    let start = |dir: &std::path::Path| {
        Broker::start(Config::in_directory(dir).set("num.shards", 3).set("log.retention.ms", -1)).unwrap()
    };
    Client::of(&start(dir.path())).produce("t", 0, "broker");
    interrupt_deletion(dir.path());
    let engine = Engine::open(&dir, Options::default()).unwrap();
    engine.log("t", 0).unwrap().append([Record::new("engine")]).wait().unwrap();
    engine.close().unwrap();
    for _ in 0..2 {
        let broker = start(dir.path());
        assert_eq!(Client::of(&broker).consume("t", 0), ["broker", "engine"]);
    }

    interrupt_deletion(dir.path());
    start(dir.path()).stop().unwrap();
    assert!(!dir.path().join("t-0").exists());
}

/// The engine once accepted the directory with the metadata log, and created second logs for partitions in the others.
#[test]
fn each_of_several_log_directories_is_refused_until_the_broker_has_only_one() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let both = format!("{},{}", dirs[0].path().display(), dirs[1].path().display());
    Broker::start(Config::temporary().set("log.dirs", both)).unwrap().stop().unwrap();
    for dir in &dirs {
        assert!(matches!(Engine::open(dir, Options::default()), Err(Error::Unusable(_))));
    }
    let first = dirs.iter().find(|dir| dir.path().join("__cluster_metadata-0").exists()).unwrap();
    start(first.path()).stop().unwrap();
    Engine::open(first, Options::default()).unwrap().close().unwrap();
}
