//! Sets and removes the throttles of a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use super::plan::Plan;
use super::{live_brokers, plural};
use crate::admin::reassignments::{Assignment, Reassignment};
use crate::admin::throttles::{self, Moves};
use crate::admin::{TopicPartition, log_dir_moves};
use crate::client::Client;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

/// The throttle rates in bytes per second. None leaves a throttle unchanged.
#[derive(Debug, Clone, Copy)]
pub struct Rates {
    between_brokers: Option<i64>,
    between_log_dirs: Option<i64>,
}

impl Rates {
    /// # Errors
    /// If a rate is not a number.
    pub fn of(options: &Parsed) -> Result<Rates, Failure> {
        let rate = |name| options.number::<i64>(name).map(|rate| rate.filter(|rate| *rate >= 0));
        Ok(Rates {
            between_brokers: rate("throttle")?,
            between_log_dirs: rate("replica-alter-log-dirs-throttle")?,
        })
    }
}

/// Throttles the plan's moves, and those that are `running`.
///
/// # Errors
/// The error that a broker returns.
pub fn set(
    client: &mut Client,
    rates: Rates,
    plan: &Plan,
    running: &BTreeMap<TopicPartition, Reassignment>,
    current: &Assignment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if rates.between_brokers.or(rates.between_log_dirs).is_some() {
        writeln!(
            out,
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed."
        )?;
    }
    if let Some(rate) = rates.between_brokers {
        if let Some((topic_partition, _)) =
            plan.partitions.iter().find(|(topic_partition, _)| !current.contains_key(topic_partition))
        {
            return Err(Failure::message(format!(
                "Trying to reassign a topic partition {topic_partition} with 0 replicas"
            )));
        }
        set_between_brokers(client, &Moves::new(running, &plan.assignment(), current), rate)?;
        writeln!(out, "The inter-broker throttle limit was set to {rate} B/s")?;
    }
    if let Some(rate) = rates.between_log_dirs {
        throttles::set_log_dir_rate(client, &log_dir_moves::brokers(&plan.log_dirs), rate)?;
        writeln!(out, "The replica-alter-dir throttle limit was set to {rate} B/s")?;
    }
    Ok(())
}

/// A broker that is down is skipped, so that its replicas can be moved away with a throttle.
fn set_between_brokers(client: &mut Client, moves: &Moves, rate: i64) -> Result<(), Failure> {
    let (involved, live) = (moves.brokers(), live_brokers(client)?);
    for id in involved.difference(&live) {
        tell!("WARN Broker {id} is not running, so its throttle rate is not set.");
    }
    throttles::set_replicas(client, moves)?;
    Ok(throttles::set_rates(client, &(&involved & &live), rate)?)
}

/// Removes the rates from all brokers, since a plan does not name the sources of its moves, and the lists
/// from its topics.
///
/// # Errors
/// If a broker returns an error, or one of the plan's brokers is down and keeps its rates.
pub fn clear(client: &mut Client, plan: &Plan, out: &mut dyn Write) -> Result<(), Failure> {
    let (live, topics) = (live_brokers(client)?, plan.topics());
    let brokers: BTreeSet<i32> = &live | &plan.brokers();
    writeln!(
        out,
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        java::join(&brokers, ",")
    )?;
    throttles::clear_rates(client, &live)?;
    writeln!(
        out,
        "Clearing topic-level throttles on topic{} {}",
        plural(topics.len()),
        java::join(&topics, ",")
    )?;
    throttles::clear_replicas(client, &topics)?;
    match brokers.difference(&live).next() {
        Some(id) => Err(Failure::message(format!(
            "Broker {id} is not running and keeps its throttle rates. Run --verify again once it has started."
        ))),
        None => Ok(()),
    }
}
