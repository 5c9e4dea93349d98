//! Dynamic broker configuration (KIP-226): which keys can change at runtime, and how their values are applied.
//!
//! A per-broker value overrides the cluster-wide default, and both override `server.properties`. The keys are
//! those of `DynamicBrokerConfig` in Kafka 3.2.0 and 4.4.0. For listener settings, this module only checks
//! names and types; [`crate::StoredListeners`] resolves them.

mod check;
mod minimum;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::check::InvalidDynamicConfig;
use self::check::{check_change, check_names};
pub use self::minimum::{RETENTION_LIMITS, as_minimum, is_minimum};
use crate::broker::resolve;
use crate::error::ConfigError;
use crate::keys::listener_keys::{is_listener_setting, split_prefix};
use crate::{BrokerConfig, Properties};

/// The keys that can change at runtime, sorted by name.
const DYNAMIC_KEYS: &[&str] = &[
    "background.threads",
    "balancer.disk.limit.percent",
    "balancer.disk.relief.percent",
    "balancer.excluded.topics",
    "balancer.heal.delay.ms",
    "balancer.max.bytes.per.second",
    "balancer.mode",
    "balancer.settle.ms",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "cordoned.log.dirs",
    "durability",
    "errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.topic.name.prefix",
    "follower.fetch.last.tiered.offset.enable",
    "follower.replication.throttled.rate",
    "group.consumer.assignment.interval.ms",
    "group.consumer.assignor.offload.enable",
    "group.coordinator.cached.buffer.max.bytes",
    "group.share.assignment.interval.ms",
    "group.share.assignor.offload.enable",
    "group.streams.assignment.interval.ms",
    "group.streams.assignor.offload.enable",
    "leader.replication.throttled.rate",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.io.buffer.load.factor",
    "log.cleaner.io.buffer.size",
    "log.cleaner.io.max.bytes.per.second",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.threads",
    "log.cleanup.policy",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.index.interval.bytes",
    "log.index.size.max.bytes",
    "log.local.retention.bytes",
    "log.local.retention.ms",
    "log.message.downconversion.enable",
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.difference.max.ms",
    "log.message.timestamp.type",
    "log.preallocate",
    "log.remote.copy.lag.bytes",
    "log.remote.copy.lag.ms",
    "log.retention.bytes",
    "log.retention.ms",
    "log.roll.jitter.ms",
    "log.roll.ms",
    "log.segment.bytes",
    "log.segment.delete.delay.ms",
    "max.connection.creation.rate",
    "max.connections",
    "max.connections.per.ip",
    "max.connections.per.ip.overrides",
    "max.decompressed.message.bytes",
    "message.max.bytes",
    "metric.reporters",
    "min.insync.replicas",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "producer.id.expiration.ms",
    "remote.fetch.max.wait.ms",
    "remote.list.offsets.request.timeout.ms",
    "remote.log.index.file.cache.total.size.bytes",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.copy.max.bytes.per.second",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.fetch.max.bytes.per.second",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "share.coordinator.cached.buffer.max.bytes",
    "transaction.partition.verification.enable",
    "unclean.leader.election.enable",
];

/// Whether `name` can be changed while the server runs.
pub fn is_dynamic(name: &str) -> bool {
    DYNAMIC_KEYS.binary_search(&name).is_ok() || is_listener_setting(name) || split_prefix(name).is_some()
}

/// Whether the dynamic key `name` can be set only for one broker.
pub(crate) fn is_per_broker(name: &str) -> bool {
    is_listener_setting(name) || name == super::cordon::KEY
}

/// The dynamic settings, by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DynamicConfig {
    /// Per-broker settings.
    pub broker: BTreeMap<String, String>,
    /// Cluster-wide defaults.
    pub cluster: BTreeMap<String, String>,
}

impl BrokerConfig {
    /// Returns this configuration with its dynamic settings replaced by `dynamic`.
    ///
    /// # Errors
    /// [`InvalidDynamicConfig`], if any setting in `dynamic` is invalid.
    pub fn with_dynamic(&self, dynamic: DynamicConfig) -> Result<BrokerConfig, InvalidDynamicConfig> {
        check_change(self, &dynamic)?;
        self.resolved(dynamic)
    }

