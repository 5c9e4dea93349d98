//! Tests of sweeps on a running cluster, which may change or go away between two of them.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use thalweg_loadgen::fake_broker::{FakeBroker, Script};
use thalweg_loadgen::wire::error;

use super::{broker, measure, ms};

/// Returns the exit code and all output.
fn sweep(broker: &FakeBroker, out: &Path, options: &str) -> (Option<i32>, String) {
    let line = format!("sweep --bootstrap-server {} --warmup 0 --pause 0 --out . {options}", broker.address);
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    let ended = command.args(line.split(' ')).current_dir(out).output().unwrap();
    (ended.status.code(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

const LIGHT: &str = "--rate 100/s --duration 100ms";

/// The stored fingerprint is edited instead of the broker, which would need the same port again.
#[test]
fn a_sweep_resumes_only_on_a_cluster_with_the_same_settings() {
    let settings = vec![("durability", "os"), ("my.plugin.pin", "hunter2")];
    let broker = broker(Script { partitions: 1, topic_settings: Some(settings), ..Script::default() });
    let out = tempfile::tempdir().unwrap();
    let with = |options: &str| sweep(&broker, out.path(), &format!("{LIGHT} {options}"));
    assert_eq!([with("--repeats 1").0, with("--repeats 2").0], [Some(0); 2]);
    let plan_file = out.path().join("sweep.json");
    let mut plan = read(&plan_file);
    assert!(!plan.to_string().contains("hunter2"), "{plan}");
    plan["cluster"]["broker_settings"]["durability"] = "disk".into();
    std::fs::write(&plan_file, plan.to_string()).unwrap();
    let (code, said) = with("--repeats 3");
    assert!(code == Some(2) && said.contains("durability was disk and is os"), "{said}");
    assert_eq!([with("--repeats 1 --fresh").0, with("--repeats 2").0], [Some(0); 2]);
}

#[test]
fn an_unreachable_cluster_costs_no_results_and_leaves_no_topic() {
    let (broker, out) = (broker(Script { partitions: 1, ..Script::default() }), tempfile::tempdir().unwrap());
    assert_eq!(sweep(&broker, out.path(), &format!("{LIGHT} --repeats 1")).0, Some(0));
    // A connected socket keeps its port from other tests, and accepts no connection on it.
    let held = std::net::TcpStream::connect(broker.address).unwrap();
    let line = format!("sweep --bootstrap-server {} --fresh --out .", held.local_addr().unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    let ended = command.args(line.split(' ')).current_dir(&out).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("cannot reach a broker") && !said.contains("may be left"), "{said}");
    assert!(out.path().join("results/001-1.json").exists());
}

#[test]
fn a_point_that_always_fails_in_the_same_way_gets_no_advice_to_retry() {
    let broker = broker(Script { creation_error: error::UNKNOWN_SERVER_ERROR, ..Script::default() });
    for attempts in [&[("--repeats 2", false)][..], &[("--repeats 1", true), ("--repeats 1", false)]] {
        let out = tempfile::tempdir().unwrap();
        for (repeats, advises_retry) in attempts {
            let (code, said) = sweep(&broker, out.path(), &format!("{LIGHT} {repeats}"));
            assert!(code == Some(1) && said.contains("to retry") == *advises_retry, "{said}");
        }
    }
}

/// The broker takes 800 records a second in full batches. The requests in flight queue up there in the first half
/// of the window, and its latency is steady in the second.
#[test]
fn requests_in_flight_are_no_backlog_and_excuse_none() {
    let is_held = |options: &str| {
        let broker = broker(Script { partitions: 1, delays: vec![ms(20)], ..Script::default() });
        let load = "--record-size 1000 --batch-bytes 16KiB --in-flight 5 --duration 600ms";
        measure(&broker, &format!("{load} {options}")).is_rate_held().unwrap()
    };
    assert!(!is_held("--rate 950/s --warmup 400ms"));
    // A pause can make any rate fail.
    assert!((0..10).any(|_| is_held("--rate 300/s --warmup 0")));
}

/// The broker takes a batch of 10 records every 20 ms, which is 500 records a second.
#[test]
fn a_linger_that_batches_never_reach_excuses_no_backlog() {
    let broker = broker(Script { partitions: 1, delays: vec![ms(20)], ..Script::default() });
    let load = "--record-size 1000 --batch-bytes 10KiB --in-flight 1 --linger 300ms --rate 700/s";
    let measured = measure(&broker, &format!("{load} --warmup 200ms --duration 600ms"));
    assert_eq!((measured.is_rate_held(), measured.stats.unsent_records), (Some(false), 0));
}
