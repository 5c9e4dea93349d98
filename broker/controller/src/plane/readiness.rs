//! Decides when a cluster member serves clients, and when it reports itself as ready. Runs on the controller shard.
//!
//! Client requests are held until the controller has sent the complete metadata once. Later ones are served from the last
//! metadata, as in Kafka. Readiness is stricter, and is lost again with the ZooKeeper session or the controller.

use std::rc::Rc;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_lifecycle::{Host, NotReady};
use thalweg_metadata::MetadataImage;
use thalweg_node_store::StoreError;
use thalweg_runtime::first_of;

use super::member::ClusterMember;
use crate::address::StoreAddress;
use crate::bounds::{METADATA_IDLE_TIMEOUT, NOT_READY_WARNING_AFTER};
use crate::cluster::{Cluster, ConnectionState};

pub const NO_SESSION: NotReady =
    NotReady("ZooKeeper has been unreachable for longer than zookeeper.session.timeout.ms");
pub const UNREGISTERED: NotReady = NotReady("the broker is not registered in ZooKeeper");
const NO_ETCD_SESSION: NotReady =
    NotReady("etcd has been unusable for longer than etcd.session.timeout.ms; the log says why");
const UNREGISTERED_IN_ETCD: NotReady = NotReady("the broker is not registered in etcd");
pub const NO_CONTROLLER: NotReady = NotReady("the cluster has no active controller");
pub const UNREACHED: NotReady = NotReady(
    "the active controller has not connected to this broker. Check advertised.listeners, the security settings of the \
     inter-broker listener, and the controller's log",
);
const ISOLATED: NotReady = NotReady("this broker and most of the others do not reach each other");
pub const PARTIAL_METADATA: NotReady = NotReady("the controller has not sent the metadata of all topics yet");
pub const NO_ROLES: NotReady =
    NotReady("the controller has not sent its leader and follower assignments (LeaderAndIsr) yet");

/// Holds client requests on every shard from now on, and admits them once the metadata is complete. Call it
/// before the listeners open. Returns the latch that is set then.
pub(super) async fn start(member: &Rc<ClusterMember>, cluster: &Rc<Cluster>, host: &Rc<dyn Host>) -> Latch {
    // Clear the controller id, because the initial image names this broker as the controller.
    member.metadata.set_controller(None);
    host.set_not_ready(Some(naming_store(member, UNREGISTERED)));
    host.hold_clients().await;
    let admitted = Latch::new();
    let admit = admit_clients(Rc::clone(member), Rc::clone(cluster), Rc::clone(host), admitted.clone());
    member.io.spawn("first metadata", admit).detach();
    member
        .io
        .spawn("readiness", report(Rc::clone(member), Rc::clone(cluster), Rc::clone(host), admitted.clone()))
        .detach();
    admitted
}

async fn admit_clients(member: Rc<ClusterMember>, cluster: Rc<Cluster>, host: Rc<dyn Host>, admitted: Latch) {
    loop {
        let changed = cluster.contact_changed();
        if cluster.connection_state().metadata.is_some() {
            break;
        }
        changed.await;
    }
    match await_all_topics(&member, &cluster).await {
        Ok(()) => {}
        Err(StoreError::Closed) => return,
        Err(error) => tracing::warn!("Cannot check that the controller's metadata has every topic: {error}"),
    }
    host.admit_clients().await;
    admitted.set();
}

/// Waits until the metadata has the topics that ZooKeeper has now. A controller's first UpdateMetadata may have only the live
/// brokers, and older versions of Thalweg send the partitions in several parts, ordered by name.
async fn await_all_topics(member: &ClusterMember, cluster: &Cluster) -> Result<(), StoreError> {
    let mut missing = cluster.topic_names().await?;
    let (mut progress, mut deadline) = (None, member.io.now());
    loop {
        let changed = cluster.contact_changed();
        let image = member.metadata.snapshot();
        // The last topic may be incomplete, because an UpdateMetadata may end in the middle of a topic.
        let last = image.topics().last().map(|topic| &topic.name);
        missing.retain(|name| image.topic(name).is_none() || Some(name) == last);
        let (topic, index) = loop {
            let Some(name) = missing.first() else { return Ok(()) };
            let known = image.topic(name).map_or(0, |topic| topic.partitions.len());
            let next = i32::try_from(known).unwrap_or(i32::MAX);
            if cluster.is_announced(name, next).await? {
                break (name.clone(), next);
            }
            missing.pop_first();
        };
        if progress.replace((missing.len(), index)) != Some((missing.len(), index)) {
            deadline = member.io.now().after(METADATA_IDLE_TIMEOUT);
        }
        if member.io.timeout(deadline.since(member.io.now()), changed).await.is_err() {
            tracing::warn!(
                "The controller has sent no metadata for partition {topic}-{index} within {METADATA_IDLE_TIMEOUT:?}, although \
                 the metadata store has it. Serving clients without it; check the controller's log"
            );
            return Ok(());
        }
    }
}

