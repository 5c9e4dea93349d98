//! How long a sweep takes, and the text of its plan.

use std::time::Duration;

use super::bar::minutes;
use super::definition::Definition;
use super::{Due, counted};

/// The seconds that a measurement needs to connect, create topics, drain and delete them.
const OVERHEAD_S: f64 = 0.2;
/// The seconds to stop and start one broker, and a cluster with its etcd.
const RESTART_S: f64 = 0.3;
const CLUSTER_RESTART_S: f64 = 1.5;
/// The runs of a typical search: one without a rate, the probes, and the confirmation of the bound.
const SEARCH_RUNS: f64 = 11.0;
/// The seconds that its overloaded probes take to drain.
const SEARCH_DRAIN_S: f64 = 5.0;

/// The estimated seconds from the start of each of `due` to the end of the sweep, followed by 0.
pub fn seconds_left(sweep: &Definition<'_>, due: &[Due]) -> Vec<f64> {
    let o = sweep.options;
    let seconds = |text: &str| crate::units::duration(text).unwrap_or(Duration::ZERO).as_secs_f64();
    let run = seconds(&sweep.warmup) + seconds(&sweep.duration) + OVERHEAD_S + o.pause.as_secs_f64();
    let measurement = if o.search_max { run * SEARCH_RUNS + SEARCH_DRAIN_S } else { run };
    let restart = if o.brokers > 1 { CLUSTER_RESTART_S } else { RESTART_S };
    let settings: Vec<_> = sweep.points.iter().map(|point| point.server_settings()).collect();
    let mut left = vec![0.0; due.len() + 1];
    for at in (0..due.len()).rev() {
        let restarts = o.server_bin.is_some() && (at == 0 || settings[due[at].1] != settings[due[at - 1].1]);
        left[at] = left[at + 1] + measurement + if restarts { restart } else { 0.0 };
    }
    left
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
