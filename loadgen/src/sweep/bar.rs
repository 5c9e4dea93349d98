//! The progress bar of a sweep, on stderr.

use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const TEMPLATE: &str = "{bar:30} {percent:>3} %  {wide_msg}";
const REDRAWS_PER_SECOND: u8 = 10;

/// Shows the progress through the estimated time, and the current point. Without a terminal, it prints one
/// line per point.
pub struct Bar {
    line: ProgressBar,
    total_s: f64,
    /// The ratio of the time taken so far to its estimate.
    pace: f64,
    total: usize,
    begun: Instant,
    current: Current,
}

/// The measurement in progress.
struct Current {
    number: usize,
    what: String,
    since: Instant,
    /// The sweep's estimated remaining seconds at the start and at the end of this measurement.
    left_s: [f64; 2],
}

impl Current {
    fn left_s(&self) -> f64 {
        (self.left_s[0] - self.since.elapsed().as_secs_f64()).max(self.left_s[1])
    }
}

impl Bar {
    pub fn new(seconds: f64, total: usize) -> Self {
        let begun = Instant::now();
        let current = Current { number: 0, what: String::new(), since: begun, left_s: [seconds; 2] };
        let target = ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
        let style = ProgressStyle::with_template(TEMPLATE).expect("a valid template");
        let line = ProgressBar::with_draw_target(Some(100), target).with_style(style);
        Self { line, total_s: seconds, pace: 1.0, total, begun, current }
    }

    /// Starts the measurement `what`. `left_s` holds the sweep's estimated remaining seconds before and after it.
    pub fn begin(&mut self, done: usize, left_s: [f64; 2], what: &str) {
        // The measurements so far show how far off the estimate is on this machine. The first one is not typical.
        let estimated_s = self.total_s - left_s[0];
        self.pace = if done >= 2 { self.begun.elapsed().as_secs_f64() / estimated_s } else { 1.0 };
        let left_s = left_s.map(|seconds| seconds * self.pace);
        self.current = Current { number: done + 1, what: what.to_string(), since: Instant::now(), left_s };
        if self.line.is_hidden() {
            try_eprintln!("{:>5.0} s  {}", self.begun.elapsed().as_secs_f64(), self.text());
        }
        self.tick();
    }

    fn text(&self) -> String {
        let Current { number, what, .. } = &self.current;
        format!("{number} of {}, about {} left: {what}", self.total, minutes(self.current.left_s()))
    }

    /// Updates the bar while a point is being measured.
    pub fn tick(&self) {
        let done = 1.0 - self.current.left_s() / (self.total_s * self.pace).max(1.0);
        self.line.set_message(self.text());
        self.line.set_position((done * 100.0).round() as u64);
    }

    pub fn say(&self, text: &str) {
        self.line.suspend(|| try_eprintln!("{text}"));
    }

    pub fn finish(&self) {
        self.line.finish_and_clear();
    }
}

/// Formats an estimated duration for display.
pub fn minutes(seconds: f64) -> String {
    match seconds {
        s if s < 90.0 => format!("{s:.0} s"),
        s if s < 5400.0 => format!("{:.0} min", s / 60.0),
        s => format!("{:.1} h", s / 3600.0),
    }
}
