//! Consumers that start behind.

use std::sync::Arc;
use std::time::Duration;

use thalweg_loadgen::fake_broker::{FakeBroker, Script};
use thalweg_loadgen::{report, run};

use super::{broker, measure, options};

const LAG: &str = "--consumers 2 --record-size 100 --batch-bytes 4KiB --warmup 0s --duration 10m";

fn store() -> FakeBroker {
    broker(Script { partitions: 3, store: true, ..Script::default() })
}

#[test]
fn each_repeat_reads_exactly_its_own_backlog_and_ends_then() {
    let broker = store();
    for more in ["", "--reread"] {
        let line = format!("{LAG} --producers 0 --lag 100100B --repeats 2 {more}");
        for m in run::measure(&options(&broker, &line), &Arc::default(), None).unwrap() {
            assert_eq!((m.stats.window_consumed_records, m.stats.consumed_records), (1001, 1001));
            assert_eq!(m.stats.sent_records, 0, "the backlog is not part of the result");
            let json = report::measured_json(&m);
            assert_eq!(json["catch_up"]["lag_records"], 1001);
            assert_eq!(json["catch_up"]["seconds"], json["window_seconds"]);
            assert!(!m.has_failed() && report::table(&m, &[]).contains("from a lag of 1001 records"));
        }
    }
    let all = measure(&broker, &format!("{LAG} --producers 0 --lag 0 --from earliest"));
    assert_eq!(all.stats.window_consumed_records, 4 * 1001);
}

#[test]
fn consumers_catch_up_with_producers_that_keep_writing() {
    // With large fetches, the catch-up can end before the first acknowledgement.
    let line =
        format!("{LAG} --producers 3 --rate 5000/s --linger 0ms --lag 1MB --partition-fetch-bytes 4KiB");
    let m = measure(&store(), &line);
    assert_eq!(m.catch_ups[0].lag_records, 10_000);
    assert!(m.is_caught_up() && !m.has_failed(), "{:?}", m.warnings());
    assert!(m.stats.window_consumed_records >= 10_000 && m.stats.window_acked_records > 0);
}

#[test]
fn consumers_that_do_not_catch_up_get_a_warning_and_no_catch_up_time() {
    // This broker keeps no records, so its consumers never advance.
    let broker = broker(Script { partitions: 1, ..Script::default() });
    let line = "--consumers 1 --producers 0 --lag 1MB --warmup 0s --duration 50ms";
    let m = measure(&broker, line);
    assert!(report::measured_json(&m)["catch_up"]["seconds"].is_null());
    assert!(m.warnings().iter().any(|warning| warning.contains("did not catch up")), "{:?}", m.warnings());
    let reread = run::measure(&options(&broker, &format!("{line} --reread")), &Arc::default(), None);
    assert!(reread.is_err_and(|error| error.to_string().contains("longer --duration")));
}

#[test]
fn a_failure_to_write_the_backlog_ends_the_run() {
    let broker = broker(Script { partitions: 1, delays: vec![Duration::from_secs(5)], ..Script::default() });
    let line = format!("{LAG} --lag 1MB --drain 50ms");
    let error = run::measure(&options(&broker, &line), &Arc::default(), None).unwrap_err();
    assert!(error.to_string().contains("backlog"), "{error}");
}

#[test]
fn a_lag_without_consumers_or_without_a_backlog_is_refused() {
    let broker = store();
    for (line, fix) in [("--lag 1MB", "--consumers"), ("--lag 0 --consumers 1", "--from earliest")] {
        assert!(options(&broker, line).traffic().is_err_and(|error| error.contains(fix)), "{line}");
    }
}
