//! Faults of the control plane itself.

use std::time::Duration;

use thalweg_controller_model::Failover;

use super::Schedule;
use crate::control::Control;
use crate::machine::Host;
use crate::missed_restart;

impl Schedule {
    pub(super) fn expire_session(&self, victim: i32) {
        match self.cluster.control() {
            Control::ZooKeeper(_) | Control::Etcd(_) => {
                let nodes = self.cluster.nodes();
                nodes.session(victim).into_iter().for_each(|id| nodes.end_session(id));
            }
            Control::KRaft(quorum) => quorum.expire_session(victim),
        }
    }

    pub(super) async fn drop_connections(&self) {
        let set_loss = |probability| match self.cluster.control() {
            Control::ZooKeeper(_) | Control::Etcd(_) => self.cluster.nodes().set_loss(probability),
            // Use a higher probability, because a broker sends far fewer requests to controllers than to ZooKeeper.
            Control::KRaft(quorum) => quorum.loss.set(4.0 * probability),
        };
        set_loss(0.05);
        self.wait().await;
        set_loss(0.0);
    }

    pub(super) async fn restart_with_slow_controller(&self, victim: i32) {
        let cluster = &self.cluster;
        if cluster.plan.quorum.is_some() {
            cluster.quorum().stall_commits();
            self.restart_behind(victim, &[]).await;
            return cluster.quorum().resume_commits();
        }
        let controller = cluster.nodes().controller().filter(|id| *id != victim).map(Host::broker);
        self.restart_behind(victim, controller.map(|from| (from, Host::broker(victim))).as_slice()).await;
    }

    pub(super) async fn miss_restart(&self, victim: i32) {
        let cluster = &self.cluster;
        missed_restart::stall_commits(cluster, victim);
        cluster.sleep_between_ms(0, 1_500).await;
        if cluster.plan.quorum.is_some() {
            return missed_restart::restart_unfenced(cluster, victim).await;
        }
        missed_restart::suspend_controller(cluster);
        missed_restart::restart(cluster, victim).await;
        missed_restart::resume_controller(cluster);
    }

    /// Uncommitted records pile up, the quorum is without a leader for a while, and the next one is slow to commit.
    pub(super) async fn fail_over(&self) {
        let cluster = &self.cluster;
        cluster.quorum().stall_commits();
        cluster.sleep_ms(self.duration_ms() / 3).await;
        let how =
            cluster.random(|prng| prng.pick(&[Failover::Resigns, Failover::Crashes, Failover::IsCutOff]));
        cluster.quorum().depose(how);
        cluster.sleep_ms(self.duration_ms() / 4).await;
        cluster.quorum().elect();
        cluster.sleep_ms(self.duration_ms() / 8).await;
        cluster.quorum().resume_commits();
        cluster.sleep_ms(self.duration_ms() / 2).await;
        cluster.quorum().recover_voters();
    }

    pub(super) async fn delay_responses(&self) {
        self.cluster.quorum().lateness.set((0.3, Duration::from_millis(self.duration_ms())));
        self.wait().await;
        self.cluster.quorum().lateness.take();
    }

    pub(super) async fn withhold_metadata_log(&self, victim: i32) {
        let address = Host::broker(victim).address().ip();
        self.cluster.quorum().withhold_log(address, true);
        self.wait().await;
        self.cluster.quorum().withhold_log(address, false);
    }

    /// The victim is disconnected during the compaction, so the records that it lacks are gone when it returns.
    pub(super) async fn compact_metadata_log(&self, victim: i32) {
        self.block(&Host::CONTROLLERS.map(|controller| (Host::broker(victim), controller))).await;
        self.cluster.quorum().compact_log();
    }
}
