//! One seed: start, workload and faults, recovery, audit.

use std::rc::Rc;

use crate::cluster::Cluster;
use crate::plan::Selection;
use crate::workload::{ConsumerGroup, KEPT, ShareGroup, Workload};
use crate::{check, fault};

/// Runs the seed, and returns a summary that is the same in every run of it.
///
/// # Panics
/// When an invariant is violated, or a broker panics.
pub fn run(seed: u64, selection: Selection) -> String {
    let plan = selection.plan(seed);
    tracing::info!("{plan:?}");
    Cluster::run(plan, simulate)
}

async fn simulate(cluster: Rc<Cluster>) -> String {
    cluster.brokers().for_each(|id| cluster.start(id));
    check::settle(&cluster).await;
    let workload = Workload::prepare(&cluster).await;
    let _watch = cluster.io.spawn("invariants", check::watch_replicas(Rc::clone(&cluster)));
    let plan = &cluster.plan;
    let sharers = if plan.has_share_group { Some(ShareGroup::start(&cluster, KEPT).await) } else { None };
    let members =
        if plan.has_consumer_group { Some(ConsumerGroup::start(&cluster, KEPT).await) } else { None };
    let clients = workload.start();
    fault::inject(&cluster).await;
    let _operator = cluster.io.spawn("operator", fault::clear_stale_elr(Rc::clone(&cluster)));
    let _elections = cluster.io.spawn("operator", fault::give_up_missing_logs(Rc::clone(&cluster)));
    workload.stop();
    for client in clients {
        client.await;
    }
    let mut groups = String::new();
    if let Some(members) = members {
        groups += &(members.finish().await + ", ");
    }
    if let Some(sharers) = sharers {
        groups += &(sharers.finish().await + ", ");
    }
    if plan.has_balancer {
        check::balancer_rests(&cluster).await;
        groups += &format!("{} copies by the balancer, ", cluster.balancer.copies.get());
    }
    check::audit(&cluster).await;
    let remote = plan.tiering.as_ref().map(|_| format!("{}, ", cluster.store.state().bucket.counts));
    let (history, remote) = (cluster.history.borrow(), remote.unwrap_or_default());
    format!(
        "{} records committed, {} transactions, {} sendfile calls, {groups}{remote}a follower ahead of its leader in {} samples and {} crashes, {} s of virtual time, fingerprint {:016x}",
        history.partitions.values().map(|promises| promises.committed.len()).sum::<usize>(),
        history.transactions.len(),
        cluster.network.borrow().files_sent,
        cluster.early.sampled.get(),
        cluster.early.crashed.get(),
        cluster.now().0 / 1_000_000_000,
        cluster.network.borrow().fingerprint,
    )
}
