//! Deletes the topics that a run created, once their end offsets show that they hold only its own records.
//!
//! A new topic begins at offset 0, so this covers its whole life: the wait for `--start-at`, the time between repeats,
//! and partitions that were added later.

use std::cell::Cell;
use std::time::Duration;

use crate::cluster::{Cluster, ClusterError};
use crate::measured::Warning;
use crate::stats::Stats;
use crate::wire::request::OffsetSpec;

/// How long to wait for a leader at the end of a run.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The offsets of the run's topics that others cannot have taken.
#[derive(Debug, Default)]
pub(super) struct OwnOffsets {
    /// `None` until the topics are ready for the load.
    certain: Cell<Option<u64>>,
    /// Records that were sent and not acknowledged. Each may or may not have an offset.
    doubtful: Cell<u64>,
}

impl OwnOffsets {
    /// Starts the count with the records of those topics that existed before.
    pub fn begin(&self, cluster: &mut Cluster<'_>, topics: &[String]) -> Result<(), ClusterError> {
        let existing = Vec::from_iter(topics.iter().filter(|topic| !cluster.has_created(topic)).cloned());
        let is_mixed = !existing.is_empty() && existing.len() < topics.len();
        self.certain.set(Some(if is_mixed { end_offset_sum(cluster, &existing)? } else { 0 }));
        Ok(())
    }

    pub fn add(&self, stats: &Stats) {
        self.certain.update(|sum| sum.map(|sum| sum + stats.acked_records + stats.transaction_markers));
        self.doubtful.update(|sum| sum + stats.sent_records.saturating_sub(stats.acked_records));
    }

    /// Why the topics must stay, if they must. Topics with unique names get the benefit of the doubt.
    fn objection(
        &self,
        cluster: &mut Cluster<'_>,
        topics: &[String],
        are_unique: bool,
    ) -> Result<Option<&'static str>, ClusterError> {
        let Some(certain) = self.certain.get() else { return Ok(None) };
        Ok(match end_offset_sum(cluster, topics)?.saturating_sub(certain) {
            0 => None,
            surplus if surplus > self.doubtful.get() => Some("other producers use it too"),
            _ if are_unique => None,
            _ => Some("it has records that were not acknowledged to this run, and may be another producer's"),
        })
    }
}

fn end_offset_sum(cluster: &mut Cluster<'_>, topics: &[String]) -> Result<u64, ClusterError> {
    let mut placed = cluster.placement(topics, LEADER_TIMEOUT)?;
    let ends = cluster.offsets_with_retries(topics, &mut placed, OffsetSpec::Latest, LEADER_TIMEOUT)?;
    Ok(ends.iter().map(|end| (*end).max(0) as u64).sum())
}

/// Deletes those of `topics` that this run created. Returns a warning if it leaves any.
pub(super) fn delete_created(
    cluster: &mut Cluster<'_>,
    topics: &[String],
    own: &OwnOffsets,
    are_unique: bool,
) -> Result<Option<Warning>, ClusterError> {
    let (created, existing): (Vec<_>, Vec<_>) = topics.iter().cloned().partition(|t| cluster.has_created(t));
    if !created.is_empty() {
        if let Some(reason) = own.objection(cluster, topics, are_unique)? {
            return Ok(not_deleted(topics, &format!("{reason}; `thalweg topics --delete` deletes a topic")));
        }
        cluster.delete_topics(&created)?;
    }
    Ok(not_deleted(&existing, "this run did not create it; it keeps the records that the run wrote"))
}

fn not_deleted(topics: &[String], reason: &str) -> Option<Warning> {
    let (topic, others) = topics.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(Warning::plain(format!("topic {topic}{more} was not deleted, because {reason}")))
}