/// Keeps the `/readyz` status up to date, and logs a persistent reason for not being ready, for as long as
/// the shard runs.
async fn report(member: Rc<ClusterMember>, cluster: Rc<Cluster>, host: Rc<dyn Host>, admitted: Latch) {
    // Once the broker is serving, replicas that are added later must not make it unready.
    let mut was_ready_in = None;
    let (mut reported, mut warn_at, mut has_warned) = (None, None, false);
    loop {
        let verdict_changed = member.replicas().ok().map(|replicas| replicas.verdict_changed());
        let changed = first_of(cluster.contact_changed(), async {
            match verdict_changed {
                Some(changed) => changed.await,
                None => std::future::pending().await,
            }
        });
        let (connection_state, now) = (cluster.connection_state(), member.io.now());
        let is_holding = !admitted.is_set();
        let needs_roles =
            || was_ready_in != connection_state.broker_epoch && has_replicas(&member.metadata.image());
        let not_ready = not_ready_reason(&connection_state, now, is_holding, needs_roles);
        // It stays cut off during the steps between a new registration and its roles. Before its first metadata, it has none that
        // could be outdated, and the other brokers may not list it yet.
        if let (None | Some(NO_SESSION | UNREGISTERED), Ok(replicas)) = (not_ready, member.replicas()) {
            let is_cut_off = not_ready.is_some() && !is_holding;
            replicas.membership().inspect(|membership| membership.set_cut_off(is_cut_off));
        }
        let is_isolated = member.replicas().is_ok_and(|replicas| replicas.verdict().is_isolated);
        let not_ready = not_ready.map(|why| naming_store(&member, why)).or(is_isolated.then_some(ISOLATED));
        host.set_not_ready(not_ready);
        if std::mem::replace(&mut reported, not_ready) != not_ready {
            warn_at = not_ready.map(|_| now.after(NOT_READY_WARNING_AFTER));
        }
        match not_ready {
            Some(why) if warn_at.take_if(|at| *at <= now).is_some() => {
                has_warned = true;
                tracing::warn!("This broker is not ready: {why}");
            }
            Some(_) => {}
            None => {
                was_ready_in = connection_state.broker_epoch;
                if std::mem::take(&mut has_warned) {
                    tracing::info!("This broker is ready");
                }
            }
        }
        let woken = async {
            match is_holding {
                true => first_of(changed, admitted.wait()).await,
                false => changed.await,
            }
        };
        match warn_at.into_iter().chain(connection_state.expires.filter(|at| *at > now)).min() {
            Some(at) => first_of(woken, member.io.sleep_until(at)).await,
            None => woken.await,
        }
    }
}

fn naming_store(member: &ClusterMember, why: NotReady) -> NotReady {
    match (&member.ensemble.address, why) {
        (StoreAddress::Etcd(_), NO_SESSION) => NO_ETCD_SESSION,
        (StoreAddress::Etcd(_), UNREGISTERED) => UNREGISTERED_IN_ETCD,
        _ => why,
    }
}

fn has_replicas(image: &MetadataImage) -> bool {
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.placement.replicas.contains(&image.broker.id))
}

/// The first reason why the broker is not ready, if any.
fn not_ready_reason(
    connection_state: &ConnectionState,
    now: Monotonic,
    is_holding: bool,
    needs_roles: impl FnOnce() -> bool,
) -> Option<NotReady> {
    if connection_state.may_have_expired(now) {
        return Some(NO_SESSION);
    }
    let Some(broker_epoch) = connection_state.broker_epoch else { return Some(UNREGISTERED) };
    let Some(controller_epoch) = connection_state.controller_epoch else { return Some(NO_CONTROLLER) };
    if connection_state
        .metadata
        .is_none_or(|sent| sent.broker < broker_epoch || sent.controller < controller_epoch)
    {
        return Some(UNREACHED);
    }
    if is_holding {
        return Some(PARTIAL_METADATA);
    }
    (connection_state.roles.is_none_or(|sent| sent.broker < broker_epoch) && needs_roles())
        .then_some(NO_ROLES)
}
