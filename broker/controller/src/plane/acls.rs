//! Applies the ACLs in ZooKeeper to the image, and writes ACL changes to ZooKeeper. Runs on the controller shard.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_metadata::acl::{Binding, Entry, Filter, Resource, acl_entry, acl_removal};
use thalweg_metadata::{CONTROLLER_SHARD, ChangeError};
use thalweg_node_store::StoreError;
use thalweg_runtime::detached_call_on;
use uuid::Uuid;

use super::member::ClusterMember;
use crate::bounds::{REFRESH_MAX, ZOOKEEPER_LOG_REPEAT_INTERVAL};
use crate::cluster::{ChangedAcls, Cluster};
use crate::error::ClusterError;

/// Applies all ACLs. Call it before the listeners open, so that no client can bypass them.
///
/// # Errors
/// [`ClusterError`], also for a node that cannot be read; a connection loss is retried.
pub(super) async fn load(member: &Rc<ClusterMember>) -> Result<(), ClusterError> {
    let Some(cluster) = member.cluster.get() else { return Ok(()) };
    cluster.ensure_acl_nodes().await?;
    reload_changed(member, cluster).await?;
    cluster.require_readable_acls()
}

/// Applies ACL changes for as long as the shard runs.
pub(super) async fn follow(member: Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().map(Rc::clone) else { return };
    loop {
        cluster.some_changed_acls().await;
        match reload_changed(&member, &cluster).await {
            Ok(()) => {}
            Err(ClusterError::Store(StoreError::Closed)) => return,
            Err(error) => {
                tracing::error!(
                    event = "acl_reload_failed",
                    "Failed to read changed ACLs from the metadata store: {error}. The previous ACLs still apply. Retrying."
                );
                member.io.sleep(ZOOKEEPER_LOG_REPEAT_INTERVAL).await;
            }
        }
    }
}

/// Applies the ACLs that have changed. The future must not be cancelled, because each notification is read only once.
async fn reload_changed(member: &ClusterMember, cluster: &Cluster) -> Result<(), ClusterError> {
    let _lock = member.acls_lock.acquire(1).await;
    let changed = changed(member, cluster).await.inspect_err(|_| cluster.invalidate_acls())?;
    for resource in &changed {
        reload(member, cluster, resource).await?;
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

/// Applies the ACLs of a resource's node. The caller holds the lock.
async fn reload(member: &ClusterMember, cluster: &Cluster, resource: &Resource) -> Result<(), ClusterError> {
    let wanted = cluster.enforced_acls(resource).await.inspect_err(|_| cluster.invalidate_acls())?;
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
        cluster.invalidate_acls();
        ClusterError::Malformed { path: format!("the ACLs of {resource:?}"), what: error.to_string() }
    })
}

fn failed(error: ClusterError) -> ChangeError {
    ChangeError::Storage(error.to_string())
}

/// Adds ACLs for the whole cluster.
///
/// # Errors
/// If a write to ZooKeeper failed.
pub(super) async fn create(member: &Rc<ClusterMember>, bindings: Vec<Binding>) -> Result<(), ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let mut resources: BTreeMap<Resource, Vec<Entry>> = BTreeMap::new();
    for Binding { resource, entry } in bindings {
        resources.entry(resource).or_default().push(entry);
    }
    for (resource, entries) in resources {
        let add = |now: &mut BTreeSet<Entry>| now.extend(entries.iter().cloned());
        cluster.alter_acls(&resource, add).await.map_err(failed)?;
        let _lock = member.acls_lock.acquire(1).await;
        reload(member, cluster, &resource).await.map_err(failed)?;
    }
    Ok(())
}

/// Removes the ACLs that the filters match from the whole cluster. Returns the removed ACLs for each filter.
///
/// # Errors
/// As [`create`].
pub(super) async fn delete(
    member: &Rc<ClusterMember>,
    filters: Vec<Filter>,
) -> Result<Vec<Vec<Binding>>, ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    reload_changed(member, cluster).await.map_err(failed)?;
    let found = member.metadata.snapshot().acls().found(&member.io, &filters).await;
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
        let _lock = member.acls_lock.acquire(1).await;
        reload(member, cluster, &resource).await.map_err(failed)?;
    }
    Ok(deleted)
}

/// Applies the changes made through any broker so far, if ZooKeeper responds in time, so that a client reads its own writes.
pub(super) async fn refresh(member: &Rc<ClusterMember>) {
    let refresh = |there: Rc<ClusterMember>| async move {
        let Some(cluster) = there.cluster.get().map(Rc::clone) else { return };
        let (known, here) = (Latch::new(), Rc::clone(&there));
        let sent = known.clone();
        let reloading = async move {
            // An error can be ignored here, because `follow` logs it and retries.
            let _known = reload_changed(&here, &cluster).await;
            sent.set();
        };
        there.io.spawn("ACLs", reloading).detach();
        let _late = there.io.timeout(REFRESH_MAX, known.wait()).await;
    };
    // An error means that the broker is shutting down.
    let _ended = detached_call_on(member, CONTROLLER_SHARD, refresh).await;
}
