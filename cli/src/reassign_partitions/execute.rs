//! `--execute` and `--cancel`.

use std::io::Write;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;

use super::plan::Plan;
use super::throttle::{self, Rates};
use super::{check_log_dir_brokers, existing_replicas, live_brokers, plural, rollback_plan};
use crate::admin::TopicPartition;
use crate::admin::log_dir_moves::{self, Location, ReplicaId, Targets};
use crate::admin::reassignments::{self, Rejections};
use crate::client::Client;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

const ALREADY_RUNNING: &str = "Cannot execute because there is an existing partition assignment.  Use --additional to \
    override this and create a new partition assignment in addition to the existing one. The --additional flag can also be \
    used to change the throttle by resubmitting the current reassignment.";

/// Starts the reassignments. Throttles are set first, so that no replica is copied at full speed.
///
/// # Errors
/// If a check or a request fails. If the controller rejects some partitions, it has started the others.
pub fn start(client: &mut Client, plan: &Plan, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let (rates, timeout) = (Rates::of(options)?, timeout(options)?);
    let keeps_factor = options.has("disallow-replication-factor-change");
    plan.check_executable()?;
    let running = reassignments::list(client)?;
    if !running.is_empty() && !options.has("additional") {
        return Err(terse(ALREADY_RUNNING.to_owned(), out));
    }
    check_cluster(client, plan, keeps_factor)?;
    let (proposed, mut current) = (plan.assignment(), existing_replicas(client, &plan.topics())?);
    current.retain(|topic_partition, _| proposed.contains_key(topic_partition));
    let rollback = rollback_plan(client, &current)?;
    writeln!(out, "Current partition replica assignment\n\n{rollback}\n")?;
    writeln!(out, "Save this to use as the --reassignment-json-file option during rollback")?;
    // Flush first: nothing may change unless the rollback plan has been written.
    out.flush()
        .map_err(|error| Failure::message(format!("The current assignment cannot be written: {error}")))?;
    throttle::set(client, rates, plan, &running, &current, out)?;
    let rejections = match keeps_factor {
        true => reassignments::alter_keeping_replication_factor(client, &proposed)?,
        false => reassignments::alter(client, &proposed)?,
    };
    check_accepted("Error reassigning partition(s):", &rejections, out)?;
    let topic_partitions = java::join(proposed.keys(), ",");
    writeln!(
        out,
        "Successfully started partition reassignment{} for {topic_partitions}",
        plural(proposed.len())
    )?;
    start_log_dir_moves(client, plan.log_dirs.clone(), timeout, out)
}

fn check_cluster(client: &mut Client, plan: &Plan, keeps_factor: bool) -> Result<(), Failure> {
    if let Some(id) = plan.brokers().difference(&live_brokers(client)?).next() {
        return Err(Failure::message(format!("Unknown broker id {id}")));
    }
    if keeps_factor && !reassignments::can_keep_replication_factor(client)? {
        let why = "The controller does not support --disallow-replication-factor-change, which needs Kafka 4.1 or newer.";
        return Err(Failure::message(why));
    }
    Ok(())
}

/// # Errors
/// If a check, a request or the output fails.
pub fn cancel(
    client: &mut Client,
    plan: &Plan,
    options: &Parsed,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let timeout = timeout(options)?;
    if options.has("bootstrap-controller") && !plan.log_dirs.is_empty() {
        return Err(Failure::message("A plan with log_dirs needs --bootstrap-server."));
    }
    cancel_reassignments(client, plan, out)?;
    check_log_dir_brokers(client, plan)?;
    let located = log_dir_moves::locate(client, &plan.log_dirs)?;
    let back = |(replica, Location { current, future })| Some((replica, future.and(current)?));
    let moving: Targets = located.into_iter().filter_map(back).collect();
    if moving.is_empty() {
        writeln!(out, "None of the specified partition moves are active.")?;
    }
    start_log_dir_moves(client, moving, timeout, out)?;
    if options.has("preserve-throttles") {
        return Ok(());
    }
    let others = reassignments::list(client)?.len();
    if others > 0 {
        tell!(
            "WARN Other reassignments are running ({others}) and lose their throttle. To restore it, use --execute --additional."
        );
    }
    throttle::clear(client, plan, out)
}

fn cancel_reassignments(client: &mut Client, plan: &Plan, out: &mut dyn Write) -> Result<(), Failure> {
    let mut running = reassignments::list_of(client, &Vec::from_iter(plan.assignment().into_keys()))?;
    running.retain(|_, reassignment| !reassignment.adding.is_empty() || !reassignment.removing.is_empty());
    let topic_partitions: Vec<TopicPartition> = running.into_keys().collect();
    if topic_partitions.is_empty() {
        return Ok(writeln!(out, "None of the specified partition reassignments are active.")?);
    }
    let rejections = reassignments::cancel(client, &topic_partitions)?;
    let heading = format!("Error cancelling partition reassignment{} for:", plural(rejections.len()));
    check_accepted(&heading, &rejections, out)?;
    let cancelled = java::join(&topic_partitions, ",");
    Ok(writeln!(
        out,
        "Successfully cancelled partition reassignment{} for: {cancelled}",
        plural(topic_partitions.len())
    )?)
}

/// A broker accepts a move only once it has the replica, which a reassignment may have just added.
fn start_log_dir_moves(
    client: &mut Client,
    mut pending: Targets,
    timeout: Duration,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let began = Instant::now();
    while !pending.is_empty() {
        let started = try_log_dir_moves(client, &pending)?;
        if !started.is_empty() {
            let replicas = java::join(&started, ",");
            writeln!(
                out,
                "Successfully started log directory move{} for: {replicas}",
                plural(started.len())
            )?;
        }
        pending.retain(|replica, _| started.binary_search(replica).is_err());
        if pending.is_empty() {
            break;
        }
        if began.elapsed() >= timeout {
            let (s, replicas) = (plural(pending.len()), java::join(pending.keys(), ","));
            return Err(terse(
                format!("Timed out before log directory move{s} could be started for: {replicas}"),
                out,
            ));
        }
        std::thread::sleep(client.settings().retry_backoff);
    }
    Ok(())
}

/// The replicas whose moves have started, sorted.
fn try_log_dir_moves(client: &mut Client, pending: &Targets) -> Result<Vec<ReplicaId>, Failure> {
    let mut started = Vec::new();
    for (replica, error) in log_dir_moves::start(client, pending)? {
        match error {
            None => started.push(replica),
            Some(error) if error.code == ResponseError::ReplicaNotAvailable => {}
            Some(error) => {
                tell!("Caused by: {}", error.described());
                return Err(Failure::message(format!("Failed to alter dir for {replica}")));
            }
        }
    }
    Ok(started)
}

fn check_accepted(heading: &str, rejections: &Rejections, out: &mut dyn Write) -> Result<(), Failure> {
    if rejections.is_empty() {
        return Ok(());
    }
    let lines = java::join(
        rejections.iter().map(|(topic_partition, error)| format!("{topic_partition}: {}", error.message)),
        "\n",
    );
    Err(terse(format!("{heading}\n{lines}"), out))
}

/// An error that Kafka's tool prints without `Error:` in front.
fn terse(message: String, out: &mut dyn Write) -> Failure {
    Failure::Message(message).printed("", out)
}

fn timeout(options: &Parsed) -> Result<Duration, Failure> {
    let ms: i64 = options.number("timeout")?.unwrap_or_default();
    Ok(Duration::from_millis(ms.max(0).unsigned_abs()))
}
