//! Applies the configurations in ZooKeeper to the image, and writes configuration changes to ZooKeeper. Runs
//! on the controller shard.
//!
//! Invariant: a topic never gets the broker's defaults in place of settings that could not be read. The
//! broker waits for a slow ZooKeeper, and a topic whose settings are unreadable or gone retains every record.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};
use thalweg_engine_core::log::LogOptions;
use thalweg_lifecycle::reconfigure_logs;
use thalweg_metadata::quota::is_quota;
use thalweg_metadata::{
    self as metadata, Alteration, AlterationError, CONTROLLER_SHARD, ChangeError, ConfigResource,
    GROUP_RESOURCE, MetadataDelta, MetadataImage,
};
use thalweg_node_store::StoreError;
use thalweg_runtime::{InTurns, Turns, detached_call_on, join_in_batches};
use uuid::Uuid;

use super::member::ClusterMember;
use super::quotas;
use crate::bounds::REFRESH_MAX;
use crate::canary::Canary;
use crate::cluster::{Cluster, GROUPS, Settings, SettingsError};
use crate::error::ClusterError;
use crate::sanitizer::{plain, sanitized};

/// How many entities' settings are read concurrently.
pub(super) const READ_AT_ONCE: usize = 100;

/// Used if a topic's settings are unknown: no record is deleted, and every acknowledgement is durable.
pub(super) const RETAIN_ALL_SETTINGS: [(&str, &str); 4] =
    [("cleanup.policy", "delete"), ("durability", "disk"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// An entity whose settings the image keeps.
enum Entity<'a> {
    Topic(&'a str),
    /// A broker by id, or the defaults of all brokers if the id is empty.
    Broker(&'a str),
    User(Cow<'a, str>),
    Group(Cow<'a, str>),
}

impl Entity<'_> {
    fn parse(entity: &str) -> Option<Entity<'_>> {
        match entity.split_once('/')? {
            ("topics", name) => Some(Entity::Topic(name)),
            ("brokers", "<default>") => Some(Entity::Broker("")),
            ("brokers", id) => Some(Entity::Broker(id)),
            ("users", name) if name != "<default>" && !name.contains('/') => Some(Entity::User(plain(name)?)),
            (GROUPS, name) => Some(Entity::Group(plain(name)?)),
            _ => None,
        }
    }

    /// The entity's settings in the image, as they were stored.
    fn known(&self, image: &MetadataImage) -> Settings {
        match self {
            Entity::Topic(name) => image.topic(name).map_or_else(Settings::new, |topic| {
                topic.config.stored().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
            }),
            Entity::Broker(id) => image.stored_settings(id),
            Entity::User(name) => image.user_settings(name).cloned().unwrap_or_default(),
            Entity::Group(name) => image.stored_group_settings(name),
        }
    }

    /// The metadata records that turn the `known` settings into the `wanted` ones.
    fn records(&self, known: &Settings, wanted: &Settings) -> Vec<MetadataRecord> {
        let (resource_type, resource_name) = match self {
            Entity::Topic(name) => (ConfigRecord::TOPIC, *name),
            Entity::Broker(id) => (ConfigRecord::BROKER, *id),
            Entity::User(name) => (ConfigRecord::USER, &**name),
            Entity::Group(name) => (GROUP_RESOURCE, &**name),
        };
        let record = |name: &String, value: Option<&String>| {
            let (resource_name, name) = (resource_name.to_owned(), name.clone());
            ConfigRecord { resource_type, resource_name, name, value: value.cloned() }.into()
        };
        let gone = known.keys().filter(|name| !wanted.contains_key(*name)).map(|name| record(name, None));
        // A user's node also holds quotas, which are applied separately.
        let is_setting = |name: &str| !matches!(self, Entity::User(_)) || !is_quota(name);
        let new = wanted.iter().filter(|(name, value)| is_setting(name) && known.get(*name) != Some(value));
        gone.chain(new.map(|(name, value)| record(name, Some(value)))).collect()
    }
}

/// The entity path of a group. ZooKeeper does not allow `.` and `..` as node names, so those are escaped.
fn group_entity(group: &str) -> String {
    match group {
        "." | ".." => format!("{GROUPS}/{}", group.replace('.', "%2E")),
        _ => format!("{GROUPS}/{}", sanitized(group)),
    }
}

/// Reads the settings of all groups, also of those whose nodes have been deleted.
async fn reload_groups(member: &Rc<ClusterMember>) -> Result<(), ClusterError> {
    let Some(cluster) = member.cluster.get() else { return Ok(()) };
    let mut entities: BTreeSet<String> =
        member.metadata.image().configured_groups().map(group_entity).collect();
    entities.extend(cluster.entities(GROUPS).await?.iter().map(|name| format!("{GROUPS}/{name}")));
    join_in_batches(entities.iter().map(|entity| reload(member, entity)), READ_AT_ONCE).await;
    Ok(())
}

/// Reads an entity's settings, applies them on all shards, and notifies the controller.
pub(super) async fn reload(member: &Rc<ClusterMember>, entity: &str) {
    if let Err(error) = try_reload(member, entity).await {
        tracing::warn!(
            "Cannot read the configuration of {entity}: {error}. The previous configuration still applies."
        );
    }
}

async fn try_reload(member: &Rc<ClusterMember>, entity: &str) -> Result<(), ClusterError> {
    let applied = read_and_apply(member, entity).await;
    let topic = match Entity::parse(entity) {
        Some(Entity::Topic(name)) => Some(name),
        Some(Entity::Broker(_)) => None,
        Some(Entity::User(_) | Entity::Group(_)) | None => return applied,
    };
    if let Some(cluster) = member.cluster.get() {
        cluster
            .settings_changed(topic, member.metadata.image().config.topic_defaults.allows_unclean_election);
    }
    applied
}

async fn read_and_apply(member: &Rc<ClusterMember>, entity: &str) -> Result<(), ClusterError> {
    let Some(cluster) = member.cluster.get() else { return Ok(()) };
    let (settings_of, quotas_of) = (Entity::parse(entity), quotas::entity_of(entity));
    let wanted = match &settings_of {
        None if quotas_of.is_none() => return Ok(()),
        Some(Entity::Topic(name)) => {
            let known = || member.metadata.image().topic(name).map(|topic| topic.id);
            // A topic that is not in the image yet gets its settings when the controller announces it.
            let Some(id) = known() else { return Ok(()) };
            match cluster.topic_settings(name, id).await? {
                Some(wanted) if known() == Some(id) => wanted,
                _ => return Ok(()),
            }
        }
        Some(Entity::Broker(id)) => broker_settings(member, cluster, entity, id).await?,
        _ => cluster.settings(entity).await?,
    };
    // Every topic inherits a broker's settings, which takes many turns. The lock keeps such changes in the order of their reads.
    let lock = match settings_of {
        Some(Entity::Broker(_)) => Some(member.metadata_lock.acquire(1).await),
        _ => None,
    };
    let records = {
        let image = member.metadata.image();
        let settings = settings_of.map(|of| of.records(&of.known(&image), &wanted));
        let quotas = quotas_of.map(|of| quotas::records(&of, &image, &wanted));
        [settings.unwrap_or_default(), quotas.unwrap_or_default()].concat()
    };
    if records.is_empty() {
        return Ok(());
    }
    let applied = member.metadata.apply_in_turns(&member.io, &records).await;
    drop(lock);
    match applied {
        Ok(change) => reconfigure(member, &change).await,
        Err(error) => tracing::error!(
            event = "config_apply_failed",
            "Failed to apply the configuration of {entity}: {error}"
        ),
    }
    Ok(())
}

/// The settings of broker `id`, or the cluster's defaults, once they can be applied without reading a file.
async fn broker_settings(
    member: &Rc<ClusterMember>,
    cluster: &Cluster,
    entity: &str,
    id: &str,
) -> Result<Settings, ClusterError> {
    let mut wanted = cluster.settings(entity).await?;
    while id.is_empty() || id == cluster.id().to_string() {
        let mut stored = member.metadata.image().config.stored();
        stored.scope(id.is_empty()).clone_from(&wanted);
        let Some(host) = member.host() else { break };
        if !host.read_providers(stored).await {
            break;
        }
        // Read the settings again: newer ones may have been applied in the meantime, and must not be overwritten.
        let before = std::mem::replace(&mut wanted, cluster.settings(entity).await?);
        if before == wanted {
            break;
        }
    }
    Ok(wanted)
}

/// Applies the settings that `change` has altered to the listeners and to the logs of all shards.
pub(super) async fn reconfigure(member: &Rc<ClusterMember>, change: &MetadataDelta) {
    if change.is_broker_configured {
        member.host().inspect(|host| host.broker_settings_changed());
        let is_cordoned = member.metadata.image().config.is_fully_cordoned();
        member.cluster.get().inspect(|cluster| cluster.set_cordoned(is_cordoned));
    }
    let image = member.metadata.snapshot();
    let topics = change.configured.iter().filter_map(|id| image.topic_by_id(*id).cloned());
    let topics = topics.collect_in_turns(&member.io).await;
    // Another change may have been applied between the turns.
    let cleaner = member.metadata.image().config.cleaner.clone();
    reconfigure_logs(member, &member.metadata, topics, cleaner).await;
}

/// Alters configurations for the whole cluster, or only validates them. Returns one result for each, in
/// order. On success the change is applied on this broker, and the other brokers have been notified.
pub(super) async fn alter(
    member: &Rc<ClusterMember>,
    alterations: Vec<Alteration>,
    validate_only: bool,
) -> Vec<Result<(), AlterationError>> {
    let mut results = Vec::with_capacity(alterations.len());
    let mut turns = Turns::new(&member.io);
    for alteration in alterations {
        // An unknown topic is refused without waiting for ZooKeeper.
        turns.step().await;
        results.push(alter_one(member, &alteration, validate_only).await);
    }
    results
}

async fn alter_one(
    member: &Rc<ClusterMember>,
    alteration: &Alteration,
    validate_only: bool,
) -> Result<(), AlterationError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let failed = |error: ClusterError| AlterationError::from(ChangeError::Storage(error.to_string()));
    let id = cluster.id().to_string();
    let (entity, of) = match &alteration.resource {
        ConfigResource::Topic(name) => (format!("topics/{name}"), Entity::Topic(name)),
        ConfigResource::Broker => (format!("brokers/{id}"), Entity::Broker(&id)),
        ConfigResource::Cluster => ("brokers/<default>".to_owned(), Entity::Broker("")),
        ConfigResource::Group(name) => (group_entity(name), Entity::Group(Cow::Borrowed(name))),
    };
    if matches!(of, Entity::Topic(name) if member.metadata.image().topic(name).is_none()) {
        // Do not look up an unknown topic in ZooKeeper: its name may not even be a valid path.
        return metadata::settings_after(alteration, &member.metadata.snapshot(), &[]).map(drop);
    }
    super::tiering::check_alteration(cluster, &member.metadata.snapshot(), alteration).await?;
    // Apply the edits to the settings in ZooKeeper, because the image may lack a recent change made through
    // another broker.
    let altered = cluster.alter_settings(&entity, |stored| {
        let stored = match stored {
            _ if Canary::SettingsOverwritten.is_active() => of.known(&member.metadata.image()),
            Err(_) if alteration.replaces => Settings::new(),
            stored => stored.map_err(failed)?,
        };
        let image = member.metadata.snapshot();
        let after = metadata::settings_after(alteration, &image, &of.records(&of.known(&image), &stored))?;
        Ok((!validate_only).then_some(after))
    });
    altered.await.map_err(|error| match error {
        SettingsError::Refused(error) => error,
        SettingsError::NoTopic => AlterationError::NoTopic(entity.trim_start_matches("topics/").to_owned()),
        SettingsError::Cluster(error) => failed(error),
    })?;
    if validate_only {
        return Ok(());
    }
    tracing::info!("Altered configuration of {entity}");
    reload(member, &entity).await;
    Ok(())
}

/// Sets or removes credentials for the whole cluster.
///
/// # Errors
/// If a write to ZooKeeper failed.
pub(super) async fn set_users(
    member: &Rc<ClusterMember>,
    settings: Vec<(String, &'static str, Option<String>)>,
) -> Result<(), ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let failed = |error: ClusterError| ChangeError::Storage(error.to_string());
    // A user's settings are consecutive, and are written together.
    for of_user in settings.chunk_by(|one, next| one.0 == next.0) {
        let entity = format!("users/{}", sanitized(&of_user[0].0));
        let edits: Vec<_> =
            of_user.iter().map(|(_, name, value)| ((*name).to_owned(), value.clone())).collect();
        cluster.edit_settings(&entity, &edits).await.map_err(failed)?;
        reload(member, &entity).await;
    }
    Ok(())
}

/// Applies this broker's settings, those of groups, and all credentials and quotas. Call it before the
/// listeners open, or clients and other brokers could not authenticate.
///
/// # Errors
/// If the dynamic broker settings cannot be read. Topics inherit from them, so the values in
/// `server.properties` must not take their place.
pub(super) async fn load(member: &Rc<ClusterMember>) -> Result<(), ClusterError> {
    let Some(cluster) = member.cluster.get().map(Rc::clone) else { return Ok(()) };
    // Read the notifications first, so that one which is removed unread from now on is detected as a gap.
    cluster.read_changed_settings().await?;
    let own = format!("brokers/{}", cluster.id());
    for entity in ["brokers/<default>", &own] {
        try_reload(member, entity).await?;
    }
    reload_groups(member).await?;
    match quotas::paths(&cluster).await {
        Ok(paths) => {
            join_in_batches(paths.iter().map(|path| reload(member, path)), READ_AT_ONCE).await;
        }
        Err(error) => tracing::error!(
            event = "client_config_load_failed",
            "Failed to read SCRAM credentials and client quotas from the metadata store: {error}. They do not apply until they are \
             altered or the broker restarts."
        ),
    }
    Ok(())
}

/// Applies changes of settings for as long as the shard runs.
pub(super) async fn follow(member: Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().map(Rc::clone) else { return };
    loop {
        cluster.some_changed_settings().await;
        reload_changed(&member, &cluster).await;
    }
}

pub(super) async fn reload_changed(member: &Rc<ClusterMember>, cluster: &Cluster) {
    let _lock = member.settings_lock.acquire(1).await;
    while let Some(entity) = cluster.next_changed_settings() {
        if entity != GROUPS {
            reload(member, &entity).await;
        } else if let Err(error) = reload_groups(member).await {
            tracing::warn!(
                "Cannot list the groups with settings: {error}. The previous settings still apply."
            );
        }
    }
}

/// Applies the changes made through any broker so far, if ZooKeeper responds in time, so that a client reads its own writes.
pub(super) async fn refresh(member: &Rc<ClusterMember>) {
    let refresh = |there: Rc<ClusterMember>| async move {
        let Some(cluster) = there.cluster.get().map(Rc::clone) else { return };
        let read = there.io.timeout(REFRESH_MAX, cluster.read_changed_settings());
        if matches!(read.await, Ok(Ok(()))) {
            reload_changed(&there, &cluster).await;
        }
    };
    // An error means that the broker is shutting down.
    let _ended = detached_call_on(member, CONTROLLER_SHARD, refresh).await;
}

/// The settings of topics that the image does not have yet, by name and id. Waits for ZooKeeper; None if the broker stops.
pub(super) async fn of_topics(
    member: &Rc<ClusterMember>,
    topics: Vec<(String, Uuid)>,
) -> Option<Vec<MetadataRecord>> {
    let read = topics.iter().map(|(name, id)| async move {
        Some(Entity::Topic(name).records(&Settings::new(), &of_topic(member, name, *id).await?))
    });
    let read: Option<Vec<_>> = join_in_batches(read, READ_AT_ONCE).await.into_iter().collect();
    Some(read?.concat())
}

/// Reads one topic's settings. None if the broker stops.
async fn of_topic(member: &ClusterMember, name: &str, id: Uuid) -> Option<Settings> {
    match member.cluster.get()?.topic_settings(name, id).await {
        Ok(Some(settings)) => return Some(settings),
        // The topic was deleted after the controller sent its request. A later request will announce that.
        Ok(None) => {}
        Err(ClusterError::Store(StoreError::Closed)) => return None,
        Err(error) => tracing::error!(
            event = "config_node_invalid",
            "Cannot read the configuration of topic {name}: {error}. Retention and compaction are off for it until the node is \
             repaired and the configuration is altered, or the broker restarts"
        ),
    }
    Some(RETAIN_ALL_SETTINGS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
}

/// The log options of the topic with this name and id. Waits for ZooKeeper if the metadata does not have the
/// topic yet: a controller may send LeaderAndIsr before UpdateMetadata.
pub(super) async fn log_options(member: &Rc<ClusterMember>, name: &str, id: Uuid) -> Arc<LogOptions> {
    let known = || {
        let image = member.metadata.image();
        image.topic(name).filter(|topic| topic.id == id).map(|topic| Arc::clone(&topic.config.log))
    };
    if let Some(options) = known() {
        return options;
    }
    let topic = name.to_owned();
    let read =
        detached_call_on(
            member,
            CONTROLLER_SHARD,
            move |there| async move { of_topic(&there, &topic, id).await },
        );
    let settings = read.await.ok().flatten();
    let settings = match &settings {
        Some(settings) => settings.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect(),
        None => RETAIN_ALL_SETTINGS.to_vec(),
    };
    known().unwrap_or_else(|| {
        Arc::clone(&metadata::resolve_topic_config(&member.metadata.image().config, name, settings).log)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_users_have_the_paths_that_kafka_gives_them() {
        assert_eq!(sanitized("CN=a b,O=*é"), "CN%3Da%20b%2CO%3D%2A%C3%A9");
        assert_eq!(sanitized("-_.~+/"), "-_.%7E%2B%2F");
        for name in ["alice", "CN=a b,O=*é", "a/b", "%"] {
            assert_eq!(plain(&sanitized(name)).as_deref(), Some(name));
        }
        assert_eq!((plain("%4"), plain("%zz"), plain("%ff")), (None, None, None));
    }

    #[test]
    fn every_group_id_has_a_valid_path_that_reads_back() {
        assert_eq!(group_entity(".."), "groups/%2E%2E");
        for id in ["g.1", ".", "..", "a/b", "<default>", "%2E", "é *\0"] {
            assert!(
                matches!(Entity::parse(&group_entity(id)), Some(Entity::Group(read)) if read == id),
                "{id}"
            );
        }
    }
}
