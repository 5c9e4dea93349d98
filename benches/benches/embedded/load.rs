//! The cases, and the threads that make their calls. Each thread makes its next call when the last one has returned.

use std::time::{Duration, Instant};

use nix::time::ClockId;

use crate::{Logs, WINDOW};

#[derive(Clone, Copy)]
pub struct Case {
    group: &'static str,
    pub writers: usize,
    pub records_per_call: usize,
    pub logs: usize,
}

pub struct Sample {
    pub elapsed: Duration,
    /// The CPU time of the whole process, which excludes kernel threads.
    pub cpu: Duration,
    /// The duration of each call.
    pub latencies: Vec<Duration>,
}

impl Case {
    pub fn all() -> impl Iterator<Item = Case> {
        let loaded = [("one_writer", 1), ("64_writers", WINDOW)].into_iter().flat_map(|(group, writers)| {
            [1, 64, 1024].map(|logs| Case { group, writers, records_per_call: WINDOW / writers, logs })
        });
        loaded.chain([Case { group: "lone_append", writers: 1, records_per_call: 1, logs: 1 }])
    }

    pub fn name_for(self, contender: &str) -> String {
        format!("{}/{contender}/{}", self.group, self.logs)
    }

    /// Each writer makes at least one call.
    pub fn run(self, logs: &dyn Logs, time: Duration) -> Sample {
        let (start, cpu_before) = (Instant::now(), cpu_time());
        let latencies = std::thread::scope(|scope| {
            let spawn = |writer| scope.spawn(move || self.write(logs, writer, start + time));
            let writers: Vec<_> = (0..self.writers).map(spawn).collect();
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        Sample { elapsed: start.elapsed(), cpu: cpu_time() - cpu_before, latencies }
    }

    fn write(self, logs: &dyn Logs, writer: usize, deadline: Instant) -> Vec<Duration> {
        let (mut latencies, mut now) = (Vec::new(), Instant::now());
        while latencies.is_empty() || now < deadline {
            let first = (latencies.len() * self.writers + writer) * self.records_per_call;
            logs.append(first..first + self.records_per_call);
            let before = std::mem::replace(&mut now, Instant::now());
            latencies.push(now - before);
        }
        latencies
    }
}

impl Sample {
    pub fn merge(mut self, other: Sample) -> Sample {
        self.latencies.extend(other.latencies);
        Sample { elapsed: self.elapsed + other.elapsed, cpu: self.cpu + other.cpu, ..self }
    }

    pub fn calls_per_second(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64()
    }

    pub fn latency_us(&self, percentile: usize) -> f64 {
        let rank = self.latencies.len() * percentile / 100;
        self.latencies.clone().select_nth_unstable(rank).1.as_secs_f64() * 1e6
    }
}

fn cpu_time() -> Duration {
    ClockId::CLOCK_PROCESS_CPUTIME_ID.now().unwrap().into()
}
