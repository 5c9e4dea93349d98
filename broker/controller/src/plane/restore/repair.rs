//! Collects the brokers' reports in the store, and rewrites its topics and producer ids.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use thalweg_engine_core::format::topic_id;
use thalweg_metadata::InternalTopic;
use thalweg_node_store::{Op, Session};
use thalweg_runtime::on_all_shards;

use super::super::member::ClusterMember;
use super::super::settings::RETAIN_ALL_SETTINGS;
use super::plan::{self, LogReport};
use super::progress::LOG_DEFAULTS;
use super::{Evidence, Progress, RESTORE, Restore, Step, read};
use crate::bounds::{LOGS_REPORTED_AT_ONCE, RESTORE_PRODUCER_ID_MARGIN};
use crate::cluster::{Cluster, Settings};
use crate::error::ClusterError;
use crate::node::{self, ConfigNode, ProducerIdsNode, StateNode, TopicNode, path};

/// The JSON in a broker's child of [`RESTORE`]. It is written after its own children, which list the logs.
#[derive(Serialize, Deserialize)]
struct Report {
    generation: i64,
    /// The session of the process that has reported. The next one may have other disks.
    session: i64,
    /// The generation and revision of its [`Progress`].
    progress: (i64, i64),
    parts: usize,
    brokers: BTreeSet<i32>,
    own_defaults: Settings,
    /// On ZooKeeper, the highest counter that its stamps know to have been stored.
    #[serde(default)]
    disk_counter: u64,
}

/// The counter up to which the latest repair accounts for a broker's stamps, or 0.
pub(super) async fn reported_counter(store: &Session, broker: i32) -> Result<u64, ClusterError> {
    let report = read::<Report>(store, &format!("{RESTORE}/{broker}")).await?;
    Ok(report.map_or(0, |(report, _)| report.disk_counter))
}

/// Reports this broker's logs. Once all have, the broker with the latest progress repairs. `version` is that of [`RESTORE`].
pub(super) async fn take_part(
    member: &Rc<ClusterMember>,
    cluster: &Cluster,
    own: &Evidence,
    restore: Restore,
    version: i32,
) -> Result<Step, ClusterError> {
    let (store, generation, mut reports) = (cluster.session(), restore.generation, BTreeMap::new());
    for id in ids(store, RESTORE).await? {
        let report = read::<Report>(store, &format!("{RESTORE}/{id}")).await?;
        reports.extend(
            report.filter(|(report, _)| report.generation == generation).map(|(report, _)| (id, report)),
        );
    }
    if reports.get(&cluster.id()).is_none_or(|report| report.session != store.credentials().id) {
        // This ends a repair that goes by an earlier report.
        let own_node = format!("{RESTORE}/{}", cluster.id());
        store.ensure(&[&own_node]).await?;
        let withdrawal = [Op::set(own_node, "", -1), Op::set(RESTORE, node::write(&restore), version)];
        store.multi(&withdrawal).await.map_err(|failure| failure.error)?;
        report(member, cluster, own, generation).await?;
        return Ok(Step::Again);
    }
    let topics = topics(store).await?;
    let replicas = topics.values().flat_map(|topic| topic.partitions.values().flatten());
    let known = replicas.chain(reports.values().flat_map(|report| &report.brokers));
    let mut awaited: BTreeSet<i32> = known.copied().filter(|id| !reports.contains_key(id)).collect();
    awaited.extend(ids(store, path::BROKERS).await?);
    if !awaited.is_empty() {
        return Ok(Step::Waiting(awaited.into_iter().collect()));
    }
    match reports.iter().max_by_key(|(_, report)| report.progress) {
        Some((&latest, _)) if latest != cluster.id() => Ok(Step::Repairing(latest)),
        _ => {
            let version = store.set(RESTORE, &node::write(&restore), version).await?.version;
            Repair { member, store, own: &own.progress, version }.run(&topics, &reports, restore).await?;
            Ok(Step::Again)
        }
    }
}

