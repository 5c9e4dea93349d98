//! The progress line: redrawn in place on a terminal, one line a second in a pipe. On stderr, so that
//! stdout holds the result alone.

use std::sync::atomic::Ordering;

use indicatif::{ProgressBar, ProgressStyle};

use crate::over_time::Totals;
use crate::plan::{Goal, Plan};

#[derive(Debug)]
pub struct ProgressLine {
    line: ProgressBar,
    last: Totals,
}

impl ProgressLine {
    pub fn new() -> Self {
        let style = ProgressStyle::with_template("{wide_msg}").expect("a valid template");
        Self { line: ProgressBar::no_length().with_style(style), last: Totals::default() }
    }

    /// Resets the counters for a new repeat.
    pub fn begin(&mut self) {
        self.last = Totals::default();
    }

    /// Draws the rates since the last call.
    pub fn draw(&mut self, plan: &Plan) {
        let now = Totals::read(plan, &[]);
        let seconds = now.at_ns.saturating_sub(self.last.at_ns) as f64 / 1e9;
        let rate = |new: u64, old: u64| new.saturating_sub(old) as f64 / seconds.max(1e-9);
        let worst =
            plan.progress.iter().map(|p| p.latency_ns_max.swap(0, Ordering::Relaxed)).max().unwrap_or(0);
        let mut text = format!("{:>5.1}s {}", now.at_ns as f64 / 1e9, phase(plan, now.at_ns));
        if plan.traffic.producers > 0 {
            text += &format!(
                "  acked {:>9.0} rec/s {:>7.1} MB/s  max {:>8.1} ms",
                rate(now.acked_records, self.last.acked_records),
                rate(now.acked_value_bytes, self.last.acked_value_bytes) / 1e6,
                worst as f64 / 1e6
            );
        }
        if plan.traffic.consumers > 0 {
            text += &format!(
                "  read {:>9.0} rec/s {:>7.1} MB/s",
                rate(now.consumed_records, self.last.consumed_records),
                rate(now.consumed_value_bytes, self.last.consumed_value_bytes) / 1e6
            );
        }
        if now.errors > 0 {
            text += &format!("  refused {}", now.errors);
        }
        self.last = now;
        match self.line.is_hidden() {
            true => try_eprintln!("{text}"),
            false => self.line.set_message(text),
        }
    }

    pub fn finish(&self) {
        self.line.finish_and_clear();
    }
}

impl Default for ProgressLine {
    fn default() -> Self {
        Self::new()
    }
}

pub fn phase(plan: &Plan, now: u64) -> &'static str {
    match plan.window.get() {
        Some(_) if matches!(plan.traffic.goal, Goal::Backlog { .. }) => "backlog",
        Some(w) if now < w.traffic_start_ns => "waiting",
        Some(w) if now < w.start_ns => "warm-up",
        Some(w) if now < w.end_ns() => "measure",
        Some(_) => "drain  ",
        None => "connect",
    }
}
