//! The operator's remedy for a new partition whose brokers have all crashed before any but one had created it, if that one's disk is then
//! replaced (see "When a partition stays offline" in `docs/cluster.md`).
//!
//! No broker can tell that from logs that were deleted, so they wait for the former disk. The audit still expects each acknowledged record.

use std::rc::Rc;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::Partition;

/// Longer than the brokers need to elect a leader by themselves.
const INTERVAL_MS: u64 = 10_000;

/// Holds an unclean election for each offline partition of which no broker has a log. It never returns.
pub async fn give_up_missing_logs(cluster: Rc<Cluster>) {
    let mut before = Vec::new();
    loop {
        cluster.sleep_ms(INTERVAL_MS).await;
        let now = without_any_log(&cluster);
        for partition in now.iter().filter(|partition| before.contains(*partition)) {
            tracing::warn!("Electing any replica of {partition}: no broker has its log");
            let _tried_again = Client::new(&cluster).elect_unclean_leader(partition).await;
        }
        before = now;
    }
}

fn without_any_log(cluster: &Cluster) -> Vec<Partition> {
    let mut states = cluster.observer.states();
    states.retain(|partition, state| {
        let lacks_log = |id: &i32| cluster.observer.is_live(*id) && cluster.log(*id, partition).is_none();
        state.leader < 0 && state.replicas.len() > 1 && state.replicas.iter().all(lacks_log)
    });
    states.into_keys().collect()
}
