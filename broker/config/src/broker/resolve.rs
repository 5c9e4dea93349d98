//! Builds a [`BrokerConfig`] from properties: validates each value, fills in defaults, and checks keys that
//! depend on each other.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::io::DriverChoice;

use super::tiered::{self, TieredStorage};
use crate::broker::default_log_dir::default_log_dir;
use crate::broker::dynamic::{DynamicConfig, is_dynamic};
use crate::broker::{cordon, kraft_node, misplaced, security_check, topic_defaults};
use crate::error::{ConfigError, refuse};
use crate::keys::value::split_list;
use crate::keys::{broker_keys, unsupported_keys};
use crate::listener::controller_listener;
use crate::listener::security;
use crate::properties::Properties;
use crate::reader::Reader;
use crate::{BrokerConfig, authorizer, cluster, delegation, follower, group, listener, metrics, transaction};
use crate::{quota, throttle};

/// Kafka's selector that sends consumers to a replica in their rack.
pub(super) const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Builds the configuration from `properties` for a machine with `cores` usable CPUs. Also returns the
/// warnings for the operator.
///
/// # Errors
/// The first invalid value.
pub fn resolve(properties: Properties, cores: usize) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    let properties = properties.resolve_placeholders()?;
    let config =
        broker_config(properties.clone(), cores, None).map_err(|error| error.redacted(&properties))?;
    let warnings = config.warnings();
    Ok((config, warnings))
}

/// Like [`resolve`], for startup. Kafka allows a listener's stores and login modules to exist only as stored settings, so that the file
/// has no password. If that is possible, an error in the listeners' security settings is deferred to [`BrokerConfig::listener_error`].
///
/// # Errors
/// The first invalid value.
pub fn resolve_file(
    properties: Properties,
    cores: usize,
) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    let error = match resolve(properties.clone(), cores) {
        Err(error) if properties.get("password.encoder.secret").is_some() => error,
        resolved => return resolved,
    };
    let properties = properties.resolve_placeholders()?;
    let config =
        broker_config(properties.clone(), cores, Some(error)).map_err(|error| error.redacted(&properties))?;
    let warnings = config.warnings();
    Ok((config, warnings))
}

