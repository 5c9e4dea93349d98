//! Monitors a run from the main thread: signals, key presses, the progress line or live screen, the
//! Prometheus export and the time series. The workers do not depend on it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::cli::RunOptions;
use crate::interrupts::Interrupts;
use crate::over_time::{Interval, Sampler};
use crate::plan::{Goal, Plan, Window};
use crate::progress::ProgressLine;
use crate::prometheus::Exporter;
use crate::screen::Screen;

const STEP_NS_MAX: u64 = 100_000_000;
/// The polling interval if reaching a goal ends the measurement window. It is short, so that the final
/// readings are prompt.
const GOAL_STEP_NS_MAX: u64 = 5_000_000;

/// How progress is shown during the run.
enum Display {
    Line(ProgressLine),
    Screen(Box<Screen>),
}

pub struct Observer<'a> {
    interrupts: Option<&'a Interrupts>,
    display: Display,
    exporter: Option<Exporter>,
    servers: Vec<i32>,
    next_draw_ns: u64,
    sampler: Option<Sampler>,
}

impl<'a> Observer<'a> {
    pub fn new(options: &RunOptions, interrupts: Option<&'a Interrupts>) -> io::Result<Self> {
        let display = match options.live {
            true => Display::Screen(Box::new(Screen::open(options)?)),
            false => Display::Line(ProgressLine::new()),
        };
        let exporter = options.prometheus.map(|at| Exporter::start(at, options.server_pids())).transpose()?;
        Ok(Self {
            interrupts,
            display,
            exporter,
            servers: options.server_pids(),
            next_draw_ns: 0,
            sampler: None,
        })
    }

    /// A repeat begins: its clock and counters start at zero.
    pub fn begin(&mut self, plan: &Arc<Plan>) {
        self.next_draw_ns = 0;
        if let Some(exporter) = &self.exporter {
            exporter.watch(plan.clone());
        }
        match &mut self.display {
            Display::Line(line) => line.begin(),
            Display::Screen(screen) => screen.begin(),
        }
    }

    /// Starts sampling the time series, at the start of the measurement window.
    pub fn open_window(&mut self, plan: &Plan, window: &Window) {
        let mut sampler = Sampler::new(window.start_ns, &plan.traffic, self.servers.clone());
        sampler.tick(plan);
        self.sampler = Some(sampler);
    }

    /// The time series so far.
    pub fn intervals(&self) -> &[Interval] {
        self.sampler.as_ref().map_or(&[], Sampler::intervals)
    }

    /// Returns the time series of the window. Sampling goes on through the drain.
    pub fn close_window(&mut self, plan: &Plan) -> Vec<Interval> {
        self.sampler.as_mut().map_or(Vec::new(), |sampler| sampler.close_window(plan))
    }

    /// Returns the time series of the drain.
    pub fn close_drain(&mut self, plan: &Plan) -> Vec<Interval> {
        self.sampler.take().map_or(Vec::new(), |sampler| sampler.finish(plan))
    }

    /// Monitors the run until `time`. Returns true if the user interrupted it, which ends the measurement window.
    pub fn until(&mut self, plan: &Plan, window: &Window, time: impl Fn() -> u64) -> io::Result<bool> {
        let step_max = if plan.traffic.goal == Goal::None { STEP_NS_MAX } else { GOAL_STEP_NS_MAX };
        loop {
            let now = plan.clock.now();
            if now >= time() {
                return Ok(false);
            }
            let sample = self.sampler.as_ref().map_or(u64::MAX, Sampler::next_ns);
            let due = time().min(sample).min(self.next_draw_ns.max(now + 1));
            let step = due.saturating_sub(now).min(step_max);
            if self.wait(Duration::from_nanos(step))? {
                window.cut(plan.clock.now());
                return Ok(true);
            }
            // `poll` has millisecond resolution, so sleep for a shorter remainder.
            if step < 1_000_000 {
                std::thread::sleep(Duration::from_nanos(step));
            }
            self.look(plan);
        }
    }

    /// Takes a sample and redraws the display, if either is due.
    pub fn look(&mut self, plan: &Plan) {
        if let Some(sampler) = &mut self.sampler {
            sampler.tick(plan);
        }
        let now = plan.clock.now();
        if now < self.next_draw_ns {
            return;
        }
        let first = self.next_draw_ns == 0;
        match &mut self.display {
            Display::Line(line) => {
                self.next_draw_ns = now + 1_000_000_000;
                if !first {
                    line.draw(plan);
                }
            }
            Display::Screen(screen) => {
                self.next_draw_ns = now + 250_000_000;
                // A terminal that has gone must not end the measurement.
                let _undrawn = screen.draw(plan);
            }
        }
    }

    /// Waits up to `timeout`; true if the user asked to stop.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<bool> {
        let asked = match &mut self.display {
            Display::Screen(screen) => screen.wait(timeout).unwrap_or(true),
            Display::Line(_) => false,
        };
        let left = if matches!(self.display, Display::Screen(_)) { Duration::ZERO } else { timeout };
        match self.interrupts {
            Some(interrupts) => Ok(interrupts.wait(left)? || asked),
            None => {
                std::thread::sleep(left);
                Ok(asked)
            }
        }
    }

    pub fn finish(&mut self) {
        match &mut self.display {
            Display::Line(line) => line.finish(),
            Display::Screen(screen) => screen.close(),
        }
    }
}
