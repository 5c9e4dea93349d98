//! Tests of what a sweep refuses or points out before it measures.

use std::process::Command;

use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::sweep::scenario::SHIPPED;

const PROGRAM: &str = env!("CARGO_BIN_EXE_thalweg-loadgen");

/// The exit code and the messages of a sweep. `file.properties` in its directory has the content `file`.
fn sweep(target: &[&str], options: &str, file: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file.properties"), file).unwrap();
    let mut command = Command::new(PROGRAM);
    command.current_dir(directory.path()).arg("sweep").args(target).args(options.split_whitespace());
    let done = command.output().unwrap();
    (done.status.code(), String::from_utf8_lossy(&done.stderr).into_owned())
}

fn plan(options: &str, file: &str) -> (Option<i32>, String) {
    sweep(&["--plan-only", "--server-bin", PROGRAM, "--server-config", "file.properties"], options, file)
}

#[track_caller]
fn assert_says((code, said): (Option<i32>, String), expected_code: i32, text: &str) {
    assert!(code == Some(expected_code) && said.contains(text), "expected `{text}`, got {code:?}: {said}");
}

#[test]
fn a_setting_that_another_overrides_is_refused() {
    let file = "log.flush.interval.messages=10000\nlog.flush.interval.ms=1000\n";
    let both = "remove log.flush.interval.messages=10000 and log.flush.interval.ms=1000";
    assert_says(plan("--durability disk,os,memory", file), 2, both);
    assert_says(plan("--set server.durability=disk,os", file), 2, both);
    assert_says(
        plan("--durability os --set topic.flush.messages=1,1000000", ""),
        2,
        "remove flush.messages=1",
    );
    let internal = "--segment-bytes 1MiB,2MiB --topic-config internal.segment.bytes=1MiB";
    assert_says(plan(internal, ""), 2, "internal.segment.bytes overrides it");
    assert_says(plan("--durability disk", file), 0, "");
    assert_says(plan("", &format!("{file}durability=os")), 0, "warning: durability=os has no effect");
}

#[test]
fn a_durability_that_a_running_clusters_flush_limit_overrides_is_refused() {
    let topic_settings = Some(vec![("durability", "disk"), ("flush.ms", "1000")]);
    let broker = super::broker(Script { partitions: 1, topic_settings, ..Script::default() });
    let target = ["--bootstrap-server", &broker.address.to_string()];
    assert_says(sweep(&target, "--durability disk,os --out out", ""), 2, "remove flush.ms=1000");
}

#[test]
fn an_option_without_effect_at_any_point_is_refused() {
    for (options, reason) in [
        ("--set linger=0ms,500ms", "add --rate or --search-max"),
        ("--set linger=0ms,500ms --set keyed=true --rate max", "add --rate or --search-max"),
        ("--acks 1,all --producers 0 --consumers 1 --set lag=1MB", "without producers"),
        ("--set fetch-max-bytes=1MiB,2MiB", "without consumers"),
        ("--set from=earliest,latest --consumers 1", "empty topics"),
        ("--set compressible=0,90", "without compression"),
        ("--set threads=1,2", "a single client"),
        ("--set idempotent=true,false --set transaction=10", "imply it"),
        ("--set commit=true,false --set group=g --consumers 1", "implies it"),
        ("--set commit-interval=0,1s --consumers 1", "needs --commit"),
        ("--set share-max-records=1,9 --consumers 1", "--share-group"),
        ("--set abort-every=0,2", "needs --transaction"),
        ("--set buffer-records=1,9", "--keyed"),
    ] {
        assert_says(plan(options, ""), 2, reason);
    }
}

#[test]
fn an_option_with_an_effect_at_some_points_and_every_built_in_scenario_is_accepted() {
    let lists = [
        "--set linger=0ms,5ms --rate max,100/s",
        "--set linger=0ms,5ms --rate 100/s,max",
        "--set linger=0ms,5ms --search-max",
        "--set linger=0ms",
        "--set fetch-max-bytes=1MiB,2MiB --consumers 0,1",
        "--set compressible=0,90 --topic-config compression.type=lz4",
        "--batch-bytes 4KiB,8KiB --producers 0 --consumers 1 --set lag=1MB",
    ];
    let scenarios = SHIPPED.iter().map(|(name, _)| format!("--scenario {name}"));
    for options in scenarios.chain(lists.map(str::to_string)) {
        assert_says(plan(&options, ""), 0, "");
    }
}

#[test]
fn a_minimum_of_in_sync_replicas_below_the_default_is_pointed_out() {
    assert_says(plan("--brokers 3 --replication-factor 1,3", ""), 0, "min.insync.replicas=1 at every point");
    for options in ["--replication-factor 3", "--replication-factor 1,3 --server-set min.insync.replicas=1"] {
        assert_eq!(plan(&format!("--brokers 3 {options}"), ""), (Some(0), String::new()));
    }
}

#[test]
fn a_value_that_the_scenario_lacks_is_refused_with_the_valid_ones() {
    let valid = "choose from 1, 4, 16, 64, 256, 1000, 2000";
    assert_says(plan("--scenario partitions --partitions 3,12,48", ""), 2, valid);
    assert_says(plan("--scenario large-records --record-size 16KiB,5B", ""), 2, "choose from 16KiB, 64KiB");
}

#[test]
fn a_value_above_32_bits_is_refused_with_the_maximum() {
    for options in ["--segment-bytes 1GiB,2GiB", "--server-set log.segment.bytes=2GiB"] {
        assert_says(plan(options, ""), 2, "at most 2147483647");
    }
    assert_says(plan("--segment-bytes 2147483647 --topic-config retention.bytes=8GiB", ""), 0, "");
    let running = ["--plan-only", "--bootstrap-server", "unused:1"];
    assert_says(
        sweep(&running, "--segment-bytes 2GiB", ""),
        0,
        "warning: segment.bytes=2147483648 is too large",
    );
}
