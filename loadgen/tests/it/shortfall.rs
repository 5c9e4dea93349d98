//! A run that falls short of its workload says so, in its figures and in its exit status.

use std::process::Command;
use std::time::Duration;

use thalweg_loadgen::fake_broker::Script;

use super::{broker, measure};

#[test]
fn a_broker_that_hangs_fails_the_run_and_its_records_count_in_the_end_to_end_latency() {
    // It responds again after the drain, so that the run can end.
    let stall = Some((Duration::from_millis(50), Duration::from_secs(5)));
    let hanging = broker(Script { partitions: 1, store: true, stall, ..Script::default() });
    let m = measure(
        &hanging,
        "--consumers 1 --groups 2 --record-size 100 --rate 500/s --warmup 0s --duration 1s --drain 1s",
    );
    assert!(m.failures().iter().any(|text| text.contains("has stopped responding")), "{:?}", m.warnings());
    assert_eq!(m.stats.end_to_end.histogram().len(), 2 * 500);
    assert!(m.stats.undelivered_records > 0 && m.stats.end_to_end.percentile(99.0) >= 1_000_000);
}

#[test]
fn a_run_stops_at_its_budget_of_bytes() {
    for load in [
        "--rate max",
        "--rate 1000MB/s",
        "--keyed --buffer-bytes 1MiB",
        "--keyed --buffer-bytes 1MiB --rate 100MB/s",
    ] {
        let m = measure(
            &broker(Script { partitions: 1, ..Script::default() }),
            &format!("--max-bytes 5MB --warmup 0s --duration 1h {load}"),
        );
        assert!(m.failures()[0].contains("--max-bytes"), "{load}: {:?}", m.warnings());
        assert!((4500..6500).contains(&m.stats.acked_records), "{load}: {}", m.stats.acked_records);
    }
}

#[test]
fn consumers_without_a_partition_and_keys_that_select_none_are_named() {
    let two = broker(Script { partitions: 2, store: true, ..Script::default() });
    let warnings = measure(&two, "--consumers 3 --keys 5 --rate 100/s --warmup 0s --duration 100ms")
        .warnings()
        .join("\n");
    assert!(
        warnings.contains("1 of 3 consumers were idle") && warnings.contains("every key to every partition"),
        "{warnings}"
    );
}

#[test]
fn a_rate_is_divided_by_partitions_and_not_by_brokers() {
    let directory = tempfile::tempdir().unwrap();
    let ledger = directory.path().join("ledger");
    let uneven = broker(Script { partitions: 3, peers: 1, ..Script::default() });
    let load = "--record-size 100 --batch-bytes 100 --rate 600/s --warmup 0s --duration 500ms --drain 60s";
    measure(&uneven, &format!("{load} --ledger {}", ledger.display()));
    let mut records = [0; 3];
    for (_, acked) in thalweg_loadgen::ledger::read(&ledger).unwrap().acked {
        records[acked.partition as usize] += acked.count;
    }
    assert!(records.iter().all(|count| (99..=101).contains(count)), "{records:?}");
}

#[test]
fn the_exit_status_says_whether_a_run_has_met_its_limits() {
    let sink = broker(Script { partitions: 1, ..Script::default() });
    let status = |limit: &str| {
        let line = format!(
            "run --bootstrap-server {} --in-flight 1 --warmup 0s --duration 90ms --drain 60s {limit}",
            sink.address
        );
        Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"))
            .args(line.split(' '))
            .output()
            .unwrap()
            .status
            .code()
    };
    assert_eq!(
        ["--p99-max 1h", "--rate-min 1000000MB/s", "--end-to-end-p99-max 1s"].map(status),
        [0, 1, 2].map(Some)
    );
}
