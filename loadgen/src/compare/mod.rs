//! `compare A B`: compares two stored runs or sweeps, point by point.
//!
//! It refuses points with different workloads, since their ratio would be meaningless, and warns if the hosts
//! differ. The broker, its settings and the topic settings may differ, because they are what is compared.

pub mod difference;
mod regression;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::answer::consistency;
use crate::gate;
use crate::output::{Kind, Output};
use crate::report::print;
use crate::run::RunError;
use crate::stored::{self, Figure, Point};
use crate::sweep::search;
use crate::sweep::store::Plan;
use crate::units::figure;
use crate::warnings::MergedWarnings;
use difference::{Difference, Metric, Verdict, test_all};

#[derive(Debug, Args)]
pub struct CompareOptions {
    /// A result of `run --json`, or the directory of a sweep
    #[arg(value_name = "A")]
    pub a: PathBuf,
    /// The result to compare with A: ratios are B / A
    #[arg(value_name = "B")]
    pub b: PathBuf,
    /// Write the comparison as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Test only this figure, and exit with 1 if B is worse than A by more than --tolerance, or with 3 if the noise hides that
    #[arg(long, value_enum)]
    pub metric: Option<Figure>,
    /// With --metric: by how much B may be worse
    #[arg(long, value_name = "PERCENT", default_value = "5%", requires = "metric", value_parser = regression::tolerance)]
    pub tolerance: f64,
}

/// The fields of a run's config that define the workload. Two runs are compared only if these match.
const WORKLOAD: [&str; 23] = [
    "topics",
    "partitions",
    "producers",
    "consumers",
    "threads",
    "record_size",
    "batch_bytes",
    "linger_us",
    "in_flight",
    "acks",
    "compression",
    "keys",
    "rate",
    "from",
    "replay",
    "verify",
    "idempotent",
    "replication_factor",
    "fetch_max_bytes",
    "partition_fetch_bytes",
    "ledger",
    "transaction",
    "abort_every",
];
/// Fields of the workload whose absence means that their option was not used.
const OPTIONAL_WORKLOAD: [&str; 10] = [
    "assignor",
    "burst",
    "processing_time_us",
    "fetch_min_bytes",
    "fetch_max_wait_ms",
    "keyed",
    "compressible_percent",
    "record_sizes",
    "payload_content",
    "commit",
];

/// Parts of the runs' warnings that a comparison repeats, besides those that it derives from their figures.
const PASSED_ON: [&str; 5] =
    ["load generator", "under-replicated", "pause", "had not read to the end", "never reached a consumer"];
const JVM_WARMUP_S: f64 = 60.0;

/// The next step after a refusal.
const SIDE_BY_SIDE: &str = "Measure both with the same workload and parameters, or show them side by side with \
                            `thalweg-loadgen report A B`";

pub fn compare(options: &CompareOptions) -> Result<gate::Verdict, RunError> {
    let load = |path: &PathBuf| stored::load(path).map_err(RunError::Options);
    let (a, b) = (load(&options.a)?, load(&options.b)?);
    let figures = options.metric.as_ref().map_or(Figure::value_variants(), std::slice::from_ref);
    let mut compared = Comparison::of_figures(&a, &b, figures).map_err(RunError::Options)?;
    compared.name_by_source([&options.a, &options.b]);
    let judge = |figure| regression::judge(&a, &b, figure, options.tolerance);
    let judgement = options.metric.map(judge).transpose().map_err(RunError::Options)?;
    let mut document = compared.json();
    document["gate"] = json!(judgement.as_ref().map(gate::Judgement::verdict));
    let write = |path: &PathBuf| {
        Output::new(Kind::Comparison, path, &[])?.write(format!("{document:#}\n").as_bytes())
    };
    let written = options.json.as_ref().map(write).transpose();
    print(&compared.table())?;
    written.map_err(RunError::Options)?;
    Ok(judgement.map_or(Ok(gate::Verdict::Pass), |judgement| judgement.print())?)
}

pub struct Comparison {
    a: String,
    b: String,
    warnings: Vec<String>,
    points: Vec<(String, Vec<Difference>)>,
}

impl Comparison {
    pub fn of(a: &[Point], b: &[Point]) -> Result<Self, String> {
        Self::of_figures(a, b, Figure::value_variants())
    }

