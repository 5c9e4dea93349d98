//! The report for a terminal. A sweep's [`summary`] is its answer, and its [`details`] add the table of all points:
//! a line of figures for each, with a bar for its throughput and a sparkline of its p99 over time.

mod answer;

pub(crate) use answer::paragraph;

use super::data::{Page, PointData};
use crate::screen::time;
use crate::stats::range;
use crate::units::figure;

/// Block characters, from one eighth of the height to the full height.
pub const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const BAR_WIDTH: usize = 16;
const SPARK_WIDTH: usize = 24;
/// The most warnings that a summary shows.
const WARNINGS_MAX: usize = 6;

/// The answers, the figures of the points that have none, and the warnings.
pub fn summary(page: &Page) -> String {
    let runs = Vec::from_iter(page.runs.iter().map(|run| &page.points[run.point]));
    let (shown, more) = page.warnings.split_at(page.warnings.len().min(WARNINGS_MAX));
    let mut warnings = warning_lines(shown);
    if !more.is_empty() {
        warnings +=
            &format!("and {} more warnings, which `thalweg-loadgen report --details` prints\n", more.len());
    }
    let probes = runs.iter().filter_map(|p| Some(answer::probes(&label(page, p), p.search.as_ref()?, false)));
    let sections = answer::sections(page).into_iter().chain(probes).chain([table(page, &runs)]);
    let fits = page
        .runs
        .iter()
        .filter_map(|run| Some(answer::paragraph(&format!("{}: {}", run.headline, run.fit.as_ref()?), "")));
    joined(sections.chain(fits).chain([workloads(page), warnings]))
}

/// The answers, and everything about every point.
pub fn details(page: &Page) -> String {
    let points = Vec::from_iter(&page.points);
    let probes =
        points.iter().filter_map(|p| Some(answer::probes(&label(page, p), p.search.as_ref()?, true)));
    let sections = answer::sections(page).into_iter().chain([table(page, &points)]).chain(probes);
    joined(sections.chain([workloads(page), warning_lines(&page.warnings)]))
}

/// Separates sections by empty lines.
fn joined(sections: impl Iterator<Item = String>) -> String {
    Vec::from_iter(sections.filter(|section| !section.is_empty())).join("\n")
}

fn warning_lines(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("warning: {warning}\n")).collect()
}

/// The workloads of the points that have no answer.
fn workloads(page: &Page) -> String {
    match &page.runs[..] {
        [first, others @ ..]
            if page.answers.is_empty() && others.iter().all(|run| run.workload == first.workload) =>
        {
            answer::paragraph(&format!("Workload: {}", first.workload), "")
        }
        runs => {
            let names = runs.iter().map(|run| (label(page, &page.points[run.point]), &run.workload));
            names.map(|(name, text)| answer::paragraph(&format!("Workload of {name}: {text}"), "")).collect()
        }
    }
}

fn table(page: &Page, points: &[&PointData]) -> String {
    let Some(width) = points.iter().map(|p| label(page, p).chars().count().max(5)).max() else {
        return String::new();
    };
    let mut out = format!(
        "{:width$}  {:>10} {:>6}  {:>8}  {:<BAR_WIDTH$}  {:>9} {:>10} {:>9}  {:>8}  p99 over time\n",
        "point", "records/s", "spread", "MB/s", "", "p50", "p99 ", "p99.9", "CPU s/GB"
    );
    let best = points.iter().map(|p| p.records_per_second).fold(1e-9, f64::max);
    let is_marked = |p: &PointData| !p.is_open_loop && p.latencies.contains_key("latency");
    for p in points {
        let latency = p.latencies.get("latency").or(p.latencies.get("end_to_end"));
        let us = |name: &str| latency.map_or("-".into(), |l| time(l.percentiles[name] as f64));
        out += &format!(
            "{:width$}  {:>10} {:>6}  {:>8}  {:<BAR_WIDTH$}  {:>9} {:>9}{} {:>9}  {:>8}  {}\n",
            label(page, p),
            figure(p.records_per_second),
            spread(p),
            figure(p.bytes_per_second / 1e6),
            bar(p.records_per_second / best),
            us("p50"),
            us("p99"),
            if is_marked(p) { '*' } else { ' ' },
            us("p99_9"),
            p.figures.get("server_cpu_seconds_per_gb").map_or("-".into(), |cpu| figure(*cpu)),
            sparkline(&p.over_time.p99_us)
        );
    }
    if points.iter().any(|p| is_marked(p)) {
        out += "* closed loop: latency under full load, from the actual send. Use --rate to measure it at your load.\n";
    }
    out.extend(points.iter().filter_map(|p| {
        let (bytes, batches) = (p.figures.get("bytes_per_batch")?, p.figures.get("batches_per_request")?);
        Some(format!("{}: batches of {bytes:.0} bytes, {batches:.1} per request\n", label(page, p)))
    }));
    out
}

/// The range from the lowest to the highest repeat, relative to the point's throughput.
fn spread(p: &PointData) -> String {
    let name = if p.is_read_only { "consumed_records_per_second" } else { "records_per_second" };
    let range = p.metrics.get(name).filter(|rates| rates.len() > 1).and_then(|rates| range(rates));
    range.map_or("-".into(), |(low, high)| format!("{:.0} %", 100.0 * (high - low) / p.records_per_second))
}

fn label(page: &Page, p: &PointData) -> String {
    match (p.name.as_str(), page.brokers.len()) {
        ("run", _) => p.broker.clone(),
        (_, 0 | 1) => p.name.clone(),
        _ => format!("{}: {}", p.broker, p.name),
    }
}

fn bar(share: f64) -> String {
    let eighths = (share.clamp(0.0, 1.0) * BAR_WIDTH as f64 * 8.0).round() as usize;
    let part = ['▏', '▎', '▍', '▌', '▋', '▊', '▉'];
    let mut out = "█".repeat(eighths / 8);
    if !eighths.is_multiple_of(8) {
        out.push(part[eighths % 8 - 1]);
    }
    out
}

/// Each character shows the maximum of its values, so that spikes stay visible. Heights are logarithmic,
/// which suits latencies.
fn sparkline(values: &[f64]) -> String {
    let step = values.len().div_ceil(SPARK_WIDTH).max(1);
    let worst: Vec<f64> = values.chunks(step).map(|c| c.iter().copied().fold(0.0, f64::max)).collect();
    let logs = worst.iter().filter(|v| **v > 0.0).map(|v| v.ln());
    let (low, high) = logs.fold((f64::MAX, f64::MIN), |(l, h), v| (l.min(v), h.max(v)));
    let height = |v: f64| ((v.ln() - low) / (high - low).max(0.7) * 7.0).round().clamp(0.0, 7.0) as usize;
    worst.iter().map(|v| if *v > 0.0 { BARS[height(*v)] } else { ' ' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_charts_keep_spikes_and_gaps() {
        let mut values = vec![100.0; 48];
        values[20] = 100_000.0;
        values[40] = 0.0;
        values[41] = 0.0;
        let line = sparkline(&values);
        assert_eq!(line.chars().count(), 24);
        assert_eq!(line.chars().nth(10), Some('█'));
        assert_eq!(line.chars().nth(20), Some(' '));
        assert_eq!(bar(1.0).chars().count(), BAR_WIDTH);
        assert_eq!(bar(0.0), "");
    }
}
