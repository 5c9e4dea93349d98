//! Benchmarks durable appends through `thalweg_engine::Engine`, beside TiKV's raft-engine and the floor.
//!
//! ```text
//! cargo bench -p thalweg-benches --bench embedded --features raft-engine
//! ```
//! All contenders get the same calls from the same number of threads. They alternate in the order floor, raft-engine, Thalweg,
//! raft-engine, floor, which cancels a steady drift of the disk's speed. Thalweg is open only during its own turn, because its
//! background work would otherwise be charged to the others.

#![allow(clippy::unwrap_used)]

mod floor;
mod load;
#[cfg(feature = "raft-engine")]
mod raft;
mod report;
mod thalweg;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use load::{Case, Sample};

const RECORD_BYTES: usize = 1 << 10;
/// The most records that are in flight.
const WINDOW: usize = 64;

/// A set of durable logs.
trait Logs: Sync {
    /// Appends a record for each number to the log `number % case.logs`, in one call that returns when all are durable.
    fn append(&self, numbers: Range<usize>);
}

type Open = fn(&Path, Case) -> Box<dyn Logs>;

const PEERS: &[(&str, Open)] = &[
    ("floor", floor::open),
    #[cfg(feature = "raft-engine")]
    ("raft-engine", raft::open),
];

/// The names are Criterion's, because `cargo bench` passes the same arguments to every benchmark.
#[derive(Parser)]
struct Arguments {
    /// Runs only what has this text in its name, such as `64_writers/thalweg/1024`. `|` separates alternatives.
    filter: Option<String>,
    /// The filter must match the whole name.
    #[arg(long)]
    exact: bool,
    /// The number of shards instead of the default.
    #[arg(long)]
    shards: Option<u16>,
    /// Prints the names.
    #[arg(long)]
    list: bool,
    /// Seconds in which Thalweg creates its journal files and fills its cache. The others get a tenth.
    #[arg(long, default_value_t = 4.0)]
    warm_up_time: f64,
    /// Seconds for each contender in each case.
    #[arg(long, default_value_t = 2.5)]
    measurement_time: f64,
    /// Where the data goes. It must not be in memory.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    dir: PathBuf,
    /// Thalweg uses epoll with threads, even if io_uring is available.
    #[arg(long)]
    epoll: bool,
    /// Thalweg's `Options::busy_poll`, instead of its default.
    #[arg(long)]
    busy_poll_us: Option<u64>,
    /// Measures. `cargo bench` passes it, and `cargo test` does not.
    #[arg(long)]
    bench: bool,
    /// Only checks that each case runs, even with `--bench`.
    #[arg(long)]
    test: bool,
    #[arg(long = "save-baseline", aliases = ["baseline", "sample-size", "profile-time", "color", "format"], hide = true)]
    criterion_options: Vec<String>,
    #[arg(long = "noplot", aliases = ["quick", "quiet", "verbose", "nocapture"], action = clap::ArgAction::Count, hide = true)]
    criterion_flags: u8,
}

impl Arguments {
    fn selects(&self, name: &str) -> bool {
        let matches = |text| if self.exact { name == text } else { name.contains(text) };
        self.filter.as_ref().is_none_or(|filter| filter.split('|').any(matches))
    }

    fn measures(&self) -> bool {
        self.bench && !self.test
    }

    fn duration(&self, seconds: f64) -> Duration {
        if self.measures() { Duration::from_secs_f64(seconds) } else { Duration::ZERO }
    }
}

fn main() {
    let arguments = Arguments::parse();
    if !arguments.criterion_options.is_empty() || arguments.criterion_flags > 0 {
        eprintln!(
            "Criterion's options for baselines, samples and output apply only to the other benchmarks."
        );
    }
    // The embedded engine leaves the limit on open files to its host.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();

    for case in Case::all() {
        if arguments.list {
            let names = PEERS.iter().map(|peer| peer.0).chain(["thalweg"]).map(|name| case.name_for(name));
            names.filter(|name| arguments.selects(name)).for_each(|name| println!("{name}: benchmark"));
            continue;
        }
        let samples = compare(case, &arguments);
        if arguments.measures() {
            report::print(case, &samples);
        }
    }
}

fn compare(case: Case, arguments: &Arguments) -> Vec<(&'static str, Sample)> {
    let dir = tempfile::tempdir_in(&arguments.dir).unwrap();
    let warm_up = arguments.duration(arguments.warm_up_time);
    let time = arguments.duration(arguments.measurement_time);
    let (mut peers, mut samples) = (Vec::new(), Vec::new());
    for &(name, open) in PEERS.iter().filter(|(name, _)| arguments.selects(&case.name_for(name))) {
        let logs = open(&dir.path().join(name), case);
        case.run(&*logs, warm_up / 10);
        peers.push((name, case.run(&*logs, time / 2), logs));
    }
    if arguments.selects(&case.name_for("thalweg")) {
        let logs = thalweg::open(&dir.path().join("thalweg"), case, arguments);
        case.run(&*logs, warm_up);
        samples.push(("thalweg", case.run(&*logs, time)));
    }
    for (name, first_half, logs) in peers.into_iter().rev() {
        samples.push((name, first_half.merge(case.run(&*logs, time / 2))));
    }
    samples
}
