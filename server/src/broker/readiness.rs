//! When a cluster member answers clients, and when it reports itself as ready. On shard 0.
//!
//! Client requests are held until the controller has sent the complete metadata once; later ones are answered from the last
//! metadata, as Kafka does. Readiness is stricter, and is lost again with the ZooKeeper session or the controller.

use std::rc::Rc;

use thalweg_engine::io::Monotonic;
use thalweg_runtime::{first_of, on_all_shards};

use crate::bounds::{METADATA_SILENCE_MAX, NOT_READY_WARNING_AFTER};
use crate::cluster::{Cluster, Contact};
use crate::metadata::MetadataImage;
use crate::metrics::NotReady;
use crate::shard::ServerShard;
use crate::zookeeper::ZkError;

/// Holds client requests on every shard from now on, and lets them go once the metadata is complete. Before the listeners open.
pub(super) async fn start(shard: &Rc<ServerShard>, cluster: &Rc<Cluster>) {
    // An image begins with this broker as its own controller.
    shard.metadata.set_controller(None);
    shard.metrics.set_not_ready(Some(NotReady::Unregistered));
    on_all_shards(shard, |there| async move { there.connections.hold_clients() }).await;
    shard.io.spawn("first metadata", admit_clients(Rc::clone(shard), Rc::clone(cluster))).detach();
    shard.io.spawn("readiness", report(Rc::clone(shard), Rc::clone(cluster))).detach();
}

async fn admit_clients(shard: Rc<ServerShard>, cluster: Rc<Cluster>) {
    loop {
        let changed = cluster.contact_changed();
        if cluster.contact().metadata.is_some() {
            break;
        }
        changed.await;
    }
    match await_all_topics(&shard, &cluster).await {
        Ok(()) => {}
        Err(ZkError::Closed) => return,
        Err(error) => tracing::warn!("Cannot check that the controller's metadata has every topic: {error}"),
    }
    on_all_shards(&shard, |there| async move { there.connections.admit_clients() }).await;
}

/// Waits until the metadata has the topics that ZooKeeper has now. A controller's first UpdateMetadata may have only the live
/// brokers, and older versions of Thalweg send the partitions in several parts, ordered by name.
async fn await_all_topics(shard: &ServerShard, cluster: &Cluster) -> Result<(), ZkError> {
    let mut missing = cluster.topic_names().await?;
    let (mut progress, mut deadline) = (None, shard.io.now());
    loop {
        let changed = cluster.contact_changed();
        let image = shard.metadata.snapshot();
        // A part may end in the middle of a topic.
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
            deadline = shard.io.now().after(METADATA_SILENCE_MAX);
        }
        if shard.io.timeout(deadline.since(shard.io.now()), changed).await.is_err() {
            tracing::warn!(
                "The controller has sent no metadata for partition {topic}-{index} within {METADATA_SILENCE_MAX:?}, although \
                 ZooKeeper has it. Serving clients without it; check the controller's log"
            );
            return Ok(());
        }
    }
}

/// Keeps what `/readyz` says up to date, and logs an obstacle that lasts. For as long as the shard runs.
async fn report(shard: Rc<ServerShard>, cluster: Rc<Cluster>) {
    // Replicas that are added later must not make a broker that serves unready.
    let mut was_ready_in = None;
    let (mut reported, mut warn_at, mut has_warned) = (None, None, false);
    loop {
        let changed = cluster.contact_changed();
        let (contact, now) = (cluster.contact(), shard.io.now());
        let is_holding = shard.connections.holds_clients();
        let needs_roles = || was_ready_in != contact.broker_epoch && has_replicas(&shard.metadata.image());
        let not_ready = obstacle(&contact, now, is_holding, needs_roles);
        shard.metrics.set_not_ready(not_ready);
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
                was_ready_in = contact.broker_epoch;
                if std::mem::take(&mut has_warned) {
                    tracing::info!("This broker is ready");
                }
            }
        }
        let woken = async {
            match is_holding {
                true => first_of(changed, shard.connections.clients_admitted()).await,
                false => changed.await,
            }
        };
        match warn_at.into_iter().chain(contact.expires.filter(|at| *at > now)).min() {
            Some(at) => first_of(woken, shard.io.sleep_until(at)).await,
            None => woken.await,
        }
    }
}

fn has_replicas(image: &MetadataImage) -> bool {
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.placement.replicas.contains(&image.broker.id))
}

/// The first thing that keeps the broker from being ready.
fn obstacle(
    contact: &Contact,
    now: Monotonic,
    is_holding: bool,
    needs_roles: impl FnOnce() -> bool,
) -> Option<NotReady> {
    if contact.expires.is_some_and(|at| at <= now) {
        return Some(NotReady::NoSession);
    }
    let Some(broker_epoch) = contact.broker_epoch else { return Some(NotReady::Unregistered) };
    let Some(controller_epoch) = contact.controller_epoch else { return Some(NotReady::NoController) };
    if contact.metadata.is_none_or(|told| told.broker < broker_epoch || told.controller < controller_epoch) {
        return Some(NotReady::Unreached);
    }
    if is_holding {
        return Some(NotReady::PartialMetadata);
    }
    (contact.roles.is_none_or(|told| told.broker < broker_epoch) && needs_roles())
        .then_some(NotReady::NoRoles)
}
