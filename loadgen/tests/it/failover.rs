//! Producers, consumers and the verification follow leader changes, and the result reports the pause.

use clap::Parser;
use thalweg_loadgen::cli::{Cli, Command};
use thalweg_loadgen::fake_broker::Change::{self, Add, Elect, Freeze, Kill, Refuse};
use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::measured::Measured;
use thalweg_loadgen::page::data::Page;
use thalweg_loadgen::wire::error;
use thalweg_loadgen::{report, stored, verify};

use super::{broker, measure};

/// 200 records, one to a request, so that the number of requests does not depend on the machine.
const LOAD: &str = "--topic t --record-size 100 --batch-bytes 100 --rate 1000/s --warmup 0s --duration 200ms";
const EXACT: &str = "--idempotent --verify --drain 60s";

/// Two brokers and four partitions. The bootstrap broker, 0, leads partitions 0 and 2.
fn run(changes: &[Change], options: &str) -> Measured {
    let changes = changes.iter().map(|change| (20, *change)).collect();
    let script = Script { partitions: 4, peers: 1, store: true, changes, ..Script::default() };
    measure(&broker(script), &format!("{LOAD} {options}"))
}

fn elect(partition: usize, to: usize) -> Change {
    Elect { partition, to, after: 0 }
}

fn assert_exactly_once(m: &Measured) {
    let audit = m.audit.as_ref().unwrap();
    assert!(audit.is_clean() && audit.found == 200 && audit.unacknowledged_present == 0, "{audit:?}");
    assert!(!m.has_failed() && m.stats.unknown_records == 0, "{:?}", m.warnings());
}

#[test]
fn a_producer_has_one_transaction_over_all_brokers() {
    let m = run(&[], &format!("{EXACT} --transaction 100"));
    assert_exactly_once(&m);
    assert_eq!(m.stats.transaction_markers, 8, "each of two transactions reaches all four partitions");
}

fn moved(m: &Measured) -> Vec<&str> {
    let mut all: Vec<_> = m.pauses.0.iter().flat_map(|p| &p.moved_partitions).map(String::as_str).collect();
    all.sort_unstable();
    all.dedup();
    all
}

#[test]
fn a_cluster_without_changes_has_no_pause() {
    let m = run(&[], &format!("{EXACT} --consumers 1"));
    assert_exactly_once(&m);
    assert_eq!(report::measured_json(&m)["pauses"]["count"], 0);
}

#[test]
fn one_of_two_partitions_moves_and_producer_and_consumer_then_use_both_brokers() {
    for driver in ["auto", "epoll"] {
        let m = run(&[elect(0, 1)], &format!("{EXACT} --consumers 1 --io-driver {driver}"));
        assert_exactly_once(&m);
        assert_eq!(moved(&m), ["t-0"]);
        assert!(m.stats.resent_batches > 0);
        for client in ["producer", "consumer"] {
            assert!(m.pauses.0.iter().any(|pause| pause.clients.contains(client)), "{:?}", m.pauses);
        }
    }
}

#[test]
fn the_bootstrap_broker_is_killed_and_a_new_broker_takes_over_after_an_election() {
    let changes = [Add, Kill(0), Elect { partition: 0, to: 2, after: 4 }, elect(2, 1)];
    for consumers in [0, 2] {
        let m = run(&changes, &format!("{EXACT} --consumers {consumers}"));
        assert_exactly_once(&m);
        assert_eq!(moved(&m), ["t-0", "t-2"]);
        assert!(m.pauses.0.iter().any(|pause| pause.causes.contains("no leader")), "{:?}", m.pauses);
    }
}

#[test]
fn clients_fail_over_from_a_leader_that_hangs_with_open_connections() {
    let m =
        run(&[Freeze(1), elect(1, 0), elect(3, 0)], &format!("{EXACT} --consumers 1").replace("60s", "200s"));
    assert_exactly_once(&m);
    assert!(m.pauses.0.iter().any(|pause| pause.causes.contains("leader unresponsive")), "{:?}", m.pauses);
}