/// With a `listener_error`, listeners get no TLS and SASL settings.
fn broker_config(
    properties: Properties,
    cores: usize,
    listener_error: Option<ConfigError>,
) -> Result<BrokerConfig, ConfigError> {
    // Like Kafka, validate every value, even one that is unused with these settings.
    for (name, text) in properties.iter() {
        if let Some(key) = broker_keys::find(name).or_else(|| unsupported_keys::find(name)) {
            key.parse(text)?;
        }
    }
    security_check::check_broker(&properties)?;
    let cluster = cluster::resolve(&Reader::new(&properties))?;
    let is_kraft_node = kraft_node::is_configured(&properties, &cluster);
    let distinct = is_kraft_node.then(|| kraft_node::without_repeated_items(&properties));
    let reader = Reader::new(distinct.as_ref().unwrap_or(&properties));
    let shards = shards(&reader, cores)?;
    let (broker_id, broker_id_generation, reserved_broker_id_max) = broker_id(&reader, is_kraft_node)?;
    let (listeners, inter_broker_listener) = listeners(&reader, listener_error.is_none())?;
    security_check::check_client_auth(&properties, &listeners)?;
    let mut resolved_hosts = HashMap::new();
    let connections_per_ip_overrides = connections_per_ip_overrides(&reader, |host| {
        let addresses =
            (host, 0).to_socket_addrs().map_err(|error| format!("{host} does not resolve: {error}"))?;
        let addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
        resolved_hosts.insert(host.to_owned(), addresses.clone());
        Ok(addresses)
    })?;
    let log_dirs = log_dirs(&reader)?;
    let config = BrokerConfig {
        broker_id,
        broker_id_generation,
        reserved_broker_id_max,
        is_kraft_node,
        rack: reader.text("broker.rack")?,
        listeners,
        inter_broker_listener,
        listener_limits: crate::broker::listener_limits::resolve(&properties)?,
        listener_error,
        adopts_library_dirs: reader.flag("library.adoption.enable")?,
        applies_stored_listeners: reader.flag("dynamic.listener.config.enable")?,
        password_encoder: crate::password_encoder::resolve(&reader)?,
        cluster,
        control_plane_keys: Vec::new(),
        authorizer: authorizer::resolve(&reader)?,
        delegation: delegation::resolve(&reader)?.map(Arc::new),
        cordoned_log_dirs: cordon::resolve(&reader, &log_dirs)?,
        log_dirs,
        shards,
        journals: journals(&reader, shards)?,
        journal_bytes: reader.unsigned("journal.bytes")?,
        write_behind_bytes: u64::try_from(reader.number("write.behind.bytes")?).ok(),
        coordinator_memory_bytes: usize::try_from(reader.number("coordinator.memory.bytes")?).ok(),
        producer_state_bytes: usize::try_from(reader.number("producer.state.bytes")?).ok(),
        provided: crate::broker::provided::Provided::default(),
        cache_bytes: reader.unsigned("cache.bytes")?,
        cold_read_rate: u64::try_from(reader.number("cold.read.bytes.per.second")?).ok(),
        idle_poll: Duration::from_micros(reader.unsigned("idle.poll.us")?),
        io_driver: reader.text("io.driver")?.as_deref().and_then(DriverChoice::from_name).unwrap_or_default(),
        kernel_tls: reader.flag("tls.kernel.enable")?,
        partitions_default: reader.int("num.partitions")?,
        replication_factor_default: replication_factor_default(&reader)?,
        auto_create_topics: reader.flag("auto.create.topics.enable")?,
        delete_topics: reader.flag("delete.topic.enable")?,
        socket_zero_copy: reader.flag("socket.zero.copy.enable")?,
        socket_send_buffer_bytes: usize::try_from(reader.number("socket.send.buffer.bytes")?).ok(),
        socket_receive_buffer_bytes: usize::try_from(reader.number("socket.receive.buffer.bytes")?).ok(),
        socket_backlog: reader.int("socket.listen.backlog.size")?,
        request_bytes_max: reader.size("socket.request.max.bytes")?,
        connections_max: reader.size("max.connections")?,
        connections_per_ip_max: connections_per_ip(&reader)?,
        connections_per_ip_overrides,
        resolved_hosts: Arc::new(resolved_hosts),
        connection_rate_max: u32::try_from(reader.number("max.connection.creation.rate")?)
            .unwrap_or(u32::MAX),
        connections_idle_max: u64::try_from(reader.number("connections.max.idle.ms")?)
            .ok()
            .map(Duration::from_millis),
        queued_request_bytes_max: queued_request_bytes(&reader)?,
        fetch_bytes_max: reader.size("fetch.max.bytes")?,
        fetch_sessions_max: reader.size("max.incremental.fetch.session.cache.slots")?,
        described_partitions_max: reader.size("max.request.partition.size.limit")?,
        groups: group::resolve(&reader)?,
        share_coordinator: group::share::resolve_coordinator(&reader)?,
        metrics: metrics::resolve(&reader)?,
        quotas: quota::resolve(&reader)?,
        transactions: transaction::resolve(&reader)?,
        retention_check_interval: Duration::from_millis(reader.unsigned("log.retention.check.interval.ms")?),
        replica_lag_max: Duration::from_millis(reader.unsigned("replica.lag.time.max.ms")?),
        probe_timeout: crate::cluster::probe_timeout(&reader)?,
        follower: follower::resolve(&reader)?,
        has_rack_aware_selector: reader.text("replica.selector.class")?.as_deref() == Some(RACK_AWARE),
        replication_rates: throttle::resolve(&reader)?,
        balancer: crate::balancer::resolve(&reader)?,
        tiered: TieredStorage::Off,
        cleaner: cleaner(&reader, shards)?,
        metadata_snapshot_bytes: reader.unsigned("metadata.log.max.record.bytes.between.snapshots")?,
        topic_defaults: Arc::new(topic_defaults::resolve(&reader, false)?),
        properties: Properties::default(),
        dynamic: DynamicConfig::default(),
        effective: Arc::new(properties.clone()),
        unusable: DynamicConfig::default(),
    };
    let config = BrokerConfig { properties, ..config }.with_tiered_storage()?;
    misplaced::check(&config)?;
    Ok(config)
}

