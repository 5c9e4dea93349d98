//! Ranks thread counts by their CPU time at an equal rate, where brokers and load generator compete for cores.
//!
//! The throughput then shows how the cores were divided, and not what a broker with cores of its own can do. Fewer threads usually cost
//! less, and also cap the throughput, so no count is advised.

use super::noise::Noise;
use super::sentence::{Kind, Sentence};
use super::study::{Candidate, Study};
use super::words;
use crate::compare::difference::LEVEL;
use crate::stored::{Point, Sample};
use crate::units::figure;

/// The name of the table that has these measurements, in a sweep's confirmation.
pub const TABLE: &str = "equal rate";
/// Of the slowest count's throughput.
const RATE_SHARE: f64 = 0.5;

/// The ids of the points to measure again, one for each count, and their rate in records per second.
pub fn to_measure(study: &Study<'_>, chosen: &Candidate<'_>) -> Option<(Vec<String>, f64)> {
    let block = study.blocks.iter().find(|block| block.iter().any(|one| std::ptr::eq(*one, chosen)))?;
    let slowest = block.iter().filter_map(|one| one.point.mean("/records_per_second")).reduce(f64::min)?;
    Some((
        block.iter().filter_map(|one| one.point.sweep_point.clone()).collect(),
        (slowest * RATE_SHARE).ceil(),
    ))
}

/// `ids` are those of [`to_measure`]. Returns the sentence and its remark.
pub fn verdict(study: &Study<'_>, ids: &[String], confirmations: &[Point]) -> (Sentence, String) {
    let point = |id: &String| {
        confirmations.iter().find(|one| one.table == TABLE && one.varied.get("point") == Some(id))
    };
    let points = ids
        .iter()
        .map(point)
        .collect::<Option<Vec<_>>>()
        .filter(|all| all.iter().all(|one| !one.has_missed_rate()));
    let samples = points
        .iter()
        .flatten()
        .map(|one| one.sample("/server_cpu_us_per_record"))
        .collect::<Option<Vec<_>>>();
    let reason = match samples
        .filter(|all| all.len() == study.levels().len())
        .zip(points.and_then(|all| all.first()?.offered_rate()))
    {
        Some((samples, rate)) => ranking(study, &samples, rate),
        None => "the counts could not be compared at an equal rate.".into(),
    };
    let remark = "Load generator and broker share cores, so these throughputs do not show what more threads can do. For that, separate \
                  them with --cpus and --server-cpus.";
    (
        Sentence { kind: Kind::NoEffect, headline: "Keep your thread count (shards)".into(), reason },
        remark.into(),
    )
}

fn ranking(study: &Study<'_>, samples: &[Sample], rate: f64) -> String {
    let costs =
        Noise::pooled(samples.iter()).averages(&Vec::from_iter(samples.iter().map(|one| vec![one])), true);
    let mut levels = Vec::from_iter(study.levels());
    levels.sort_by(|a, b| costs[*a].log.total_cmp(&costs[*b].log));
    let each = levels.iter().map(|level| {
        format!("{} µs with {}", figure(costs[*level].log.exp()), study.factor.phrase(&[*level]))
    });
    let lead = costs[levels[1]].minus(costs[levels[0]]);
    let certainty = match lead.is_gain(LEVEL) {
        true => format!("The first is {} cheaper than the next", words::fall(lead.log)),
        false => "The first two are within the noise".into(),
    };
    format!(
        "at an equal rate of {} records/s, a record takes a CPU time of {}. {certainty}.",
        figure(rate),
        Vec::from_iter(each).join(", and ")
    )
}
