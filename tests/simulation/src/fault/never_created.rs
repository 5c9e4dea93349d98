//! The operator's remedy for a new partition whose ISR members have failed before they created it, while a replica's disk is missing (see
//! "When a partition stays offline" in `docs/cluster.md`).
//!
//! The brokers take that for logs that were deleted, so they wait for the missing disk. The audit still expects each acknowledged record.

use std::rc::Rc;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::Partition;

/// Longer than the brokers need to elect a leader by themselves.
const INTERVAL_MS: u64 = 10_000;

/// Holds an unclean election for each offline partition of which no broker has a record. It never returns.
pub async fn give_up_missing_logs(cluster: Rc<Cluster>) {
    let mut before = Vec::new();
    loop {
        cluster.sleep_ms(INTERVAL_MS).await;
        let now = without_any_record(&cluster);
        for partition in now.iter().filter(|partition| before.contains(*partition)) {
            tracing::warn!("Electing any replica of {partition}: no broker has a record of it");
            let _tried_again = Client::new(&cluster).elect_unclean_leader(partition).await;
        }
        before = now;
    }
}

fn without_any_record(cluster: &Cluster) -> Vec<Partition> {
    let mut states = cluster.observer.states();
    states.retain(|partition, state| {
        let is_empty = |id: &i32| {
            cluster.observer.is_live(*id)
                && cluster.log(*id, partition).is_none_or(|log| log.end().get() == 0)
        };
        state.leader < 0 && state.replicas.len() > 1 && state.replicas.iter().all(is_empty)
    });
    states.into_keys().collect()
}
