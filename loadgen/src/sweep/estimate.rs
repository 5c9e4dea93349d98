//! How long a sweep takes, and the text of its plan.

use std::time::Duration;

use super::bar::minutes;
use super::definition::Definition;
use super::scenario::Point;
use super::{Due, counted};
use crate::cli::RunOptions;
use crate::run::FOLLOWER_START_TIME;

/// The seconds that a measurement needs to connect, create topics, drain and delete them.
const OVERHEAD_S: f64 = 0.2;
/// The seconds to stop and start one broker, and a cluster with its etcd.
const RESTART_S: f64 = 0.3;
const CLUSTER_RESTART_S: f64 = 1.5;
/// The default of `group.initial.rebalance.delay.ms`. A second member makes a group wait again.
const REBALANCE_DELAY_S: f64 = 3.0;
/// The runs of a typical search: one without a rate, the probes, and the confirmation of the bound.
const SEARCH_RUNS: f64 = 11.0;
/// The seconds that its overloaded probes take to drain.
const SEARCH_DRAIN_S: f64 = 5.0;

/// The estimated seconds from the start of each of `due` to the end of the sweep, followed by 0.
pub fn seconds_left(sweep: &Definition<'_>, due: &[Due]) -> Vec<f64> {
    let o = sweep.options;
    let seconds = |text: &str| crate::units::duration(text).unwrap_or(Duration::ZERO).as_secs_f64();
    let run = seconds(&sweep.warmup) + seconds(&sweep.duration) + OVERHEAD_S + o.pause.as_secs_f64();
    let measurement = |point| {
        let run = run + preparation_s(sweep, point);
        if o.search_max { run * SEARCH_RUNS + SEARCH_DRAIN_S } else { run }
    };
    let measurements = Vec::from_iter(sweep.points.iter().map(measurement));
    let restart = if o.brokers > 1 { CLUSTER_RESTART_S } else { RESTART_S };
    let settings: Vec<_> = sweep.points.iter().map(|point| point.server_settings()).collect();
    let mut left = vec![0.0; due.len() + 1];
    for at in (0..due.len()).rev() {
        let restarts = o.server_bin.is_some() && (at == 0 || settings[due[at].1] != settings[due[at - 1].1]);
        left[at] = left[at + 1] + measurements[due[at].1] + if restarts { restart } else { 0.0 };
    }
    left
}

/// The seconds in which followers begin to fetch, and consumers join their group. A sweep's own brokers do not delay that.
fn preparation_s(sweep: &Definition<'_>, point: &Point) -> f64 {
    let is_running = sweep.options.server_bin.is_none();
    let is_replicated = sweep.replicas(point) > 1 || is_running && point.replication_factor().is_none();
    let members = || sweep.parse_run(point).ok().filter(RunOptions::commits).map_or(0, |run| run.consumers);
    let delays = if is_running { members().min(2) } else { 0 };
    f64::from(is_replicated) * FOLLOWER_START_TIME.as_secs_f64() + delays as f64 * REBALANCE_DELAY_S
}

/// The size and duration of the sweep, in a line. `due` are those of `all` measurements that are missing.
pub fn plan(sweep: &Definition<'_>, all: &[Due], due: &[Due]) -> String {
    let Definition { points, repeats, warmup, duration, .. } = sweep;
    let (points, repeats) = (counted(points.len(), "point"), counted(*repeats as usize, "repeat"));
    let size = format!("{points} x {repeats}, {warmup} warm-up and {duration} each");
    let time = minutes(seconds_left(sweep, due)[0]);
    match all.len() - due.len() {
        0 => format!("{size}: about {time}, and more to confirm any advice"),
        done => format!("{size}: {done} of {} are already done, about {time} remaining", all.len()),
    }
}
