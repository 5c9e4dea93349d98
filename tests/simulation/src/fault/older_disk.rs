//! A broker's whole disk goes back to a snapshot.

use serde_json::Value;
use thalweg_engine_sim::SimWorld;

use super::Schedule;
use crate::cluster::Cluster;

/// The time limit for a restarted broker to register.
const REGISTRATION_TIME_MAX_MS: u64 = 15_000;

impl Schedule {
    pub(super) async fn restore_snapshot(&self, victim: i32) {
        if let Some(snapshot) = self.outdated_snapshot(victim).await.filter(|_| self.may_destroy(victim)) {
            self.cluster.mount_disk(victim, snapshot);
        }
    }

    /// The victim starts on an empty mount point, and then gets its disk back. What it has stored meanwhile is lost.
    pub(super) async fn run_without_disk(&self, victim: i32) {
        let cluster = &self.cluster;
        cluster.stop(victim).await;
        if !self.may_destroy(victim) {
            return;
        }
        let disk = cluster.snapshot_disk(victim);
        cluster.replace_disk(victim);
        cluster.start(victim);
        self.wait().await;
        if cluster.observer.states().values().all(|state| state.isr != [victim]) {
            cluster.mount_disk(victim, disk);
        }
    }

    /// All brokers crash, and the victim is the first to return.
    pub(super) async fn restore_snapshot_after_crash(&self, victim: i32) {
        let cluster = &self.cluster;
        let Some(snapshot) = self.outdated_snapshot(victim).await else { return };
        for id in cluster.brokers() {
            if cluster.plan.is_durable { cluster.cut_power(id) } else { cluster.kill(id) }
        }
        if self.may_destroy(victim) {
            cluster.mount_disk(victim, snapshot);
        }
        for id in std::iter::once(victim).chain(cluster.brokers()) {
            cluster.start(id);
            self.wait().await;
        }
    }

    /// A snapshot of the running or stopped victim, which has registered again since. So the store can tell that it is older.
    async fn outdated_snapshot(&self, victim: i32) -> Option<SimWorld> {
        let cluster = &self.cluster;
        if cluster.random(|prng| prng.chance(0.5)) {
            cluster.stop(victim).await;
        }
        let snapshot = cluster.snapshot_disk(victim);
        self.wait().await;
        cluster.kill(victim);
        cluster.start(victim);
        let has_stamped = || recorded_counter(cluster, victim) > stamped_counter(&snapshot);
        let is_back = cluster.within_ms(REGISTRATION_TIME_MAX_MS, has_stamped).await;
        self.wait().await;
        is_back.then_some(snapshot)
    }
}

/// The least counter that the store has for a directory of the broker.
fn recorded_counter(cluster: &Cluster, broker: i32) -> Option<u64> {
    let record: Value =
        serde_json::from_slice(&cluster.nodes().data(&format!("/thalweg/disks/{broker}"))?).ok()?;
    record["directories"].as_array()?.iter().map(|directory| directory["counter"].as_u64()).min()?
}

/// That of the first log directory, which is stamped first.
fn stamped_counter(disk: &SimWorld) -> Option<u64> {
    serde_json::from_slice::<Value>(&disk.read_file("/data0/thalweg.disk")?).ok()?["counter"].as_u64()
}
