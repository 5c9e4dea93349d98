//! Builds [`TieredStorage`] from the file, and applies dynamic settings to it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::aws::{Aws, Variables};
use super::plugin::Plugin;
use super::{
    Backend, CustomMetadataFields, EncryptionConfig, KeyPairFiles, ListTopicConfig, RemoteQuota,
    TieredConfig, TieredStorage, backend,
};
use crate::bounds::INDEX_CACHE_BYTES_MAX;
use crate::reader::Reader;
use crate::{BrokerConfig, ConfigError, Properties, Windows};

pub(super) const ENABLE: &str = "remote.log.storage.system.enable";
pub(super) const CACHE_CLASS: &str = "rsm.config.fetch.chunk.cache.class";
pub(super) const CACHE_SIZE: &str = "rsm.config.fetch.chunk.cache.size";
pub(super) const PREFETCH: &str = "rsm.config.fetch.chunk.cache.prefetch.max.size";
const ENCRYPTS: &str = "rsm.config.encryption.enabled";
const MEMORY_CACHE: &str = "io.aiven.kafka.tieredstorage.fetch.cache.MemoryChunkCache";

impl BrokerConfig {
    /// Returns this configuration with the tiered storage that its file asks for. Reads the files of an S3 store's credentials.
    pub(crate) fn with_tiered_storage(self) -> Result<BrokerConfig, ConfigError> {
        let variable = |name: &str| match name {
            // A service often has no such variable. Like AWS's SDKs, this then takes the user's entry in /etc/passwd.
            "HOME" => std::env::home_dir().and_then(|home| home.into_os_string().into_string().ok()),
            _ => std::env::var(name).ok().filter(|value| !value.is_empty()),
        };
        let tiered = resolve(&self, &variable)?;
        let topic_defaults = self.topic_defaults.with_tiered_storage(tiered.config().is_some()).into();
        Ok(BrokerConfig { tiered, topic_defaults, ..self })
    }
}

pub(super) fn resolve(broker: &BrokerConfig, variable: Variables<'_>) -> Result<TieredStorage, ConfigError> {
    let (reader, plugin) = (Reader::new(&broker.properties), Plugin::new(&broker.properties));
    if !reader.flag(ENABLE)? {
        return Ok(TieredStorage::Off);
    }
    let aws = Aws::new(variable);
    if let Some(reason) = backend::unsupported(&reader, &plugin, &aws)? {
        return Ok(TieredStorage::Unavailable(broker.properties.redact(&reason)));
    }
    plugin.check()?;
    check_encryption_is_stated(&plugin)?;
    if let Some(fault) = broker.topic_defaults.tiering_default_faults().into_iter().next() {
        return Err(fault.into());
    }
    let backend = backend::resolve(&plugin, &broker.log_dirs, &aws)?;
    Ok(TieredStorage::On(Arc::new(build(&reader, &plugin, backend)?)))
}

/// The tiered storage of `broker`, with the values that `properties` have for Kafka's keys. The plugin's keys are not dynamic.
pub(crate) fn reconfigured(
    broker: &BrokerConfig,
    properties: &Properties,
) -> Result<TieredStorage, ConfigError> {
    let Some(config) = broker.tiered.config() else { return Ok(broker.tiered.clone()) };
    let config = build(&Reader::new(properties), &Plugin::new(&broker.properties), config.backend.clone())?;
    Ok(TieredStorage::On(Arc::new(config)))
}

pub(super) fn defaults(backend: Backend) -> TieredConfig {
    let empty = Properties::default();
    build(&Reader::new(&empty), &Plugin::new(&empty), backend)
        .unwrap_or_else(|error| unreachable!("the defaults are valid: {error}"))
}

