//! `--keyed` producers, `--groups` and `--compressible`.

use clap::Parser;
use serde_json::{Value, json};
use thalweg_loadgen::cli::{Cli, Command};
use thalweg_loadgen::compare::Comparison;
use thalweg_loadgen::fake_broker::Change::{self, Elect, Freeze, Kill, Refuse};
use thalweg_loadgen::fake_broker::{Fault, FaultKind, Script};
use thalweg_loadgen::measured::Measured;
use thalweg_loadgen::page::data::Page;
use thalweg_loadgen::stored::{self, Point};
use thalweg_loadgen::wire::error;
use thalweg_loadgen::{run, verify};

use super::{broker, measure, ms, options};

/// 400 records.
const LOAD: &str = "--keyed --topic t --record-size 100 --rate 2000/s --warmup 0s --duration 200ms";
/// At most two batches of one record in a request, so that there are 200 requests or more on any machine.
const SMALL_REQUESTS: &str = "--batch-bytes 100 --max-request-bytes 400 --drain 60s";

fn script(partitions: u32) -> Script {
    Script { partitions, store: true, ..Script::default() }
}

/// Two brokers and four partitions. Broker 0 leads partitions 0 and 2.
fn with_changes(changes: &[Change], options: &str) -> Measured {
    let changes = changes.iter().map(|change| (20, *change)).collect();
    measure(&broker(Script { peers: 1, changes, ..script(4) }), &format!("{LOAD} {SMALL_REQUESTS} {options}"))
}

fn elect(partition: usize, to: usize) -> Change {
    Elect { partition, to, after: 0 }
}

fn assert_exactly_once(m: &Measured) {
    let audit = m.audit.as_ref().unwrap();
    assert!(audit.is_clean() && audit.found == 400 && audit.unacknowledged_present == 0, "{audit:?}");
    assert!(!m.has_failed() && m.stats.unknown_records == 0, "{:?}", m.warnings());
}

#[test]
fn one_request_carries_a_batch_for_each_partition_of_a_broker() {
    // No batch fills or lingers long enough, so the flush at the end sends everything.
    for (peers, topics) in [(0, 1), (1, 2)] {
        let cluster = broker(Script { peers, ..script(4) });
        let line = format!("{LOAD} --topics {topics} --linger 1h --batch-bytes 64KiB --verify --drain 60s");
        let m = measure(&cluster, &line);
        assert_exactly_once(&m);
        assert_eq!((cluster.produced(), m.stats.acked_batches), (peers as u64 + 1, 4 * topics));
    }
}

#[test]
fn every_group_reads_and_times_every_record() {
    for more in ["--verify --compression lz4", "--io-driver epoll", "--acks 0 --distinct-keys 3"] {
        let line = format!("{LOAD} --producers 2 --consumers 2 --groups 3 --threads 2 --drain 60s {more}");
        let m = measure(&broker(Script { peers: 1, ..script(8) }), &line);
        let s = &m.stats;
        assert!(!m.has_failed() && s.latency.histogram().len() == 400, "{more}: {:?}", m.warnings());
        // With acks=0, the end offsets may be read before the broker has the last request.
        if !more.contains("--acks 0") {
            assert_eq!(s.consumed_records, 1200, "{more}");
            // The time in the first record is rounded down to microseconds, which may put it before the window.
            assert!((1197..=1200).contains(&s.end_to_end.histogram().len()), "{more}");
        }
        assert!(m.audit.iter().all(|audit| audit.found == 400));
    }
}

#[test]
fn a_lost_request_is_found_by_the_groups_and_in_the_ledger() {
    let directory = tempfile::tempdir().unwrap();
    for (name, fault) in [("intact", None), ("lost", Some(Fault::new(FaultKind::Lose, 20)))] {
        let cluster = broker(Script { fault, ..script(4) });
        let ledger = format!("--ledger {}", directory.path().join(name).display());
        let m =
            measure(&cluster, &format!("{LOAD} {SMALL_REQUESTS} --verify --consumers 1 --groups 2 {ledger}"));
        assert_eq!(m.audit.unwrap().lost > 0, fault.is_some());
        let line = format!("thalweg-loadgen verify --bootstrap-server {} {ledger}", cluster.address);
        let Command::Verify(options) = Cli::parse_from(line.split_whitespace()).command else { panic!() };
        assert_eq!(verify::verify(&options).unwrap(), fault.is_none());
    }
}

