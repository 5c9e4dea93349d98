//! The progress bar of a sweep, on stderr.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::status_line::StatusLine;

/// The width of the bar in characters.
const WIDTH: usize = 30;
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Shows the progress through the estimated time, and the current point. Without a terminal, it prints one
/// line per point.
pub struct Bar {
    line: Option<StatusLine>,
    total_s: f64,
    /// The ratio of the time taken so far to its estimate.
    pace: f64,
    total: usize,
    begun: Instant,
    drawn: Cell<Instant>,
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
        Self {
            line: StatusLine::open(),
            total_s: seconds,
            pace: 1.0,
            total,
            begun,
            drawn: Cell::new(begun),
            current,
        }
    }

    /// Starts the measurement `what`. `left_s` holds the sweep's estimated remaining seconds before and after it.
    pub fn begin(&mut self, done: usize, left_s: [f64; 2], what: &str) {
        // The measurements so far show how far off the estimate is on this machine. The first one is not typical.
        let estimated_s = self.total_s - left_s[0];
        self.pace = if done >= 2 { self.begun.elapsed().as_secs_f64() / estimated_s } else { 1.0 };
        let left_s = left_s.map(|seconds| seconds * self.pace);
        self.current = Current { number: done + 1, what: what.to_string(), since: Instant::now(), left_s };
        if self.line.is_none() {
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
        if let Some(line) = self.line.as_ref().filter(|_| self.drawn.get().elapsed() >= REDRAW_INTERVAL) {
            self.drawn.set(Instant::now());
            let done = (1.0 - self.current.left_s() / (self.total_s * self.pace).max(1.0)).clamp(0.0, 1.0);
            let full = "█".repeat((done * WIDTH as f64) as usize);
            line.show(&format!("{full:░<WIDTH$} {:>3.0} %  {}", done * 100.0, self.text()));
        }
    }

    pub fn say(&self, text: &str) {
        match &self.line {
            Some(line) => line.say(text),
            None => try_eprintln!("{text}"),
        }
    }

    pub fn finish(&self) {
        if let Some(line) = &self.line {
            line.clear();
        }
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
