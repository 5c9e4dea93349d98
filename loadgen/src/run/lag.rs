//! A repeat with `--lag`, which imitates an outage of consumers. Each phase is a run of its own, and only the last one
//! is reported: a warm-up at the end of the log, the backlog, a first read with `--reread`, and the catch-up.

use std::time::Duration;

use super::{Repeat, Results, RunError, offsets};
use crate::cli::RunOptions;
use crate::cluster::{Cluster, ClusterError, Placed};
use crate::measured::Measured;
use crate::observer::Observer;
use crate::plan::{From, Goal, Traffic};
use crate::units::Rate;

/// Even without a warm-up, the broker sees a fetch of each consumer before the backlog, as it would before an outage.
const FIRST_FETCH: Duration = Duration::from_millis(100);
/// The backlog ends with its last record, or when the broker stops responding.
const BACKLOG_DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

pub(super) struct Phases<'a, 'c, 'o> {
    pub options: &'a RunOptions,
    pub traffic: &'a Traffic,
    pub topics: &'a [String],
    pub placed: &'a mut [Placed],
    pub cluster: &'a mut Cluster<'c>,
    pub observer: &'a mut Observer<'o>,
    pub results: &'a Results<'a>,
}

impl Phases<'_, '_, '_> {
    pub fn measure(mut self, lag_bytes: u64) -> Result<Measured, RunError> {
        let traffic = self.traffic;
        let end = self.offsets(From::Latest)?;
        self.prepare("the warm-up", &warm_up(traffic), end)?;
        let begin = self.offsets(traffic.from)?;
        if lag_bytes > 0 {
            self.write_backlog(lag_bytes.div_ceil(traffic.record_bytes as u64), &begin)?;
        }
        let catch_up = Traffic { goal: Goal::CatchUp, warmup: Duration::ZERO, ..traffic.clone() };
        if self.options.reread {
            let first =
                self.prepare("the first read", &Traffic { producers: 0, ..catch_up.clone() }, begin.clone())?;
            if !first.is_caught_up() {
                return Err(RunError::Options(
                    "the first read of the backlog needs a longer --duration".into(),
                ));
            }
        }
        self.run(&catch_up, begin)
    }

    fn write_backlog(&mut self, records: u64, begin: &[i64]) -> Result<(), RunError> {
        let written = self.prepare("the backlog", &backlog(self.traffic, records), begin.to_vec())?;
        match written.stats.acked_records + written.stats.unknown_records {
            count if count < records => Err(RunError::Options(format!(
                "the broker stopped responding after {count} of the backlog's {records} records; \
                 check its log, or raise --drain"
            ))),
            _ => Ok(()),
        }
    }

    fn offsets(&mut self, from: From) -> Result<Vec<i64>, RunError> {
        offsets(self.cluster, self.topics, self.placed, from)
    }

    /// Runs a phase before the measurement. A failure in it ends the run.
    fn prepare(&mut self, name: &str, traffic: &Traffic, begin: Vec<i64>) -> Result<Measured, RunError> {
        match self.run(traffic, begin)? {
            measured if measured.interrupted => Err(ClusterError::Interrupted.into()),
            measured if measured.has_failed() => {
                Err(RunError::Options(format!("{name} failed: {}", measured.warnings().join("; "))))
            }
            measured => Ok(measured),
        }
    }

    fn run(&mut self, traffic: &Traffic, begin: Vec<i64>) -> Result<Measured, RunError> {
        let Self { options, topics, results, .. } = *self;
        let repeat = Repeat { options, traffic, topics, placed: self.placed, results };
        repeat.measure(begin, self.cluster, self.observer)
    }
}

fn warm_up(traffic: &Traffic) -> Traffic {
    let producers = if traffic.warmup.is_zero() { 0 } else { traffic.producers };
    Traffic {
        producers,
        warmup: traffic.warmup.max(FIRST_FETCH),
        duration: Duration::ZERO,
        ..traffic.clone()
    }
}

/// The workload that writes the backlog: at full speed and with `acks=all`, so that consumers can read all of
/// it afterwards.
fn backlog(traffic: &Traffic, records: u64) -> Traffic {
    Traffic {
        goal: Goal::Backlog { records },
        producers: traffic.producers.max(1),
        consumers: 0,
        acks: -1,
        rate: Rate::Max,
        warmup: Duration::ZERO,
        duration: BACKLOG_DURATION_MAX,
        ..traffic.clone()
    }
}
