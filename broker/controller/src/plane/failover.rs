//! Acts on the brokers' probes of each other before any session has expired. Runs on the controller shard.
//!
//! An active controller moves leadership away from the demoted brokers. If some cannot reach the controller itself, the others end its term.
//! Both are ordinary elections, so a wrong suspicion loses nothing.

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_replication::{Illness, ReplicaManager};
use thalweg_runtime::first_of;

use super::member::ClusterMember;
use crate::bounds::DEPOSITION_INTERVAL;
use crate::cluster::Cluster;

pub(super) async fn run(member: Rc<ClusterMember>, cluster: Rc<Cluster>, replicas: Rc<ReplicaManager>) {
    let mut was_cut = BTreeSet::new();
    loop {
        let changed = first_of(replicas.verdict_changed(), cluster.contact_changed());
        let verdict = replicas.verdict();
        cluster.set_health(verdict.demoted.keys().copied().collect(), verdict.is_unfit);
        for id in std::mem::replace(&mut was_cut, verdict.cut.clone()).difference(&verdict.cut) {
            cluster.active().inspect(|active| active.reconnect(*id));
        }
        let may_stand = member.config.cluster.is_controller_eligible && cluster.broker_epoch().is_some();
        let is_unfit = |id: &i32| {
            verdict.demoted.get(id) == Some(&Illness::Unreachable) || verdict.unfit_controller == Some(*id)
        };
        match cluster.controller().filter(|id| is_unfit(id) && may_stand) {
            Some(controller) => {
                let began = member.io.now();
                let _elapsed = member.io.timeout(DEPOSITION_INTERVAL, cluster.depose(controller)).await;
                // The new controller needs each verdict at once.
                first_of(member.io.sleep_until(began.after(DEPOSITION_INTERVAL)), replicas.verdict_changed())
                    .await;
            }
            None => changed.await,
        }
    }
}
