//! What tiered storage needs from this control plane: whether it may upload, and which topics were really deleted.
//!
//! A broker without a store keeps its replicas of a tiered topic. That is safe: it has all their records on its disk, or
//! else it gets OFFSET_MOVED_TO_TIERED_STORAGE and stays out of the ISR.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use thalweg_config::tiered::ListTopicConfig;
use thalweg_metadata::tiering::TieringError;
use thalweg_metadata::{Alteration, AlterationError, ChangeError, ConfigResource, MetadataImage};
use thalweg_protocol::control::UpdateMetadataRequest;
use uuid::Uuid;

use super::late::is_deletion;
use super::member::ClusterMember;
use crate::address::StoreAddress;
use crate::bounds::{DELETED_TOPICS_KEPT, TIERING_CHECK_INTERVAL};
use crate::cluster::Cluster;

/// The state that all shards share.
#[derive(Default)]
pub(super) struct Tiering {
    /// Whether segments may be uploaded, or why not. None until that is known.
    pub upload_permit: Option<Result<(), String>>,
    /// The topics whose deletion any controller has announced, oldest first.
    pub deleted: VecDeque<Uuid>,
}

/// Remembers the deletions of `request`. Call it before they reach the image.
pub(super) fn note_deletions(member: &ClusterMember, request: &UpdateMetadataRequest) {
    note_deleted(member, request.topics.iter().filter(|topic| is_deletion(topic)).map(|topic| topic.id));
}

/// Remembers that a controller has deleted these topics.
pub(super) fn note_deleted(member: &ClusterMember, topics: impl IntoIterator<Item = Uuid>) {
    if member.config.tiered.config().is_some() {
        let deleted = &mut member.ensemble.tiering().deleted;
        deleted.extend(topics);
        deleted.drain(..deleted.len().saturating_sub(DELETED_TOPICS_KEPT));
    }
}

/// Permits uploads once no Kafka broker can join. Runs on the controller shard.
pub(super) async fn permit_uploads(member: Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().filter(|_| member.config.tiered.config().is_some()) else {
        return;
    };
    if matches!(member.ensemble.address, StoreAddress::Etcd(_)) {
        member.ensemble.tiering().upload_permit = Some(Ok(()));
        return;
    }
    loop {
        member.io.sleep(TIERING_CHECK_INTERVAL).await;
        let image = member.metadata.snapshot();
        let is_permitted = member.ensemble.tiering().upload_permit == Some(Ok(()));
        let permit = match image.topics().any(|topic| topic.config.tiering.enabled) {
            // The operator may now remove the feature, to go back to Kafka.
            false => None,
            true if is_permitted => continue,
            true => Some(finalize(cluster, &image).await),
        };
        member.ensemble.tiering().upload_permit = permit;
    }
}

async fn finalize(cluster: &Cluster, image: &MetadataImage) -> Result<(), String> {
    match cluster.finalize_tiering(&known_brokers(image)).await {
        Ok(brokers) if brokers.is_empty() => Ok(()),
        Ok(brokers) => Err(format!(
            "brokers {:?} may run Kafka, an older Thalweg or no tiered storage. Start them with this version and the same \
             store, or decommission them",
            Vec::from_iter(brokers)
        )),
        Err(error) => Err(format!("cannot check that all brokers have tiered storage: {error}")),
    }
}

/// The brokers that are live or have a replica.
fn known_brokers(image: &MetadataImage) -> BTreeSet<i32> {
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|one| &one.placement.replicas).chain(image.brokers().keys()).copied().collect()
}

/// Refuses to turn on tiered storage for a topic while a live broker lacks it.
pub(super) async fn check_alteration(
    cluster: &Cluster,
    image: &MetadataImage,
    alteration: &Alteration,
) -> Result<(), AlterationError> {
    let ConfigResource::Topic(name) = &alteration.resource else { return Ok(()) };
    let enables = alteration.edits.iter().any(|edit| {
        edit.name == "remote.storage.enable"
            && edit.value.as_ref().is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    });
    let is_new = image.topic(name).is_some_and(|topic| !topic.config.tiering.is_requested);
    if !enables || !is_new || image.config.tiered.config().is_none() {
        return Ok(());
    }
    match cluster.brokers_without_tiering().await {
        Ok(brokers) if brokers.is_empty() => Ok(()),
        Ok(brokers) => Err(TieringError::NotOnAllBrokers(Vec::from_iter(brokers)).into()),
        Err(error) => Err(ChangeError::Storage(error.to_string()).into()),
    }
}

/// Lowers the default replication of the list of remote segments to what `brokers` can have. Stopped brokers with replicas always
/// count, so that the list never has fewer replicas than the topics that depend on it.
pub(super) fn list_config(image: &MetadataImage, config: ListTopicConfig, brokers: usize) -> ListTopicConfig {
    let is_set =
        |key| image.config.properties.get(&format!("rlmm.config.remote.log.metadata.topic.{key}")).is_some();
    let brokers = i16::try_from(known_brokers(image).len().max(brokers).max(1)).unwrap_or(i16::MAX);
    if is_set("replication.factor") || brokers >= config.replication_factor {
        return config;
    }
    let min_isr = if is_set("min.isr") { config.min_isr.min(brokers) } else { 1 };
    ListTopicConfig { replication_factor: brokers, min_isr, ..config }
}
