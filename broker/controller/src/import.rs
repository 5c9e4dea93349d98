//! Writes all of a cluster's metadata into a store that no broker uses, and changes a store's [`Custody`].
//!
//! Invariants: every batch checks the version of `/cluster/id`, so a later run fences an earlier one. No write is repeated: after
//! a failure, the next run begins by deleting what this one has written.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_node_store::{Op, Session, StoreError, StoreKind};
use thalweg_runtime::join_in_batches;

use crate::bounds::{TOOL_READS_AT_ONCE, TOPIC_NODES_BYTES_MAX};
use crate::cluster::{self, ConfigSession, ConfigSessionError, GROUPS, Settings, TOKENS};
use crate::custody::Custody;
use crate::disks::{DISKS, DiskRecord, record_path};
use crate::export::{Export, ExportedTopic, children};
use crate::node::{self, ConfigNode, ProducerIdsNode, StateNode, TopicNode, path};
use crate::plane::{RESTORE, new_generation, quota_path, token_node};
use crate::sanitizer::sanitized;

/// The nodes that an import replaces, with their descendants. Others may belong to other applications.
const REPLACED: [&str; 21] = [
    path::FEATURE,
    path::TOPICS,
    path::DELETE_TOPICS,
    path::REASSIGN_PARTITIONS,
    path::PREFERRED_ELECTION,
    path::PRODUCER_IDS,
    path::GROUP_RECORDS,
    path::GROUP_SUPPORT,
    path::MEMBERS,
    path::BALANCER,
    "/config/brokers",
    "/config/clients",
    "/config/groups",
    "/config/ips",
    "/config/topics",
    "/config/users",
    "/kafka-acl",
    "/kafka-acl-extended",
    DISKS,
    TOKENS,
    RESTORE,
];
/// The parents of [`REPLACED`] and of the other nodes that are written.
const PARENTS: [&str; 5] = ["/brokers", "/config", "/delegation_token", path::THALWEG, path::BROKER_SEQUENCE];

/// An allowance for an operation's header, ACLs and chroot, in bytes.
const OPERATION_BYTES: usize = 512;

/// The nodes that hold an [`Export`], by path. A parent sorts before its children.
pub struct Import {
    nodes: BTreeMap<String, Vec<u8>>,
    broker_sequence: i32,
}

impl Import {
    /// If the cluster `is_tiered`, the nodes keep Kafka 3.2.0 out.
    ///
    /// # Errors
    /// Names the first item that a store cannot hold.
    pub fn of(export: &Export, store: &StoreKind, is_tiered: bool) -> Result<Import, String> {
        let mut import = Import { nodes: BTreeMap::new(), broker_sequence: export.broker_sequence };
        export.topics.iter().try_for_each(|topic| import.topic(topic))?;
        for (id, settings) in &export.brokers {
            import
                .settings(&format!("brokers/{}", if id.is_empty() { "<default>" } else { id }), settings)?;
        }
        for (id, settings) in &export.groups {
            import.settings(&format!("{GROUPS}/{}", sanitized(id)), settings)?;
        }
        for (entity, settings) in &export.clients {
            import.settings(&quota_path(entity), settings)?;
        }
        let mut names = export.acls.iter().map(|acl| &acl.resource.name);
        if let Some(name) = names.find(|name| cluster::check_acl_name(store, name).is_err()) {
            return Err(format!(
                "the ACLs of {name:?}, which ZooKeeper does not allow as a node's name, although etcd does"
            ));
        }
        cluster::acl_nodes(store, &export.acls).try_for_each(|(path, data)| import.put(path, data))?;
        for token in &export.tokens {
            import.put(format!("{TOKENS}/{}", token.token_id), node::write(&token_node(token)))?;
        }
        // Even a record without directories tells a start on an empty disk that its broker has had logs.
        let partitions = export.topics.iter().flat_map(|topic| &topic.partitions);
        for id in BTreeSet::from_iter(partitions.flat_map(|partition| &partition.replicas)) {
            let record = export.disks.get(id).filter(|record| !record.is_empty()).cloned();
            import.put(record_path(*id), record.unwrap_or_else(|| node::write(&DiskRecord::default())))?;
        }
        if export.next_producer_id > 0 {
            let last = (export.next_producer_id - 1).to_string();
            let block = ProducerIdsNode { version: 1, broker: 0, block_start: last.clone(), block_end: last };
            import.put(path::PRODUCER_IDS.to_owned(), node::write(&block))?;
        }
        if export.has_group_records {
            import.put(path::GROUP_RECORDS.to_owned(), Vec::new())?;
        }
        if is_tiered {
            import.put(path::FEATURE.to_owned(), cluster::with_tiering(BTreeMap::new()))?;
        }
        Ok(import)
    }

    fn topic(&mut self, topic: &ExportedTopic) -> Result<(), String> {
        let replicas: Vec<_> = topic.partitions.iter().map(|partition| partition.replicas.clone()).collect();
        self.put(path::topic(&topic.name), node::write(&TopicNode::new(topic.id, &replicas)))?;
        for (index, partition) in (0..).zip(&topic.partitions) {
            // Without a leader, the first controller elects one from the ISR, in the next leader epoch.
            let state = StateNode {
                version: 1,
                leader: -1,
                leader_epoch: partition.leader_epoch,
                controller_epoch: 0,
                isr: partition.isr.clone(),
                leader_recovery_state: 0,
                thalweg_broker_epoch: None,
                thalweg_new_replicas: Vec::new(),
            };
            self.put(path::state(&topic.name, index), node::write(&state))?;
        }
        self.settings(&format!("topics/{}", topic.name), &topic.settings)
    }

