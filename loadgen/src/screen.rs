//! `--live`: a full-screen view of the running measurement. It uses the terminal's alternate screen, so that
//! only the summary remains afterwards. `q` or Ctrl-C ends the run early.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use crate::buckets::Counts;
use crate::cli::RunOptions;
use crate::over_time::Totals;
use crate::page::terminal::BARS;
use crate::plan::Plan;
use crate::progress::phase;
use crate::terminal::{Line, Style, Terminal};

const CONTROL_C: u8 = 3;
/// Points of the charts; one for each quarter of a second.
const HISTORY: usize = 240;
const SHOWN: [(&str, f64); 6] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("p99.99", 99.99), ("max", 100.0)];

/// The content of the screen, independent of the terminal.
#[derive(Debug, Default)]
struct Picture {
    title: String,
    has_producers: bool,
    phase: &'static str,
    /// The elapsed fraction of the current phase: warm-up, measurement or drain.
    done: f64,
    clock: String,
    last: Option<Totals>,
    /// The totals at the start of the measurement window, from which the right column counts.
    window_base: Option<Totals>,
    recent: VecDeque<Totals>,
    rates: VecDeque<u64>,
    tails_us: VecDeque<u64>,
}

pub struct Screen {
    terminal: Option<Terminal>,
    picture: Picture,
}

impl Screen {
    pub fn open(options: &RunOptions) -> io::Result<Self> {
        let title = format!(
            "{}: {} producers, {} consumers, {} records, {} B batches, rate {}",
            options.bootstrap_server,
            options.producers,
            options.consumers,
            options
                .payload_file
                .as_ref()
                .map_or(options.record_size.to_string(), |file| file.display().to_string()),
            options.batch_bytes,
            options.rate
        );
        let terminal = Some(Terminal::open()?);
        Ok(Self {
            terminal,
            picture: Picture { title, has_producers: options.producers > 0, ..Picture::default() },
        })
    }

    pub fn begin(&mut self) {
        let Picture { title, has_producers, .. } = std::mem::take(&mut self.picture);
        self.picture = Picture { title, has_producers, ..Picture::default() };
    }

    /// Waits up to `timeout` for a key; true if it was one that ends the run.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<bool> {
        let Some(terminal) = &self.terminal else { return Ok(false) };
        Ok(terminal.keys(timeout)?.iter().any(|key| matches!(*key, b'q' | CONTROL_C)))
    }

    pub fn draw(&mut self, plan: &Plan) -> io::Result<()> {
        self.picture.take(plan, Totals::read(plan, &[]));
        let Some(terminal) = &self.terminal else { return Ok(()) };
        terminal.draw(|columns, rows| self.picture.lines(columns, rows))
    }

    pub fn close(&mut self) {
        self.terminal = None;
    }
}

impl Picture {
    fn take(&mut self, plan: &Plan, now: Totals) {
        let Some(window) = plan.window.get() else { return };
        self.phase = phase(plan, now.at_ns);
        let (from, to) = match now.at_ns {
            t if t < window.start_ns => (window.traffic_start_ns, window.start_ns),
            t if t < window.end_ns() => (window.start_ns, window.end_ns()),
            t => (window.end_ns(), (window.end_ns() + plan.traffic.drain.as_nanos() as u64).max(t)),
        };
        let (spent, whole) = (now.at_ns.saturating_sub(from) as f64, to.saturating_sub(from).max(1) as f64);
        self.done = (spent / whole).clamp(0.0, 1.0);
        self.clock = format!("{:.0} of {:.0} s", spent / 1e9, whole / 1e9);
        self.add(now, window.start_ns);
    }

    fn add(&mut self, now: Totals, window_start_ns: u64) {
        if now.at_ns >= window_start_ns && self.window_base.is_none() {
            self.window_base = Some(now.clone());
        }
        if let Some(last) = &self.last {
            let seconds = (now.at_ns.saturating_sub(last.at_ns) as f64 / 1e9).max(1e-9);
            let records = self.records(&now).saturating_sub(self.records(last));
            push(&mut self.rates, (records as f64 / seconds) as u64, HISTORY);
            push(&mut self.tails_us, now.latency.since(&last.latency).percentile_us(99.0) as u64, HISTORY);
        }
        push(&mut self.recent, now.clone(), 5);
        self.last = Some(now);
    }

    /// The acknowledged records, or the consumed ones in a run without producers.
    fn records(&self, totals: &Totals) -> u64 {
        if self.has_producers { totals.acked_records } else { totals.consumed_records }
    }

    fn lines(&self, columns: usize, rows: usize) -> Vec<Line> {
        let mut lines = vec![
            Line::of(Style::Bold, "thalweg-loadgen  ").then(Style::Plain, &self.title),
            self.gauge(columns),
        ];
        lines.extend(self.numbers());
        lines.extend(self.percentiles());
        let height = (rows.saturating_sub(lines.len() + 1) / 2).max(2);
        let what = if self.has_producers { "produced" } else { "consumed" };
        let top = self.rates.iter().max().copied().unwrap_or(0);
        let title = format!("{what} records/s, up to {top}");
        lines.extend(chart(title, &self.rates, Style::Cyan, (columns, height)));
        let top = self.tails_us.iter().max().copied().unwrap_or(0);
        let title = format!("p99, up to {}", time(top as f64));
        lines.extend(chart(title, &self.tails_us, Style::Magenta, (columns, height)));
        lines.push(Line::of(Style::Dim, "q ends the run and prints the summary"));
        lines
    }