/// `config` with the values that `properties` have for the keys that can change while the server runs.
///
/// # Errors
/// The first invalid value.
pub(crate) fn reconfigured(
    config: &BrokerConfig,
    properties: &Properties,
) -> Result<BrokerConfig, ConfigError> {
    for (name, text) in properties.iter().filter(|(name, _)| is_dynamic(name)) {
        if let Some(key) = broker_keys::find(name).or_else(|| unsupported_keys::find(name)) {
            key.parse(text)?;
        }
    }
    let (reader, is_tiered) = (Reader::new(properties), config.tiered.config().is_some());
    Ok(BrokerConfig {
        listener_limits: crate::broker::listener_limits::resolve(properties)?,
        follower: follower::resolve(&reader)?,
        connections_max: reader.size("max.connections")?,
        connections_per_ip_max: connections_per_ip(&reader)?,
        connections_per_ip_overrides: connections_per_ip_overrides(&reader, |host| {
            let known = config.resolved_hosts.get(host).cloned();
            known.ok_or_else(|| {
                format!(
                    "{host} is a host name, and host names are resolved only at startup: use its IP address, or put it into \
                     server.properties and restart"
                )
            })
        })?,
        connection_rate_max: u32::try_from(reader.number("max.connection.creation.rate")?)
            .unwrap_or(u32::MAX),
        replication_rates: throttle::resolve(&reader)?,
        balancer: crate::balancer::resolve(&reader)?,
        cleaner: cleaner(&reader, config.shards)?,
        cordoned_log_dirs: cordon::resolve(&reader, &config.log_dirs)?,
        groups: group::resolve(&reader)?,
        tiered: tiered::resolve::reconfigured(config, properties)?,
        topic_defaults: Arc::new(topic_defaults::resolve(&reader, is_tiered)?),
        ..config.clone()
    })
}

fn broker_id(reader: &Reader<'_>, is_kraft_node: bool) -> Result<(Option<i32>, bool, i32), ConfigError> {
    let (broker, node) = (reader.int("broker.id")?, reader.int("node.id")?);
    if reader.is_set("broker.id") && reader.is_set("node.id") && broker != node {
        return Err(ConfigError::Conflict(format!(
            "You must set node.id to the same value as broker.id: node.id={node}, broker.id={broker}"
        )));
    }
    let id = if reader.is_set("broker.id") { broker } else { node };
    let generation = reader.flag("broker.id.generation.enable")?;
    let reserved = reader.int("reserved.broker.max.id")?;
    if is_kraft_node && id < -1 {
        return refuse("node.id", id, "Value must be at least 0");
    }
    if !is_kraft_node && generation && !(-1..=reserved).contains(&id) {
        return refuse(
            "broker.id",
            id,
            format!(
                "broker.id must be equal or greater than -1 and not greater than reserved.broker.max.id ({reserved})"
            ),
        );
    }
    if !generation && id < 0 {
        return refuse(
            "broker.id",
            id,
            "broker.id must be equal or greater than 0 (broker.id.generation.enable=false)",
        );
    }
    Ok((u32::try_from(id).is_ok().then_some(id), generation, reserved))
}

