//! The configurations of topics, brokers, clients and groups in ZooKeeper, and their change notifications.
//!
//! A change and its notification are one transaction. Every broker reads the notifications and removes old ones.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_node_store::{Op, Session, StoreError};

use super::membership::Cluster;
use super::notification::NotificationLog;
use crate::error::ClusterError;
use crate::node::{self, ConfigChangeNode, ConfigNode, path};
use crate::stale::Stale;

const NOTIFICATIONS: NotificationLog =
    NotificationLog { folder: path::CONFIG_CHANGES, prefix: "config_change_" };

/// The entity type for groups, which Kafka 3.2.0 lacks. As a changed entity it stands for all groups: a
/// group's node is deleted with its last setting, so listing the nodes would miss groups that have changed.
pub(crate) const GROUPS: &str = "groups";

/// The settings of an entity, such as `topics/T`, `brokers/1` or `brokers/<default>`.
pub type Settings = BTreeMap<String, String>;

/// Why settings were not altered.
#[derive(Debug)]
pub enum SettingsError<E> {
    /// The edit cannot be applied to the stored settings.
    Refused(E),
    /// The topic has been deleted.
    NoTopic,
    Cluster(ClusterError),
}

impl<E> From<StoreError> for SettingsError<E> {
    fn from(error: StoreError) -> Self {
        SettingsError::Cluster(error.into())
    }
}

/// This broker's position in the notifications, and the changed entities that have not been applied.
pub(super) struct ConfigNotifications {
    pub(super) stale: Stale,
    /// Allows one reader at a time, so that a completed read has seen every notification.
    lock: Semaphore,
    next: Cell<u64>,
    /// Notifications may have been removed unread, so any entity may have changed.
    pub(super) has_missed: Cell<bool>,
    has_read: Cell<bool>,
    changed: RefCell<BTreeSet<String>>,
    news: Notify,
}

impl Default for ConfigNotifications {
    fn default() -> ConfigNotifications {
        ConfigNotifications {
            stale: Stale::default(),
            lock: Semaphore::new(1),
            next: Cell::default(),
            has_missed: Cell::default(),
            has_read: Cell::default(),
            changed: RefCell::default(),
            news: Notify::new(),
        }
    }
}

impl ConfigNotifications {
    /// Waits until there is an entity whose settings may have changed.
    pub(super) async fn some(&self) {
        loop {
            let news = self.news.notified();
            if !self.changed.borrow().is_empty() {
                return;
            }
            news.await;
        }
    }

    pub(super) fn pop(&self) -> Option<String> {
        self.changed.borrow_mut().pop_first()
    }

    /// Reads the new notifications, and watches for more.
    pub(super) async fn read(&self, zk: &Session, io: &Io) -> Result<(), ClusterError> {
        let _lock = self.lock.acquire(1).await;
        let take = |path: &str, data: &[u8]| {
            match changed_entity(path, data) {
                Ok(entity) => drop(self.changed.borrow_mut().insert(entity)),
                Err(error) => tracing::warn!("Skipping an unreadable config change notification: {error}"),
            }
            self.news.notify_all();
        };
        let has_gap = NOTIFICATIONS.read(zk, io, &self.next, take).await?;
        // Notifications missed before the first read do not matter, because startup reads all settings.
        let had_read = self.has_read.replace(true);
        if self.has_missed.take() || (has_gap && had_read) {
            let all = all_entities(zk).await.inspect_err(|_| self.has_missed.set(true))?;
            self.changed.borrow_mut().extend(all);
            self.news.notify_all();
        }
        Ok(())
    }
}

impl Cluster {
    /// Reads the settings of an entity, such as `topics/T`, `brokers/1` or `brokers/<default>`.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub async fn settings(&self, entity: &str) -> Result<Settings, ClusterError> {
        read(&self.zk, entity).await
    }

    /// The names of all entities of a kind, or of a user's clients, that have any settings.
    ///
    /// # Errors
    /// As [`settings`](Self::settings).
    pub async fn entities(&self, kind: &str) -> Result<Vec<String>, ClusterError> {
        Ok(entities(&self.zk, kind).await?)
    }

    /// Replaces an entity's settings by the result of `edit`, and notifies all brokers. `edit` is called again after a
    /// concurrent write, so no change is lost. It is given the error if the node cannot be parsed, and returns None to write
    /// nothing.
    ///
    /// # Errors
    /// [`SettingsError`]; a connection loss is retried.
    pub async fn alter_settings<E>(
        &self,
        entity: &str,
        edit: impl FnMut(Result<Settings, ClusterError>) -> Result<Option<Settings>, E>,
    ) -> Result<(), SettingsError<E>> {
        alter(&self.zk, entity, edit).await
    }

    /// Sets and removes single keys of an entity, as [`alter_settings`](Self::alter_settings) does.
    ///
    /// # Errors
    /// As [`settings`](Self::settings).
    pub async fn edit_settings(
        &self,
        entity: &str,
        edits: &[(String, Option<String>)],
    ) -> Result<(), ClusterError> {
        edit(&self.zk, entity, edits).await
    }
}

