//! Tests that the reported latencies are accurate.

use std::sync::Arc;
use std::time::Instant;

use clap::Parser;
use thalweg_loadgen::cli::{Cli, Command};
use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::run;
use thalweg_loadgen::wire::error;

use super::pauses::skip_on_stall;
use super::{broker, measure, ms};

fn stalling() -> Script {
    Script { partitions: 1, stall: Some((ms(1500), ms(200))), ..Script::default() }
}

#[test]
fn open_loop_shows_a_stall_that_closed_loop_service_time_hides() {
    skip_on_stall(|| {
        let open = measure(
            &broker(stalling()),
            "--record-size 100 --batch-bytes 100 --in-flight 1 --rate 1000/s --linger 0 --warmup 500ms --duration 3s",
        );
        let shown = open.stats.latency.percentile(99.9);
        assert!((180_000..400_000).contains(&shown), "open loop p99.9 is {shown} us");
        assert!(open.stats.latency.percentile(100.0) >= 195_000);
        // The stalled request lies beyond p99.9 only if there are enough other requests, which takes longer
        // on a slow machine.
        let options = "--record-size 100 --batch-bytes 100 --in-flight 1 --rate max --warmup 500ms";
        let run = |seconds| measure(&broker(stalling()), &format!("{options} --duration {seconds}s"));
        let mut runs = [3, 12, 48].into_iter().map(run);
        let closed = runs.find(|run| run.stats.window_acked_batches > 2000).expect("2,000 batches");
        let hidden = closed.stats.service.percentile(99.9);
        assert!(closed.stats.service.percentile(100.0) >= 195_000, "the stall did not happen");
        assert!(hidden < 150_000, "closed loop service p99.9 is {hidden} us");
    });
}

/// A run whose records are all rejected must not succeed, or a sweep would keep its figures.
#[test]
fn a_run_with_refused_records_or_fetches_has_failed() {
    let script = Script { partitions: 1, ..Script::default() };
    let good = measure(&broker(script), "--record-size 100 --warmup 0s --duration 200ms");
    assert!(!good.has_failed(), "{:?}", good.warnings());
    let mut refused = good.clone();
    refused.stats.produce_errors.insert(10, 3);
    assert!(refused.has_failed());
    let mut unread = good.clone();
    unread.stats.fetch_errors.insert(10, 3);
    assert!(unread.has_failed());
}

/// A busy machine adds to the scripted delays, so the test takes its bounds from the broker. With one request
/// in flight, each latency is above the broker's processing time, and below the time from the previous
/// response to the next request.
#[test]
fn measured_latencies_match_the_scripted_distribution_that_the_broker_observed() {
    // Of 20 responses, 13 take 150 ms, 5 take 300 ms and 2 take 600 ms.
    let delays = (0..20u64).map(|i| match i * 7 % 20 {
        0..13 => ms(150),
        13..18 => ms(300),
        _ => ms(600),
    });
    let broker = broker(Script { partitions: 1, delays: delays.collect(), timed: true, ..Script::default() });
    let began = Instant::now();
    let m = measure(
        &broker,
        "--producers 24 --threads 2 --record-size 100 --batch-bytes 100 --in-flight 1 --warmup 0s --duration 6s",
    );
    let ended = Instant::now();
    let (mut least, mut most) = (Vec::new(), Vec::new());
    for held in broker.held() {
        for (at, this) in held.iter().enumerate() {
            let before = at.checked_sub(1).map_or(began, |before| held[before].end);
            let after = held.get(at + 1).map_or(ended, |after| after.start);
            least.push((this.end - this.start).as_micros() as u64);
            most.push((after - before).as_micros() as u64);
        }
    }
    least.sort_unstable();
    most.sort_unstable();
    assert_eq!(m.stats.service.histogram().len(), least.len() as u64);
    assert!(least[0] >= 150_000, "the script was not followed");
    for (rank, (least, most)) in least.iter().zip(&most).enumerate() {
        let p = (rank as f64 + 0.5) * 100.0 / m.stats.service.histogram().len() as f64;
        let found = m.stats.service.percentile(p);
        // The histogram has three significant digits, and returns the upper end of a bucket.
        assert!((*least..=most + most / 1000).contains(&found), "p{p:.1}: {found} us, not {least} to {most}");
    }
}