fn listeners(
    reader: &Reader<'_>,
    with_security: bool,
) -> Result<(Vec<listener::Listener>, usize), ConfigError> {
    let set = |name: &str| reader.properties.get(name).map(str::trim).filter(|text| !text.is_empty());
    let or_default = |name: &str| {
        let default = broker_keys::find(name).and_then(|key| key.default).unwrap_or_default();
        reader.properties.get(name).map_or(default, str::trim).to_owned()
    };
    let (listeners, protocol_map) = (or_default("listeners"), or_default("listener.security.protocol.map"));
    let (listeners, advertised) =
        controller_listener::exclude(reader.properties, &listeners, set("advertised.listeners"))?;
    let (mut listeners, inter_broker) = listener::resolve(&listener::Settings {
        listeners: &listeners,
        advertised: advertised.as_deref(),
        protocol_map: &protocol_map,
        inter_broker_name: set("inter.broker.listener.name"),
        inter_broker_protocol: set("security.inter.broker.protocol"),
    })
    .map_err(ConfigError::Listeners)?;
    for listener in &mut listeners {
        security_check::check_listener(reader.properties, &listener.name)?;
        if with_security {
            (listener.tls, listener.sasl) = security::resolve(reader, &listener.name, listener.protocol)?;
        }
    }
    Ok((listeners, inter_broker))
}

fn log_dirs(reader: &Reader<'_>) -> Result<Vec<PathBuf>, ConfigError> {
    // An empty value, such as an unset template variable leaves, must not fall back to a default: the broker would start empty there.
    let named = ["log.dirs", "log.dir"].into_iter().find_map(|key| Some((key, reader.properties.get(key)?)));
    let Some((key, text)) = named else { return Ok(vec![default_log_dir()]) };
    let text = text.trim().to_owned();
    let mut dirs: Vec<PathBuf> = Vec::new();
    for dir in split_list(&text).into_iter().filter(|dir| !dir.is_empty()).map(PathBuf::from) {
        if dirs.contains(&dir) {
            return refuse(key, &text, format!("{} is listed twice", dir.display()));
        }
        dirs.push(dir);
    }
    if dirs.is_empty() {
        return refuse(key, &text, "At least one log directory must be defined via log.dirs or log.dir.");
    }
    Ok(dirs)
}

fn shards(reader: &Reader<'_>, cores: usize) -> Result<u16, ConfigError> {
    let cores = u16::try_from(cores.max(1)).unwrap_or(u16::MAX);
    if let Some(shards) = reader.optional_number("num.shards")? {
        return Ok(u16::try_from(shards).unwrap_or(u16::MAX));
    }
    let threads = reader.number("num.io.threads")?;
    let bound =
        if reader.is_set("num.io.threads") { u16::try_from(threads).unwrap_or(u16::MAX) } else { u16::MAX };
    Ok(cores.min(bound))
}

fn journals(reader: &Reader<'_>, shards: u16) -> Result<Option<u16>, ConfigError> {
    let journals =
        reader.optional_number("num.journals")?.map(|number| u16::try_from(number).unwrap_or(u16::MAX));
    match journals {
        Some(journals) if !shards.is_multiple_of(journals) => refuse(
            "num.journals",
            journals,
            format!("It must divide the number of shards, which is {shards}. Change it, or set num.shards."),
        ),
        _ => Ok(journals),
    }
}

fn replication_factor_default(reader: &Reader<'_>) -> Result<Option<i16>, ConfigError> {
    const KEY: &str = "default.replication.factor";
    let factor = i16::try_from(reader.number(KEY)?.max(0)).unwrap_or(i16::MAX);
    Ok(reader.is_set(KEY).then_some(factor))
}

fn connections_per_ip(reader: &Reader<'_>) -> Result<usize, ConfigError> {
    let bound = reader.size("max.connections.per.ip")?;
    if bound == 0 && reader.text("max.connections.per.ip.overrides")?.is_none() {
        return refuse(
            "max.connections.per.ip",
            bound,
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set.",
        );
    }
    Ok(bound)
}