async fn ids(store: &Session, folder: &str) -> Result<Vec<i32>, ClusterError> {
    Ok(store.children(folder, false).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

async fn topics(store: &Session) -> Result<BTreeMap<String, TopicNode>, ClusterError> {
    let names = store.children(path::TOPICS, false).await?;
    let found = store.get_all(&names.iter().map(|name| path::topic(name)).collect::<Vec<_>>(), false).await?;
    let found = names.into_iter().zip(found).filter_map(|(name, found)| Some((name, found?.0)));
    found.map(|(name, data)| node::read(&path::topic(&name), &data).map(|topic| (name, topic))).collect()
}

/// Why this shard cannot report all its logs, with the remedy.
fn obstacle(member: &ClusterMember) -> Option<String> {
    let online = member.storage.volumes().iter().filter(|volume| volume.failure().is_none());
    if online.count() < member.config.log_dirs.len() || member.storage.has_broken_links() {
        return Some(
            "a log directory is offline, or a partition's symbolic link is broken. Restore it, or remove it"
                .to_owned(),
        );
    }
    let damaged = member.storage.logs().into_iter().find(|log| log.corruption().is_some())?;
    Some(format!("{} is damaged. Move it out of log.dirs", damaged.directory().display()))
}

async fn report(
    member: &Rc<ClusterMember>,
    cluster: &Cluster,
    Evidence { progress: own, stamps }: &Evidence,
    generation: i64,
) -> Result<(), ClusterError> {
    let obstacles = on_all_shards(member, |there: Rc<ClusterMember>| async move { obstacle(&there) }).await;
    if let Some(obstacle) = obstacles.into_iter().flatten().next() {
        return Err(ClusterError::RestoredWithoutAllLogs(obstacle));
    }
    let (store, broker) = (cluster.session(), cluster.id());
    let logs = on_all_shards(member, move |there: Rc<ClusterMember>| async move {
        let logs = there.storage.logs().into_iter().map(|log| LogReport {
            broker,
            topic: log.name().topic.clone(),
            id: topic_id::format(log.id().topic),
            index: log.id().index,
            epoch: log.last_epoch(),
            epoch_start: log.epoch_history().starts().last().map_or(0, |last| last.start_offset),
            end: log.end().get(),
            committed: (log.epoch_of(log.high_watermark() - 1), log.high_watermark().get()),
            is_tiered: log.local_start() > log.log_start(),
        });
        logs.collect::<Vec<_>>()
    });
    let (logs, folder) = (logs.await.concat(), format!("{RESTORE}/{broker}"));
    let parts = logs.chunks(LOGS_REPORTED_AT_ONCE);
    let report = Report {
        generation,
        session: store.credentials().id,
        progress: (own.generation, own.revision),
        parts: parts.len(),
        brokers: own.brokers.clone(),
        own_defaults: own.own_defaults.clone(),
        disk_counter: stamps.stored(),
    };
    let parts = parts.enumerate().map(|(part, logs)| (format!("{folder}/{part}"), node::write(&logs)));
    for (path, data) in parts.chain([(folder.clone(), node::write(&report))]) {
        store.ensure(&[&path]).await?;
        store.set(&path, &data, -1).await?;
    }
    Ok(())
}

/// A repair. Its writes fail once another broker has claimed [`RESTORE`] by raising its version.
struct Repair<'a> {
    member: &'a ClusterMember,
    store: &'a Session,
    own: &'a Progress,
    version: i32,
}

impl Repair<'_> {
    async fn run(
        &self,
        topics: &BTreeMap<String, TopicNode>,
        reports: &BTreeMap<i32, Report>,
        restore: Restore,
    ) -> Result<(), ClusterError> {
        let mut logs: BTreeMap<String, Vec<LogReport>> = BTreeMap::new();
        for (id, part) in
            reports.iter().flat_map(|(id, report)| (0..report.parts).map(move |part| (id, part)))
        {
            let path = format!("{RESTORE}/{id}/{part}");
            let data = self.store.get(&path, false).await?.unwrap_or_default().0;
            for log in node::read::<Vec<LogReport>>(&path, &data)? {
                logs.entry(log.topic.clone()).or_default().push(log);
            }
        }
        for (name, topic) in topics.iter().filter(|(name, _)| !logs.contains_key(*name)) {
            self.renew_if_deleted(name, topic).await?;
        }
        for (name, logs) in logs {
            self.topic(&name, topics.get(&name), logs).await?;
        }
        self.defaults("<default>", &self.own.defaults, self.own.revision).await?;
        for (id, report) in reports {
            self.defaults(&id.to_string(), &report.own_defaults, report.progress.1).await?;
        }
        self.remove(path::REASSIGN_PARTITIONS).await?;
        // By the clock too, because this snapshot may have been repaired and used before.
        let block = read::<ProducerIdsNode>(self.store, path::PRODUCER_IDS).await?;
        let last = block.and_then(|(block, _)| block.block_end.parse::<i64>().ok()).unwrap_or(0);
        let last = last
            .saturating_add(RESTORE_PRODUCER_ID_MARGIN)
            .max(restore.generation.saturating_mul(1000))
            .to_string();
        let block = ProducerIdsNode { version: 1, broker: -1, block_start: last.clone(), block_end: last };
        let done = Restore { is_pending: false, ..restore };
        self.put(&[
            (path::PRODUCER_IDS.to_owned(), node::write(&block)),
            (RESTORE.to_owned(), node::write(&done)),
        ])
        .await?;
        let kind = self.store.kind();
        let settings = if kind.admits_kafka { "all settings" } else { "settings other than those of logs" };
        tracing::warn!(
            event = "restore_repaired",
            "Repaired the restored metadata in {} from the brokers' logs. ACLs, users, quotas and {settings} are those of the snapshot.",
            kind.name
        );
        Ok(())
    }

    async fn topic(
        &self,
        name: &str,
        stored: Option<&TopicNode>,
        mut logs: Vec<LogReport>,
    ) -> Result<(), ClusterError> {
        // A broker that was down during a reassignment may have a log of an earlier topic with this name.
        let seen = self.own.topics.get(name).filter(|(id, _)| logs.iter().any(|log| log.id == *id));
        let (stored_config, is_later) = self.config(&path::topic_config(name), self.own.revision).await?;
        let seen = seen
            .filter(|(id, _)| !is_later || stored.is_none_or(|stored| stored.topic_id.as_ref() != Some(id)));
        logs.retain(|log| seen.is_none_or(|(id, _)| log.id == *id));
        let replicas = self.own.replicas.get(name).filter(|_| seen.is_some()).map_or(&[][..], Vec::as_slice);
        let topic = plan::assignment(stored, replicas, &mut logs);
        let is_new = stored.is_none_or(|stored| stored.topic_id != topic.topic_id);
        if is_new {
            self.remove(&path::delete_topic(name)).await?;
        }
        let mut config = match seen {
            Some((_, settings)) => settings.clone(),
            None if is_new => self.adoption_settings(name),
            None => stored_config.unwrap_or_else(|| self.adoption_settings(name)),
        };
        if logs.iter().any(|log| log.is_tiered) {
            config.insert("remote.storage.enable".to_owned(), "true".to_owned());
        }
        let mut nodes = vec![
            (path::topic_config(name), node::write(&ConfigNode { version: 1, config })),
            (path::topic(name), node::write(&topic)),
            (path::partitions(name), Vec::new()),
        ];
        logs.sort_by_key(|log| log.index);
        let partitions = || logs.chunk_by(|one, next| one.index == next.index);
        let paths: Vec<_> = partitions().map(|logs| path::state(name, logs[0].index)).collect();
        for ((logs, path), found) in partitions().zip(&paths).zip(self.store.get_all(&paths, false).await?) {
            let stored = found.map(|(data, _)| node::read::<StateNode>(path, &data)).transpose()?;
            nodes.extend(stored.is_none().then(|| (path::partition(name, logs[0].index), Vec::new())));
            nodes.push((path.clone(), node::write(&plan::state(stored.as_ref(), logs))));
        }
        self.put(&nodes).await
    }

    /// Gives a new id to a topic that was deleted after the snapshot. Tiered storage deletes the objects of the old id.
    async fn renew_if_deleted(&self, name: &str, topic: &TopicNode) -> Result<(), ClusterError> {
        let path = path::topic(name);
        let is_later =
            self.store.exists(&path, false).await?.is_none_or(|stat| stat.czxid > self.own.revision);
        let is_deleting = self.store.exists(&path::delete_topic(name), false).await?.is_some();
        if is_later || is_deleting || self.own.topics.contains_key(name) {
            return Ok(());
        }
        let topic_id = Some(topic_id::format(node::new_topic_id(&self.member.io)));
        self.put(&[(path, node::write(&TopicNode { topic_id, ..topic.clone() }))]).await
    }

    /// The stored settings if they can be parsed, and whether they were written after `revision`.
    async fn config(&self, path: &str, revision: i64) -> Result<(Option<Settings>, bool), ClusterError> {
        let (data, stat) = self.store.get(path, false).await?.unwrap_or_default();
        let config = node::read::<ConfigNode>(path, &data).ok().map(|node| node.config);
        Ok((config.or(data.is_empty().then(Settings::new)), stat.mzxid > revision))
    }

    /// Stores the topic defaults of a broker or the cluster, as they were `seen` at `revision`.
    async fn defaults(&self, broker: &str, seen: &Settings, revision: i64) -> Result<(), ClusterError> {
        let path = path::config(&format!("brokers/{broker}"));
        let (Some(mut config), false) = self.config(&path, revision).await? else { return Ok(()) };
        config.retain(|name, _| !name.starts_with(LOG_DEFAULTS));
        config.extend(seen.clone());
        self.put(&[(path, node::write(&ConfigNode { version: 1, config }))]).await
    }

    /// The settings of a topic that only its logs tell of.
    fn adoption_settings(&self, name: &str) -> Settings {
        if let Some(internal) = InternalTopic::named(name) {
            return internal
                .settings(&self.member.config)
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect();
        }
        tracing::warn!(
            event = "restore_topic_adopted",
            "Topic {name} has logs, but the snapshot lacks its configuration, so retention and compaction are off for it. Its \
             replicas are the brokers that have logs of it, and `thalweg replicate` adds others."
        );
        RETAIN_ALL_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    /// Creates or overwrites nodes, parents first.
    async fn put(&self, nodes: &[(String, Vec<u8>)]) -> Result<(), ClusterError> {
        for some in nodes.chunks(self.store.kind().nodes_at_once) {
            let found = self
                .store
                .get_all(&some.iter().map(|(path, _)| path.clone()).collect::<Vec<_>>(), false)
                .await?;
            let ops = some.iter().cloned().zip(found).map(|((path, data), found)| match found {
                Some((_, stat)) => Op::set(path, data, stat.version),
                None => Op::create(path, data),
            });
            self.write(ops.collect()).await?;
        }
        Ok(())
    }

    async fn remove(&self, path: &str) -> Result<(), ClusterError> {
        self.write(self.store.exists(path, false).await?.iter().map(|_| Op::delete(path)).collect()).await
    }

    async fn write(&self, mut ops: Vec<Op>) -> Result<(), ClusterError> {
        ops.insert(0, Op::check(RESTORE, self.version));
        self.store.multi(&ops).await.map(drop).map_err(|failure| failure.error.into())
    }
}
