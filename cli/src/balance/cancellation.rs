//! `--cancel`: cancels the moves that this tool certainly started, unless that would put records at risk.

use std::io::Write;

use kafka_protocol::error::ResponseError;

use super::report::{count, list};
use super::view::View;
use crate::admin::{TopicPartition, reassignments};
use crate::client::Client;
use crate::failure::Failure;

pub struct Cancellation {
    cancelled: Vec<TopicPartition>,
    /// Why the other moves continue, and what to do about them.
    refusals: Vec<String>,
    /// The number of reassignments that lack this tool's throttle marker.
    foreign: usize,
}

impl Cancellation {
    pub fn new(view: &View, own: &[TopicPartition], presumed: &[TopicPartition]) -> Cancellation {
        let (needed, cancelled): (Vec<TopicPartition>, Vec<TopicPartition>) = own
            .iter()
            .cloned()
            .partition(|topic_partition| view.endangered_replica(topic_partition, &[]).is_some());
        let mut refusals = Vec::new();
        if !needed.is_empty() {
            refusals.push(format!(
                "Not cancelled, because that would delete an in-sync replica while others are out of sync: {}. Start the \
                 brokers that are down and run the command again, or decommission them.",
                list(&needed)
            ));
        }
        if !presumed.is_empty() {
            refusals.push(format!(
                "Not cancelled, because their topics throttle all replicas (*), so they may be another tool's: {}. Wait for \
                 them or cancel them with kafka-reassign-partitions.sh, and run the command again.",
                list(presumed)
            ));
        }
        Cancellation { cancelled, refusals, foreign: view.reassignments.len() - own.len() - presumed.len() }
    }

    /// Cancels the moves. Fails if any moves continue that may need the throttle.
    pub fn run(&self, client: &mut Client, out: &mut dyn Write) -> Result<(), Failure> {
        cancel(client, &self.cancelled)?;
        writeln!(out, "Cancelled {}. Completed moves stay in effect.", count(self.cancelled.len(), "move"))?;
        if self.foreign > 0 {
            writeln!(
                out,
                "Still in progress: {} without this tool's mark.",
                count(self.foreign, "reassignment")
            )?;
        }
        if self.refusals.is_empty() {
            return Ok(());
        }
        Err(Failure::message(format!("{} The throttle is still set.", self.refusals.join(" "))))
    }
}

/// Cancels reassignments. One that has ended meanwhile, or has not begun, is no failure.
pub fn cancel(client: &mut Client, moves: &[TopicPartition]) -> Result<(), Failure> {
    if moves.is_empty() {
        return Ok(());
    }
    match reassignments::cancel(client, moves)?
        .into_iter()
        .find(|(_, one)| one.code != ResponseError::NoReassignmentInProgress)
    {
        Some((topic_partition, error)) => Err(Failure::message(format!(
            "Failed to cancel the move of {topic_partition}: {}",
            error.message
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::{moving, view};
    use super::*;

    fn moving_from_1_to_4(live: &[i32]) -> (View, [TopicPartition; 1]) {
        (moving(view(live, &[&[4, 2, 3, 1]]), 1, 4), [TopicPartition::new("t", 0)])
    }

    #[test]
    fn a_move_whose_new_replica_is_needed_in_the_isr_is_not_cancelled() {
        let (degraded, own) = moving_from_1_to_4(&[3, 4]);
        let cancellation = Cancellation::new(&degraded, &own, &[]);
        assert!(cancellation.cancelled.is_empty() && cancellation.refusals[0].contains("out of sync: t-0"));
        let cancellation = Cancellation::new(&moving_from_1_to_4(&[2, 3]).0, &own, &[]);
        assert!(cancellation.cancelled == own && cancellation.refusals.is_empty());
    }

    #[test]
    fn a_move_that_may_be_another_tools_is_not_cancelled() {
        let (view, presumed) = moving_from_1_to_4(&[1, 2, 3]);
        let cancellation = Cancellation::new(&view, &[], &presumed);
        assert!(
            cancellation.cancelled.is_empty() && cancellation.refusals[0].contains("another tool's: t-0")
        );
    }
}
