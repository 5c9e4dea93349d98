//! `sweep`: a matrix of measurements, each a `run` of its own, repeated and interleaved.
//!
//! Invariant: a sweep deletes, overwrites, joins and loads nothing that it did not create or was not pointed at.
//!
//! - What to measure: [`options`] and [`scenario`] give the points of a `definition`, in an [`order`].
//! - On what: the `target` is a running cluster, or a `testbed` of the sweep's own brokers, which `isolation`
//!   keeps apart from all others. `preflight` has it `review` the settings. A running cluster must keep its
//!   `fingerprint`.
//! - How: the `runner` makes each measurement with `measure`, or a [`search`] for the highest rate. A `confirmation` follows.
//! - Files: [`store`] keeps the results, `out_file` the logs and the report, and `scratch` all temporary data.

mod bar;
mod confirmation;
mod definition;
mod estimate;
mod etcd;
pub(crate) mod failure;
mod fingerprint;
mod identity;
mod isolation;
mod measure;
pub mod options;
pub mod order;
mod out_file;
pub mod parameter;
mod point;
mod port;
pub(crate) mod precedence;
mod preflight;
mod process;
pub(crate) mod properties;
mod relevance;
mod review;
mod runner;
pub mod scenario;
mod scratch;
pub mod search;
mod security;
mod space;
pub mod store;
mod summary;
mod target;
mod testbed;
mod tuning;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use crate::interrupts::Interrupts;
use crate::report;
use crate::run::RunError;
use definition::Definition;
use failure::Stop;
use options::SweepOptions;
use review::Findings;
pub(crate) use review::is_same_value;
use runner::Runner;
use scenario::{SHIPPED, Scenario};
use scratch::Scratch;
use store::Store;
use target::Target;

/// Settings of a broker or a topic, by key.
type Settings = BTreeMap<String, String>;
/// A pending measurement: the repeat, and the index of the point.
type Due = (u32, usize);

/// Runs the sweep. Returns true if every point was measured, and every broker shut down cleanly.
pub fn sweep(options: &SweepOptions) -> Result<bool, RunError> {
    if options.list_scenarios {
        report::print(&list())?;
        return Ok(true);
    }
    let mut sweep = Definition::of(options).map_err(RunError::Options)?;
    if !options.fresh && options.out.is_some() {
        store::keep_ids(&sweep.out, &mut sweep.points);
    }
    sweep.notes.iter().for_each(|note| try_eprintln!("{note}"));
    let all = order::order(&sweep.points, sweep.repeats);
    if options.plan_only {
        let points: String = sweep.points.iter().map(|it| format!("  {} {}\n", it.id, it.name())).collect();
        report::print(&format!("{}\n{points}", estimate::plan(&sweep, &all, &all)))?;
        return Ok(true);
    }
    run(&sweep, &all)
}

fn list() -> String {
    let described = SHIPPED.iter().map(|(name, _)| {
        let description = Scenario::load(name).map(|s| s.description).unwrap_or_default();
        format!("{name:<18} {description}\n")
    });
    described.collect()
}

fn run(sweep: &Definition<'_>, all: &[Due]) -> Result<bool, RunError> {
    let control_plane = target::control_plane(sweep).map_err(RunError::Options)?;
    let interrupts = Interrupts::catch()?;
    let scratch = Scratch::create(&sweep.out).map_err(RunError::Options)?;
    let version =
        sweep.options.server_bin.as_deref().map(|program| process::version_of(program, scratch.path()));
    let version = version.unwrap_or_default();
    let identity = identity::identity(sweep, &version).map_err(RunError::Options)?;
    let store =
        Store::open(&sweep.out, &sweep.points, &identity, sweep.options.fresh).map_err(RunError::Options)?;
    let is_due = |(repeat, index): &Due| store.would_discard() || !store.has(&sweep.points[*index], *repeat);
    let due: Vec<Due> = all.iter().copied().filter(is_due).collect();
    try_eprintln!("{}", estimate::plan(sweep, all, &due));
    let target = Target::of(sweep, control_plane, version).map_err(RunError::Options)?;
    measure_and_publish(sweep, &due, &store, target, scratch.path(), &interrupts)
}

/// Makes every check that can refuse the sweep, and only then replaces the results of an earlier one. Returns the
/// findings for the topic settings.
fn begin(
    sweep: &Definition<'_>,
    due: &[Due],
    store: &Store,
    target: &mut Target,
    interrupts: &Interrupts,
) -> Result<Findings, Stop> {
    let cluster = match target.identify() {
        // The report of a complete sweep needs no cluster.
        Err(_) if due.is_empty() => None,
        identified => identified?,
    };
    store.check_cluster(cluster.as_ref())?;
    let findings = preflight::check(sweep, target, due, interrupts)?;
    if store.would_discard() {
        preflight::check_start(sweep, target, due, interrupts)?;
    }
    store.begin(cluster.as_ref())?;
    Ok(findings)
}

fn measure_and_publish(
    sweep: &Definition<'_>,
    due: &[Due],
    store: &Store,
    mut target: Target,
    directory: &Path,
    interrupts: &Interrupts,
) -> Result<bool, RunError> {
    let log = &out_file::log(&sweep.out, "sweep.log").map_err(RunError::Options)?;
    out_file::append(log, &sweep.notes).map_err(RunError::Options)?;
    let kept = if store.would_discard() { ". The earlier results are kept" } else { "" };
    let topic_findings = match begin(sweep, due, store, &mut target, interrupts) {
        Ok(findings) => findings,
        Err(Stop::Interrupted) => {
            report::print(&format!("interrupted before anything was measured{kept}\n"))?;
            return Ok(false);
        }
        Err(Stop::Failed(failure)) => return Err(RunError::Options(format!("{}{kept}", failure.reason))),
    };
    let mut runner = Runner { sweep, store, target: &mut target, interrupts, topic_findings, directory, log };
    let mut tally = runner.measure_all(due);
    if !tally.is_interrupted && tally.failed == 0 {
        tally = runner.measure_open_points();
    }
    let is_on_full_disk =
        sweep.options.server_bin.is_none() && tally.failures.values().any(failure::Failure::is_of_disk);
    if !tally.is_interrupted && !is_on_full_disk {
        match confirmation::measure(&mut runner, &sweep.out) {
            Ok(is_interrupted) => tally.is_interrupted = is_interrupted,
            Err(why) => try_eprintln!("warning: the advice could not be confirmed: {why}"),
        }
    }
    let unclean_stops = target.stop();
    unclean_stops.iter().for_each(|message| try_eprintln!("warning: {message}"));
    let published = summary::publish(store, &sweep.out);
    report::print(&summary::shortfall(sweep, &tally, log))?;
    published.map(|()| !tally.is_interrupted && tally.failed == 0 && unclean_stops.is_empty())
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A random part for the name of a file, topic or group, which no other sweep on any machine chooses.
pub(crate) fn unique() -> String {
    format!("{:012x}", RandomState::new().hash_one(std::process::id()) >> 16)
}