#[test]
fn an_idempotent_producer_stores_each_record_once_through_errors_and_leader_changes() {
    for changes in [
        &[elect(0, 1)][..],
        &[Refuse { code: error::NOT_ENOUGH_REPLICAS, count: 3 }],
        &[Kill(0), Elect { partition: 0, to: 1, after: 2 }, elect(2, 1)],
        &[Freeze(1), elect(1, 0), elect(3, 0)],
    ] {
        let m = with_changes(changes, "--idempotent --verify");
        assert_exactly_once(&m);
        assert!(!m.pauses.0.is_empty(), "{changes:?}");
    }
}

#[test]
fn the_partitions_of_other_brokers_go_on_while_one_has_no_leader() {
    let changes = vec![(20, Elect { partition: 0, to: 0, after: u32::MAX })];
    let cluster = broker(Script { peers: 1, changes, ..script(4) });
    let m = measure(
        &cluster,
        &format!("{LOAD} --batch-bytes 100 --max-request-bytes 400 --idempotent --drain 3s"),
    );
    // About half of the 400 records belong to broker 1.
    assert!(m.stats.acked_records > 150 && m.pauses.unresolved().is_some(), "{:?}", m.warnings());
}

#[test]
fn after_a_disconnect_batches_are_resent_only_with_idempotence() {
    let run = |more: &str| {
        let cluster = broker(Script { drop_every: 60, ..script(4) });
        measure(&cluster, &format!("{LOAD} {SMALL_REQUESTS} --verify {more}"))
    };
    let m = run("--idempotent");
    assert_exactly_once(&m);
    assert!(m.stats.resent_batches > 0);
    // The buffer holds four batches, so the run ends only if abandoned batches free their memory.
    for m in [run("--reconnect --buffer-bytes 800"), with_changes(&[elect(0, 1)], "--verify")] {
        let s = &m.stats;
        assert!(!m.has_failed() && s.unknown_records > 0, "{:?}", m.warnings());
        assert_eq!((s.acked_records + s.unknown_records, s.resent_batches), (400, 0));
    }
}

#[test]
fn a_rejected_batch_fails_the_run_but_not_the_other_batches_of_its_request() {
    let m = with_changes(&[Refuse { code: error::MESSAGE_TOO_LARGE, count: 1 }], "--verify");
    assert_eq!((m.stats.produce_errors[&error::MESSAGE_TOO_LARGE], m.stats.acked_records), (1, 399));
    assert!(m.has_failed() && m.audit.unwrap().is_clean());
}

#[test]
fn records_without_a_response_and_those_never_sent_stay_in_the_histogram() {
    let cluster = broker(Script { delays: vec![ms(60_000)], ..script(4) });
    let m = measure(
        &cluster,
        &format!("{LOAD} --batch-bytes 100 --buffer-bytes 10KB --in-flight 2 --drain 200ms"),
    );
    let s = &m.stats;
    assert_eq!((s.censored_records + s.unsent_records, s.latency.histogram().len()), (400, 400));
    assert!(s.censored_records <= 8 && s.censored_records == s.sent_records, "{}", s.censored_records);
}

