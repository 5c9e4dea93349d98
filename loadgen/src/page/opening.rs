//! What a report opens with besides the answers of sweeps: the figures of single runs, the probes of rate searches,
//! and a sentence that compares brokers.

use serde::Serialize;
use serde_json::Value;

use super::data::PointData;
use crate::answer::{Answer, words, workload};
use crate::compare;
use crate::screen::time;
use crate::stored::Point;
use crate::sweep::search;
use crate::units::figure;

/// A point that is part of no answer. It reads as "`headline`: `figures`".
#[derive(Debug, Serialize)]
pub struct Run {
    /// An index into the page's points.
    pub point: usize,
    pub headline: String,
    pub figures: String,
    pub workload: String,
    /// The answer of `fit`, with which `figures` ends.
    #[serde(skip)]
    pub fit: Option<String>,
}

/// A point's `--search-max`.
#[derive(Debug, Serialize)]
pub struct Search {
    pub text: String,
    pub p99_us_max: Option<f64>,
    pub end_to_end_p99_us_max: Option<f64>,
    /// The probes of all repeats, by ascending rate.
    pub probes: Vec<Probe>,
}

#[derive(Debug, Serialize)]
pub struct Probe {
    /// Counts from 1.
    pub repeat: usize,
    pub rate: f64,
    pub is_sustained: bool,
    pub p99_us: Option<f64>,
    pub end_to_end_p99_us: Option<f64>,
    /// What failed, if the result says so.
    pub limit: Option<String>,
}

impl Search {
    pub fn of(point: &Point) -> Option<Self> {
        let mut probes = Vec::new();
        for (index, search) in point.searches.iter().enumerate() {
            probes.extend(
                search["probes"].as_array().into_iter().flatten().filter_map(|p| Probe::of(index + 1, p)),
            );
        }
        probes.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        let first = point.searches.first()?;
        Some(Self {
            text: search::answer(&point.searches)?,
            p99_us_max: first["p99_us_max"].as_f64(),
            end_to_end_p99_us_max: first["end_to_end_p99_us_max"].as_f64(),
            probes,
        })
    }
}

impl Probe {
    fn of(repeat: usize, probe: &Value) -> Option<Self> {
        let latency = |key: &str| probe[key].as_f64().filter(|us| *us > 0.0);
        Some(Self {
            repeat,
            rate: probe["rate"].as_f64()?,
            is_sustained: probe["sustained"] == true,
            p99_us: latency("p99_us"),
            end_to_end_p99_us: latency("end_to_end_p99_us"),
            limit: probe["limit"].as_str().map(str::to_string),
        })
    }
}

/// The points without an answer. `stored` and `shown` are the same points in the same order.
pub fn runs(stored: &[&Point], shown: &[PointData], answers: &[Answer]) -> Vec<Run> {
    let is_answered = |point: &Point| {
        answers.iter().any(|answer| answer.broker == point.label && answer.points.contains(&point.name()))
    };
    let run = |(index, (point, data)): (usize, (&&Point, &PointData))| {
        let rates = format!(
            "{} records/s ({} MB/s)",
            figure(data.records_per_second),
            figure(data.bytes_per_second / 1e6)
        );
        let verb = if data.is_read_only { "consumed " } else { "" };
        let mut figures =
            vec![data.search.as_ref().map_or(format!("{verb}{rates}"), |search| search.text.clone())];
        if data.search.is_none() {
            let closed = if data.is_open_loop { "" } else { " (closed loop)" };
            figures.extend(p99(data, "latency").map(|us| format!("p99 {}{closed}", time(us))));
            figures.extend(p99(data, "end_to_end").map(|us| format!("end-to-end p99 {}", time(us))));
        }
        let headline =
            if data.name == "run" { data.broker.clone() } else { format!("{}, {}", data.broker, data.name) };
        let figures =
            figures.join(", ") + "." + &String::from_iter(point.fit.iter().map(|text| format!(" {text}")));
        (!is_answered(point)).then(|| Run {
            point: index,
            headline,
            figures,
            fit: point.fit.clone(),
            workload: workload::sentence(&[point]),
        })
    };
    stored.iter().zip(shown).enumerate().filter_map(run).collect()
}

fn p99(point: &PointData, kind: &str) -> Option<f64> {
    point.latencies.get(kind).map(|curve| curve.percentiles["p99"].max(1) as f64)
}

/// For each later broker, the ratios of its figures to those of the first, over the swept points that both have,
/// or the reason why there are none.
pub fn comparisons(stored: &[&Point], shown: &[PointData], brokers: &[String]) -> Vec<String> {
    let of = |broker: &str| {
        Vec::from_iter(
            (0..stored.len()).filter(|at| stored[*at].label == broker && !stored[*at].varied.is_empty()),
        )
    };
    let sentence = |broker: &String| {
        let (firsts, others) = (of(&brokers[0]), of(broker));
        let all = firsts.iter().flat_map(|a| others.iter().map(move |b| (*a, *b)));
        let matching = Vec::from_iter(all.filter(|(a, b)| compare::points_match(stored[*a], stored[*b])));
        let unlike = |(a, b): &(usize, usize)| compare::workload_difference(stored[*a], stored[*b]);
        let pairs = Vec::from_iter(matching.iter().copied().filter(|pair| unlike(pair).is_none()));
        if pairs.is_empty() && !firsts.is_empty() && !others.is_empty() {
            let points = |side: &[usize]| Vec::from_iter(side.iter().map(|at| stored[*at]));
            let reason = compare::mismatch(&points(&firsts), &points(&others));
            return Some(format!("A = {} and B = {broker} are not compared, because {reason}.", brokers[0]));
        }
        let ratios = |read: fn(&PointData) -> Option<f64>| {
            let ratio = |(a, b): &(usize, usize)| Some(read(&shown[*b])? / read(&shown[*a])?);
            let ratios = Vec::from_iter(pairs.iter().filter_map(ratio).filter(|ratio| ratio.is_normal()));
            crate::stats::range(&ratios).map(|(low, high)| match high - low < 0.005 {
                true => format!("{low:.2}x"),
                false => format!("{low:.2}x to {high:.2}x"),
            })
        };
        let throughput = ratios(|point| Some(point.records_per_second))?;
        let p99 =
            ratios(|point| p99(point, "latency")).map_or(String::new(), |p99| format!(" and {p99} the p99"));
        Some(format!(
            "{broker} measured {throughput} the throughput{p99} of {} in {}. The compare command \
             tests the differences against the noise.",
            brokers[0],
            words::counted(&pairs.len().to_string(), "shared point")
        ))
    };
    brokers.iter().skip(1).filter_map(sentence).collect()
}
