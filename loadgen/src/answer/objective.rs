//! The metric by which a sweep's points are ranked. The kind of load determines it.

use super::noise::Sample;
use crate::stored::{self, Point};

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Objective {
    Throughput,
    SustainedRate,
    CatchUp,
    /// Used at a fixed rate, where every point that keeps up has the same throughput.
    Latency,
    EndToEndLatency,
}

impl Objective {
    pub fn of(point: &Point) -> Self {
        match point.config["rate"].as_str() {
            _ if !point.searches.is_empty() => Self::SustainedRate,
            _ if point.has_lag() => Self::CatchUp,
            None | Some("Max") => Self::Throughput,
            _ if has_tail_readers(point) => Self::EndToEndLatency,
            _ => Self::Latency,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Throughput => "throughput",
            Self::SustainedRate => "highest sustained rate",
            Self::CatchUp => "catch-up rate",
            Self::Latency => "p99 latency at a fixed rate",
            Self::EndToEndLatency => "end-to-end p99 latency at a fixed rate",
        }
    }

    pub fn is_latency(self) -> bool {
        matches!(self, Self::Latency | Self::EndToEndLatency)
    }

    /// The objective's value in each repeat, in bytes per second or in microseconds.
    pub fn values(self, point: &Point) -> Vec<f64> {
        let bytes = |records: f64| records * point.config["record_size"].as_f64().unwrap_or(1.0);
        let sustained =
            point.searches.iter().filter_map(|search| search["sustained_records_per_second"].as_f64());
        match self {
            Self::Throughput if has_tail_readers(point) => delivered(point),
            Self::Throughput => point.values("/bytes_per_second"),
            Self::SustainedRate => sustained.map(bytes).collect(),
            Self::CatchUp => point.values("/consumed_records_per_second").into_iter().map(bytes).collect(),
            Self::Latency => point.values("/latencies/latency/p99"),
            Self::EndToEndLatency => point.values("/latencies/end_to_end/p99"),
        }
    }

    /// The score of a sample; higher is better.
    pub fn score(self, sample: Sample) -> f64 {
        if self.is_latency() { -sample.mean } else { sample.mean }
    }
}

fn has_tail_readers(point: &Point) -> bool {
    point.config["consumers"].as_u64().is_some_and(|n| n > 0) && point.config["replay"] != true
}

/// The throughput without records that the consumers could not keep up with. Otherwise, settings that starve
/// the consumers in favor of the producers would win.
fn delivered(point: &Point) -> Vec<f64> {
    let of_repeat = |repeat: &serde_json::Value| {
        let number = |name: &str| repeat[name].as_f64();
        let per_group = number("consumed_records_per_second")? / stored::groups(&point.config) as f64;
        let share = per_group / number("records_per_second")?;
        Some(number("bytes_per_second")? * share.min(1.0))
    };
    point.repeats.iter().filter_map(of_repeat).collect()
}