    fn settings(&mut self, entity: &str, settings: &Settings) -> Result<(), String> {
        self.put(path::config(entity), node::write(&ConfigNode { version: 1, config: settings.clone() }))
    }

    fn put(&mut self, path: String, data: Vec<u8>) -> Result<(), String> {
        let is_invalid = |name: &str| matches!(name, "" | "." | "..") || name.contains(char::is_control);
        if path.split('/').skip(1).any(is_invalid) {
            return Err(format!("{path:?}, which is no valid path"));
        }
        if path.len() + data.len() > TOPIC_NODES_BYTES_MAX {
            return Err(format!("{path}, which is larger than {TOPIC_NODES_BYTES_MAX} bytes"));
        }
        let ancestors = path.match_indices('/').skip(1).map(|(end, _)| &path[..end]);
        for ancestor in ancestors.filter(|ancestor| !PARENTS.contains(ancestor)) {
            self.nodes.entry(ancestor.to_owned()).or_default();
        }
        self.nodes.insert(path, data);
        Ok(())
    }
}

/// Each call fails if the store refuses a request, or the connection is lost during a write.
impl ConfigSession {
    /// The content and version of `/cluster/id`, if it exists.
    pub async fn custody(&self) -> Result<Option<(Custody, i32)>, ConfigSessionError> {
        let found = self.client().with_retries(|zk| zk.get(path::CLUSTER_ID, false)).await?;
        found.map(|(data, stat)| Ok((Custody::decode(&data)?, stat.version))).transpose()
    }

    /// Replaces this version of `/cluster/id`, or creates the node, and returns its new version. A store is retired only if no
    /// broker is registered.
    pub async fn set_custody(
        &self,
        custody: &Custody,
        version: Option<i32>,
    ) -> Result<i32, ConfigSessionError> {
        let zk = self.client();
        zk.ensure_chroot().await?;
        zk.ensure(&["/cluster", path::BROKERS]).await?;
        let mut ops = vec![match version {
            Some(version) => Op::set(path::CLUSTER_ID, custody.encode(), version),
            None => Op::create(path::CLUSTER_ID, custody.encode()),
        }];
        // This fails if the node has children, and so does a registration after it.
        ops.extend(matches!(custody, Custody::Retired(_)).then(|| Op::delete(path::BROKERS)));
        write(zk, &ops).await?;
        Ok(version.map_or(0, |version| version + 1))
    }

    /// Replaces the metadata of a [staged](Custody::Staged) store, whose `/cluster/id` has this version.
    pub async fn import(&self, import: &Import, version: i32) -> Result<(), ConfigSessionError> {
        let zk = self.client();
        for level in replaced_levels(zk).await?.iter().rev() {
            write_all(zk, version, level.iter().map(|path| (path.len(), Op::delete(path)))).await?;
        }
        zk.ensure(&PARENTS).await?;
        let nodes = import.nodes.iter();
        write_all(
            zk,
            version,
            nodes.map(|(path, data)| (path.len() + data.len(), Op::create(path, &data[..]))),
        )
        .await?;
        if !zk.kind().admits_kafka {
            zk.create(Op::create(RESTORE, new_generation(zk.state().io.wall_clock_ms()))).await?;
        }
        // The next generated broker id follows from this node's version, which only a write can raise.
        let sequence = zk.with_retries(|zk| zk.exists(path::BROKER_SEQUENCE, false)).await?;
        for _ in sequence.map_or(0, |stat| stat.version)..import.broker_sequence {
            zk.set(path::BROKER_SEQUENCE, b"", -1).await?;
        }
        Ok(())
    }
}

/// The existing nodes of [`REPLACED`], their children, and so on.
async fn replaced_levels(zk: &Session) -> Result<Vec<Vec<String>>, StoreError> {
    let roots = REPLACED.map(str::to_owned);
    let found = zk.get_all(&roots, false).await?;
    let mut level: Vec<String> =
        roots.into_iter().zip(found).filter_map(|(path, node)| node.map(|_| path)).collect();
    let mut levels = Vec::new();
    while !level.is_empty() {
        let listed = join_in_batches(level.iter().map(|path| children(zk, path)), TOOL_READS_AT_ONCE).await;
        let mut next = Vec::new();
        for (path, names) in level.iter().zip(listed) {
            next.extend(names?.iter().map(|name| format!("{path}/{name}")));
        }
        levels.push(std::mem::replace(&mut level, next));
    }
    Ok(levels)
}

/// Applies the operations, each given with its size, in as few multis as the store allows.
async fn write_all(
    zk: &Session,
    version: i32,
    ops: impl Iterator<Item = (usize, Op)>,
) -> Result<(), ConfigSessionError> {
    let mut ops = ops.peekable();
    while let Some((mut bytes, first)) = ops.next() {
        let mut batch = vec![Op::check(path::CLUSTER_ID, version), first];
        while batch.len() <= zk.kind().nodes_at_once
            && let Some((size, op)) = ops.next_if(|(size, _)| bytes + size <= TOPIC_NODES_BYTES_MAX / 2)
        {
            bytes += size + OPERATION_BYTES;
            batch.push(op);
        }
        write(zk, &batch).await?;
    }
    Ok(())
}

async fn write(zk: &Session, ops: &[Op]) -> Result<(), ConfigSessionError> {
    zk.multi(ops).await.map(drop).map_err(|failure| match failure.error {
        error @ (StoreError::BadVersion | StoreError::NodeExists | StoreError::NotEmpty) => {
            ConfigSessionError::Other(format!(
                "a broker or another migration is using it ({error}). Stop that"
            ))
        }
        error => error.into(),
    })
}