    /// A progress bar for the current phase, with the phase's name in the middle.
    fn gauge(&self, columns: usize) -> Line {
        let text = format!("{:^columns$}", format!("{} {}", self.phase.trim(), self.clock));
        let done =
            text.char_indices().nth((self.done * columns as f64) as usize).map_or(text.len(), |(at, _)| at);
        let (done, left) = text.split_at(done);
        let color = if self.phase == "measure" { Style::Green } else { Style::Yellow };
        Line::of(Style::Reversed, done).then(color, left)
    }

    /// Rates over the last second or so.
    fn numbers(&self) -> Vec<Line> {
        let (Some(first), Some(last)) = (self.recent.front(), self.recent.back()) else {
            return vec![Line::of(Style::Plain, "waiting for the first responses")];
        };
        let seconds = (last.at_ns.saturating_sub(first.at_ns) as f64 / 1e9).max(1e-9);
        let rate = |f: fn(&Totals) -> u64| f(last).saturating_sub(f(first)) as f64 / seconds;
        let flow = |name: &str, records: f64, bytes: f64| {
            let text = format!("{name}  {records:>12.0} records/s  {:>9.1} MB/s", bytes / 1e6);
            Line::of(Style::Plain, text)
        };
        vec![
            flow("produced", rate(|t| t.acked_records), rate(|t| t.acked_value_bytes)),
            flow("consumed", rate(|t| t.consumed_records), rate(|t| t.consumed_value_bytes)),
            Line::of(Style::Plain, format!("in flight {:>12} requests", last.in_flight)),
            Line::of(
                if last.errors > 0 { Style::Red } else { Style::Plain },
                format!("errors    {:>12}", last.errors),
            ),
        ]
    }

    fn percentiles(&self) -> Vec<Line> {
        let empty = Counts::default();
        let since = |base: Option<&Totals>, f: fn(&Totals) -> &Counts| {
            let now = self.last.as_ref().map_or(&empty, f);
            base.map_or_else(|| now.clone(), |b| now.since(f(b)))
        };
        let row = |style, name: &str, cells: Vec<String>| {
            let cells: String = cells.iter().map(|cell| format!("{cell:<10}")).collect();
            Line::of(style, format!("{name:<23}{cells}"))
        };
        let counts = |name: &str, counts: Counts| {
            row(Style::Plain, name, SHOWN.iter().map(|(_, p)| time(counts.percentile_us(*p))).collect())
        };
        let window = self.window_base.as_ref();
        vec![
            row(Style::Bold, "", SHOWN.iter().map(|(name, _)| (*name).to_owned()).collect()),
            counts("latency, last second", since(self.recent.front(), |t| &t.latency)),
            counts("latency, window", since(window, |t| &t.latency)),
            counts("end to end, window", since(window, |t| &t.end_to_end)),
        ]
    }
}

/// Draws the latest values of `data` as a bar chart below a title, in `columns` by `height` characters.
fn chart(title: String, data: &VecDeque<u64>, style: Style, (columns, height): (usize, usize)) -> Vec<Line> {
    let data: Vec<u64> = data.iter().copied().skip(data.len().saturating_sub(columns)).collect();
    let top = data.iter().max().copied().unwrap_or(0).max(1);
    let rows = height.saturating_sub(1);
    let eighths = |value: u64| (value as f64 / top as f64 * (rows * 8) as f64).round() as usize;
    let bars = (0..rows).rev().map(|row| {
        let bar = |value: &u64| match eighths(*value).saturating_sub(row * 8) {
            0 => ' ',
            height => BARS[height.min(BARS.len()) - 1],
        };
        Line::of(style, data.iter().map(bar).collect::<String>())
    });
    std::iter::once(Line::of(Style::Plain, title)).chain(bars).collect()
}

fn push<T>(into: &mut VecDeque<T>, value: T, max: usize) {
    into.push_back(value);
    while into.len() > max {
        into.pop_front();
    }
}

/// Formats a duration for display.
pub fn time(us: f64) -> String {
    match us {
        u if u <= 0.0 => "-".to_string(),
        u if u < 1e3 => format!("{u:.0} us"),
        u if u < 1e6 => format!("{:.2} ms", u / 1e3),
        u => format!("{:.2} s", u / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buckets::LiveHistogram;

    #[test]
    fn the_screen_shows_rates_percentiles_requests_in_flight_and_errors() {
        let live = LiveHistogram::default();
        let mut picture = Picture {
            title: "host:9092".into(),
            has_producers: true,
            phase: "measure",
            ..Picture::default()
        };
        for second in 0..4u64 {
            let totals = Totals {
                at_ns: second * 1_000_000_000,
                acked_records: second * 5000,
                consumed_records: second * 4000,
                acked_value_bytes: second * 5_000_000,
                errors: second,
                in_flight: 7,
                latency: Counts::sum([&live].into_iter()),
                ..Totals::default()
            };
            picture.add(totals, 0);
            live.add(2_000_000, 1000);
        }
        let lines = picture.lines(100, 30);
        assert!((29..=30).contains(&lines.len()), "{}", lines.len());
        let text: String = lines.iter().map(|line| line.text() + "\n").collect();
        for expected in [
            "5000 records/s",
            "produced records/s, up to 5000",
            "5.0 MB/s",
            "7 requests",
            "errors               3",
            "p99.99",
            "2.02 ms",
            "q ends",
            "\n███\n",
        ] {
            assert!(text.contains(expected), "{expected} is missing in\n{text}");
        }
    }
}
