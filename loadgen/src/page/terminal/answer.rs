//! Formats answers for a terminal of 100 columns. Their settings can be copied unchanged, because a properties file
//! may be indented.

use textwrap::{Options, WordSplitter};

use super::{BAR_WIDTH, bar};
use crate::answer::{Answer, Effect, Figure, Level};
use crate::page::data::Page;
use crate::page::opening::{Probe, Search};
use crate::screen::time;
use crate::units::figure;

const COLUMNS: usize = 100;
/// The width of a bar with its figure and its interval.
const CELL_WIDTH: usize = BAR_WIDTH + 20;
/// An interval up to this ratio is nearly symmetric, and is shown as a percentage.
const SYMMETRIC_RATIO_MAX: f64 = 1.3;

/// The sections of all answers. Each ends with a line break.
pub fn sections(page: &Page) -> Vec<String> {
    let mut sections = Vec::from_iter(page.comparisons.iter().map(|text| paragraph(text, "")));
    for answer in &page.answers {
        let broker = if page.brokers.len() > 1 { answer.broker.as_str() } else { "" };
        let place = Vec::from_iter([broker, &answer.table].into_iter().filter(|part| !part.is_empty()));
        sections.extend((!place.is_empty()).then(|| format!("== {} ==\n", place.join(": "))));
        sections.extend(answer.effects.iter().map(|one| effect(answer, one)));
        let chosen =
            page.points.iter().find(|p| p.broker == answer.broker && Some(&p.name) == answer.chosen.as_ref());
        sections.extend(chosen.and_then(|p| Some(probes(&p.name, p.search.as_ref()?, false))));
        sections.push(answer.doubts.iter().map(|doubt| paragraph(doubt, "")).collect());
        sections.extend(answer.baseline.iter().map(|text| paragraph(text, "")));
        let block = |title: &str, lines: &[String]| format!("{title}:\n  {}\n", lines.join("\n  "));
        sections.push(answer.blocks.iter().map(|one| block(&one.title, &one.lines)).collect());
        sections
            .push(paragraph(&format!("Workload: {}", answer.workload), "") + &paragraph(&answer.legend, ""));
    }
    sections
}

/// Breaks `text` into lines that begin with `indent`. A unit stays with its number.
pub fn paragraph(text: &str, indent: &str) -> String {
    let options = Options::new(COLUMNS - 3).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    let options = options.initial_indent(indent).subsequent_indent(indent);
    textwrap::fill(&text.replace(" %", "\u{a0}%"), options).replace("\u{a0}%", " %") + "\n"
}

/// The sentence, a row of bars for each value, and the remarks.
fn effect(answer: &Answer, effect: &Effect) -> String {
    let labels = answer.effects.iter().flat_map(|one| one.levels.iter().map(|level| &level.label));
    let width = labels.map(|label| label.chars().count()).max().unwrap_or(0);
    let row = |label: &str, cells: [&str; 2], mark: &str| {
        let line = format!("  {label:>width$}  {:CELL_WIDTH$}  {:CELL_WIDTH$} {mark}", cells[0], cells[1]);
        line.trim_end().to_string() + "\n"
    };
    let mut out = paragraph(&effect.sentence.to_string(), "");
    if !effect.levels.is_empty() {
        let has_p99 = effect.levels.iter().any(|level| level.p99_us.is_some());
        out += &row("", [answer.throughput_heading, if has_p99 { answer.p99_heading } else { "" }], "");
    }
    for level in &effect.levels {
        let throughput = cell(answer, level, |level| level.throughput, figure);
        let p99 = cell(answer, level, |level| level.p99_us, time);
        let mark = level.flaw.unwrap_or(if level.is_recommended { "<- use" } else { "" });
        out += &row(&level.label, [&throughput, &p99], mark);
    }
    out.extend(effect.remarks.iter().map(|remark| paragraph(remark, "  ")));
    out
}

/// All bars of an answer have the same scale, so that the parameters' effects can be compared.
fn cell(
    answer: &Answer,
    level: &Level,
    read: fn(&Level) -> Option<Figure>,
    format: fn(f64) -> String,
) -> String {
    let Some(Figure { value, interval }) = read(level) else { return String::new() };
    let all = answer.effects.iter().flat_map(|effect| &effect.levels).filter_map(read);
    let longest = all.map(|one| one.value).fold(value, f64::max);
    let margin = match interval.map(|(_, high)| high / value) {
        None => String::new(),
        Some(ratio) if ratio <= SYMMETRIC_RATIO_MAX => format!("±{:.0} %", (100.0 * (ratio - 1.0)).max(1.0)),
        Some(ratio) if ratio < 100.0 => format!("×/÷ {ratio:.1}"),
        Some(_) => "×/÷ >99".into(),
    };
    format!("{:BAR_WIDTH$} {:>9} {margin}", bar(value / longest), format(value))
}

/// A search's result, and latency against rate: a row for each probe of the first repeat, or of all repeats.
pub fn probes(name: &str, search: &Search, has_all_repeats: bool) -> String {
    let shown = Vec::from_iter(search.probes.iter().filter(|probe| has_all_repeats || probe.repeat == 1));
    let latencies = || shown.iter().filter_map(|probe| probe.p99_us);
    // The scale is logarithmic, because an overloaded broker's latency would flatten all others.
    let (low, high) = (latencies().fold(f64::MAX, f64::min) / 2.0, latencies().fold(0.0, f64::max));
    let has_end_to_end = shown.iter().any(|probe| probe.end_to_end_p99_us.is_some());
    let row = |[rate, bar, p99, end_to_end, outcome]: [&str; 5]| {
        let end_to_end = if has_end_to_end { format!("  {end_to_end:>14}") } else { String::new() };
        format!("  {rate:>9}  {bar:BAR_WIDTH$} {p99:>9}{end_to_end}  {outcome}").trim_end().to_string() + "\n"
    };
    let mut out = paragraph(&format!("{name} {}.", search.text), "");
    let scope = if shown.len() < search.probes.len() { "(first repeat)" } else { "" };
    out += &row(["records/s", "log scale", "p99", "end-to-end p99", scope]);
    for Probe { rate, is_sustained, p99_us, end_to_end_p99_us, limit, .. } in &shown {
        let outcome = match (is_sustained, limit) {
            (true, _) => "sustained".into(),
            (false, None) => "not sustained".into(),
            (false, Some(limit)) => format!("not sustained: {limit}"),
        };
        let length = p99_us.map_or(0.0, |us| (us / low).ln() / (high / low).ln());
        let [p99, end_to_end] = [p99_us, end_to_end_p99_us].map(|us| time(us.unwrap_or(0.0)));
        out += &row([&figure(*rate), &bar(length), &p99, &end_to_end, &outcome]);
    }
    out
}
