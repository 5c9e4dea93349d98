//! The end offsets after a run: where its consumers stop, and a check of what it has counted.

use std::time::{Duration, Instant};

use crate::access::REPLY_TIMEOUT;
use crate::cluster::{Cluster, ClusterError};
use crate::measured::LogGrowth;
use crate::plan::Plan;
use crate::stats::Stats;
use crate::wire::request::OffsetSpec;

/// During a measurement, a leader that takes longer to report its offsets may have been replaced.
const HUNG_LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the high watermarks may take to cover records that were acknowledged with `acks=0` or `acks=1`, and
/// the markers of the last transactions.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The offsets up to which consumers must read. A single broker is waited for, because no other can take over.
pub(super) fn targets(cluster: &mut Cluster<'_>, plan: &Plan) -> Result<Vec<i64>, ClusterError> {
    let timeout = if plan.leaders.has_peers() { HUNG_LEADER_TIMEOUT } else { REPLY_TIMEOUT };
    end_offsets(cluster, plan, OffsetSpec::Latest, timeout)
}

/// Requests the end offsets from the current leaders, without waiting for an election.
fn end_offsets(
    cluster: &mut Cluster<'_>,
    plan: &Plan,
    spec: OffsetSpec,
    timeout: Duration,
) -> Result<Vec<i64>, ClusterError> {
    let mut placed = plan.leaders.locate(&plan.placed);
    cluster.within(timeout, |cluster| {
        cluster.offsets_with_retries(&plan.topics, &mut placed, spec, Duration::ZERO)
    })
}

/// Checks the run's own count against the growth of the end offsets since `first_ends`.
pub(super) fn log_growth(
    cluster: &mut Cluster<'_>,
    plan: &Plan,
    first_ends: &[i64],
    stats: &Stats,
) -> Option<LogGrowth> {
    if plan.traffic.producers == 0 {
        return None;
    }
    let own = stats.acked_records + stats.transaction_markers;
    // A coordinator that takes over writes the markers of an unfinished commit again.
    let repeated_markers = (stats.stops.len() * first_ends.len() * plan.transactional.len()) as u64;
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    loop {
        let mut request = |spec| end_offsets(cluster, plan, spec, HUNG_LEADER_TIMEOUT).ok();
        let ends = request(OffsetSpec::Latest)?;
        let grown = growth(first_ends, &ends);
        // Foreign records can make up for a marker that is not written yet, and would be undercounted by it.
        let has_markers = stats.transaction_markers == 0 || request(OffsetSpec::LastStable)? == ends;
        if grown >= own && has_markers
            || Instant::now() >= deadline
            || cluster.pause(Duration::from_millis(20)).is_err()
        {
            return Some(LogGrowth {
                foreign_records: grown
                    .saturating_sub(stats.sent_records + stats.transaction_markers + repeated_markers),
                missing_records: stats.acked_records.saturating_sub(grown),
            });
        }
    }
}

/// The total number of records between the two offsets of each partition.
pub(super) fn growth(before: &[i64], after: &[i64]) -> u64 {
    before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before).max(0) as u64).sum()
}
