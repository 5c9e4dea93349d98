//! The steps of `run`: prepare the [`topics`], measure each [`repeat`], clean up, and publish the [`results`].
//!
//! Whatever can be refused is refused before the load begins. Once a repeat is measured, no error discards it.

mod changes;
mod deletion;
mod end_offsets;
mod jobs;
mod lag;
mod remarks;
mod repeat;
mod results;
mod topics;

pub use topics::FOLLOWER_START_TIME;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use crate::access::Access;
use crate::budget::DiskWatch;
use crate::cli::RunOptions;
use crate::cluster::{Cluster, ClusterError, Placed};
use crate::gate::Verdict;
use crate::host;
use crate::interrupts::Interrupts;
use crate::measured::{Code, Measured, Warning};
use crate::observer::Observer;
use crate::plan::{From, Traffic};
use crate::wire::request::OffsetSpec;
use crate::worker::Outcome;
use deletion::OwnOffsets;
use repeat::Repeat;
pub use results::Outputs;
use results::Results;

/// How long to wait for leaders. A busy Kafka takes half a minute to create 2,000 partitions.
const LEADER_TIMEOUT: Duration = Duration::from_secs(90);
/// A later `--start-at` is probably in milliseconds.
const START_DELAY_MAX: Duration = Duration::from_secs(86_400);

pub use thalweg_loadgen_traffic::error::RunError;

/// Runs all repeats, then prints and writes the result. It passes if nothing was rejected, lost or corrupt, and it has met its limits.
pub fn run(options: &RunOptions) -> Result<Verdict, RunError> {
    let outputs = Outputs::of(options).map_err(RunError::Options)?;
    let access = Arc::new(Access::of(options.command_config.as_deref()).map_err(RunError::Options)?);
    if options.delete_topics && options.ledger.is_some() {
        try_eprintln!("thalweg-loadgen: --delete-topics leaves `verify` nothing to check --ledger against");
    }
    let interrupts = Interrupts::catch()?;
    let results = measure_into(&outputs, options, &access, Some(&interrupts))?;
    let is_sound = outputs.publish(&results.repeats, &results.config).map_err(RunError::Options)?;
    Ok(options.limits.judge(&results.repeats, is_sound).print()?)
}

/// Runs all repeats, and stops early after one that was interrupted or aborted. It writes no results.
pub fn measure(
    options: &RunOptions,
    access: &Arc<Access>,
    interrupts: Option<&Interrupts>,
) -> Result<Vec<Measured>, RunError> {
    Ok(measure_into(&Outputs::default(), options, access, interrupts)?.repeats)
}

/// The last repeat, and the document that `--json` would get.
pub(crate) fn measure_once(
    options: &RunOptions,
    access: &Arc<Access>,
    interrupts: &Interrupts,
) -> Result<(Measured, serde_json::Value), RunError> {
    let outputs = Outputs::default();
    let mut results = measure_into(&outputs, options, access, Some(interrupts))?;
    let document = crate::report::document(&results.repeats, &results.config);
    Ok((results.repeats.pop().ok_or(ClusterError::Interrupted)?, document))
}

fn measure_into<'o>(
    outputs: &'o Outputs,
    options: &RunOptions,
    access: &Arc<Access>,
    interrupts: Option<&Interrupts>,
) -> Result<Results<'o>, RunError> {
    let traffic = options.traffic().map_err(RunError::Options)?;
    check_machine(options).map_err(RunError::Options)?;
    let mut cluster = Cluster::new(&options.bootstrap_server, interrupts, access.clone());
    let (topics, own) = (options.topic_names(), Rc::new(OwnOffsets::default()));
    let mut outcome = topics::prepare(&mut cluster, options, &topics).and_then(|(placed, target)| {
        check_lifetime(access, &traffic)?;
        own.begin(&mut cluster, &topics)?;
        let mut results = Results::new(outputs, options, &traffic, access, target, own.clone());
        let _watch = match traffic.producers > 0 || options.lag.is_some() {
            true => DiskWatch::start(&results.budget, &mut cluster, &topics, &placed)?,
            false => None,
        };
        repeat(options, &traffic, placed, &mut cluster, interrupts, &mut results).map(|()| results)
    });
    let last = outcome.as_mut().ok().and_then(|results| results.repeats.last_mut());
    let is_replaced = last.is_some_and(|last| changes::note(&mut cluster, &topics, last));
    // Topics that a failed preparation created are deleted too, so that they do not affect the next measurement.
    let deleted = if options.delete_topics && !is_replaced {
        deletion::delete_created(&mut cluster, &topics, &own, options.unique_topics)
    } else {
        Ok(None)
    };
    let warning = deleted.unwrap_or_else(|e| {
        Some(Warning::new(Code::CleanupFailed, format!("topic {} could not be deleted: {e}", options.topic)))
    });
    match outcome.as_mut().ok().and_then(|results| results.repeats.last_mut()) {
        Some(last) => last.notes.extend(warning),
        None => warning
            .iter()
            .filter(|_| topics.iter().any(|topic| cluster.has_created(topic)))
            .for_each(|w| try_eprintln!("thalweg-loadgen: {}", w.text)),
    }
    outcome
}