#[test]
fn a_closed_loop_writes_a_backlog_exactly_and_ends_with_its_window() {
    let load = "--keyed --record-size 100 --batch-bytes 1KB --buffer-bytes 20KB --warmup 0s --drain 60s";
    let cluster = broker(Script { peers: 1, ..script(4) });
    let m = measure(&cluster, &format!("{load} --producers 0 --consumers 1 --lag 50KB --duration 60s"));
    assert_eq!((m.catch_ups[0].lag_records, m.stats.consumed_records), (500, 500));
    let m = measure(&cluster, &format!("{load} --idempotent --verify --duration 100ms"));
    assert!(!m.has_failed() && m.audit.as_ref().unwrap().found == m.stats.sent_records, "{:?}", m.warnings());
}

#[test]
fn values_compress_by_the_requested_share() {
    for (shape, percent) in [("--keyed", 0), ("--keyed", 75), ("", 75)] {
        let load =
            "--record-size 4000 --compression lz4 --rate 200/s --warmup 0s --duration 100ms --consumers 1";
        let m = measure(&broker(script(1)), &format!("{load} {shape} --compressible {percent} --drain 60s"));
        let saved = 100 - (m.stats.consumed_bytes / m.stats.consumed_records / 40) as i64;
        assert!((percent - 6..=percent + 1).contains(&saved), "{saved} % instead of {percent} % {shape}");
    }
}

#[test]
fn the_result_and_the_report_show_the_batches_and_are_not_compared_with_another_workload() {
    let (cluster, file) = (broker(script(64)), tempfile::NamedTempFile::new().unwrap());
    let run = |duration| {
        let line =
            format!("{} --linger 50ms --json {}", LOAD.replace("200ms", duration), file.path().display());
        assert_eq!(run::run(&options(&cluster, &line)).unwrap(), thalweg_loadgen::gate::Verdict::Pass);
        stored::load(file.path()).unwrap()
    };
    // On a stalled machine, a short run may end without an acknowledgement.
    let has_batches =
        |run: &Vec<Point>| Page::of("", run).unwrap().points[0].metrics.contains_key("bytes_per_batch");
    let keyed = ["1s", "4s", "16s"].into_iter().map(run).find(has_batches).unwrap();
    let metrics = &Page::of("", &keyed).unwrap().points[0].metrics;
    // About 100 records in a request, spread over 64 partitions.
    assert!(
        metrics["batches_per_request"][0] > 20.0 && metrics["requests_per_second"][0] <= 20.0,
        "{metrics:?}"
    );
    assert!(metrics["bytes_per_batch"][0] > 61.0 + 117.0, "{metrics:?}");
    let compares_with = |key: &str, value: Value| {
        let mut other: Point = keyed[0].clone();
        other.config[key] = value;
        Comparison::of(&keyed, &[other]).is_ok()
    };
    assert!(compares_with("groups", Value::Null) && !compares_with("groups", json!(2)));
    assert!(!compares_with("keyed", Value::Null) && !compares_with("compressible_percent", json!(50)));
}

#[test]
fn options_that_would_have_no_effect_are_refused() {
    for (line, expected) in [
        ("--distinct-keys 5", "--keyed"),
        ("--max-request-bytes 2MiB", "--keyed"),
        ("--buffer-bytes 2MiB", "--keyed"),
        ("--keyed --keys 5", "use --distinct-keys"),
        ("--keyed --transaction 5", "--transaction"),
        ("--keyed --producers 0 --consumers 1", "need --producers"),
        ("--keyed --record-size 1MiB", "--max-request-bytes must"),
        ("--keyed --batch-bytes 64MiB", "--buffer-bytes must"),
        ("--compressible 50 --verify", "--compressible cannot"),
        ("--groups 2", "needs --consumers"),
        ("--groups 2 --consumers 1 --lag 1MB", "--groups cannot"),
        ("--groups 2 --consumers 1 --share-group g", "--groups cannot"),
    ] {
        let line = format!("thalweg-loadgen run --bootstrap-server h:1 {line}");
        let message = match Cli::try_parse_from(line.split_whitespace()).map(|cli| cli.command) {
            Ok(Command::Run(options)) => options.traffic().unwrap_err(),
            other => other.unwrap_err().to_string(),
        };
        assert!(message.contains(expected), "{line}: {message}");
    }
}