#[test]
fn each_retriable_error_is_retried_in_order() {
    for code in [
        error::LEADER_NOT_AVAILABLE,
        error::UNKNOWN_TOPIC_OR_PARTITION,
        error::FENCED_LEADER_EPOCH,
        error::NOT_ENOUGH_REPLICAS,
    ] {
        let m = run(&[Refuse { code, count: 3 }], EXACT);
        assert_exactly_once(&m);
        assert!(m.pauses.0[0].causes.contains(error::name(code)), "{:?}", m.pauses);
        assert!(m.warnings().iter().any(|w| w.contains("without a leader change")), "{:?}", m.warnings());
    }
}

#[test]
fn without_idempotence_nothing_is_resent_and_batches_in_flight_count_as_unknown() {
    for changes in [&[elect(0, 1)][..], &[Kill(0), elect(0, 1), elect(2, 1)]] {
        let m = run(changes, "--verify --drain 60s");
        let (s, audit) = (&m.stats, m.audit.as_ref().unwrap());
        assert!(audit.is_clean() && audit.unacknowledged_present <= s.unknown_records, "{audit:?}");
        assert_eq!((s.acked_records + s.unknown_records, s.resent_batches), (200, 0));
        assert!(s.unknown_records <= 10 && !m.has_failed(), "{:?}", m.warnings());
        assert!(moved(&m).contains(&"t-0"));
    }
}

#[test]
fn without_idempotence_too_few_replicas_fail_the_run() {
    let m = run(&[Refuse { code: error::NOT_ENOUGH_REPLICAS, count: 3 }], "--drain 60s");
    assert_eq!(m.stats.produce_errors[&error::NOT_ENOUGH_REPLICAS], 3);
    assert!(m.has_failed());
}

#[test]
fn a_later_repeat_starts_at_the_new_leaders() {
    let m = run(&[Kill(0), elect(0, 1), elect(2, 1)], &format!("{EXACT} --repeats 2"));
    assert!(!m.has_failed(), "{:?}", m.warnings());
    assert_eq!((m.audit.as_ref().unwrap().found, m.pauses.0.len()), (400, 1));
}

#[test]
fn a_partition_that_gets_no_leader_fails_the_run_and_is_not_called_a_missed_rate() {
    let m = run(&[Elect { partition: 0, to: 1, after: u32::MAX }], "--idempotent --drain 2s");
    let warnings = m.warnings().join("\n");
    assert!(m.has_failed() && m.stats.unsent_records > 0, "{warnings}");
    assert!(warnings.contains("did not resume") && !warnings.contains("not reached"), "{warnings}");
}

#[test]
fn a_run_that_does_not_reconnect_ends_when_no_broker_is_left() {
    for peers in [0, 1] {
        let changes = (0..=peers).map(|broker| (20, Kill(broker))).collect();
        let cluster = broker(Script { partitions: 2, peers, changes, ..Script::default() });
        let m = measure(&cluster, &LOAD.replace("200ms", "100s"));
        assert!(m.has_failed() && !m.errors.is_empty() && m.window_seconds < 100.0, "{:?}", m.warnings());
    }
}

#[test]
fn a_producer_whose_last_requests_are_refused_resumes_in_the_drain() {
    let changes = vec![(197, Refuse { code: error::NOT_LEADER_OR_FOLLOWER, count: 2 })];
    let cluster = broker(Script { partitions: 1, peers: 1, changes, ..Script::default() });
    let m = measure(&cluster, &format!("{LOAD} --in-flight 1 --drain 60s"));
    assert_eq!((m.stats.acked_records, m.stats.unknown_records, m.pauses.0.len()), (198, 2, 1));
    assert!(!m.has_failed(), "{:?}", m.warnings());
}