/// Checks the options that depend on this machine's processes and clock.
fn check_machine(options: &RunOptions) -> Result<(), String> {
    if let Some(pid) = options.server_pid.iter().find(|pid| host::process_cpu_ns(**pid).is_none()) {
        return Err(format!("--server-pid {pid}: no such process on this machine"));
    }
    match options.start_at.map(|at| at.duration_since(SystemTime::now())) {
        Some(Err(past)) => Err(format!(
            "--start-at was {:.0} s ago; name a later time, and check that the clocks are synchronized",
            past.duration().as_secs_f64().ceil()
        )),
        Some(Ok(delay)) if delay > START_DELAY_MAX => {
            Err("--start-at is more than a day ahead; it takes seconds since 1970, as `date +%s` prints them"
                .into())
        }
        _ => Ok(()),
    }
}

fn repeat(
    options: &RunOptions,
    traffic: &Traffic,
    mut placed: Vec<Placed>,
    cluster: &mut Cluster<'_>,
    interrupts: Option<&Interrupts>,
    results: &mut Results<'_>,
) -> Result<(), RunError> {
    let (mut observer, topics) = (Observer::new(options, interrupts)?, &options.topic_names());
    for number in 1..=options.repeats {
        let (placed, observer) = (&mut placed, &mut observer);
        let measured = match options.lag {
            Some(bytes) => {
                lag::Phases { options, traffic, topics, placed, cluster, observer, results }.measure(bytes)
            }
            None => offsets(cluster, topics, placed, traffic.from).and_then(|begin| {
                Repeat { options, traffic, topics, placed, results }.measure(begin, cluster, observer)
            }),
        };
        match (measured, results.repeats.last_mut()) {
            (Ok(measured), _) => results.repeats.push(measured),
            (Err(e), None) => return Err(e),
            (Err(RunError::Cluster(ClusterError::Interrupted)), Some(_)) => break,
            (Err(e), Some(last)) => last.errors.push(format!("repeat {number} could not be measured: {e}")),
        }
        if number == options.repeats
            || results.repeats.last().is_some_and(|m| m.interrupted || !m.errors.is_empty())
        {
            break;
        }
        results.save_between_repeats(options.save_interval);
    }
    observer.finish();
    Ok(())
}

/// The offset of each partition, after waiting for it to have a leader.
fn offsets(
    cluster: &mut Cluster<'_>,
    topics: &[String],
    placed: &mut [Placed],
    from: From,
) -> Result<Vec<i64>, RunError> {
    let spec = if from == From::Earliest { OffsetSpec::Earliest } else { OffsetSpec::Latest };
    let offsets = cluster.offsets_with_retries(topics, placed, spec, LEADER_TIMEOUT);
    cluster.expect_failover();
    Ok(offsets?)
}

/// Checks the run's length against the SASL session lifetime. A broker closes connections that do not
/// re-authenticate in time, and this program never re-authenticates.
fn check_lifetime(access: &Access, traffic: &Traffic) -> Result<(), RunError> {
    let needed = traffic.warmup + traffic.duration + traffic.drain;
    match access.lifetime() {
        Some(lifetime) if lifetime < needed && !traffic.may_reconnect() => Err(RunError::Options(format!(
            "the broker closes authenticated connections after {lifetime:?} (the token's lifetime, or \
             connections.max.reauth.ms), and a measurement may take {needed:?}: shorten --duration or use --reconnect"
        ))),
        _ => Ok(()),
    }
}

/// Waits for every worker, and returns the first error, if any.
pub fn collect(workers: Vec<JoinHandle<io::Result<Outcome>>>) -> Result<Vec<Outcome>, RunError> {
    let mut out = Vec::new();
    for w in workers {
        let joined =
            w.join().map_err(|_panic| RunError::Worker("panicked (see the message above)".into()))?;
        out.push(joined.map_err(|e| RunError::Worker(e.to_string()))?);
    }
    Ok(out)
}