    /// Like [`with_dynamic`](Self::with_dynamic), for stored settings. A setting that has become invalid
    /// (another version wrote it, or the file has changed) is kept as [`unusable`](Self::unusable) and
    /// reported to `skipped`.
    pub fn with_stored_dynamic(
        &self,
        stored: DynamicConfig,
        mut skipped: impl FnMut(&str, &InvalidDynamicConfig),
    ) -> BrokerConfig {
        let bare = BrokerConfig { dynamic: DynamicConfig::default(), unusable: stored, ..self.clone() };
        let (config, faults) = bare.retry_unusable();
        faults.iter().for_each(|(name, error)| skipped(name, error));
        config.with_substitute_durability()
    }

    /// Falls back to `disk` if the stored default durability is unusable, since it may be stronger than the file's.
    fn with_substitute_durability(mut self) -> BrokerConfig {
        const KEY: &str = "durability";
        let is_inherited = self.unusable.cluster.contains_key(KEY) && !self.dynamic.broker.contains_key(KEY);
        if is_inherited || self.unusable.broker.contains_key(KEY) {
            self.topic_defaults = Arc::new((*self.topic_defaults).clone().with_disk_durability());
        }
        self
    }

    /// Applies the unusable settings that are valid together with the applied ones, and reports what is wrong
    /// with the others.
    ///
    /// Tries all of them together first, since one may depend on another. If that fails, applies them one by
    /// one until no more can be applied.
    pub fn retry_unusable(self) -> (BrokerConfig, Vec<(String, InvalidDynamicConfig)>) {
        let mut config = self;
        if config.unusable.len() == 0 {
            return (config, Vec::new());
        }
        // The rule on thread counts restricts a change, not a stored value, so it is not checked here.
        let mut all = config.dynamic.clone();
        all.broker.extend(config.unusable.broker.clone());
        all.cluster.extend(config.unusable.cluster.clone());
        if let Ok(whole) = check_names(&config, &all).and_then(|()| config.resolved(all)) {
            return (BrokerConfig { unusable: DynamicConfig::default(), ..whole }, Vec::new());
        }
        loop {
            let tried = std::mem::take(&mut config.unusable);
            let count = tried.len();
            let mut faults = Vec::new();
            for (is_cluster, name, value) in tried.into_settings() {
                let mut more = config.dynamic.clone();
                more.scope(is_cluster).insert(name.clone(), value.clone());
                match check_names(&config, &more).and_then(|()| config.resolved(more)) {
                    Ok(next) => config = next,
                    Err(error) => {
                        config.unusable.scope(is_cluster).insert(name.clone(), value);
                        faults.push((name, error));
                    }
                }
            }
            if faults.len() == count {
                return (config, faults);
            }
        }
    }

    /// All dynamic settings, whether they have an effect or not.
    pub fn stored(&self) -> DynamicConfig {
        let mut stored = self.dynamic.clone();
        stored.broker.extend(self.unusable.broker.clone());
        stored.cluster.extend(self.unusable.cluster.clone());
        stored
    }

    fn merged(&self, dynamic: &DynamicConfig) -> Result<Properties, ConfigError> {
        Ok(self.provided.merge(&self.properties, dynamic)?)
    }

    fn resolved(&self, dynamic: DynamicConfig) -> Result<BrokerConfig, InvalidDynamicConfig> {
        let merged = self.merged(&minimum::without_exceeded(self, &dynamic)?)?;
        let config = resolve::reconfigured(self, &merged).map_err(|error| error.redacted(&merged))?;
        Ok(BrokerConfig { dynamic, effective: Arc::new(merged), ..config })
    }
}

impl DynamicConfig {
    /// The cluster-wide defaults if `is_cluster`, or else the per-broker settings.
    pub fn scope(&mut self, is_cluster: bool) -> &mut BTreeMap<String, String> {
        if is_cluster { &mut self.cluster } else { &mut self.broker }
    }

