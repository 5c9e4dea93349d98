//! `--verify` and `--list`.

use std::io::Write;

use super::plan::Plan;
use super::{check_log_dir_brokers, current_replicas, throttle};
use crate::admin::TopicPartition;
use crate::admin::log_dir_moves::{self, Location, ReplicaId};
use crate::admin::reassignments;
use crate::client::Client;
use crate::failure::Failure;
use crate::java;

/// Reports the plan's progress, and removes the throttles. They stay while any reassignment is running,
/// including those of other plans, because rates are per broker.
///
/// # Errors
/// If a request or the output fails. A plan that is unfinished or was never executed is not an error.
pub fn run(
    client: &mut Client,
    plan: &Plan,
    preserves_throttles: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let running = reassignments::list(client)?;
    let (current, _missing) = current_replicas(client, &plan.topics())?;
    writeln!(out, "Status of partition reassignment:")?;
    for (topic_partition, target) in plan.assignment() {
        let replicas = current.get(&topic_partition).map_or(&[][..], Vec::as_slice);
        writeln!(
            out,
            "{}",
            partition_status(&topic_partition, running.contains_key(&topic_partition), replicas, &target)
        )?;
    }
    check_log_dir_brokers(client, plan)?;
    let located = log_dir_moves::locate(client, &plan.log_dirs)?;
    let lines =
        located.iter().map(|(replica, location)| replica_status(replica, location, &plan.log_dirs[replica]));
    writeln!(out, "{}", java::join(lines, "\n"))?;
    if running.is_empty() && located.values().all(is_settled) && !preserves_throttles {
        throttle::clear(client, plan, out)?;
    }
    Ok(())
}

/// # Errors
/// The error that the controller returns.
pub fn list(client: &mut Client, out: &mut dyn Write) -> Result<(), Failure> {
    let running = reassignments::list(client)?;
    if running.is_empty() {
        return Ok(writeln!(out, "No partition reassignments found.")?);
    }
    writeln!(out, "Current partition reassignments:")?;
    for (topic_partition, reassignment) in running {
        write!(out, "{topic_partition}: replicas: {}.", java::join(&reassignment.replicas, ","))?;
        for (label, ids) in [("adding", &reassignment.adding), ("removing", &reassignment.removing)] {
            if !ids.is_empty() {
                write!(out, " {label}: {}.", java::join(ids, ","))?;
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

fn partition_status(
    topic_partition: &TopicPartition,
    is_running: bool,
    current: &[i32],
    target: &[i32],
) -> String {
    if is_running {
        format!("Reassignment of partition {topic_partition} is still in progress.")
    } else if current == target {
        format!("Reassignment of partition {topic_partition} is complete.")
    } else {
        let (current, target) = (java::join(current, ","), java::join(target, ","));
        format!(
            "There is no active reassignment of partition {topic_partition}, but replica set is {current} rather than {target}."
        )
    }
}

fn replica_status(replica: &ReplicaId, location: &Location, target: &str) -> String {
    let ReplicaId { broker, topic_partition } = replica;
    match (location.current.as_deref(), location.future.as_deref()) {
        (None, _) => format!(
            "Partition {topic_partition} is not found in any live log dir on broker {broker}. There is likely an offline log directory \
             on the broker."
        ),
        (Some(current), None) if current == target => {
            format!("Reassignment of replica {replica} completed successfully.")
        }
        (Some(current), None) => {
            format!(
                "Partition {topic_partition} on broker {broker} is not being moved from log dir {current} to {target}."
            )
        }
        (_, Some(future)) if future == target => {
            format!("Reassignment of replica {replica} is still in progress.")
        }
        (_, Some(future)) => format!(
            "Partition {topic_partition} on broker {broker} is being moved to log dir {future} instead of {target}."
        ),
    }
}

/// Whether a move has completed or was cancelled.
fn is_settled(location: &Location) -> bool {
    location.current.is_some() && location.future.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_compares_the_order_of_replicas() {
        let status = partition_status(&TopicPartition::new("t", 0), false, &[1, 2], &[2, 1]);
        assert!(status.ends_with("but replica set is 1,2 rather than 2,1."), "{status}");
    }

    #[test]
    fn a_log_dir_move_is_finished_only_if_completed_or_cancelled() {
        let replica = ReplicaId { broker: 1, topic_partition: TopicPartition::new("t", 0) };
        for (current, future, settled, status) in [
            (Some("/b"), None, true, "replica t-0-1 completed successfully"),
            (Some("/a"), None, true, "is not being moved from log dir /a to /b"),
            (Some("/a"), Some("/b"), false, "is still in progress"),
            (Some("/a"), Some("/c"), false, "is being moved to log dir /c instead of /b"),
            (None, None, false, "is not found in any live log dir on broker 1"),
        ] {
            let location =
                Location { current: current.map(str::to_owned), future: future.map(str::to_owned) };
            assert!(replica_status(&replica, &location, "/b").contains(status), "{location:?}");
            assert_eq!(is_settled(&location), settled, "{location:?}");
        }
    }
}
