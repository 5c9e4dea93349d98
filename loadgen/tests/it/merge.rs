//! Tests of `merge`, on real runs and on constructed results whose truth is known.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use thalweg_loadgen::buckets;
use thalweg_loadgen::driver::Driver;
use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::measured::{LogGrowth, Measured};
use thalweg_loadgen::over_time::Interval;
use thalweg_loadgen::pause::Pause;
use thalweg_loadgen::report;

fn loadgen(directory: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    command.args(line.split(' ')).current_dir(directory).stdin(Stdio::null());
    command
}

fn read(file: PathBuf) -> Value {
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

fn merge(directory: &Path, files: &str) -> Output {
    loadgen(directory, &format!("merge {files} --json all.json")).output().unwrap()
}

/// Writes the result of a closed loop of ten seconds. Each second has 1,000 records, with the latency of `us`.
fn construct(directory: &Path, name: &str, start_seconds: u64, config: Value, us: fn(u64) -> u64) {
    let mut m = Measured::new(
        Default::default(),
        Driver::Epoll,
        SystemTime::UNIX_EPOCH + Duration::from_secs(start_seconds),
    );
    (m.window_seconds, m.server_cpu_ns, m.run_ids) =
        (10.0, Some(5_000_000_000), vec![name.as_bytes()[0].into()]);
    (m.stats.sent_records, m.stats.acked_records, m.stats.window_acked_records) = (10_000, 10_000, 10_000);
    m.stats.service.record(1000, 10_000);
    m.stats.slip.record(config["slip_ns"].as_u64().unwrap_or(0), 1);
    m.log_growth =
        config["foreign"].as_u64().map(|foreign_records| LogGrowth { foreign_records, missing_records: 0 });
    m.pauses.0.extend(config["pause_at"].as_f64().map(|at_seconds| Pause {
        at_seconds,
        seconds: 2.0,
        ..Pause::default()
    }));
    for second in 0..10 {
        m.stats.latency.record(us(second) * 1000, 1000);
        m.over_time.push(Interval {
            at_seconds: second as f64,
            seconds: 1.0,
            acked_records: 1000,
            server_cpu_seconds: Some(0.5),
            latency: vec![(buckets::index(us(second) * 1000), 1000)],
            ..Interval::default()
        });
    }
    let mut full = json!({ "producers": 1, "rate": "Max" });
    config.as_object().unwrap().iter().for_each(|(key, value)| full[key] = value.clone());
    std::fs::write(directory.join(name), report::document(&[m], &full).to_string()).unwrap();
}

#[test]
fn coinciding_windows_are_added_exactly_and_a_broker_that_both_watched_counts_once() {
    let directory = tempfile::tempdir().unwrap();
    construct(directory.path(), "a", 100, json!({ "server_pids": [7] }), |_| 100);
    construct(directory.path(), "b", 100, json!({ "server_pids": [7] }), |second| {
        if second == 3 { 1999 } else { 200 }
    });
    construct(directory.path(), "c", 100, json!({ "server_pids": [8] }), |_| 300);
    assert!(merge(directory.path(), "a b c").status.success());
    let merged = read(directory.path().join("all.json"));
    let (result, latency) = (&merged["result"], &merged["result"]["latencies"]["latency"]);
    assert_eq!([&latency["count"], &latency["p50"], &latency["p99"]], [30_000, 200, 1999]);
    assert_eq!([&result["records_per_second"], &result["server_cpu_seconds"]], [3000.0, 10.0]);
    assert_eq!([&merged["config"]["instances"], &merged["config"]["producers"]], [3, 3]);
    assert!(merged["repeats"][0]["over_time"].as_array().unwrap().iter().all(|i| i["acked_records"] == 3000));
}

#[test]
fn what_happened_outside_the_common_window_is_left_out() {
    let directory = tempfile::tempdir().unwrap();
    construct(
        directory.path(),
        "a",
        100,
        json!({ "server_pids": [7] }),
        |second| if second < 4 { 900 } else { 100 },
    );
    construct(directory.path(), "b", 104, json!({}), |second| if second > 6 { 900 } else { 200 });
    assert!(merge(directory.path(), "a b").status.success());
    let result = &read(directory.path().join("all.json"))["result"];
    assert_eq!(
        [&result["window_seconds"], &result["records_per_second"], &result["server_cpu_seconds"]],
        [6.0, 2000.0, 3.0]
    );
    let latency = |name: &str| result["latencies"]["latency"][name].as_u64().unwrap();
    assert!(latency("count").abs_diff(12_000) <= 2 && latency("max").abs_diff(200) <= 4, "{result}");
}

#[test]
fn the_sum_keeps_pauses_and_foreign_writers_and_no_histogram_of_only_some_instances() {
    let directory = tempfile::tempdir().unwrap();
    construct(
        directory.path(),
        "a",
        100,
        json!({ "topic": "one", "foreign": 10_300, "pause_at": 3.0 }),
        |_| 1,
    );
    construct(
        directory.path(),
        "b",
        101,
        json!({ "topic": "one", "foreign": 10_300, "pause_at": 3.0 }),
        |_| 1,
    );
    construct(directory.path(), "c", 101, json!({ "topic": "two", "foreign": 5 }), |_| 1);
    assert!(merge(directory.path(), "a b c").status.success());
    let result = &read(directory.path().join("all.json"))["result"];
    let pause = &result["pauses"]["list"][0];
    assert_eq!(
        [&result["foreign_records"], &result["pauses"]["count"], &result["latencies"]["service"]["count"]],
        [305, 1, 0]
    );
    assert_eq!([&pause["at_seconds"], &pause["seconds"]], [2.0, 3.0]);
}

#[test]
fn results_whose_sum_means_nothing_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    construct(directory.path(), "a", 100, json!({}), |_| 1);
    construct(directory.path(), "later", 110, json!({}), |_| 1);
    construct(directory.path(), "elsewhere", 100, json!({ "cluster_id": "other" }), |_| 1);
    construct(directory.path(), "paced", 100, json!({ "rate": "Records(5.0)" }), |_| 1);
    for (other, reason) in [
        ("a", "twice"),
        ("later", "do not overlap"),
        ("elsewhere", "different clusters"),
        ("paced", "--rate"),
    ] {
        let refused = merge(directory.path(), &format!("a {other}"));
        assert!(
            refused.status.code() == Some(2) && String::from_utf8_lossy(&refused.stderr).contains(reason),
            "{refused:?}"
        );
    }
    assert!(!directory.path().join("all.json").exists());
}

