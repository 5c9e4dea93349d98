//! Benchmarks durable appends through `thalweg_engine::Engine`, beside TiKV's raft-engine and the floor.
//!
//! ```text
//! cargo bench -p thalweg-benches --bench embedded --features raft-engine
//! ```
//! An iteration appends `WINDOW` records, round-robin over the logs, and ends when all are on stable storage. The data goes
//! to a directory below `target`, which must not be in memory.

#![allow(clippy::unwrap_used)]

mod floor;
#[cfg(feature = "raft-engine")]
mod raft;
mod thalweg;

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use criterion::measurement::WallTime;
use criterion::{
    BenchmarkGroup, BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

const LOG_COUNTS: [usize; 3] = [1, 64, 1024];
const RECORD_BYTES: usize = 1 << 10;
/// The records that are in flight.
const WINDOW: usize = 64;

/// A set of durable logs.
trait Logs: Sync {
    fn open(dir: &Path, count: usize) -> Self;

    /// Appends a record for each number to the log `number % count`, and waits until all are durable.
    fn append(&self, numbers: Range<usize>);
}

/// How a program keeps `WINDOW` records in flight.
#[derive(Clone, Copy)]
enum Writers {
    /// One thread submits them together.
    One,
    /// Each has a thread, which waits for it.
    Threads,
}

impl Writers {
    fn run(self, logs: &impl Logs, iterations: Range<usize>) {
        let firsts = iterations.map(|iteration| iteration * WINDOW);
        match self {
            Writers::One => firsts.for_each(|first| logs.append(first..first + WINDOW)),
            Writers::Threads => std::thread::scope(|scope| {
                for writer in 0..WINDOW {
                    let numbers = firsts.clone().map(move |first| first + writer);
                    scope.spawn(|| numbers.for_each(|number| logs.append(number..number + 1)));
                }
            }),
        }
    }
}

fn measure<L: Logs>(group: &mut BenchmarkGroup<'_, WallTime>, name: &str, count: usize, writers: Writers) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    // Opened on first use, so that a filtered run skips it.
    let mut logs = None;
    let mut done = 0;
    group.bench_function(BenchmarkId::new(name, count), |bench| {
        let logs = logs.get_or_insert_with(|| L::open(dir.path(), count));
        bench.iter_custom(|iterations| {
            let iterations = done..done + iterations as usize;
            done = iterations.end;
            let start = Instant::now();
            writers.run(logs, iterations);
            start.elapsed()
        });
    });
}

fn durable_appends(criterion: &mut Criterion) {
    // The embedded engine leaves the limit on open files to its host.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();

    for (name, writers) in [("one_writer", Writers::One), ("64_writers", Writers::Threads)] {
        let mut group = criterion.benchmark_group(name);
        group.sampling_mode(SamplingMode::Flat).sample_size(10);
        // In its first seconds, a new engine still creates its journal files and fills its cache.
        group.warm_up_time(Duration::from_secs(5)).measurement_time(Duration::from_secs(3));
        group.throughput(Throughput::Elements(WINDOW as u64));
        // The floor does not depend on the number of logs or of writers.
        measure::<floor::Floor>(&mut group, "floor", 1, Writers::One);
        for count in LOG_COUNTS {
            measure::<thalweg::Thalweg>(&mut group, "thalweg", count, writers);
            #[cfg(feature = "raft-engine")]
            measure::<raft::RaftEngine>(&mut group, "raft-engine", count, writers);
        }
        group.finish();
    }
}

criterion_group!(benches, durable_appends);
criterion_main!(benches);
