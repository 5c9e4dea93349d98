//! The faults that only etcd has.

use thalweg_controller_model::{EtcdFault, EtcdSnapshot, Space};

use super::Schedule;
use crate::machine::Host;

/// How long the members take to notice that they have no leader.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

impl Schedule {
    async fn hold(&self, fault: EtcdFault) {
        self.cluster.etcd().begin(fault);
        self.wait().await;
        self.cluster.etcd().end(fault);
    }

    /// Some of the writes are executed before their sender has reconnected, and others long after.
    pub(super) async fn delay_writes(&self) {
        let cluster = &self.cluster;
        cluster.etcd().lateness.set(0.3);
        for _ in 0..self.duration_ms().div_ceil(100) {
            cluster.sleep_between_ms(0, 200).await;
            if cluster.random(|prng| prng.chance(0.4)) {
                cluster.etcd().apply_late_write();
            }
        }
        cluster.etcd().lateness.set(0.0);
        while cluster.etcd().has_late_write() {
            cluster.sleep_between_ms(0, 300).await;
            cluster.etcd().apply_late_write();
        }
    }

    pub(super) async fn freeze_member(&self) {
        let member = self.cluster.random(|prng| prng.below(Host::ETCD.len() as u64));
        self.hold(EtcdFault::Frozen(member as usize)).await;
    }

    /// A member starts alone, with an empty disk or from a snapshot.
    pub(super) async fn make_member_stray(&self) {
        let (cluster, etcd) = (&self.cluster, self.cluster.etcd());
        let member = cluster.random(|prng| prng.below(Host::ETCD.len() as u64));
        let data =
            if cluster.random(|prng| prng.chance(0.5)) { etcd.snapshot() } else { EtcdSnapshot::default() };
        cluster.sleep_between_ms(0, 1_000).await;
        etcd.set_stray(Some((member as usize, data)));
        self.wait().await;
        etcd.set_stray(None);
        assert_eq!(etcd.stray_leases.get(), 0, "a broker begins a session with a stray member of etcd");
    }

    pub(super) async fn hang_watches(&self) {
        self.hold(EtcdFault::OpenWatchesHang).await;
    }

    pub(super) async fn lose_quorum(&self) {
        self.cluster.etcd().begin(EtcdFault::CommitsStalled);
        self.cluster.sleep_between_ms(0, ELECTION_TIMEOUT_MS).await;
        self.hold(EtcdFault::NoLeader).await;
        self.cluster.etcd().end(EtcdFault::CommitsStalled);
    }

    /// The controller has most of the watches, so it is the victim more often.
    pub(super) async fn withhold_events(&self, victim: i32) {
        let cluster = &self.cluster;
        let victim = cluster
            .nodes()
            .controller()
            .filter(|_| cluster.random(|prng| prng.chance(0.5)))
            .unwrap_or(victim);
        self.hold(EtcdFault::EventsWithheld(Host::broker(victim).address().ip())).await;
    }

    /// The events that the victim lacks are gone before it gets them.
    pub(super) async fn compact_history(&self, victim: i32) {
        self.withhold_events(victim).await;
        self.cluster.etcd().compact();
    }

    /// etcd revokes them one by one, so a controller may see the others go.
    pub(super) async fn expire_all_leases(&self) {
        let cluster = &self.cluster;
        let gap_ms_max = cluster.random(|prng| prng.pick(&[0, 5, 100]));
        for lease in cluster.etcd().leases() {
            cluster.nodes().end_session(lease);
            cluster.sleep_between_ms(0, gap_ms_max).await;
        }
    }

    pub(super) async fn fill_quota(&self) {
        let cluster = &self.cluster;
        cluster.etcd().set_space(Space::AlmostFull);
        cluster.sleep_ms(self.duration_ms() / 2).await;
        cluster.etcd().set_space(cluster.random(|prng| prng.pick(&[Space::Alarm, Space::Exceeded])));
        cluster.sleep_ms(self.duration_ms() / 2).await;
        cluster.etcd().compact();
        cluster.etcd().set_space(Space::Free);
    }
}
