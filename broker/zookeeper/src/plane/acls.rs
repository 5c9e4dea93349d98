//! ACLs that lie in the cluster. On the shard that knows the cluster.
//!
//! They become metadata records like all else, so that what they mean is decided in one place.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use thalweg_engine::format::metadata_record::MetadataRecord;
use thalweg_engine::reactor::sync::Latch;
use thalweg_metadata::acl::{Binding, Entry, Filter, Resource, acl_entry, acl_removal};
use thalweg_metadata::{CONTROLLER_SHARD, ChangeError};
use thalweg_runtime::detached_call_on;
use uuid::Uuid;

use super::member::ClusterMember;
use crate::bounds::{REFRESH_MAX, ZOOKEEPER_LOG_REPEAT_INTERVAL};
use crate::client::ZkError;
use crate::cluster::{ChangedAcls, Cluster};
use crate::error::ClusterError;

/// Brings all ACLs into force: before anybody is served, who could do what is denied.
///
/// # Errors
/// [`ClusterError`], also for a node that cannot be read; a broken connection is waited for.
pub async fn load(member: &Rc<ClusterMember>) -> Result<(), ClusterError> {
    let Some(cluster) = member.cluster.get() else { return Ok(()) };
    cluster.ensure_acl_nodes().await?;
    learn_changed(member, cluster).await?;
    cluster.require_readable_acls()
}

/// Follows all changes. For as long as the shard runs.
pub async fn follow(member: Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().map(Rc::clone) else { return };
    loop {
        cluster.some_changed_acls().await;
        match learn_changed(&member, &cluster).await {
            Ok(()) => {}
            Err(ClusterError::ZooKeeper(ZkError::Closed)) => return,
            Err(error) => {
                tracing::error!("Changed ACLs are not known, and those before stay in force: {error}");
                member.io.sleep(ZOOKEEPER_LOG_REPEAT_INTERVAL).await;
            }
        }
    }
}

/// Not to be given up before its end: what it has been told of is told once.
async fn learn_changed(member: &ClusterMember, cluster: &Cluster) -> Result<(), ClusterError> {
    let _turn = member.acls_turn.acquire(1).await;
    let changed = changed(member, cluster).await.inspect_err(|_| cluster.lose_acls())?;
    for resource in &changed {
        learn(member, cluster, resource).await?;
    }
    Ok(())
}

async fn changed(member: &ClusterMember, cluster: &Cluster) -> Result<BTreeSet<Resource>, ClusterError> {
    match cluster.changed_acls().await? {
        ChangedAcls::These(changed) => Ok(changed),
        ChangedAcls::All => {
            let mut all = cluster.resources_with_acls().await?;
            let image = member.metadata.image();
            all.extend(image.acls().iter().map(|(_, binding)| binding.resource.clone()));
            Ok(all)
        }
    }
}

/// Brings into force what a resource's node says. One at a time: who holds the turn.
async fn learn(member: &ClusterMember, cluster: &Cluster, resource: &Resource) -> Result<(), ClusterError> {
    let wanted = cluster.enforced_acls(resource).await.inspect_err(|_| cluster.lose_acls())?;
    let records: Vec<MetadataRecord> = {
        let image = member.metadata.image();
        let known = image.acls().of(resource).map(|(id, binding)| (&binding.entry, id));
        let known: BTreeMap<&Entry, Uuid> = known.collect();
        let gone =
            known.iter().filter(|(entry, _)| !wanted.contains(**entry)).map(|(_, id)| acl_removal(*id));
        let new = wanted.iter().filter(|entry| !known.contains_key(entry)).map(|entry| {
            let id = u128::from(member.io.random()) << 64 | u128::from(member.io.random());
            acl_entry(Uuid::from_u128(id), Binding { resource: resource.clone(), entry: entry.clone() })
        });
        gone.chain(new).collect()
    };
    member.metadata.apply(&records).map(drop).map_err(|error| {
        cluster.lose_acls();
        ClusterError::Malformed { path: format!("the ACLs of {resource:?}"), what: error.to_string() }
    })
}

fn failed(error: ClusterError) -> ChangeError {
    ChangeError::Storage(error.to_string())
}

/// Adds ACLs for the whole cluster.
///
/// # Errors
/// When ZooKeeper did not take all of them.
pub async fn create(member: &Rc<ClusterMember>, bindings: Vec<Binding>) -> Result<(), ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let mut resources: BTreeMap<Resource, Vec<Entry>> = BTreeMap::new();
    for Binding { resource, entry } in bindings {
        resources.entry(resource).or_default().push(entry);
    }
    for (resource, entries) in resources {
        let add = |now: &mut BTreeSet<Entry>| now.extend(entries.iter().cloned());
        cluster.alter_acls(&resource, add).await.map_err(failed)?;
        let _turn = member.acls_turn.acquire(1).await;
        learn(member, cluster, &resource).await.map_err(failed)?;
    }
    Ok(())
}

/// Removes the ACLs that filters find from the whole cluster; returns those of each.
///
/// # Errors
/// As [`create`].
pub async fn delete(
    member: &Rc<ClusterMember>,
    filters: Vec<Filter>,
) -> Result<Vec<Vec<Binding>>, ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    learn_changed(member, cluster).await.map_err(failed)?;
    let found = member.metadata.image().acls().found(&filters);
    let resources: BTreeSet<Resource> =
        found.into_iter().flatten().map(|(_, binding)| binding.resource).collect();
    let mut deleted = vec![Vec::new(); filters.len()];
    for resource in resources {
        let bound = |entry: &Entry| Binding { resource: resource.clone(), entry: entry.clone() };
        let finder = |entry: &Entry| filters.iter().position(|filter| filter.matches(&bound(entry)));
        let mut removed = BTreeSet::new();
        let remove = |now: &mut BTreeSet<Entry>| {
            removed.extend(now.iter().filter(|entry| finder(entry).is_some()).cloned());
            now.retain(|entry| finder(entry).is_none());
        };
        cluster.alter_acls(&resource, remove).await.map_err(failed)?;
        for entry in &removed {
            finder(entry).into_iter().for_each(|filter| deleted[filter].push(bound(entry)));
        }
        let _turn = member.acls_turn.acquire(1).await;
        learn(member, cluster, &resource).await.map_err(failed)?;
    }
    Ok(deleted)
}

/// Brings into force what was changed until now, wherever, as far as ZooKeeper answers: a client that asks this broker after another one
/// has answered finds what it has changed.
pub async fn refresh(member: &Rc<ClusterMember>) {
    let refresh = |there: Rc<ClusterMember>| async move {
        let Some(cluster) = there.cluster.get().map(Rc::clone) else { return };
        let (known, here) = (Latch::new(), Rc::clone(&there));
        let told = known.clone();
        let learning = async move {
            // After an error it is tried again, with a line in the log.
            let _known = learn_changed(&here, &cluster).await;
            told.set();
        };
        there.io.spawn("ACLs", learning).detach();
        let _late = there.io.timeout(REFRESH_MAX, known.wait()).await;
    };
    // Without an answer the broker is ending.
    let _ended = detached_call_on(member, CONTROLLER_SHARD, refresh).await;
}