#[test]
fn instances_with_one_start_time_count_their_own_records_and_merge_into_the_sum() {
    let (broker, directory) = (
        super::broker(Script { partitions: 2, store: true, ..Script::default() }),
        tempfile::tempdir().unwrap(),
    );
    let start = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() + 4;
    let common = format!(
        "run --bootstrap-server {} --start-at {start} --warmup 200ms --duration 1s --record-size 100",
        broker.address
    );
    let runs = ["--rate 300/s --json a", "--rate 700/s --json b", "--producers 0 --consumers 1 --json c"]
        .map(|own| {
            loadgen(directory.path(), &format!("{common} {own}")).stdout(Stdio::null()).spawn().unwrap()
        });
    assert!(runs.map(|mut run| run.wait().unwrap().success()) == [true; 3]);
    assert!(merge(directory.path(), "c a b").status.success());
    let [a, b, all] = ["a", "b", "all.json"].map(|name| read(directory.path().join(name))["result"].take());
    assert!((1..=b["sent_records"].as_u64().unwrap()).contains(&a["foreign_records"].as_u64().unwrap()));
    assert_eq!(all["foreign_records"], 0);
    assert!(all["latencies"]["latency"]["count"].as_u64().unwrap().abs_diff(1000) <= 2, "{all}");
    assert!(
        all["latencies"]["end_to_end"]["count"].as_u64().unwrap() > 0
            && all["offered_records_per_second"] == 1000.0
    );
}

#[test]
fn a_forgotten_output_name_overwrites_no_result() {
    let directory = tempfile::tempdir().unwrap();
    ["a", "b", "c"]
        .iter()
        .for_each(|name| construct(directory.path(), name, 100, json!({ "bootstrap_server": "h:1" }), |_| 1));
    let before = read(directory.path().join("a"));
    for line in ["merge --json a b c", "merge --hdr a b c", "report --out a b c", "compare --json a b c"] {
        assert_eq!(loadgen(directory.path(), line).output().unwrap().status.code(), Some(2), "{line}");
        assert_eq!(read(directory.path().join("a")), before, "{line}");
    }
    for line in
        ["merge --json all --hdr all.hdr b c", "report --out page b c", "compare --json ratios b c"].repeat(2)
    {
        let ran = loadgen(directory.path(), line).output().unwrap();
        assert!(ran.status.success(), "{line}: {ran:?}");
    }
}

/// Changes the stored repeats of a constructed result.
fn edit_repeats(file: PathBuf, edit: impl Fn(&mut Vec<Value>)) {
    let mut document = read(file.clone());
    edit(document["repeats"].as_array_mut().unwrap());
    std::fs::write(file, document.to_string()).unwrap();
}

#[test]
fn a_share_group_survives_a_cut_and_an_instance_without_consumers() {
    let directory = tempfile::tempdir().unwrap();
    let counts = |n: u64| json!({ "redelivered_records": n, "unconfirmed_records": 2 * n, "acknowledge_errors": { "121": n } });
    construct(directory.path(), "a", 100, json!({}), |_| 1);
    for (name, start) in [("b", 101), ("c", 102)] {
        construct(directory.path(), name, start, json!({ "consumers": 1, "share_group": "s" }), |_| 1);
        edit_repeats(directory.path().join(name), |repeats| repeats[0]["share_group"] = counts(3));
    }
    let printed = String::from_utf8(merge(directory.path(), "a b c").stdout).unwrap();
    assert!(printed.contains("6 records redelivered"), "{printed}");
    let merged = read(directory.path().join("all.json"));
    assert_eq!(
        [&merged["result"]["share_group"], &merged["config"]["share_group"]],
        [&counts(6), &json!("s")]
    );
}

#[test]
fn warnings_that_the_sum_cannot_recompute_survive_with_their_codes() {
    let directory = tempfile::tempdir().unwrap();
    construct(directory.path(), "a", 100, json!({ "slip_ns": 2_000_000, "pause_at": 3.0 }), |_| 1);
    construct(directory.path(), "b", 101, json!({}), |_| 1);
    edit_repeats(directory.path().join("b"), |repeats| {
        repeats.push(repeats[0].clone());
        repeats[0]["warnings"] = json!(["the run began late"]);
        repeats[1]["warnings"] = json!(["topic t could not be deleted"]);
        repeats[1]["warning_codes"] = json!(["cleanup_failed"]);
    });
    merge(directory.path(), "a b");
    let result = &read(directory.path().join("all.json"))["result"];
    assert_eq!(result["warning_codes"], json!(["load_generator_limit", "cleanup_failed"]));
    let warnings = result["warnings"].to_string();
    for words in
        ["b: the run began late", "b: topic t could", "a: load generator saturated", "the load paused"]
    {
        assert_eq!(warnings.matches(words).count(), 1, "{warnings}");
    }
}