#[test]
fn a_pause_of_consumers_alone_fails_the_run_only_if_it_outlasts_the_drain() {
    // With a backoff of 50 ms, 25 failed fetches outlast the measurement window on any machine.
    for (refusals, drain, fails) in [(25, "60s", false), (u64::MAX, "100ms", true)] {
        let fetch_refusals = (error::NOT_LEADER_OR_FOLLOWER, refusals);
        let cluster = broker(Script { partitions: 1, peers: 1, fetch_refusals, ..Script::default() });
        let load = "--topic t --producers 0 --consumers 1 --warmup 0s --duration 1s";
        let m = measure(&cluster, &format!("{load} --drain {drain}"));
        // A consumer that got no CPU during the whole window has sent no request.
        assert_eq!(m.has_failed(), fails && !m.pauses.0.is_empty(), "{:?}", m.warnings());
        assert!(fails || m.pauses.0.is_empty() || m.stats.reconnects == refusals, "{:?}", m.pauses);
    }
}

#[test]
fn a_batch_from_a_closed_connection_may_be_stored_after_a_newer_one() {
    let cluster =
        broker(Script { partitions: 1, peers: 1, store: true, late: Some(20), ..Script::default() });
    let directory = tempfile::tempdir().unwrap();
    let ledger = format!("--ledger {}", directory.path().join("ledger").display());
    let m = measure(&cluster, &format!("{LOAD} --in-flight 1 --verify --drain 60s {ledger}"));
    let audit = m.audit.as_ref().unwrap();
    assert!(!m.has_failed() && (audit.found, audit.unacknowledged_present) == (199, 1), "{audit:?}");
    let line = format!("thalweg-loadgen verify --bootstrap-server {} {ledger}", cluster.address);
    let Command::Verify(options) = Cli::parse_from(line.split_whitespace()).command else { panic!("{line}") };
    assert!(verify::verify(&options).unwrap());
}

#[test]
fn a_not_leader_error_from_a_single_broker_fails_a_run_that_does_not_reconnect() {
    for code in [error::UNKNOWN_TOPIC_OR_PARTITION, error::NOT_LEADER_OR_FOLLOWER] {
        let run = |options: &str| {
            let (changes, fetch_refusals) = (vec![(20, Refuse { code, count: 1 })], (code, 1));
            let script = Script { partitions: 1, store: true, changes, fetch_refusals, ..Script::default() };
            measure(&broker(script), &format!("{LOAD} --consumers 1 --drain 60s {options}"))
        };
        let m = run("");
        assert_eq!((m.stats.produce_errors[&code], m.stats.fetch_errors[&code]), (1, 1));
        assert!(m.has_failed() && m.pauses.0.is_empty(), "{:?}", m.warnings());
        let m = run("--reconnect");
        assert!(!m.has_failed() && !m.pauses.0.is_empty(), "{:?}", m.warnings());
    }
}

#[test]
fn a_producer_fails_over_from_a_hung_coordinator_and_reports_the_pause() {
    let script =
        Script { partitions: 1, peers: 1, store: true, changes: vec![(20, Freeze(1))], ..Script::default() };
    let m = measure(&broker(script), &format!("{LOAD} {EXACT} --transaction 10"));
    assert_exactly_once(&m);
    let pause = m.pauses.0[0].describe();
    assert!(pause.ends_with("transaction coordinator (NETWORK_EXCEPTION)"), "{pause}");
}

#[test]
fn the_table_the_json_and_the_html_report_show_the_pause() {
    let m = run(&[elect(0, 1)], EXACT);
    let table = report::table(&m, &[]);
    assert!(table.contains("t-0 (NOT_LEADER_OR_FOLLOWER)"), "{table}");
    let document = report::document(std::slice::from_ref(&m), &serde_json::json!({}));
    let pauses = &document["result"]["pauses"];
    assert_eq!([&pauses["count"], &pauses["moved_partitions"]], [1, 1]);
    assert!(pauses["longest_seconds"].as_f64().unwrap() > 0.0);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), document.to_string()).unwrap();
    let page = Page::of("", &stored::load(file.path()).unwrap()).unwrap();
    assert!(
        page.warnings
            .iter()
            .any(|warning| warning.contains("paused 1 time for a leader change of 1 partition")),
        "{:?}",
        page.warnings
    );
}
