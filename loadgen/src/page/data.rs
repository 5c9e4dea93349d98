//! The data of the HTML report, which is embedded as JSON. Percentiles come from the runs' histograms, merged
//! over repeats and never averaged. Other figures are means over the measured time. The page's script computes only screen positions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::{Value, json};

use super::opening::{self, Run, Search};
use super::{commands, script};
use crate::answer::{self, Answer};
use crate::over_time::Interval;
use crate::report::PERCENTILES;
use crate::stored::Point;
use crate::sweep::store::Plan;
use crate::warnings::MergedWarnings;
use crate::{buckets, compare};

/// Histogram buckets per heat map row, which gives four rows per power of two.
const SUBS_PER_ROW: usize = 8;
/// Columns of a heat map, over all repeats.
const COLUMNS_MAX: usize = 160;

#[derive(Debug, Serialize)]
pub struct Page {
    pub title: String,
    /// How each broker compares with the first, in a sentence.
    pub comparisons: Vec<String>,
    pub answers: Vec<Answer>,
    /// The points that are shown by themselves, because no parameter distinguishes them from others.
    pub runs: Vec<Run>,
    pub brokers: Vec<String>,
    /// Warnings about the reliability of the figures.
    pub warnings: Vec<String>,
    pub hosts: Vec<Value>,
    /// Lower edge of each row of all heat maps, in microseconds.
    pub heat_rows_us: Vec<f64>,
    pub points: Vec<PointData>,
    pub cards: Vec<Card>,
}

/// One chart card: a single point, as measured on each broker.
#[derive(Debug, PartialEq, Serialize)]
pub struct Card {
    pub name: String,
    /// Indices into the page's `points`. A broker that lacks a parameter (Kafka has no `durability`) appears
    /// on the card of each of its values.
    pub points: Vec<usize>,
}

#[derive(Debug, Serialize)]
pub struct PointData {
    pub broker: String,
    pub name: String,
    pub table: String,
    pub varied: BTreeMap<String, String>,
    pub command: String,
    pub server_command: String,
    /// Both commands as one block for a shell, which also waits for the brokers and stops them.
    pub script: String,
    pub topic_config: Value,
    pub repeats: usize,
    pub is_open_loop: bool,
    /// Whether the point's throughput is the consumers' rate.
    pub is_read_only: bool,
    pub records_per_second: f64,
    /// Bytes of record values.
    pub bytes_per_second: f64,
    /// `name -> the figure of all repeats together`.
    pub figures: BTreeMap<&'static str, f64>,
    /// `name -> one value of each repeat`.
    pub metrics: BTreeMap<&'static str, Vec<f64>>,
    /// `kind -> curve`, of latency, service and end_to_end.
    pub latencies: BTreeMap<&'static str, Curve>,
    pub over_time: OverTime,
    pub heat: Heat,
    pub search: Option<Search>,
}

#[derive(Debug, Serialize)]
pub struct Curve {
    pub count: u64,
    pub percentiles: BTreeMap<&'static str, u64>,
    /// `(1 / (1 - quantile), us)`: the axis of an HDR plot, on which each decade is another nine.
    pub points: Vec<(f64, u64)>,
}

/// One column for each interval, all repeats one after the other.
#[derive(Debug, Default, Serialize)]
pub struct OverTime {
    /// Middle of the interval, in seconds of measurement.
    pub at: Vec<f64>,
    pub records_per_second: Vec<f64>,
    pub consumed_per_second: Vec<f64>,
    pub p50_us: Vec<f64>,
    pub p99_us: Vec<f64>,
    pub max_us: Vec<f64>,
    /// The times at which later repeats begin.
    pub repeats_at: Vec<f64>,
    /// Start and end of each pause in which the load waited for a leader.
    pub pauses: Vec<(f64, f64)>,
}

#[derive(Debug, Default, Serialize)]
pub struct Heat {
    pub columns: Vec<f64>,
    /// `(column, row, records)`; rows are those of the page.
    pub cells: Vec<(usize, usize, u64)>,
}

