//! Reads the topics again after the load, because others may have changed or replaced them meanwhile.

use std::time::Duration;

use super::topics::{apply_flush_limit, describe, differing_settings, ids, settings_of};
use crate::cluster::Cluster;
use crate::measured::{Measured, Warning};

/// A broker that has failed during the run must not delay its result for long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds to the `last` repeat how the topics differ from what its result records. Returns true if one is no longer the
/// topic that the run began with.
pub(super) fn note(cluster: &mut Cluster<'_>, topics: &[String], last: &mut Measured) -> bool {
    let before = last.target.clone();
    cluster.within(TIMEOUT, |cluster| {
        if cluster.metadata(&[]).is_err() {
            return false;
        }
        let now = ids(cluster, topics);
        let replaced =
            topics.iter().zip(before.topic_ids.iter().zip(&now)).find(|(_, (before, now))| before != now);
        if let Some((topic, _)) = replaced {
            last.errors.push(format!("topic {topic} was deleted and created again during the run"));
            return true;
        }
        let Ok(placed) = cluster.placement(topics, Duration::ZERO) else { return false };
        let after = describe(cluster, topics, &placed);
        let counts = [
            ("partitions", before.partitions, after.partitions),
            ("replication factor", before.replication_factor, after.replication_factor),
        ];
        let changed = counts.into_iter().filter(|(_, before, after)| before != after);
        let mut changes =
            Vec::from_iter(changed.map(|(name, before, after)| format!("{name} ({before}, now {after})")));
        if let (Some(before), Ok(mut after)) = (&before.settings, settings_of(cluster, &topics[0])) {
            apply_flush_limit(&mut after);
            changes.extend(
                differing_settings(before, &after)
                    .map(|(key, before, after)| format!("{key} ({before}, now {after})")),
            );
        }
        if !changes.is_empty() {
            let text = format!(
                "the topic was changed during the run, and the result has its old values: {}",
                changes.join(", ")
            );
            last.notes.push(Warning::plain(text));
        }
        last.notes.extend(after.warnings.into_iter().filter(|warning| !before.warnings.contains(warning)));
        false
    })
}