    fn of_figures(a: &[Point], b: &[Point], figures: &[Figure]) -> Result<Self, String> {
        let pairs = pairs(a, b)?;
        for (one, other) in &pairs {
            check_workload(one, other)?;
        }
        let metrics =
            pairs.iter().map(|(one, other)| metrics(one, other, figures)).collect::<Result<Vec<_>, _>>()?;
        let mut differences_left = test_all(&metrics.concat()).into_iter();
        let mut points = Vec::new();
        for ((one, other), count) in pairs.iter().zip(metrics.iter().map(Vec::len)) {
            let more_specific = if one.varied.len() < other.varied.len() { other } else { one };
            points.push((more_specific.name(), differences_left.by_ref().take(count).collect()));
        }
        let name = |p: &[Point]| p.first().map_or(String::new(), |p| p.label.clone());
        Ok(Self { a: name(a), b: name(b), warnings: warnings(a, b, &pairs), points })
    }

    /// If both sides have the same label, as two builds of a broker do, appends the path that each was read from.
    fn name_by_source(&mut self, sources: [&PathBuf; 2]) {
        if self.a == self.b {
            let names = stored::distinct(&sources.map(Clone::clone));
            self.a = format!("{} ({})", self.a, names[0]);
            self.b = format!("{} ({})", self.b, names[1]);
        }
    }

    pub fn differences(&self) -> impl Iterator<Item = &Difference> {
        self.points
            .iter()
            .flat_map(|(_, d)| d)
            .filter(|d| matches!(d.verdict, Verdict::Higher | Verdict::Lower))
    }

    pub fn table(&self) -> String {
        let mut out = format!("A = {}, B = {}; ratios are B / A with their 95 % interval\n", self.a, self.b);
        self.warnings.iter().for_each(|w| out += &format!("warning: {w}\n"));
        out += &format!("\n  {:<22} {:>12} {:>12}  B / A\n", "", "A", "B");
        for (point, differences) in &self.points {
            out += &format!("{point}\n");
            for d in differences {
                let (a, b) = (figure(d.a), figure(d.b));
                let verdict = match d.verdict {
                    Verdict::Higher => "B is higher",
                    Verdict::Lower => "B is lower",
                    Verdict::WithinNoise if d.is_unconfirmed() && d.ratio > 1.0 => "B may be higher",
                    Verdict::WithinNoise if d.is_unconfirmed() => "B may be lower",
                    Verdict::WithinNoise if d.excludes_equality() => "less than 1 % apart",
                    Verdict::WithinNoise => "within the noise",
                    Verdict::TooFewRepeats => "one repeat",
                };
                let interval = if d.verdict == Verdict::TooFewRepeats {
                    String::new()
                } else {
                    format!(" ({}..{})", bound(d.low), bound(d.high))
                };
                out +=
                    &format!("  {:<22} {a:>12} {b:>12}  {:.2}x{interval:<15} {verdict}\n", d.name, d.ratio);
            }
        }
        if self.points.iter().flat_map(|(_, d)| d).any(|d| d.verdict == Verdict::TooFewRepeats) {
            out += "\none repeat is not enough to estimate the noise: measure with --repeats 3 or more\n";
        }
        if self.points.iter().flat_map(|(_, d)| d).any(Difference::is_unconfirmed) {
            out += "\n\"may be\": the interval excludes 1, but among so many figures that can be chance: \
                    measure with more --repeats\n";
        }
        let tested = self.points.iter().map(|(_, d)| d.len()).sum::<usize>();
        out += &format!("\n{} of {tested} figures differ", self.differences().count());
        out + " (for identical brokers measured alternately, at most 1 comparison in 20 reports a difference)\n"
    }

    fn json(&self) -> Value {
        let one = |d: &Difference| {
            json!({ "metric": d.name, "a": d.a, "b": d.b, "ratio": d.ratio, "ratio_low": d.low,
                    "ratio_high": if d.high.is_finite() { json!(d.high) } else { Value::Null }, "p": d.p,
                    "verdict": d.verdict, "unconfirmed": d.is_unconfirmed() })
        };
        let point = |(name, all): &(String, Vec<Difference>)| json!({ "point": name, "differences": all.iter().map(one).collect::<Vec<_>>() });
        json!({ "a": self.a, "b": self.b, "warnings": self.warnings, "level": difference::LEVEL,
                "smallest": difference::SMALLEST, "points": self.points.iter().map(point).collect::<Vec<_>>() })
    }
}