/// `resolve` returns the addresses of a host name, or why it has none.
fn connections_per_ip_overrides(
    reader: &Reader<'_>,
    mut resolve: impl FnMut(&str) -> Result<Vec<IpAddr>, String>,
) -> Result<HashMap<IpAddr, usize>, ConfigError> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let text = reader.text(KEY)?.unwrap_or_default();
    let mut overrides = HashMap::new();
    for item in split_list(&text).into_iter().filter(|item| !item.is_empty()) {
        let parsed =
            item.rsplit_once(':').and_then(|(host, bound)| Some((host.trim(), bound.trim().parse().ok()?)));
        let Some((host, bound)) = parsed else {
            return refuse(KEY, &text, format!("'{item}' is not ADDRESS:LIMIT"));
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let addresses = host.parse().map_or_else(|_no_address| resolve(host), |address| Ok(vec![address]));
        match addresses {
            Ok(addresses) => overrides.extend(addresses.into_iter().map(|address| (address, bound))),
            Err(why) => return refuse(KEY, &text, why),
        }
    }
    Ok(overrides)
}

fn queued_request_bytes(reader: &Reader<'_>) -> Result<Option<u64>, ConfigError> {
    let (bytes, request) =
        (reader.number("queued.max.request.bytes")?, reader.number("socket.request.max.bytes")?);
    if bytes > 0 && bytes < request {
        return refuse(
            "queued.max.request.bytes",
            bytes,
            format!(
                "queued.max.request.bytes must be larger or equal to socket.request.max.bytes ({request}), or -1"
            ),
        );
    }
    Ok(u64::try_from(bytes).ok().filter(|bytes| *bytes > 0))
}

