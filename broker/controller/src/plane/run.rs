//! Runs a cluster member from startup to controlled shutdown, on the controller shard.
//!
//! ```text
//! join -> meta.properties -> restore -> settings -> features -> services -> ACLs -> listeners -> disks -> registration -> (serving) -> controlled shutdown -> leave
//! ```

use std::rc::Rc;

use thalweg_engine_core::reactor::sync::Latch;
use thalweg_lifecycle::{FatalError, Host, Identity, describe_logs};
use thalweg_metadata::InternalReplication;
use thalweg_runtime::first_of;

use super::disks::Disks;
use super::member::ClusterMember;
use super::{
    acls, alter_partition, balancing, failover, features, readiness, reconciliation, restore,
    retention_pause, settings, tiering, to_controller, tokens,
};
use crate::cluster::Cluster;

/// Serves until the stop request, or until no log directory is left.
pub(super) async fn run(member: &Rc<ClusterMember>, host: &Rc<dyn Host>) -> Result<(), FatalError> {
    assert!(member.host.set(Rc::downgrade(host)).is_ok(), "a broker starts once");
    let context = &member.context;
    let (store, reason) = (member.ensemble.address.settings(), &member.ensemble.reason);
    tracing::info!("Starting as a member of the cluster in {store}: {reason}");
    let joining = Cluster::join(&member.io, &member.config.cluster, member.ensemble.join_options(context)?);
    let Some(joined) = context.stop.unless_requested(joining).await.transpose()? else { return Ok(()) };
    let cluster = member.cluster.get_or_init(|| joined);
    let identity = context.identity.clone().in_cluster(cluster.id(), cluster.cluster_id());
    member.metadata.identify(identity.broker_id, &identity.cluster_id);
    let checked =
        context.stop.unless_requested(restore::check_directories(cluster.session(), &identity)).await;
    let Some(()) = checked.transpose()? else { return Ok(()) };
    identity.store(&member.io).await?;
    let admitted = readiness::start(member, cluster, host).await;
    let served = serve(member, cluster, &identity, &**host, admitted).await;
    cluster.leave().await;
    served
}

async fn serve(
    member: &Rc<ClusterMember>,
    cluster: &Rc<Cluster>,
    identity: &Identity,
    host: &dyn Host,
    admitted: Latch,
) -> Result<(), FatalError> {
    let (io, stop) = (&member.io, &member.context.stop);
    let replicas = member.replicas().map_err(FatalError::new)?;
    // What fails here is repeated after the registration.
    let Some(_) = stop.unless_requested(reconciliation::finish_missed_deletions(member)).await else {
        return Ok(());
    };
    let Some(()) = stop.unless_requested(restore::start(member, identity)).await.transpose()? else {
        return Ok(());
    };
    // Load the settings before retention and compaction start, and before any topic inherits from the
    // broker's settings.
    let Some(()) = stop.unless_requested(settings::load(member)).await.transpose()? else { return Ok(()) };
    cluster.set_cordoned(member.metadata.image().config.is_fully_cordoned());
    cluster.set_internal_topics(InternalReplication::all(&member.config));
    let Some(()) = stop.unless_requested(features::start(member)).await else { return Ok(()) };
    let partitions = describe_logs(member).await;
    host.start_services().await;
    io.spawn("in-sync replicas", alter_partition::run(Rc::clone(member))).detach();
    io.spawn("failover", failover::run(Rc::clone(member), Rc::clone(cluster), Rc::clone(&replicas))).detach();
    io.spawn("log reconciliation", reconciliation::run(Rc::clone(member))).detach();
    io.spawn("configurations", settings::follow(Rc::clone(member))).detach();
    io.spawn("delegation tokens", tokens::follow(Rc::clone(member))).detach();
    io.spawn("upload permit", tiering::permit_uploads(Rc::clone(member))).detach();
    if member.config.authorizer.is_some() {
        let Some(()) = stop.unless_requested(acls::load(member)).await.transpose()? else { return Ok(()) };
        io.spawn("ACLs", acls::follow(Rc::clone(member))).detach();
    }
    let node = member.registration(&host.open_listeners().await?);
    // Check the addresses again: recovery may have taken a long time, and only now is every port known.
    let Some(()) = stop.unless_requested(cluster.check_addresses(&node)).await.transpose()? else {
        return Ok(());
    };
    let registered = stop.unless_requested(Disks::register(member, cluster, identity, node, admitted));
    let Some(disks) = registered.await.transpose()? else { return Ok(()) };
    io.spawn("retention pause", retention_pause::run(Rc::clone(member), Rc::clone(cluster))).detach();
    io.spawn("balancer", balancing::run(Rc::clone(member), Rc::clone(cluster))).detach();
    host.started(&partitions);
    let (mut failure, mut superseded) = (None, None);
    first_of(async { failure = stop.unless_requested(replicas.watch_disks()).await }, async {
        superseded = Some(disks.superseded().await)
    })
    .await;
    if let Some(error) = superseded {
        host.stopping("another process has used its id");
        return Err(error);
    }
    match &failure {
        Some(failure) => host.stopping(&failure.to_string()),
        None => host.stopping(stop.requested().await),
    }
    replicas.membership().inspect(|membership| membership.begin_stopping());
    to_controller::controlled_shutdown(member).await;
    disks.close().await;
    failure.map_or(Ok(()), |failure| {
        Err(FatalError::new(format!(
            "all log directories have failed ({failure}). The broker has shut down so that other brokers lead its \
             partitions. Replace the disk and restart with the same broker.id: the other replicas fill an empty directory"
        )))
    })
}