/// Pairs the points that have the same parameters; two single runs always form a pair. A point that lacks a
/// parameter of the other side (Kafka has no `durability`) is compared with each of its values, if the
/// workload is the same.
fn pairs<'p>(a: &'p [Point], b: &'p [Point]) -> Result<Vec<(&'p Point, &'p Point)>, String> {
    if let ([one], [other]) = (a, b) {
        return Ok(vec![(one, other)]);
    }
    let found: Vec<_> = a
        .iter()
        .flat_map(|one| b.iter().filter(move |other| points_match(one, other)).map(move |other| (one, other)))
        .collect();
    if found.is_empty() {
        let cause = mismatch(&Vec::from_iter(a), &Vec::from_iter(b));
        return Err(format!("cannot compare A and B, because {cause}. {SIDE_BY_SIDE}"));
    }
    Ok(found)
}

/// Why no point of A can be compared with one of B. A parameter that only one side varies is no obstacle by itself.
pub fn mismatch(a: &[&Point], b: &[&Point]) -> String {
    let names = |side: &[&Point]| BTreeSet::from_iter(side.iter().flat_map(|p| p.varied.keys().cloned()));
    let (in_a, in_b) = (names(a), names(b));
    let only_a = in_a.difference(&in_b).map(|name| format!("{name} is swept in A only"));
    let only_b = in_b.difference(&in_a).map(|name| format!("{name} is swept in B only"));
    let one_sided = Vec::from_iter(only_a.chain(only_b)).join(", ");
    let all = a.iter().flat_map(|one| b.iter().map(move |other| (*one, *other)));
    let unlike = all
        .filter(|(one, other)| one.table == other.table && (one.is_part_of(other) || other.is_part_of(one)))
        .filter_map(|(one, other)| workload_difference(one, other))
        .min_by_key(String::len);
    let cause = unlike.map_or("they share no parameter combination".into(), |text| {
        format!("their workloads differ: {text}")
    });
    if one_sided.is_empty() { cause } else { format!("{cause} ({one_sided})") }
}

/// Whether both are measurements of one point, where one may lack a parameter that the other has.
pub fn points_match(one: &Point, other: &Point) -> bool {
    one.name() == other.name()
        || one.table == other.table
            && (one.is_part_of(other) || other.is_part_of(one))
            && check_workload(one, other).is_ok()
}

fn check_workload(a: &Point, b: &Point) -> Result<(), String> {
    let refusal =
        |unlike| Err(format!("cannot compare different workloads: {unlike} ({}). {SIDE_BY_SIDE}", a.name()));
    workload_difference(a, b).map_or(Ok(()), refusal)
}

/// How the workloads of A and B differ, if they do.
pub fn workload_difference(a: &Point, b: &Point) -> Option<String> {
    // With `--search-max`, the rate is a result and not part of the workload.
    let searched = !a.searches.is_empty() && !b.searches.is_empty();
    let asked = WORKLOAD.iter().filter(|key| !(searched && **key == "rate"));
    // A field that an older result lacks causes only a warning.
    let differs = asked.filter(|key| is_recorded_by_both(a, b, key) && a.config[**key] != b.config[**key]);
    let mut unlike: Vec<String> = differs.map(|key| contrast(a, b, key)).collect();
    if a.config["share_max_records"] != b.config["share_max_records"] {
        let consumers = |point: &Point| match point.config["share_max_records"].as_i64() {
            Some(records) => format!("a share group with {records} records per fetch"),
            None => "no share group".to_string(),
        };
        unlike.push(format!("A has {} and B has {}", consumers(a), consumers(b)));
    }
    let used =
        |point: &Point, key: &str| Some(point.config[key].clone()).filter(|v| !v.is_null() && *v != false);
    for key in OPTIONAL_WORKLOAD.into_iter().filter(|key| used(a, key) != used(b, key)) {
        unlike.push(contrast(a, b, key));
    }
    let groups = [a, b].map(|point| stored::groups(&point.config));
    if groups[0] != groups[1] {
        unlike.push(format!("groups is {} in A and {} in B", groups[0], groups[1]));
    }
    if catch_up(a) != catch_up(b) {
        unlike.push(format!("A has {} and B has {}", catch_up(a), catch_up(b)));
    }
    let differs = |key: &&str| a.searches[0][*key] != b.searches[0][*key];
    if searched && ["p99_us_max", "end_to_end_p99_us_max"].iter().any(differs) {
        let [one, other] = [a, b].map(|point| search::limits_text(&point.searches[0]));
        unlike
            .push(format!("the latency limits differ: A searched for a rate{one}, and B for a rate{other}"));
    }
    (!unlike.is_empty()).then(|| unlike.join(", "))
}

