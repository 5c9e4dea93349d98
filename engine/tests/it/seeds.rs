//! Runs one test body over many seeds on up to two threads, and prints how to replay a seed that fails.
//!
//! `THALWEG_SEED=x` runs only seed x, with the engine's log on stderr. `THALWEG_SEEDS=N` runs N seeds of each
//! test, and `THALWEG_SEEDS=20x` twenty times each test's default. `THALWEG_FIRST_SEED=N` starts at seed N
//! instead of 0; `scripts/check` passes a different N each time. With that variable, tests with enumerated
//! (not random) cases run a rotating third of them, except with a multiplier such as `20x`. `THALWEG_KEEP_GOING=1`
//! continues after a failure, and lists every seed that fails.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Runs `body` for `count` seeds unless the environment says otherwise.
///
/// # Panics
/// When a seed fails, naming the command that replays it.
pub fn run(test: &str, count: u64, body: impl Fn(u64) + Sync) {
    let count = std::env::var("THALWEG_SEEDS").map_or(count, |wanted| seeds_of(count, &wanted));
    let first = from_env("THALWEG_FIRST_SEED").unwrap_or(0);
    run_range(test, first..first + count, 1, body);
}

/// Like `run`, but for enumerated cases from 0 to `count` instead of random seeds.
pub fn run_numbered(test: &str, count: u64, body: impl Fn(u64) + Sync) {
    const TURNS: u64 = 3;
    let whole = std::env::var("THALWEG_SEEDS").is_ok_and(|wanted| wanted.ends_with('x'));
    match from_env("THALWEG_FIRST_SEED").filter(|_| !whole) {
        // Divide first, because the first seed that `scripts/check` passes is a round number.
        Some(first) => run_range(test, first / 100_000 % TURNS..count, TURNS, body),
        None => run_range(test, 0..count, 1, body),
    }
}

fn seeds_of(count: u64, wanted: &str) -> u64 {
    match wanted.strip_suffix('x') {
        Some(times) => count * times.parse::<u64>().unwrap(),
        None => wanted.parse().unwrap(),
    }
}

fn run_range(test: &str, seeds: Range<u64>, step: u64, body: impl Fn(u64) + Sync) {
    let Some(seed) = from_env("THALWEG_SEED") else { return spread(test, seeds, step, body) };
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(std::io::stderr)
        .try_init();
    drop(log);
    body(seed);
}

fn spread(test: &str, seeds: Range<u64>, step: u64, body: impl Fn(u64) + Sync) {
    let (next, failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let failures = Mutex::new(Vec::new());
    let keeps_going = std::env::var_os("THALWEG_KEEP_GOING").is_some();
    let worker = || {
        while keeps_going || !failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(step, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| body(seed))) {
                failed.store(true, Ordering::Relaxed);
                let message = message_of(&*panic);
                if keeps_going {
                    println!("seed {seed}: {message}");
                }
                failures.lock().unwrap().push((seed, message));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, |cores| cores.get().min(2)) {
            scope.spawn(worker);
        }
    });
    let failures = failures.into_inner().unwrap();
    if let Some((seed, message)) = failures.iter().min() {
        // The unit tests of `embedded` include this file too.
        let target = if env!("CARGO_CRATE_NAME") == "it" { "--test it" } else { "--lib" };
        panic!(
            "seed {seed}: {message}\nreplay: THALWEG_SEED={seed} cargo test -p thalweg-engine {target} {test} \
             -- --exact"
        );
    }
}

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

#[test]
fn the_environment_sets_or_multiplies_how_many_seeds_run() {
    assert_eq!([seeds_of(400, "50"), seeds_of(400, "20x")], [50, 8000]);
}

/// The message of a panic.
pub fn message_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string)).unwrap_or_default()
}