/// Does no I/O, because a shard calls it when a dynamic setting changes.
fn build(reader: &Reader<'_>, plugin: &Plugin<'_>, backend: Backend) -> Result<TieredConfig, ConfigError> {
    let retry_backoff = reader.millis("remote.log.manager.task.retry.backoff.ms")?;
    let upload_limit = plugin.number("rsm.config.upload.rate.limit.bytes.per.second")?;
    let chunk_cache_bytes = chunk_cache_bytes(plugin)?;
    let index_cache_bytes = reader.unsigned("remote.log.index.file.cache.total.size.bytes")?;
    let index_cache_ttl = u64::try_from(reader.number("remote.log.index.file.cache.ttl.ms")?).ok();
    Ok(TieredConfig {
        key_prefix: key_prefix(plugin, &backend)?,
        backend,
        chunk_bytes: plugin.number("rsm.config.chunk.size")?.unwrap_or(1),
        compression: plugin.flag("rsm.config.compression.enabled")?,
        compression_heuristic: plugin.flag("rsm.config.compression.heuristic.enabled")?,
        encryption: plugin.flag(ENCRYPTS)?.then(|| encryption(plugin)).transpose()?,
        custom_metadata: custom_metadata(plugin),
        custom_metadata_bytes_max: reader.size("remote.log.metadata.custom.metadata.max.bytes")?,
        task_interval: reader.millis("remote.log.manager.task.interval.ms")?,
        retry_backoff,
        retry_backoff_max: reader.millis("remote.log.manager.task.retry.backoff.max.ms")?.max(retry_backoff),
        retry_jitter: reader.fraction("remote.log.manager.task.retry.jitter")?,
        copies_max: reader.size("remote.log.manager.copier.thread.pool.size")?,
        deletions_max: reader.size("remote.log.manager.expiration.thread.pool.size")?,
        copy_quota: quota(reader, "remote.log.manager.copy", upload_limit)?,
        follower_skips_uploaded: reader.flag("follower.fetch.last.tiered.offset.enable")?,
        reads_max: reader.size("remote.log.reader.threads")?,
        fetch_quota: quota(reader, "remote.log.manager.fetch", None)?,
        fetch_wait_max: reader.millis("remote.fetch.max.wait.ms")?,
        list_offsets_timeout: reader.millis("remote.list.offsets.request.timeout.ms")?,
        index_cache_bytes: index_cache_bytes.min(INDEX_CACHE_BYTES_MAX.unsigned_abs()),
        index_cache_ttl: index_cache_ttl.map(Duration::from_millis),
        chunk_cache_bytes,
        chunk_cache_ttl: plugin
            .number("rsm.config.fetch.chunk.cache.retention.ms")?
            .map(Duration::from_millis),
        // Read-ahead that fills the cache would evict the chunks that the consumer needs next.
        prefetch_bytes: plugin.number::<u64>(PREFETCH)?.unwrap_or(0).min(chunk_cache_bytes / 2),
        list_topic: list_topic(plugin)?,
    })
}

/// A URL cannot have `.` or `..` as a part of its path. In a directory, such a key or a leading slash could lead outside it.
fn key_prefix(plugin: &Plugin<'_>, backend: &Backend) -> Result<String, ConfigError> {
    const KEY: &str = "rsm.config.key.prefix";
    let prefix = plugin.text(KEY)?.unwrap_or_default();
    let (odd_parts, fix): (&[&str], _) = match backend {
        Backend::S3(_) => (&[".", ".."], "It must not contain ./, ../ or a control character"),
        Backend::Directory(_) => (
            &["", ".", ".."],
            "In a directory, it must not start with a slash, or contain //, ./, ../ or a control character",
        ),
    };
    if prefix.rsplit('/').skip(1).any(|part| odd_parts.contains(&part)) || prefix.contains(char::is_control) {
        return Err(plugin.invalid(KEY, &prefix.escape_debug().to_string(), fix));
    }
    Ok(prefix)
}

/// With one line forgotten or misspelt, a file that is meant to encrypt would upload plain text.
fn check_encryption_is_stated(plugin: &Plugin<'_>) -> Result<(), ConfigError> {
    let prefix = plugin.name("rsm.config.encryption.");
    match plugin.names().find(|name| name.starts_with(&prefix)).filter(|_| !plugin.is_set(ENCRYPTS)) {
        None => Ok(()),
        Some(name) => Err(ConfigError::Conflict(format!(
            "{} is set, but segments would be uploaded unencrypted. Set {}=true, or false if you want that",
            name.escape_debug(),
            plugin.name(ENCRYPTS)
        ))),
    }
}