fn cleaner(reader: &Reader<'_>, shards: u16) -> Result<CleanerOptions, ConfigError> {
    let bytes_per_second = reader.fraction("log.cleaner.io.max.bytes.per.second")?;
    if bytes_per_second.is_nan() || bytes_per_second == 0.0 {
        return refuse(
            "log.cleaner.io.max.bytes.per.second",
            bytes_per_second,
            "Value must be greater than 0, or negative for no limit. To stop compaction, set log.cleaner.enable=false",
        );
    }
    Ok(CleanerOptions {
        enabled: reader.flag("log.cleaner.enable")?,
        dedupe_buffer_bytes: reader.unsigned("log.cleaner.dedupe.buffer.size")?,
        load_factor: reader.fraction("log.cleaner.io.buffer.load.factor")?,
        io_bytes_per_second: (0.0..f64::MAX)
            .contains(&bytes_per_second)
            .then(|| bytes_per_second / f64::from(shards.max(1))),
        backoff: Duration::from_millis(reader.unsigned("log.cleaner.backoff.ms")?),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::keys::topic_keys::{HIDDEN_TOPIC_KEYS, TOPIC_KEYS};

    fn resolved(settings: &[(&str, &str)]) -> BrokerConfig {
        resolve(settings.iter().copied().collect(), 4).unwrap().0
    }

    fn refusal(settings: &[(&str, &str)]) -> String {
        resolve(settings.iter().copied().collect(), 4).unwrap_err().to_string()
    }

    #[test]
    fn keys_are_unique_and_every_default_is_valid() {
        let mut seen = BTreeSet::new();
        for key in crate::keys::all_keys() {
            assert!(seen.insert(key.name), "{} stands twice", key.name);
            if let Some(default) = key.default {
                assert!(key.parse(default).is_ok(), "{}={default}", key.name);
            }
            assert!(!key.doc.is_empty());
        }
        for key in TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS) {
            if let Some(synonym) = key.synonym {
                assert!(seen.contains(synonym), "{} has the unknown synonym {synonym}", key.name);
                let default = crate::broker_key(synonym).unwrap().default;
                assert!(default.is_none() || default == key.default, "{synonym}");
            }
        }
    }

    #[test]
    fn an_invalid_value_is_rejected_even_if_it_is_unused() {
        for key in ["sasl.login.refresh.buffer.seconds", "offsets.commit.timeout.ms"] {
            assert!(refusal(&[(key, "soon")]).contains(key), "{key}");
        }
    }

    #[test]
    fn an_empty_file_gives_the_defaults() {
        let config = resolved(&[]);
        assert_eq!((config.broker_id, config.shards), (None, 4));
        assert_eq!(config.log_dirs, [std::env::home_dir().unwrap().join(".local/share/thalweg/data")]);
        assert_eq!(config.listeners[0].bind.port(), 9092);
        assert_eq!((config.request_bytes_max, config.socket_backlog), (104_857_600, 50));
        assert_eq!(config.socket_send_buffer_bytes, None);
        assert_eq!(config.connections_idle_max, Some(Duration::from_secs(600)));
        assert_eq!(*config.topic_defaults.log, thalweg_engine_core::log::LogOptions::default());
    }

    #[test]
    fn kafkas_sample_file_is_honoured() {
        let config = resolved(&[
            ("broker.id", "0"),
            ("num.network.threads", "3"),
            ("num.io.threads", "8"),
            ("socket.send.buffer.bytes", "102400"),
            ("log.dirs", "/a,/b"),
            ("num.partitions", "3"),
            ("log.flush.interval.messages", "10000"),
            ("log.flush.interval.ms", "1000"),
            ("log.retention.hours", "1"),
            ("log.retention.bytes", "1073741824"),
            ("log.segment.bytes", "1000000"),
            ("zookeeper.connect", "localhost:2181"),
        ]);
        assert_eq!((config.broker_id, config.shards, config.partitions_default), (Some(0), 4, 3));
        assert_eq!(config.socket_send_buffer_bytes, Some(102_400));
        let log = &config.topic_defaults.log;
        assert_eq!((log.flush_messages, log.flush_ms), (10_000, 1_000));
        assert_eq!((log.retention_ms, log.retention_bytes), (Some(3_600_000), Some(1 << 30)));
        assert_eq!(log.segment_bytes, 1_000_000);
    }

    #[test]
    fn keys_with_finer_time_units_take_precedence() {
        let log = resolved(&[
            ("log.retention.ms", "5"),
            ("log.retention.minutes", "1"),
            ("log.roll.hours", "1"),
            ("log.roll.jitter.ms", "7"),
            ("log.flush.scheduler.interval.ms", "9"),
        ])
        .topic_defaults
        .log
        .clone();
        assert_eq!((log.retention_ms, log.segment_ms), (Some(5), 3_600_000));
        assert_eq!((log.segment_jitter_ms, log.flush_ms), (7, 9));
        assert_eq!(resolved(&[("log.retention.minutes", "-1")]).topic_defaults.log.retention_ms, None);
    }

    #[test]
    fn the_shard_count_follows_cores_io_threads_and_num_shards() {
        assert_eq!(resolved(&[("num.io.threads", "2")]).shards, 2);
        assert_eq!(resolved(&[("num.io.threads", "2"), ("num.shards", "7")]).shards, 7);
        assert_eq!(resolve(Properties::default(), 1).unwrap().0.shards, 1);
    }

    #[test]
    fn an_error_names_the_key_the_value_and_the_allowed_values() {
        type Settings = &'static [(&'static str, &'static str)];
        let cases: &[(Settings, &[&str])] = &[
            (&[("num.journals", "2"), ("num.shards", "3")], &["num.journals", "2", "divide", "3"]),
            (&[("num.partitions", "0")], &["num.partitions", "0", "at least 1"]),
            (&[("num.partitions", "many")], &["num.partitions", "many", "INT"]),
            (&[("broker.id", "2000")], &["broker.id", "2000", "reserved.broker.max.id"]),
            (
                &[("broker.id", "-1"), ("broker.id.generation.enable", "false")],
                &["broker.id", "-1", "greater than 0"],
            ),
            (&[("broker.id", "1"), ("node.id", "2")], &["node.id=2", "broker.id=1"]),
            (&[("log.dirs", " , ")], &["log.dirs", "At least one log directory"]),
            (&[("log.dirs", "")], &["log.dirs", "At least one log directory"]),
            (&[("log.dir", "")], &["log.dir", "At least one log directory"]),
            (&[("log.dirs", "/a,/a")], &["log.dirs", "/a,/a", "twice"]),
            (&[("log.retention.ms", "0")], &["log.retention.ms", "-1"]),
            (
                &[("log.message.timestamp.difference.max.ms", "-5")],
                &["log.message.timestamp.difference.max.ms", "-5"],
            ),
            (&[("durability", "tape")], &["durability", "tape", "disk, os, memory"]),
            (
                &[("queued.max.request.bytes", "5")],
                &["queued.max.request.bytes", "5", "socket.request.max.bytes"],
            ),
            (&[("message.max.bytes", "-1")], &["message.max.bytes", "-1", "at least 0"]),
            (&[("queued.max.requests", "0")], &["queued.max.requests", "0", "at least 1"]),
            (&[("max.connections.per.ip", "0")], &["max.connections.per.ip", "0", "overrides"]),
            (
                &[("max.connections.per.ip.overrides", "localhost")],
                &["overrides", "localhost", "ADDRESS:LIMIT"],
            ),
            (&[("group.max.size", "0")], &["group.max.size", "0", "at least 1"]),
            (&[("listeners", "SSL://:1")], &["SSL", "PLAINTEXT"]),
            (
                &[("log.cleaner.min.compaction.lag.ms", "10"), ("log.cleaner.max.compaction.lag.ms", "5")],
                &["log.cleaner.min.compaction.lag.ms", "(10)", "log.cleaner.max.compaction.lag.ms", "(5)"],
            ),
            (&[("log.cleanup.policy", "keep")], &["log.cleanup.policy", "keep", "compact, delete"]),
        ];
        for (settings, parts) in cases {
            let message = refusal(settings);
            for part in *parts {
                assert!(message.contains(part), "{message:?} lacks {part:?}");
            }
        }
    }

    #[test]
    fn keys_without_effect_get_a_warning_that_says_what_happens_instead() {
        let settings = [
            ("sasl.kerberos.service.name", "kafka"),
            ("sasl.kerberos.kinit.cmd", "kinit"),
            ("my.key", "1"),
            ("listener.name.plaintext.ssl.client.auth", "none"),
            ("listener.name.plaintext.scram-sha-512.sasl.jaas.config", "x"),
        ];
        let (_, lines) = resolve(settings.into_iter().collect(), 1).unwrap();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert_eq!(lines[0], "my.key: unknown key, ignored");
        assert!(
            lines[1].starts_with("sasl.kerberos.kinit.cmd, sasl.kerberos.service.name: no effect: GSSAPI")
        );
        assert!(resolve(Properties::default(), 1).unwrap().1.is_empty());
    }

    #[test]
    fn a_negative_rate_does_not_limit_the_cleaner() {
        assert_eq!(
            resolved(&[("log.cleaner.io.max.bytes.per.second", "-1")]).cleaner.io_bytes_per_second,
            None
        );
    }

    #[test]
    fn per_ip_connection_limits_are_resolved() {
        let config = resolved(&[("max.connections.per.ip.overrides", "127.0.0.1:5, [::1]:6")]);
        assert_eq!(config.connections_per_ip_overrides[&"127.0.0.1".parse::<IpAddr>().unwrap()], 5);
        assert_eq!(config.connections_per_ip_overrides[&"::1".parse::<IpAddr>().unwrap()], 6);
    }
}
