//! Reads all of a cluster's metadata, for a migration.
//!
//! Invariants: nothing is written. A node that cannot be parsed is an error, and is never skipped. The result
//! is consistent only while no broker runs.

use std::collections::BTreeMap;

use thalweg_engine_core::format::metadata_record::DelegationTokenRecord;
use thalweg_engine_core::format::topic_id;
use thalweg_lifecycle::identity::Identity;
use thalweg_metadata::acl::Binding;
use thalweg_metadata::quota::Entity;
use thalweg_node_store::{Session, StoreError};
use thalweg_runtime::join_in_batches;
use uuid::Uuid;

use crate::bounds::TOOL_READS_AT_ONCE;
use crate::cluster::{self, ConfigSession, ConfigSessionError, GROUPS, Settings, TokenNode};
use crate::custody::Custody;
use crate::disks::{DISKS, record_path};
use crate::error::ClusterError;
use crate::node::{self, ProducerIdsNode, StateNode, TopicNode, path};
use crate::plane::{needs_repair, quota_entity, token_record};
use crate::sanitizer::plain;

/// A cluster's metadata, in the form that `thalweg migrate` reads from and writes to every place.
#[derive(Default)]
pub struct Export {
    pub cluster_id: String,
    pub running_brokers: Vec<i32>,
    pub topics: Vec<ExportedTopic>,
    /// Topics whose deletion has not finished. They are not in `topics`.
    pub deleted_topics: Vec<String>,
    /// Dynamic broker settings by broker id; the empty name has the cluster's defaults. Passwords may be encoded.
    pub brokers: BTreeMap<String, Settings>,
    pub groups: BTreeMap<String, Settings>,
    /// Client quotas. A user's entry also holds its SCRAM credentials.
    pub clients: Vec<(Entity, Settings)>,
    pub acls: Vec<Binding>,
    pub tokens: Vec<DelegationTokenRecord>,
    /// The first producer id that no broker has been given.
    pub next_producer_id: i64,
    /// How many broker ids have been generated.
    pub broker_sequence: i32,
    /// Whether there have been groups with the consumer protocol, or share groups.
    pub has_group_records: bool,
    /// What a store remembers of each broker's log directories, as it is stored.
    pub disks: BTreeMap<i32, Vec<u8>>,
}

#[derive(Default)]
pub struct ExportedTopic {
    pub name: String,
    pub id: Uuid,
    /// The topic's partitions, ordered by index.
    pub partitions: Vec<ExportedPartition>,
    pub settings: Settings,
    pub is_reassigning: bool,
}

#[derive(Default)]
pub struct ExportedPartition {
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
}

fn malformed(path: &str, what: &str) -> ClusterError {
    ClusterError::Malformed { path: path.to_owned(), what: what.to_owned() }
}

impl ConfigSession {
    /// Reads all the metadata of the cluster. None if the store holds no cluster. `local` is a broker on this machine, whose
    /// progress the store must have.
    ///
    /// # Errors
    /// If the store refuses a request or is not in use, or a node is not in Kafka's format.
    pub async fn export(&self, local: Option<&Identity>) -> Result<Option<Export>, ConfigSessionError> {
        let Some(id) = data(self.client(), path::CLUSTER_ID).await? else { return Ok(None) };
        let cluster_id = Custody::decode(&id)?.usable_id()?;
        if needs_repair(self.client(), local.filter(|it| it.cluster_id == cluster_id)).await? {
            let fix = "Start all brokers, which repair it from their logs, and stop them again";
            return Err(ConfigSessionError::Other(format!(
                "it was restored from a snapshot or an older disk. {fix}"
            )));
        }
        Ok(Some(Export { cluster_id, ..self.contents().await? }))
    }

    /// Like [`export`](Self::export), whatever `/cluster/id` says, and without the cluster id.
    pub async fn contents(&self) -> Result<Export, ConfigSessionError> {
        let zk = self.client();
        let mut export = Export { running_brokers: self.running_brokers().await?, ..Export::default() };
        self.read_topics(&mut export).await?;
        self.read_settings(&mut export).await?;
        export.acls = cluster::all_acls(zk).await?;
        export.tokens = tokens(zk).await?;
        for id in children(zk, DISKS).await?.iter().filter_map(|id| id.parse().ok()) {
            export.disks.extend(data(zk, &record_path(id)).await?.map(|record| (id, record)));
        }
        export.next_producer_id = next_producer_id(zk).await?;
        export.has_group_records = data(zk, path::GROUP_RECORDS).await?.is_some();
        let sequence = zk.with_retries(|zk| zk.exists(path::BROKER_SEQUENCE, false)).await?;
        export.broker_sequence = sequence.map_or(0, |stat| stat.version);
        // Check for brokers again: one that has started during the export may have changed the metadata.
        export.running_brokers.extend(self.running_brokers().await?);
        export.running_brokers.sort_unstable();
        export.running_brokers.dedup();
        Ok(export)
    }

