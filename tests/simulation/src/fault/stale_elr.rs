//! The operator's remedy for a partition that Kafka's controller keeps offline (see the limits in `docs/kraft.md`).
//!
//! A reassignment that completes below the minimum ISR leaves the removed replicas in the ELR. They cannot be elected, and the last
//! leader is elected only once the ELR is empty. An unclean restart removes a broker from it.

use std::rc::Rc;

use crate::cluster::Cluster;

/// Longer than a killed broker needs to register again.
const INTERVAL_MS: u64 = 10_000;

/// Kills and restarts each broker that keeps a partition offline in this way. It never returns.
pub async fn clear_stale_elr(cluster: Rc<Cluster>) {
    loop {
        cluster.sleep_ms(INTERVAL_MS).await;
        if let Some(broker) = blocking_broker(&cluster) {
            tracing::warn!(
                "Killing broker {broker}: an offline partition has only former replicas in its ELR"
            );
            cluster.kill(broker);
            cluster.start(broker);
        }
    }
}

fn blocking_broker(cluster: &Cluster) -> Option<i32> {
    cluster.observer.states().iter().filter(|(_, state)| state.leader < 0).find_map(|(partition, state)| {
        let replicas = cluster.observer.assignments(&partition.topic)?.0.remove(&partition.partition)?;
        state.elr.first().copied().filter(|_| state.elr.iter().all(|id| !replicas.contains(id)))
    })
}