fn encryption(plugin: &Plugin<'_>) -> Result<EncryptionConfig, ConfigError> {
    const ACTIVE: &str = "rsm.config.encryption.key.pair.id";
    const PAIRS: &str = "rsm.config.encryption.key.pairs";
    let active_key_id = plugin.required(ACTIVE, "the id of the key pair for new segments")?;
    let mut key_pairs = BTreeMap::new();
    for id in plugin.list(PAIRS) {
        // A manifest separates the id from the wrapped key with a colon.
        if id.contains(':') {
            return Err(plugin.invalid(PAIRS, &id, "An id must not contain a colon"));
        }
        let file = |half: &str| {
            let fix = format!("the PEM file with the {half} key");
            plugin.required(&format!("{PAIRS}.{id}.{half}.key.file"), &fix).map(PathBuf::from)
        };
        let files = KeyPairFiles { public_key: file("public")?, private_key: file("private")? };
        key_pairs.insert(id, files);
    }
    if !key_pairs.contains_key(&active_key_id) {
        let fix = format!("It must be one of the ids in {}", plugin.name(PAIRS));
        return Err(plugin.invalid(ACTIVE, &active_key_id, fix));
    }
    Ok(EncryptionConfig { active_key_id, key_pairs })
}

fn custom_metadata(plugin: &Plugin<'_>) -> CustomMetadataFields {
    let fields = plugin.list("rsm.config.custom.metadata.fields.include");
    let has = |field: &str| fields.iter().any(|listed| listed == field);
    CustomMetadataFields {
        remote_size: has("REMOTE_SIZE"),
        object_prefix: has("OBJECT_PREFIX"),
        object_key: has("OBJECT_KEY"),
    }
}

fn quota(reader: &Reader<'_>, prefix: &str, other_limit: Option<u64>) -> Result<RemoteQuota, ConfigError> {
    let read = |key: &str| reader.unsigned(&format!("{prefix}.{key}"));
    let limit = Some(read("max.bytes.per.second")?).filter(|rate| *rate < i64::MAX.unsigned_abs());
    let samples = u32::try_from(read("quota.window.num")?).unwrap_or(1);
    Ok(RemoteQuota {
        bytes_per_second: limit.into_iter().chain(other_limit).min(),
        windows: Windows { samples, size_ms: read("quota.window.size.seconds")? * 1000 },
    })
}

/// Whether the settings ask for a cache that is not in memory, such as the plugin's `DiskChunkCache`.
pub(super) fn has_other_cache(plugin: &Plugin<'_>) -> bool {
    plugin.text(CACHE_CLASS).is_ok_and(|class| class.is_some_and(|class| class != MEMORY_CACHE))
}

/// A size that was chosen for a disk, or no bound at all, would exhaust the memory.
fn chunk_cache_bytes(plugin: &Plugin<'_>) -> Result<u64, ConfigError> {
    let default = Plugin::new(&Properties::default()).number(CACHE_SIZE)?;
    Ok(plugin.number(CACHE_SIZE)?.filter(|_| !has_other_cache(plugin)).or(default).unwrap_or(0))
}

fn list_topic(plugin: &Plugin<'_>) -> Result<ListTopicConfig, ConfigError> {
    let key = |name: &str| format!("rlmm.config.remote.log.metadata.topic.{name}");
    let replication_factor = plugin.number(&key("replication.factor"))?.unwrap_or(1);
    Ok(ListTopicConfig {
        partitions: plugin.number(&key("num.partitions"))?.unwrap_or(1),
        replication_factor,
        min_isr: plugin.number::<i16>(&key("min.isr"))?.unwrap_or(1).min(replication_factor),
        retention_ms: plugin.number(&key("retention.ms"))?.unwrap_or(-1),
    })
}