    async fn read_topics(&self, export: &mut Export) -> Result<(), ConfigSessionError> {
        let zk = self.client();
        let deleted = children(zk, path::DELETE_TOPICS).await?;
        let names: Vec<String>;
        (export.deleted_topics, names) =
            children(zk, path::TOPICS).await?.into_iter().partition(|name| deleted.contains(name));
        let read = async |name: String| -> Result<_, ConfigSessionError> {
            let Some(data) = data(zk, &path::topic(&name)).await? else { return Ok(None) };
            let settings = self.settings(&format!("topics/{name}")).await?;
            Ok(Some(topic(zk, name, &data, settings).await?))
        };
        for topic in join_in_batches(names.into_iter().map(&read), TOOL_READS_AT_ONCE).await {
            export.topics.extend(topic?);
        }
        Ok(())
    }

    async fn read_settings(&self, export: &mut Export) -> Result<(), ConfigSessionError> {
        let mut entities = cluster::all_entities(self.client()).await?;
        entities.extend(self.entities(GROUPS).await?.iter().map(|id| format!("{GROUPS}/{id}")));
        entities.sort();
        for entity in &entities {
            let Some((kind, name)) = entity.split_once('/').filter(|(kind, _)| *kind != "topics") else {
                continue;
            };
            let settings = self.settings(entity).await?;
            let invalid = || malformed(&path::config(entity), "its name is invalid");
            match (kind, name) {
                _ if settings.is_empty() => {}
                ("brokers", "<default>") => drop(export.brokers.insert(String::new(), settings)),
                ("brokers", id) => {
                    let id: i32 = id.parse().ok().ok_or_else(invalid)?;
                    export.brokers.insert(id.to_string(), settings);
                }
                (GROUPS, id) => {
                    drop(export.groups.insert(plain(id).ok_or_else(invalid)?.into_owned(), settings))
                }
                _ => export.clients.push((quota_entity(entity).ok_or_else(invalid)?, settings)),
            }
        }
        Ok(())
    }
}

async fn data(zk: &Session, path: &str) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(zk.with_retries(|zk| zk.get(path, false)).await?.map(|(data, _)| data))
}

pub(crate) async fn children(zk: &Session, path: &str) -> Result<Vec<String>, StoreError> {
    let mut names = match zk.with_retries(|zk| zk.children(path, false)).await {
        Err(StoreError::NoNode) => Vec::new(),
        names => names?,
    };
    names.sort();
    Ok(names)
}

async fn topic(
    zk: &Session,
    name: String,
    data: &[u8],
    settings: Settings,
) -> Result<ExportedTopic, ClusterError> {
    let path = path::topic(&name);
    let topic: TopicNode = node::read(&path, data)?;
    // Kafka stores no id with an inter.broker.protocol.version below 2.8. A broker knows such logs by the hash of their name.
    let id = topic.id().filter(|id| !id.is_nil()).unwrap_or_else(|| topic_id::from_name(&name));
    let states: Vec<String> =
        (0..).take(topic.partitions.len()).map(|index| path::state(&name, index)).collect();
    let mut partitions = Vec::new();
    for (index, (state_path, state)) in states.iter().zip(zk.get_all(&states, false).await?).enumerate() {
        let replicas = topic.partitions.get(&index.to_string()).filter(|replicas| !replicas.is_empty());
        let replicas =
            replicas.ok_or_else(|| malformed(&path, &format!("partition {index} has no replicas")))?.clone();
        partitions.push(match state {
            // The partition has never had a leader, so all replicas are empty and count as in sync.
            None => ExportedPartition { isr: replicas.clone(), replicas, ..ExportedPartition::default() },
            Some((data, stat)) => {
                let StateNode { isr, leader_epoch, .. } = node::read(state_path, &data)?;
                ExportedPartition { replicas, isr, leader_epoch, partition_epoch: stat.version }
            }
        });
    }
    let mut moves = topic.adding_replicas.values().chain(topic.removing_replicas.values());
    Ok(ExportedTopic { name, id, partitions, settings, is_reassigning: moves.any(|ids| !ids.is_empty()) })
}

async fn tokens(zk: &Session) -> Result<Vec<DelegationTokenRecord>, ClusterError> {
    let mut tokens = Vec::new();
    for id in children(zk, cluster::TOKENS).await? {
        let path = format!("{}/{id}", cluster::TOKENS);
        let Some(data) = data(zk, &path).await? else { continue };
        let token = token_record(&node::read::<TokenNode>(&path, &data)?);
        tokens.push(token.ok_or_else(|| malformed(&path, "a principal is invalid"))?);
    }
    Ok(tokens)
}

async fn next_producer_id(zk: &Session) -> Result<i64, ClusterError> {
    let Some(data) = data(zk, path::PRODUCER_IDS).await?.filter(|data| !data.is_empty()) else {
        return Ok(0);
    };
    let block: ProducerIdsNode = node::read(path::PRODUCER_IDS, &data)?;
    let next = block.block_end.parse::<i64>().ok().and_then(|last| last.checked_add(1));
    next.ok_or_else(|| malformed(path::PRODUCER_IDS, "block_end is not a producer id"))
}
