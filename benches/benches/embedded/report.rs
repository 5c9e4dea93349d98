//! Prints the figures of a case, and compares Thalweg's with the targets.

use crate::load::{Case, Sample};

/// Thalweg's rate must reach one of these multiples.
const RATE_RATIOS_MIN: [(&str, f64); 2] = [("raft-engine", 1.5), ("floor", 0.8)];
/// The latency of a lone append as a multiple of the floor's, for both the median and the mean.
const LATENCY_RATIO_MAX: f64 = 1.2;

pub fn print(case: Case, samples: &[(&str, Sample)]) {
    for (name, sample) in samples {
        println!(
            "{:<28}{:>8.0} records/s   call p50 {:>5.0} µs, p99 {:>6.0} µs   CPU {:>5.1} µs/record",
            case.name_for(name),
            sample.calls_per_second() * case.records_per_call as f64,
            sample.latency_us(50),
            sample.latency_us(99),
            sample.cpu.as_secs_f64() * 1e6 / (sample.latencies.len() * case.records_per_call) as f64,
        );
    }
    let find = |wanted| samples.iter().find(|(name, _)| *name == wanted).map(|(_, sample)| sample);
    let (Some(thalweg), Some(floor)) = (find("thalweg"), find("floor")) else { return };
    let mut is_met = false;
    if case.records_in_flight() == 1 {
        let median = thalweg.latency_us(50) / floor.latency_us(50);
        let mean = floor.calls_per_second() / thalweg.calls_per_second();
        print!("  median {median:.2} x floor, mean {mean:.2} x floor (target: at most {LATENCY_RATIO_MAX})");
        is_met = median.max(mean) <= LATENCY_RATIO_MAX;
    } else {
        for (name, target) in RATE_RATIOS_MIN {
            let Some(peer) = find(name) else { continue };
            let ratio = thalweg.calls_per_second() / peer.calls_per_second();
            print!("  {ratio:.2} x {name} (target: {target})");
            is_met |= ratio >= target;
        }
    }
    println!("  {}\n", if is_met { "MET" } else { "MISSED" });
}
