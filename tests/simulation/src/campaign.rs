//! Runs many seeds, each in its own process, so that a panic, a hang or a leak affects only one seed.

use std::ops::Range;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::canary::Canary;
use crate::plan::Selection;

/// A run of many seeds.
pub struct Campaign {
    pub seeds: Range<u64>,
    /// No seed is started after this time.
    pub time: Option<Duration>,
    pub jobs: usize,
    pub keeps_going: bool,
    pub canary: Option<Canary>,
    pub selection: Selection,
}

/// The seeds that ran, and those that failed with their messages.
struct Results {
    ran: Range<u64>,
    failures: Vec<(u64, String)>,
}

impl Campaign {
    fn run(&self) -> Results {
        let (started, next, has_failed) =
            (Instant::now(), AtomicU64::new(self.seeds.start), AtomicBool::new(false));
        let failures = Mutex::new(Vec::new());
        let work = || {
            while self.time.is_none_or(|time| started.elapsed() < time)
                && (self.keeps_going || !has_failed.load(Ordering::Relaxed))
            {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.seeds.end {
                    return;
                }
                if let Err(message) = run_child(seed, self.options(), self.canary) {
                    println!("FAIL seed {seed}: {message}\n  replay: {}", self.replay_command(seed));
                    has_failed.store(true, Ordering::Relaxed);
                    failures.lock().expect("no worker panics").push((seed, message));
                }
            }
        };
        std::thread::scope(|scope| (0..self.jobs).for_each(|_| drop(scope.spawn(work))));
        let ran = self.seeds.start..next.into_inner().min(self.seeds.end);
        Results { ran, failures: failures.into_inner().expect("no worker panics") }
    }

    fn options(&self) -> Vec<String> {
        let plane = self.selection.control_plane.map(|plane| format!("--control-plane={plane}"));
        plane.into_iter().chain(self.selection.is_always_tiered.then(|| "--tiered".to_owned())).collect()
    }

    fn replay_command(&self, seed: u64) -> String {
        let options =
            self.options().into_iter().chain(self.canary.map(|canary| format!("--canary={canary}")));
        let options: String = options.map(|option| format!(" {option}")).collect();
        format!("cargo run --profile checked -p thalweg-simulation -- --seed {seed}{options}")
    }

    /// Runs the seeds. The first seed of each kind of cluster runs twice, to check that it is deterministic.
    pub fn report(&self) -> ExitCode {
        for seed in self.selection.first_of_each_kind(self.seeds.clone()) {
            let run = || run_child(seed, self.options(), None);
            let runs = std::thread::scope(|scope| {
                [scope.spawn(run), scope.spawn(run)].map(|run| run.join().expect("no worker panics"))
            });
            if runs[0] != runs[1] {
                println!("FAIL seed {seed} does not replay: {runs:?}");
                return ExitCode::FAILURE;
            }
        }
        let Results { ran, failures } = self.run();
        let passed = ran.end - ran.start - failures.len() as u64;
        println!(
            "cluster simulation, seeds {} to {}: {passed} passed, {} failed",
            ran.start,
            ran.end - 1,
            failures.len()
        );
        if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// The seed's summary, or why it failed.
pub fn run_child(seed: u64, options: Vec<String>, canary: Option<Canary>) -> Result<String, String> {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.args(["--quiet", "--seed", &seed.to_string()]).env("RUST_BACKTRACE", "0");
    command.args(canary.map(|canary| format!("--canary={canary}")));
    command.args(options);
    let output = command.output().expect("this program can be started");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    let message = text(&output.stderr);
    Err(if message.is_empty() { output.status.to_string() } else { message })
}