pub(super) async fn read(zk: &Session, entity: &str) -> Result<Settings, ClusterError> {
    let path = path::config(entity);
    let found = zk.with_retries(|zk| zk.get(&path, false)).await?;
    parse(&path, &found.unwrap_or_default().0)
}

fn is_group(entity: &str) -> bool {
    entity.split_once('/').is_some_and(|(kind, _)| kind == GROUPS)
}

/// The data of a change notification. For a group it is the bare entity path: Kafka 3.2.0 skips notifications
/// that are not JSON, but logs an error for JSON with an unknown entity type.
fn change_of(entity: &str) -> Vec<u8> {
    if is_group(entity) {
        return entity.into();
    }
    node::write(&ConfigChangeNode { version: 2, entity_path: entity.to_owned() })
}

fn changed_entity(path: &str, data: &[u8]) -> Result<String, ClusterError> {
    match std::str::from_utf8(data) {
        Ok(entity) if is_group(entity) => Ok(entity.to_owned()),
        _ => Ok(node::read::<ConfigChangeNode>(path, data)?.entity_path),
    }
}

async fn alter<E>(
    zk: &Session,
    entity: &str,
    mut edit: impl FnMut(Result<Settings, ClusterError>) -> Result<Option<Settings>, E>,
) -> Result<(), SettingsError<E>> {
    let path = path::config(entity);
    let topic = entity.strip_prefix("topics/").map(path::topic);
    let notification = NOTIFICATIONS.notification(change_of(entity));
    loop {
        zk.with_retries(|zk| zk.sync()).await?;
        let found = zk.with_retries(|zk| zk.get(&path, false)).await?;
        let stored = parse(&path, found.as_ref().map_or(&[], |(data, _)| data));
        let Some(config) = edit(stored).map_err(SettingsError::Refused)? else { return Ok(()) };
        let is_gone = config.is_empty() && is_group(entity);
        let data = node::write(&ConfigNode { version: 1, config });
        let write = match &found {
            Some((_, stat)) if is_gone => Op::Delete { path: path.clone(), version: stat.version },
            None if is_gone => return Ok(()),
            Some((_, stat)) => Op::set(&path, data, stat.version),
            None => Op::create(&path, data),
        };
        let mut ops = vec![write, notification.clone()];
        ops.extend(topic.iter().map(|topic| Op::check(topic, -1)));
        let Err(failure) = zk.multi(&ops).await else { return Ok(()) };
        match (failure.at, failure.error) {
            (Some(2), StoreError::NoNode) => return Err(SettingsError::NoTopic),
            // The parent is missing: this is a client id of a user without a node, or no broker has ever run.
            (Some(0), StoreError::NoNode) => {
                zk.ensure(&[path.rsplit_once('/').map_or("", |(parent, _)| parent)]).await?;
            }
            (Some(0), StoreError::BadVersion | StoreError::NodeExists) => {}
            // The write may have succeeded. Retrying is safe, because edits are idempotent.
            (_, StoreError::ConnectionLoss | StoreError::SessionExpired) => {}
            (_, error) => return Err(error.into()),
        }
    }
}

pub(super) async fn edit(
    zk: &Session,
    entity: &str,
    edits: &[(String, Option<String>)],
) -> Result<(), ClusterError> {
    let altered = alter(zk, entity, |stored| {
        let mut settings = stored?;
        for (key, value) in edits {
            match value {
                Some(value) => drop(settings.insert(key.clone(), value.clone())),
                None => drop(settings.remove(key)),
            }
        }
        Ok(Some(settings))
    });
    altered.await.map_err(|error| match error {
        SettingsError::Refused(error) | SettingsError::Cluster(error) => error,
        SettingsError::NoTopic => StoreError::NoNode.into(),
    })
}

/// Parses the settings in a node. An empty node has none.
pub(super) fn parse(path: &str, data: &[u8]) -> Result<Settings, ClusterError> {
    if data.is_empty() { Ok(Settings::new()) } else { Ok(node::read::<ConfigNode>(path, data)?.config) }
}

pub(super) async fn entities(zk: &Session, kind: &str) -> Result<Vec<String>, StoreError> {
    let path = path::config(kind);
    match zk.with_retries(|zk| zk.children(&path, false)).await {
        Err(StoreError::NoNode) => Ok(Vec::new()),
        names => names,
    }
}

/// Lists all entities that have any settings.
pub(crate) async fn all_entities(zk: &Session) -> Result<Vec<String>, StoreError> {
    let mut kinds = ["brokers", "topics", "users", "clients", "ips"].map(str::to_owned).to_vec();
    let mut all = vec![GROUPS.to_owned()];
    while let Some(kind) = kinds.pop() {
        for name in entities(zk, &kind).await? {
            if kind == "users" {
                kinds.push(format!("users/{name}/clients"));
            }
            all.push(format!("{kind}/{name}"));
        }
    }
    Ok(all)
}
