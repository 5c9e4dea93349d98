//! A directory that passes between the engine, as a library, and the broker.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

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
    }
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