    /// Returns these settings without the per-broker values that hide a cluster-wide default that has changed
    /// since `before`. None if there are no such values.
    pub(super) fn exposing_new_defaults(&self, before: &DynamicConfig) -> Option<DynamicConfig> {
        let is_new =
            |name: &str| self.cluster.get(name).is_some_and(|text| before.cluster.get(name) != Some(text));
        let mut exposed = self.clone();
        exposed.broker.retain(|name, _| !(is_dynamic(name) && is_new(name)));
        (exposed != *self).then_some(exposed)
    }

    fn len(&self) -> usize {
        self.broker.len() + self.cluster.len()
    }

    /// Yields each setting as (is cluster-wide, name, value).
    fn into_settings(self) -> impl Iterator<Item = (bool, String, String)> {
        let cluster = self.cluster.into_iter().map(|(name, value)| (true, name, value));
        cluster.chain(self.broker.into_iter().map(|(name, value)| (false, name, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::check::THREAD_KEYS;
    use super::*;
    use crate::keys::{broker_keys, unsupported_keys};
    use crate::resolve;

    fn config() -> BrokerConfig {
        resolve([("log.segment.bytes", "2000000")].into_iter().collect(), 4).unwrap().0
    }

    fn settings(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn refusal(broker: &[(&str, &str)], cluster: &[(&str, &str)]) -> String {
        let dynamic = DynamicConfig { broker: settings(broker), cluster: settings(cluster) };
        config().with_dynamic(dynamic).unwrap_err().to_string()
    }

    #[test]
    fn the_list_is_sorted_and_every_key_is_known() {
        assert!(DYNAMIC_KEYS.is_sorted());
        for name in DYNAMIC_KEYS.iter().chain(THREAD_KEYS) {
            assert!(broker_keys::find(name).or_else(|| unsupported_keys::find(name)).is_some(), "{name}");
            assert!(is_dynamic(name));
        }
    }

    #[test]
    fn a_per_broker_setting_overrides_the_cluster_default_and_both_override_the_file() {
        let cluster =
            DynamicConfig { cluster: settings(&[("log.segment.bytes", "3000000")]), ..Default::default() };
        let config = config().with_dynamic(cluster.clone()).unwrap();
        assert_eq!(config.topic_defaults.log.segment_bytes, 3_000_000);
        let both = DynamicConfig { broker: settings(&[("log.segment.bytes", "4000000")]), ..cluster };
        let config = config.with_dynamic(both).unwrap();
        assert_eq!(config.topic_defaults.log.segment_bytes, 4_000_000);
        let back = config.with_dynamic(DynamicConfig::default()).unwrap();
        assert_eq!(back.topic_defaults.log.segment_bytes, 2_000_000);
        assert_eq!(back.shards, 4);
    }

    #[test]
    fn an_invalid_default_is_refused_although_this_broker_overrides_it() {
        for (key, valid, invalid) in [
            ("log.retention.ms", "1000", "7d"),
            ("log.retention.ms", "1000", "0"),
            ("max.connections", "1000", "0"),
            ("min.insync.replicas", "1", "0"),
            ("log.cleanup.policy", "delete", "compacted"),
            ("message.max.bytes", "1000", "-1"),
        ] {
            assert_eq!(refusal(&[(key, valid)], &[(key, invalid)]), refusal(&[], &[(key, invalid)]));
        }
    }

    #[test]
    fn producer_id_expiration_applies_to_topics_with_overrides() {
        let cluster = settings(&[("producer.id.expiration.ms", "5000")]);
        let config = config().with_dynamic(DynamicConfig { cluster, ..Default::default() }).unwrap();
        let topic = config.topic_config(&settings(&[("retention.ms", "7")])).unwrap();
        assert_eq!(topic.log.producer_id_expiration_ms, 5000);
    }

    #[test]
    fn connection_limits_change_dynamically() {
        let dynamic =
            settings(&[("max.connections", "5"), ("max.connections.per.ip.overrides", "127.0.0.1:3")]);
        let config = config().with_dynamic(DynamicConfig { broker: dynamic, ..Default::default() }).unwrap();
        assert_eq!(config.connections_max, 5);
        assert_eq!(config.connections_per_ip_overrides.len(), 1);
    }

    #[test]
    fn error_messages_match_kafka() {
        assert_eq!(
            refusal(&[("num.partitions", "5"), ("broker.id", "1")], &[]),
            "Cannot update these configs dynamically: Set(broker.id, num.partitions)"
        );
        assert_eq!(
            refusal(&[], &[("listeners", "PLAINTEXT://:1")]),
            "Cannot update these configs at default cluster level, broker id must be specified: Set(listeners)"
        );
        assert_eq!(
            refusal(&[("log.retention.ms", "x")], &[]),
            "Invalid value x for configuration log.retention.ms: Not a number of type LONG"
        );
        assert_eq!(
            refusal(&[("log.segment.bytes", "1")], &[]),
            "Invalid value 1 for configuration log.segment.bytes: Value must be at least 14"
        );
        assert!(
            refusal(&[("num.io.threads", "100")], &[])
                .contains("should not be greater than double the current value 8")
        );
        assert!(
            refusal(&[("num.io.threads", "1")], &[]).contains("should be at least half the current value 8")
        );
    }

    /// The messages are those of Kafka 3.2.0, except for 0 threads, where Kafka fails with a division by zero.
    #[test]
    fn cleaner_thread_changes_have_their_own_error_messages() {
        let threads = |value: &str| refusal(&[("log.cleaner.threads", value)], &[]);
        assert_eq!(
            threads("4"),
            "Invalid value org.apache.kafka.common.config.ConfigException: Log cleaner threads cannot be increased to more than \
             double the current value 1 for configuration Invalid dynamic configuration"
        );
        assert!(threads("0").contains("Log cleaner threads should be at least 1"));
        assert!(refusal(&[("log.cleaner.io.buffer.load.factor", "NaN")], &[]).contains("must be a number"));
        let more = settings(&[("log.cleaner.threads", "2"), ("log.cleaner.backoff.ms", "100")]);
        let config = config().with_dynamic(DynamicConfig { broker: more, ..Default::default() }).unwrap();
        assert_eq!(config.cleaner.backoff.as_millis(), 100);
    }

    /// Dynamic changes are applied on the thread of shard 0, so a DNS lookup there would let a slow name
    /// server stall the shard.
    #[test]
    fn host_names_are_looked_up_at_start_and_not_again() {
        const KEY: &str = "max.connections.per.ip.overrides";
        let config = resolve([(KEY, "localhost:5")].into_iter().collect(), 4).unwrap().0;
        let altered = |text: &str| {
            config.with_dynamic(DynamicConfig { broker: settings(&[(KEY, text)]), ..Default::default() })
        };
        let localhost = "127.0.0.1".parse().unwrap();
        assert_eq!(altered("localhost:7,10.0.0.1:2").unwrap().connections_per_ip_overrides[&localhost], 7);
        let refused = altered("other.example:3").unwrap_err().to_string();
        assert!(
            refused.contains("other.example is a host name") && refused.contains("use its IP address"),
            "{refused}"
        );
        let back = altered("10.0.0.1:2").unwrap().with_dynamic(DynamicConfig::default()).unwrap();
        assert_eq!(back.connections_per_ip_overrides[&localhost], 5);
    }

    #[test]
    fn connection_limits_cannot_be_changed_to_zero() {
        assert_eq!(
            refusal(&[], &[("max.connection.creation.rate", "0")]),
            "Invalid value org.apache.kafka.common.config.ConfigException: Invalid max.connection.creation.rate 0 for configuration \
             Invalid dynamic configuration"
        );
        assert!(
            refusal(&[("max.connections", " 0")], &[("max.connections", "1")])
                .contains("Invalid max.connections 0")
        );
        assert!(
            refusal(&[("leader.replication.throttled.rate", "-5")], &[]).contains("Value must be at least 0")
        );
    }

    #[test]
    fn a_listeners_limits_are_set_for_one_broker_or_for_all() {
        let dynamic = DynamicConfig {
            broker: settings(&[("listener.name.a.max.connections", "2"), ("max.connections", "9")]),
            cluster: settings(&[("listener.name.b.max.connection.creation.rate", "3")]),
        };
        let config = config().with_dynamic(dynamic).unwrap();
        assert_eq!((config.connections_max_of("A"), config.connections_max_of("B")), (2, 9));
        assert_eq!(config.connection_rate_max_of("B"), 3);
        let limit = |value| refusal(&[("listener.name.a.max.connections", value)], &[]);
        assert!(limit("0").contains("Invalid listener.name.a.max.connections 0"));
        assert!(limit("many").contains("Not a number"));
    }

    #[test]
    fn listener_settings_are_per_broker_and_keystores_need_a_listener_prefix() {
        assert!(refusal(&[("ssl.keystore.location", "/k")], &[]).contains("using the listener prefix"));
        for name in ["listener.name.a.ssl.keystore.location", "sasl.enabled.mechanisms", "sasl.jaas.config"] {
            assert!(refusal(&[], &[(name, "x")]).contains("broker id must be specified"), "{name}");
        }
        for name in ["sasl.oauthbearer.expected.issuer", "ssl.principal.mapping.rules", "ssl.other"] {
            assert!(
                refusal(&[(name, "x")], &[]).contains("Cannot update these configs dynamically"),
                "{name}"
            );
        }
        assert!(refusal(&[("listener.name.a.ssl.client.auth", "true")], &[]).contains("must be one of"));
    }

    #[test]
    fn a_dynamic_value_may_come_from_a_config_provider() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("values");
        std::fs::write(&file, "ms=7").unwrap();
        let broker = settings(&[
            ("config.providers", "file"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("log.retention.ms", &format!("${{file:{}:ms}}", file.display())),
        ]);
        let config = config().with_dynamic(DynamicConfig { broker, ..Default::default() }).unwrap();
        assert_eq!(config.topic_defaults.log.retention_ms, Some(7));
        assert!(refusal(&[("log.retention.ms", "${file:/x:ms}")], &[]).contains("config.providers"));
    }

    #[test]
    fn unknown_keys_are_kept() {
        let dynamic = DynamicConfig { broker: settings(&[("my.plugin.key", "1")]), ..Default::default() };
        assert_eq!(config().with_dynamic(dynamic.clone()).unwrap().dynamic, dynamic);
    }

    #[test]
    fn an_invalid_stored_setting_is_skipped_and_reported() {
        let stored = settings(&[("log.segment.bytes", "x"), ("log.retention.ms", "7")]);
        let mut skipped = Vec::new();
        let config = config()
            .with_stored_dynamic(DynamicConfig { broker: stored, ..Default::default() }, |name, _| {
                skipped.push(name.to_owned())
            });
        assert_eq!(skipped, ["log.segment.bytes"]);
        assert_eq!(config.topic_defaults.log.retention_ms, Some(7));
        assert_eq!(config.unusable.broker, settings(&[("log.segment.bytes", "x")]));
    }

    #[test]
    fn a_stored_batch_size_is_clamped_to_the_maximum_unless_the_broker_overrides_it() {
        let limit = |broker: &[(&str, &str)]| {
            let cluster = settings(&[("message.max.bytes", "2147483647")]);
            let config =
                config().with_stored_dynamic(DynamicConfig { broker: settings(broker), cluster }, |_, _| {});
            config.topic_defaults.log.message_bytes_max
        };
        assert_eq!([limit(&[]), limit(&[("message.max.bytes", "5000")])], [100 << 20, 5000]);
    }

    /// `max.connections.per.ip=0` is valid only together with overrides, whose key sorts after it. Applied in
    /// name order, it would be skipped and dropped from the next snapshot.
    #[test]
    fn interdependent_stored_settings_are_applied_in_any_order() {
        let pair = [("max.connections.per.ip", "0"), ("max.connections.per.ip.overrides", "127.0.0.1:3")];
        let stored = |more: &[(&str, &str)]| DynamicConfig {
            broker: settings(&[&pair[..], more].concat()),
            ..Default::default()
        };
        let alone = config().with_stored_dynamic(stored(&[]), |name, _| panic!("{name}"));
        assert_eq!((alone.connections_per_ip_max, alone.dynamic), (0, stored(&[])));
        let mut skipped = Vec::new();
        let beside = config().with_stored_dynamic(stored(&[("log.segment.bytes", "x")]), |name, _| {
            skipped.push(name.to_owned());
        });
        assert_eq!((beside.connections_per_ip_max, beside.dynamic), (0, stored(&[])));
        assert_eq!(skipped, ["log.segment.bytes"]);
    }
}