#[test]
fn an_open_loop_keeps_its_rate() {
    skip_on_stall(|| {
        let m = measure(
            &broker(Script { partitions: 2, ..Script::default() }),
            "--producers 3 --record-size 100 --batch-bytes 1KB --rate 5000/s --warmup 200ms --duration 2s",
        );
        let due = 10_000;
        let counted = m.stats.latency.histogram().len();
        assert!((due - 3..=due + 3).contains(&counted), "{counted} records for {due} due");
        assert_eq!(m.stats.unsent_records, 0);
    });
}

#[test]
fn records_without_a_response_are_included_in_the_histogram() {
    skip_on_stall(|| {
        let script = Script { partitions: 1, stall: Some((ms(500), ms(60_000))), ..Script::default() };
        let m = measure(
            &broker(script),
            "--record-size 100 --batch-bytes 100 --in-flight 1 --rate 100/s --linger 0 --warmup 0s --duration 1s --drain 1s",
        );
        assert!(m.stats.censored_records + m.stats.unsent_records >= 40, "{:?}", m.warnings());
        assert!(m.stats.latency.percentile(80.0) >= 1_000_000);
        assert_eq!(m.stats.latency.histogram().len(), 100);
        assert!(m.warnings().iter().any(|w| w.contains("never sent")));
    });
}

#[test]
fn consumers_receive_each_record_and_measure_its_end_to_end_latency() {
    skip_on_stall(|| {
        let script = Script { partitions: 3, store: true, ..Script::default() };
        let m = measure(
            &broker(script),
            "--producers 2 --consumers 2 --record-size 100 --batch-bytes 2KB --rate 4000/s --warmup 200ms --duration 1s",
        );
        assert_eq!(m.stats.consumed_records, m.stats.acked_records);
        let seen = m.stats.end_to_end.histogram().len();
        assert!((3997..=4003).contains(&seen), "{seen} end-to-end samples of 4000");
        assert!(m.stats.end_to_end.percentile(50.0) < 500_000);
    });
}

/// With `acks=0`, a paused broker leaves the socket full. The sends that then start late are its delay.
#[test]
fn a_blocked_socket_is_not_blamed_on_the_load_generator() {
    let script = Script { partitions: 1, stall: Some((ms(100), ms(3000))), ..Script::default() };
    let m = measure(&broker(script), "--acks 0 --record-size 100KB --rate 300/s --warmup 0s --duration 3s");
    assert!(m.stats.latency.percentile(99.0) > 1_500_000, "the socket was not blocked");
    assert!(m.stats.slip.percentile(99.0) < 1_000_000, "{:?}", m.warnings());
}

/// Kafka can respond to the creation of 2,000 partitions with REQUEST_TIMED_OUT and still create them. The
/// run must wait for them.
#[test]
fn topics_that_take_long_to_create_are_waited_for() {
    skip_on_stall(|| {
        let script = Script {
            partitions: 1,
            creation_error: error::REQUEST_TIMED_OUT,
            creation: ms(300),
            ..Script::default()
        };
        let slow = broker(script);
        let options = "--create-topics --delete-topics --record-size 100 --warmup 0s --duration 200ms";
        assert!(measure(&slow, options).stats.window_acked_records > 0);
        assert_eq!(slow.deleted(), 1);
    });
}

/// A broker that has just rejoined its cluster does not have the topic metadata yet, so the run must retry.
#[test]
fn metadata_requests_to_a_starting_broker_are_retried() {
    skip_on_stall(|| {
        let young = broker(Script { partitions: 1, start: ms(300), ..Script::default() });
        assert!(
            measure(&young, "--record-size 100 --warmup 0s --duration 200ms").stats.window_acked_records > 0
        );
    });
}

#[test]
fn a_run_that_cannot_begin_leaves_no_topics() {
    let refusing = broker(Script { partitions: 1, ..Script::default() });
    let line = format!(
        "thalweg-loadgen run --bootstrap-server {} --create-topics --delete-topics --ledger /",
        refusing.address
    );
    let Command::Run(options) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
        panic!("no run")
    };
    let refused = run::measure(&options, &Arc::default(), None).unwrap_err().to_string();
    assert!(refused.starts_with("/: "), "{refused}");
    assert_eq!(refusing.deleted(), 1);
}