const METRICS: [(&str, &str); 10] = [
    ("records_per_second", "/records_per_second"),
    ("bytes_per_second", "/bytes_per_second"),
    ("consumed_records_per_second", "/consumed_records_per_second"),
    ("consumed_bytes_per_second", "/consumed_bytes_per_second"),
    ("requests_per_second", "/requests_per_second"),
    ("server_cpu_seconds_per_gb", "/server_cpu_seconds_per_gb"),
    ("server_cpu_us_per_record", "/server_cpu_us_per_record"),
    ("server_resident_bytes_peak", "/server_resident_bytes_peak"),
    ("catch_up_seconds", "/catch_up/seconds"),
    ("p99_us", "/latencies/latency/p99"),
];
/// Shown only with `--keyed`, where the size of batches is a result rather than a setting.
const KEYED_METRICS: [(&str, &str); 2] = [
    ("bytes_per_batch", "/batching/bytes_per_batch"),
    ("batches_per_request", "/batching/batches_per_request"),
];

impl Page {
    pub fn of(title: &str, points: &[Point]) -> Result<Self, String> {
        let mut brokers: Vec<String> = Vec::new();
        for p in points {
            if !brokers.contains(&p.label) {
                brokers.push(p.label.clone());
            }
        }
        let mut hosts: Vec<Value> = Vec::new();
        for p in points {
            let host = host(p);
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        let answer::Answers { answers, mut warnings } = answer::answers(points, |p| Plan::read(&p.origin));
        warnings.extend(self::warnings(points, &brokers, &answers));
        let stored = side_by_side(points);
        let cards = Card::of(&stored);
        let mut points = stored.iter().copied().map(PointData::of).collect::<Result<Vec<_>, _>>()?;
        let heat_rows_us = Heat::share_rows(points.iter_mut().map(|p| &mut p.heat));
        let comparisons = opening::comparisons(&stored, &points, &brokers);
        let runs = opening::runs(&stored, &points, &answers);
        Ok(Self {
            title: title.to_string(),
            comparisons,
            answers,
            runs,
            brokers,
            warnings,
            hosts,
            heat_rows_us,
            points,
            cards,
        })
    }
}

/// The warnings of all points, grouped by broker, without those on segments that an answer has stated.
fn warnings(points: &[Point], brokers: &[String], answers: &[Answer]) -> Vec<String> {
    let of = |broker: &String| {
        let mut folded = MergedWarnings::default();
        for p in points.iter().filter(|p| p.label == *broker) {
            folded.add_point(&p.name());
            let covers =
                |one: &Answer| one.covers_segments && one.broker == *broker && one.points.contains(&p.name());
            let is_stated = |warning: &str| warning.contains("fill a segment") && answers.iter().any(covers);
            p.warnings().filter(|w| !is_stated(w)).for_each(|w| folded.add(&p.name(), w));
        }
        let prefix = if brokers.len() > 1 { format!("{broker}: ") } else { String::new() };
        folded.sentences().into_iter().map(|w| format!("{prefix}{w}")).collect::<Vec<_>>()
    };
    brokers.iter().flat_map(of).collect()
}

/// Orders the points so that the same point of different brokers is adjacent, even if one broker lacks a parameter.
fn side_by_side(points: &[Point]) -> Vec<&Point> {
    let first_of = |p: &Point| points.iter().position(|q| compare::points_match(p, q));
    let mut sorted: Vec<&Point> = points.iter().collect();
    sorted.sort_by_key(|p| first_of(p));
    sorted
}

impl Card {
    fn of(points: &[&Point]) -> Vec<Self> {
        let is_part = |p: &Point, whole: &Point| p.is_part_of(whole) && compare::points_match(p, whole);
        let mut by_parameters: Vec<usize> = (0..points.len()).collect();
        by_parameters.sort_by_key(|at| Reverse(points[*at].varied.len()));
        // Every point that is not on a card yet gets a new card, so that none is left out.
        let mut wholes: Vec<usize> = Vec::new();
        for at in by_parameters {
            if !wholes.iter().any(|whole| is_part(points[at], points[*whole])) {
                wholes.push(at);
            }
        }
        wholes.sort_unstable();
        let card = |whole: &Point| Self {
            name: whole.name(),
            points: (0..points.len()).filter(|at| is_part(points[*at], whole)).collect(),
        };
        wholes.into_iter().map(|at| card(points[at])).collect()
    }
}

fn host(p: &Point) -> Value {
    // The data disk is unknown for a broker that the sweep did not start.
    let is_of_data = p.server["disk"].is_object();
    let disk = if is_of_data { &p.server["disk"] } else { &p.host["disk"] };
    json!({
        "broker": p.label, "name": p.host["name"], "kernel": p.host["kernel"], "cpu": p.host["cpu"],
        "cores": p.host["cores"], "memory_bytes": p.host["memory_bytes"], "disk": disk, "is_disk_of_data": is_of_data,
        "load_generator": p.commit, "server_version": p.server["version"], "server_cpus": p.server["cpus"],
        "load_cpus": p.config["cpus"], "load_io_driver": p.io_driver(),
    })
}

impl PointData {
    fn of(p: &Point) -> Result<Self, String> {
        let mut latencies = BTreeMap::new();
        for kind in ["latency", "service", "end_to_end"] {
            if let Some(histogram) = p.histogram(kind)? {
                latencies.insert(kind, Curve::of(&histogram));
            }
        }
        let keyed = KEYED_METRICS.iter().filter(|_| p.config["keyed"].is_object());
        let is_measured = |(_, pointer): &&(&str, &str)| p.values(pointer).iter().any(|value| *value > 0.0);
        let mut metrics = Vec::from_iter(METRICS.iter().chain(keyed).filter(is_measured).copied());
        metrics.retain(|(name, _)| !(has_sustained_nothing(p) && name.ends_with("_per_second")));
        let mut figures =
            BTreeMap::from_iter(metrics.iter().filter_map(|(name, pointer)| Some((*name, p.mean(pointer)?))));
        figures.extend(latencies.get("latency").map(|curve| ("p99_us", curve.percentiles["p99"] as f64)));
        // The result counts the bytes of batches here, and every other rate those of values.
        let consumed = figures.get("consumed_records_per_second").map(|records| records * p.record_bytes());
        figures.extend(consumed.map(|bytes| ("consumed_bytes_per_second", bytes)));
        let (records_per_second, bytes_per_second) = throughput(p);
        let series = series(p);
        Ok(Self {
            broker: p.label.clone(),
            name: p.name(),
            table: p.table.clone(),
            varied: p.varied.clone(),
            command: commands::load(p),
            server_command: commands::server(p),
            script: script::block(p),
            topic_config: p.config["topic_config"].clone(),
            repeats: p.repeats.len(),
            is_open_loop: p.is_open_loop(),
            is_read_only: p.is_read_only(),
            records_per_second,
            bytes_per_second,
            figures,
            metrics: metrics.iter().map(|(name, pointer)| (*name, p.values(pointer))).collect(),
            latencies,
            over_time: OverTime { pauses: pauses(p, &series), ..OverTime::of(&series) },
            heat: Heat::of(&series),
            search: Search::of(p),
        })
    }
}

/// The rates of such a point are those of a probe that failed, and no result.
fn has_sustained_nothing(p: &Point) -> bool {
    !p.searches.is_empty() && p.failed_searches() == p.searches.len()
}

/// Records and bytes per second.
fn throughput(p: &Point) -> (f64, f64) {
    let mean = |pointer: &str| p.mean(pointer).unwrap_or(0.0);
    match p.is_read_only() {
        _ if has_sustained_nothing(p) => (0.0, 0.0),
        true => {
            (mean("/consumed_records_per_second"), mean("/consumed_records_per_second") * p.record_bytes())
        }
        false => (mean("/records_per_second"), mean("/bytes_per_second")),
    }
}

impl Curve {
    pub fn of(h: &Histogram<u64>) -> Self {
        let percentiles = PERCENTILES.iter().map(|(name, p)| (*name, h.value_at_percentile(*p))).collect();
        // The axis ends at the last sample, which is the quantile 1 - 1 / count.
        let end = h.len() as f64;
        // Compute each value from its exponent: accumulated rounding errors would select the 91st of 100
        // samples for p90.
        let axis = (0..).map(|step| 10f64.powf(f64::from(step) / 16.0)).take_while(|x| *x < end);
        let mut points: Vec<(f64, u64)> =
            axis.map(|x| (x, h.value_at_percentile(100.0 - 100.0 / x))).collect();
        points.push((end.max(1.0), h.max()));
        Self { count: h.len(), percentiles, points }
    }
}

/// Intervals of all repeats on one axis, and where each repeat begins.
fn series(p: &Point) -> (Vec<(f64, Interval)>, Vec<f64>) {
    let (mut out, mut begins, mut base) = (Vec::new(), Vec::new(), 0.0);
    for repeat in &p.repeats {
        let Ok(intervals) = serde_json::from_value::<Vec<Interval>>(repeat["over_time"].clone()) else {
            continue;
        };
        let length = intervals.last().map_or(0.0, |i| i.at_seconds + i.seconds);
        begins.push(base);
        out.extend(intervals.into_iter().map(|i| (base + i.at_seconds, i)));
        base += length;
    }
    (out, begins)
}

/// The pauses on the time axis of [`series`], without the parts that lie in a warm-up or a drain.
fn pauses(p: &Point, (intervals, begins): &(Vec<(f64, Interval)>, Vec<f64>)) -> Vec<(f64, f64)> {
    let ends = begins.iter().skip(1).copied().chain(intervals.last().map(|(at, i)| at + i.seconds));
    let mut out = Vec::new();
    for ((repeat, begin), end) in p.repeats.iter().zip(begins).zip(ends) {
        for pause in repeat["pauses"]["list"].as_array().into_iter().flatten() {
            let number = |field: &str| pause[field].as_f64().unwrap_or(0.0);
            let from = begin + number("at_seconds");
            out.push((from.max(*begin), (from + number("seconds")).min(end)));
        }
    }
    out.retain(|(from, to)| from < to);
    out
}

impl OverTime {
    fn of((intervals, begins): &(Vec<(f64, Interval)>, Vec<f64>)) -> Self {
        let mut out = Self { repeats_at: begins.iter().skip(1).copied().collect(), ..Self::default() };
        for (at, i) in intervals {
            let seconds = i.seconds.max(1e-9);
            let latency = if i.latency.is_empty() { &i.end_to_end } else { &i.latency };
            out.at.push(at + i.seconds / 2.0);
            out.records_per_second.push(i.acked_records as f64 / seconds);
            out.consumed_per_second.push(i.consumed_records as f64 / seconds);
            out.p50_us.push(buckets::percentile_us(latency, 50.0));
            out.p99_us.push(buckets::percentile_us(latency, 99.0));
            out.max_us.push(buckets::percentile_us(latency, 100.0));
        }
        out
    }
}

impl Heat {
    fn of((intervals, _): &(Vec<(f64, Interval)>, Vec<f64>)) -> Self {
        let step = intervals.len().div_ceil(COLUMNS_MAX).max(1);
        let mut out = Self::default();
        let mut cells: BTreeMap<(usize, usize), u64> = BTreeMap::new();
        for (column, chunk) in intervals.chunks(step).enumerate() {
            out.columns.push(chunk[0].0);
            for (_, i) in chunk {
                let latency = if i.latency.is_empty() { &i.end_to_end } else { &i.latency };
                for (bucket, n) in latency {
                    *cells.entry((column, bucket / SUBS_PER_ROW)).or_default() += n;
                }
            }
        }
        out.cells = cells.into_iter().map(|((column, row), n)| (column, row, n)).collect();
        out
    }

    /// Renumbers the rows from the lowest that any heat map uses. Returns each row's lower bound in microseconds.
    fn share_rows<'h>(heats: impl Iterator<Item = &'h mut Self>) -> Vec<f64> {
        let mut heats: Vec<_> = heats.collect();
        let rows = heats.iter().flat_map(|h| &h.cells).map(|(_, row, _)| *row);
        let (Some(first), Some(last)) = (rows.clone().min(), rows.max()) else { return Vec::new() };
        heats.iter_mut().flat_map(|h| &mut h.cells).for_each(|(_, row, _)| *row -= first);
        (first..=last).map(|row| buckets::low(row * SUBS_PER_ROW) as f64 / 1000.0).collect()
    }
}

#[cfg(test)]
mod tests;
