//! The metric by which a sweep's points are ranked. The kind of load determines it.

use serde::Serialize;
use serde_json::Value;

use crate::measured::ACKED_FRACTION_MIN;
use crate::stored::{self, Point, Sample};

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Objective {
    Throughput,
    /// The throughput without the records that the consumers could not keep up with. Otherwise, settings that
    /// starve the consumers in favor of the producers would win.
    Delivered,
    SustainedRate,
    CatchUp,
    /// Used at a fixed rate, where every point that keeps up has the same throughput.
    Latency,
    EndToEndLatency,
}

impl Objective {
    /// The objective of a point's kind of load.
    pub fn of(point: &Point) -> Self {
        match point.is_open_loop() {
            _ if !point.searches.is_empty() => Self::SustainedRate,
            _ if point.has_lag() => Self::CatchUp,
            false => Self::Throughput,
            true if has_tail_readers(point) => Self::EndToEndLatency,
            true => Self::Latency,
        }
    }

    /// The objective of points with the same kind of load.
    pub fn of_all(points: &[&Point]) -> Self {
        let is_behind = |repeat: &Value, point: &Point| {
            has_tail_readers(point) && consumed_share(point, repeat).is_some_and(|s| s < ACKED_FRACTION_MIN)
        };
        let has_backlog = points.iter().any(|point| point.repeats.iter().any(|one| is_behind(one, point)));
        match Self::of(points[0]) {
            Self::Throughput if has_backlog => Self::Delivered,
            objective => objective,
        }
    }

    pub fn is_latency(self) -> bool {
        matches!(self, Self::Latency | Self::EndToEndLatency)
    }

    /// The objective's name within a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Self::Throughput => "throughput",
            Self::Delivered => "consumed throughput",
            Self::SustainedRate => "sustained rate",
            Self::CatchUp => "catch-up rate",
            Self::Latency => "p99",
            Self::EndToEndLatency => "end-to-end p99",
        }
    }

    /// The heading of [`Objective::throughput`], with its unit.
    pub fn throughput_heading(self) -> &'static str {
        match self {
            Self::Throughput | Self::Latency | Self::EndToEndLatency => "Throughput, MB/s",
            Self::Delivered => "Consumed, MB/s",
            Self::SustainedRate => "Sustained rate, records/s",
            Self::CatchUp => "Catch-up rate, MB/s",
        }
    }

    /// The heading of [`Objective::p99`].
    pub fn p99_heading(self, point: &Point) -> &'static str {
        match self {
            Self::SustainedRate => "p99 at that rate",
            Self::EndToEndLatency => "End-to-end p99",
            _ if point.is_open_loop() => "p99",
            _ => "p99 (closed loop)",
        }
    }

    /// The point's throughput; `None` if a repeat has none.
    pub fn throughput(self, point: &Point) -> Option<Sample> {
        let scaled = |pointer: &str, factor: f64| {
            let is_complete = point.values(pointer).iter().all(|value| *value > 0.0);
            let sample = point.sample(pointer).filter(|_| is_complete)?;
            Some(Sample { log: sample.log + factor.ln(), ..sample })
        };
        let delivered = |repeat: &Value| {
            let share = consumed_share(point, repeat).filter(|_| has_tail_readers(point)).unwrap_or(1.0);
            Some(repeat["bytes_per_second"].as_f64()? * share.min(1.0) / 1e6)
        };
        match self {
            Self::Delivered => Sample::of(&Vec::from_iter(point.repeats.iter().filter_map(delivered))),
            Self::SustainedRate => Sample::of(&point.sustained_rates()),
            Self::CatchUp => scaled("/consumed_records_per_second", point.record_bytes() / 1e6),
            _ => scaled("/bytes_per_second", 1e-6),
        }
    }

    /// The point's p99 in microseconds.
    pub fn p99(self, point: &Point) -> Option<Sample> {
        point.percentile(if self == Self::EndToEndLatency { "end_to_end" } else { "latency" }, 99.0)
    }
}

fn has_tail_readers(point: &Point) -> bool {
    point.config["consumers"].as_u64().is_some_and(|n| n > 0) && point.config["replay"] != true
}

/// The fraction of a repeat's produced records that each group consumed.
fn consumed_share(point: &Point, repeat: &Value) -> Option<f64> {
    let per_group = repeat["consumed_records_per_second"].as_f64()? / stored::groups(&point.config) as f64;
    Some(per_group / repeat["records_per_second"].as_f64()?)
}