/// Says what a field of the configuration is on each side.
fn contrast(a: &Point, b: &Point, key: &str) -> String {
    let [a, b] = [a, b].map(|point| match &point.config[key] {
        _ if key == "rate" => point
            .offered_rate()
            .map_or("unlimited".into(), |rate| format!("{} records/s", (rate * 100.0).round() / 100.0)),
        Value::Null => "not set".into(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    });
    format!("{key} is {a} in A and {b} in B")
}

/// Describes the point's lag. A result without a lag field was measured without lag.
fn catch_up(point: &Point) -> String {
    let read = if point.config["reread"] == true { "a repeated read" } else { "a first read" };
    let lag = point.config["lag_bytes"].as_u64();
    lag.map_or("no lag".to_string(), |bytes| format!("{read} with a lag of {bytes} bytes"))
}

/// Older results have a replication factor of 0 if they used the cluster's default.
fn is_recorded(point: &Point, key: &str) -> bool {
    !(point.config[key].is_null()
        || key == "replication_factor" && point.config[key].as_i64().is_some_and(|n| n <= 0))
}

fn is_recorded_by_both(a: &Point, b: &Point, key: &str) -> bool {
    is_recorded(a, key) && is_recorded(b, key)
}

/// The metrics that both points have.
fn metrics(a: &Point, b: &Point, figures: &[Figure]) -> Result<Vec<Metric>, String> {
    for point in [a, b] {
        // A damaged histogram is an error, and not a metric that the point lacks.
        ["latency", "end_to_end"].into_iter().try_for_each(|kind| point.histogram(kind).map(drop))?;
    }
    let metric = |figure: &Figure| {
        Some(Metric {
            name: figure.name().into(),
            a: figure.of(a)?,
            b: figure.of(b)?,
            resolution: figure.resolution(),
        })
    };
    Ok(figures.iter().filter_map(metric).collect())
}

fn warnings(a: &[Point], b: &[Point], pairs: &[(&Point, &Point)]) -> Vec<String> {
    let mut out = settings::warnings(pairs);
    let mut say = |text: String| {
        if !out.contains(&text) {
            out.push(text);
        }
    };
    for (one, other) in pairs {
        for key in ["name", "cpu", "cores", "kernel", "memory_bytes"] {
            if one.host[key] != other.host[key] {
                say(format!(
                    "the hosts differ: {key} is {} in A and {} in B",
                    one.host[key], other.host[key]
                ));
            }
        }
        if one.commit != other.commit {
            say(format!("the load generators differ: commit {} in A, {} in B", one.commit, other.commit));
        }
        let drivers = (one.io_driver(), other.io_driver());
        if drivers.0 != drivers.1 {
            say(format!("the load generator's I/O driver is {} in A and {} in B", drivers.0, drivers.1));
        }
        for key in WORKLOAD.into_iter().filter(|key| !is_recorded_by_both(one, other, key)) {
            if one.config[key] != other.config[key] {
                let silent = if is_recorded(one, key) { "B" } else { "A" };
                say(format!("{silent} does not record its {key}"));
            }
        }
        for key in ["warmup_seconds", "duration_seconds"] {
            if one.config[key] != other.config[key] {
                say(contrast(one, other, key));
            }
        }
        for key in ["security_protocol", "sasl_mechanism", "brokers", "instances"]
            .into_iter()
            .filter(|key| is_recorded_by_both(one, other, key))
        {
            if one.config[key] != other.config[key] {
                say(contrast(one, other, key));
            }
        }
        if !is_recorded_by_both(one, other, "topic_settings")
            && one.config["topic_config"] != other.config["topic_config"]
        {
            let (a, b) = (&one.config["topic_config"], &other.config["topic_config"]);
            say(format!("topic configs differ: {a} in A, {b} in B"));
        }
    }
    if let Some(text) = sequential_warning(a, b) {
        say(text);
    }
    for (side, points) in [("A", a), ("B", b)] {
        let is_paired = |p: &&Point| pairs.iter().any(|(a, b)| std::ptr::eq(*a, *p) || std::ptr::eq(*b, *p));
        match points.len() - points.iter().filter(is_paired).count() {
            0 => {}
            1 => say(format!("1 point is in {side} only")),
            alone => say(format!("{alone} points are in {side} only")),
        }
        failed_points(points)
            .into_iter()
            .for_each(|(name, why)| say(format!("{side}: {name} failed: {why}")));
        let is_cold = |point: &Point| {
            point.is_of_jvm() && point.config["warmup_seconds"].as_f64().is_some_and(|s| s < JVM_WARMUP_S)
        };
        if points.iter().any(is_cold) {
            say(format!(
                "{side} seems to be Kafka, whose JVM is slower in its first minute of load: warm it up, or use --warmup 60s"
            ));
        }
        let mut folded = MergedWarnings::default();
        for point in points {
            let name = point.name();
            folded.add_point(&name);
            let changed = consistency::changed_settings(&[point]);
            load_failures(point).iter().chain(&changed).for_each(|text| folded.add(&name, text));
            point
                .warnings()
                .filter(|w| PASSED_ON.iter().any(|words| w.contains(words)))
                .for_each(|w| folded.add(&name, w));
        }
        folded.sentences().into_iter().for_each(|text| say(format!("{side}: {text}")));
    }
    out
}

/// The names of the points of a sweep that have a failed measurement, each with its reason.
fn failed_points(points: &[Point]) -> Vec<(String, String)> {
    let Some(first) = points.iter().find(|point| point.sweep_point.is_some()) else { return Vec::new() };
    let plan = Plan::read(&first.origin);
    plan.points.iter().filter_map(|point| Some((point.name(), plan.failed.get(&point.id)?.clone()))).collect()
}

/// Warns if one side was measured entirely after the other, because drift of the machine then looks like a difference.
fn sequential_warning(a: &[Point], b: &[Point]) -> Option<String> {
    let span = |points: &[Point]| {
        let spans = points.iter().map(|p| p.measured);
        spans.fold((f64::MAX, 0.0f64), |all, one| (all.0.min(one.0), all.1.max(one.1)))
    };
    let (a, b) = (span(a), span(b));
    let (first, second) = if a.1 <= b.0 { ("A", "B") } else { ("B", "A") };
    (a.1 <= b.0 || b.1 <= a.0).then(|| {
        format!(
            "{first} was measured before {second}, so changes in the machine's performance are attributed \
             to the broker: alternate the measurements"
        )
    })
}

/// Lists the failures that made a point's actual load differ from the requested one.
fn load_failures(point: &Point) -> Vec<String> {
    let sum = |key: &str| point.repeats.iter().filter_map(|r| r[key].as_u64()).sum::<u64>();
    let refused = |key: &str| {
        let counts = point.repeats.iter().filter_map(|r| r[key].as_object()).flatten();
        counts.filter_map(|(_, count)| count.as_u64()).sum::<u64>()
    };
    let counts = [
        ("records were rejected", refused("produce_errors")),
        ("fetches failed", refused("fetch_errors")),
        ("records were due and never sent", sum("unsent_records")),
        ("records had no response when the run ended", sum("censored_records")),
    ];
    let mut out: Vec<String> =
        counts.into_iter().filter(|(_, n)| *n > 0).map(|(what, n)| format!("{n} {what}")).collect();
    let conditions = [
        (point.failed_searches() > 0, "no rate was sustained; the figures are for the lowest rate tried"),
        (point.has_missed_rate(), "the rate was not held"),
        (point.has_warning("throttled"), "a quota throttled the load"),
        (point.has_warning("foreign_writes"), "other producers wrote to the topic"),
        (point.has_failures(), "a run failed"),
        (point.repeats.iter().any(|repeat| repeat["interrupted"] == true), "a run was interrupted"),
        (point.is_partial, "partial result: its run had not ended"),
    ];
    out.extend(conditions.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_string()));
    out
}

/// Formats a bound of a confidence interval, which can be extreme with two or three repeats.
fn bound(ratio: f64) -> String {
    match ratio {
        r if r > 99.0 => ">99".into(),
        r if r < 0.01 => "<0.01".into(),
        r => format!("{r:.2}"),
    }
}
