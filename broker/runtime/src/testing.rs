//! Test support: runs a simulation over many seeds, prints the range of seeds, and prints the command that
//! replays a failing one.
//!
//! The variables are those of the engine's simulations. `THALWEG_FIRST_SEED=N` begins at N instead of 0; `scripts/check` picks
//! another N each time. `THALWEG_SEEDS=N` runs N seeds, and `THALWEG_SEEDS=20x` twenty times the default. `THALWEG_SEED=N` runs
//! only that seed, and so does the simulation's own variable, such as `GROUP_SEED=N`.

use std::cell::Cell;
use std::io::Write;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

use crate::turns::EventLoop;

/// The minimum number of seeds for a meaningful mean.
const SAMPLE_MIN: usize = 50;

/// The seeds of one simulation.
pub struct Seeds {
    /// The package that holds the simulation: `env!("CARGO_PKG_NAME")`.
    pub package: &'static str,
    /// The filter that selects the simulation in `cargo test`.
    pub test: &'static str,
    /// The variable that replays one seed of this simulation alone.
    pub variable: &'static str,
    /// How many seeds run by default.
    pub count: u64,
}

impl Seeds {
    /// Runs `body` for each seed and returns its results.
    ///
    /// # Panics
    /// When a seed fails, with the command that replays it.
    pub fn run<T>(&self, body: impl Fn(u64) -> T) -> Vec<T> {
        let seeds = self.chosen(|name| std::env::var(name).ok());
        // The test harness hides what `eprintln!` prints in a test that passes.
        let line = format!("seeds of {}: {} to {}\n", self.test, seeds.start, seeds.end - 1);
        let _printed = std::io::stderr().write_all(line.as_bytes());
        seeds.map(|seed| self.run_one(seed, &body)).collect()
    }

    fn run_one<T>(&self, seed: u64, body: impl Fn(u64) -> T) -> T {
        catch_unwind(AssertUnwindSafe(|| body(seed))).unwrap_or_else(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let Some(message) = formatted.or(panic.downcast_ref::<&str>().copied()) else {
                resume_unwind(panic)
            };
            panic!(
                "seed {seed}: {message}\nreplay: {}={seed} cargo test -p {} {}",
                self.variable, self.package, self.test
            )
        })
    }

    fn chosen(&self, environment: impl Fn(&str) -> Option<String>) -> Range<u64> {
        let parse = |name: &str, text: &str| -> u64 {
            text.parse().unwrap_or_else(|_| panic!("{name} must be a number, but is {text:?}"))
        };
        let number = |name: &str| environment(name).map(|text| parse(name, &text));
        if let Some(seed) = number(self.variable).or_else(|| number("THALWEG_SEED")) {
            return seed..seed + 1;
        }
        let count = environment("THALWEG_SEEDS").map_or(self.count, |text| match text.strip_suffix('x') {
            Some(times) => self.count * parse("THALWEG_SEEDS", times),
            None => parse("THALWEG_SEEDS", &text),
        });
        assert!(count > 0, "THALWEG_SEEDS must be at least 1");
        let first = number("THALWEG_FIRST_SEED").unwrap_or(0);
        first..first + count
    }
}

/// Asserts that the seeds exercised `what` often enough. `counts` has one count per seed. A small sample,
/// such as a replayed seed, is not checked. Choose `mean_min` far below the usual mean, so that no range of
/// seeds misses it by chance.
pub fn assert_coverage(what: &str, mean_min: f64, counts: impl ExactSizeIterator<Item = usize>) {
    let seeds = counts.len();
    let mean = counts.sum::<usize>() as f64 / seeds as f64;
    println!("{what} per seed: {mean:.2}");
    assert!(
        seeds < SAMPLE_MIN || mean >= mean_min,
        "the simulation proves too little: {mean:.2} {what} per seed, expected at least {mean_min}"
    );
}

/// An event loop without other tasks. It counts its pauses, and the test sets its clock.
#[derive(Default)]
pub struct FakeLoop {
    pub elapsed: Cell<Duration>,
    pub pauses: Cell<usize>,
}

impl EventLoop for FakeLoop {
    fn now(&self) -> Monotonic {
        Monotonic(0).after(self.elapsed.get())
    }

    async fn pause(&self) {
        self.pauses.set(self.pauses.get() + 1);
    }
}

/// The output of a future that never waits, such as work on a [`FakeLoop`].
///
/// # Panics
/// If it waits.
pub fn at_once<T>(work: impl Future<Output = T>) -> T {
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the future waits"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: Seeds =
        Seeds { package: "thalweg-server", test: "some::simulation", variable: "SOME_SEED", count: 400 };

    fn chosen(variables: &[(&str, &str)]) -> Range<u64> {
        SEEDS.chosen(|name| variables.iter().find(|(key, _)| *key == name).map(|(_, text)| text.to_string()))
    }

    #[test]
    fn the_environment_chooses_the_seeds() {
        assert_eq!(chosen(&[]), 0..400);
        assert_eq!(chosen(&[("THALWEG_FIRST_SEED", "700"), ("THALWEG_SEEDS", "50")]), 700..750);
        assert_eq!(chosen(&[("THALWEG_SEEDS", "20x")]), 0..8000);
        assert_eq!(chosen(&[("THALWEG_FIRST_SEED", "700"), ("THALWEG_SEED", "3")]), 3..4);
        assert_eq!(chosen(&[("THALWEG_SEED", "3"), ("SOME_SEED", "9")]), 9..10);
    }

    #[test]
    #[should_panic(
        expected = "seed 7: broken\nreplay: SOME_SEED=7 cargo test -p thalweg-server some::simulation"
    )]
    fn a_failure_names_the_command_that_replays_it() {
        SEEDS.run_one(7, |seed| assert!(seed != 7, "broken"));
    }

    #[test]
    #[should_panic(expected = "proves too little")]
    fn the_coverage_check_fails_for_many_seeds_without_events() {
        assert_coverage("commits", 1.0, [0; SAMPLE_MIN].into_iter());
    }

    #[test]
    fn the_coverage_check_skips_a_small_sample() {
        assert_coverage("commits", 1.0, [0; SAMPLE_MIN - 1].into_iter());
    }
}
