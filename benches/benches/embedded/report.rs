//! Prints the figures of a case, and compares Thalweg's with the targets.

use crate::load::{Case, Sample};

/// The multiple of raft-engine's rate that Thalweg's should reach. A lone append has no target.
fn target(case: Case) -> Option<f64> {
    match (case.writers, case.records_per_call, case.logs) {
        (1, 1, _) => None,
        (1, _, ..=64) => Some(1.0),
        (1, ..) => Some(0.6),
        _ => Some(1.5),
    }
}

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
    let Some(thalweg) = find("thalweg") else { return };
    let ratio_to = |name| Some(thalweg.calls_per_second() / find(name)?.calls_per_second());
    if let Some(ratio) = ratio_to("floor") {
        print!("  {ratio:.2} x floor");
    }
    if let Some(ratio) = ratio_to("raft-engine") {
        print!("  {ratio:.2} x raft-engine");
        if let Some(target) = target(case) {
            print!(" (target: {target})  {}", if ratio >= target { "MET" } else { "MISSED" });
        }
    }
    println!("\n");
}
