//! Preferred leader elections at the end of a run: a reassignment moves leadership only if it removes the leader.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use thalweg_balance::bounds::ORDERED_COPIES_MAX;

use super::report::{count, list};
use super::view::{self, POLL_INTERVAL, View};
use crate::admin::TopicPartition;
use crate::admin::elections::{self, Election, Outcome};
use crate::client::{Client, ClientError};
use crate::failure::Failure;

/// How long elections are retried while none succeeds.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Elects preferred leaders for all partitions, because a resumed run cannot tell which ones earlier runs have moved.
pub fn elect_preferred(client: &mut Client, out: &mut dyn Write) -> Result<(), Failure> {
    let (mut elected, mut deadline) = (BTreeSet::new(), Instant::now() + TIMEOUT);
    loop {
        // The pause also lets the metadata catch up with the last move.
        sleep(POLL_INTERVAL);
        let pending = electable(&view::retry(client, |client| View::fetch(client, None))?);
        if pending.is_empty() {
            break;
        }
        if Instant::now() > deadline {
            let topic_partitions = list(&pending);
            return Err(Failure::message(format!(
                "The preferred leaders of {topic_partitions} were not elected. Run the command again."
            )));
        }
        let before = elected.len();
        for batch in pending.chunks(ORDERED_COPIES_MAX) {
            elected.extend(view::retry(client, |client| elect(client, batch))?);
        }
        if elected.len() > before {
            deadline = Instant::now() + TIMEOUT;
        }
    }
    if !elected.is_empty() {
        writeln!(out, "Elected the preferred leader of {}.", count(elected.len(), "partition"))?;
    }
    Ok(())
}

/// The partitions whose first replica is in sync but does not lead, except those that are being reassigned.
fn electable(view: &View) -> Vec<TopicPartition> {
    let electable = view.partitions.iter().filter(|(topic_partition, partition)| {
        let is_ready = |first: &i32| view.is_live(*first) && partition.isr.contains(first);
        let preferred = partition.replicas.first().copied().filter(is_ready);
        preferred.is_some()
            && preferred != partition.leader
            && !view.reassignments.contains_key(topic_partition)
    });
    electable.map(|(topic_partition, _)| topic_partition.clone()).collect()
}

/// Returns the partitions that have a new leader.
fn elect(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
) -> Result<Vec<TopicPartition>, ClientError> {
    let mut elected = Vec::new();
    for (topic_partition, outcome) in elections::elect(client, Election::Preferred, Some(topic_partitions))? {
        match outcome {
            Outcome::Elected => elected.push(topic_partition),
            Outcome::Failed(error) if !error.code.is_retriable() => return Err(ClientError::Refused(error)),
            Outcome::Failed(_) | Outcome::NotNeeded => {}
        }
    }
    Ok(elected)
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::{moving, view};
    use super::*;

    #[test]
    fn only_a_preferred_replica_in_sync_is_elected_and_not_during_a_reassignment() {
        let mut view = moving(view(&[1, 2], &[&[1, 2], &[1, 2], &[2, 1], &[3, 2]]), 2, 1);
        view.partitions.values_mut().for_each(|partition| partition.leader = Some(2));
        assert_eq!(electable(&view), [TopicPartition::new("t", 1)]);
    }
}
