//! [`BrokerConfig`]: how it is resolved from properties, validated as a whole, and changed by dynamic settings.

mod control_plane_keys;
mod cordon;
pub(crate) mod credentials;
pub(crate) mod default_log_dir;
pub(crate) mod dynamic;
pub(crate) mod group_check;
mod kraft_node;
pub(crate) mod listener_limits;
mod misplaced;
pub(crate) mod provided;
pub(crate) mod resolve;
pub(crate) mod security_check;
pub(crate) mod stored_listeners;
pub(crate) mod tiered;
mod topic_defaults;
mod warnings;

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::journal::Lane;

use self::dynamic::DynamicConfig;
use self::listener_limits::ListenerLimits;
use self::tiered::TieredStorage;
use crate::{
    AuthorizerConfig, ClusterConfig, ConfigError, DelegationConfig, FollowerConfig, GroupConfig,
    InvalidTopicConfig, Key, Listener, MetricsConfig, PasswordEncoder, Properties, QuotaConfig,
    ReplicationRates, ShareCoordinatorConfig, TopicConfig, TransactionConfig,
};

/// The broker's configuration, resolved and valid.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// `broker.id`. With None (-1), the id is read from the log directories or generated.
    pub broker_id: Option<i32>,
    /// `broker.id.generation.enable`: whether an id may be generated.
    pub broker_id_generation: bool,
    /// `reserved.broker.max.id`: generated ids are above this.
    pub reserved_broker_id_max: i32,
    /// Whether `process.roles` makes this a node of a KRaft cluster, or a standalone broker that replaces a
    /// single KRaft node.
    pub is_kraft_node: bool,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `listeners` with their advertised addresses; at least one. These come from the file; the server applies the stored listener
    /// settings on top of them.
    pub listeners: Vec<Listener>,
    /// The listener that `inter.broker.listener.name` (or `security.inter.broker.protocol`) names.
    pub inter_broker_listener: usize,
    pub listener_limits: ListenerLimits,
    /// Why the file's listener security settings are not sufficient. If this is set, the listeners have no
    /// TLS or SASL settings, and open only if stored settings supply what is missing.
    pub listener_error: Option<ConfigError>,
    /// `library.adoption.enable`.
    pub adopts_library_dirs: bool,
    /// `dynamic.listener.config.enable`.
    pub applies_stored_listeners: bool,
    pub password_encoder: PasswordEncoder,
    pub cluster: ClusterConfig,
    /// The keys that control planes have added with [`with_keys`](Self::with_keys).
    pub control_plane_keys: Vec<&'static Key>,
    /// None if no authorizer is configured, which allows every request.
    pub authorizer: Option<Arc<AuthorizerConfig>>,
    /// None if delegation tokens are disabled.
    pub delegation: Option<Arc<DelegationConfig>>,
    /// `log.dirs`, or `log.dir`: at least one directory, without duplicates.
    pub log_dirs: Vec<PathBuf>,
    /// `cordoned.log.dirs`: those of `log_dirs` that get no new partitions.
    pub cordoned_log_dirs: Vec<PathBuf>,
    /// `num.shards`, or a count derived from `num.io.threads` and the available CPUs; at least 1.
    pub shards: u16,
    /// `journal.bytes`: the size limit of one journal. A shard has up to two in each directory.
    pub journal_bytes: u64,
    /// `num.journals`, which divides `shards`. None leaves the choice to the broker.
    pub journals: Option<u16>,
    /// `write.behind.bytes`: how much data of `durability=os` and `memory` topics may await kernel writeback.
    /// None (-1) means a fraction of the memory.
    pub write_behind_bytes: Option<u64>,
    /// `coordinator.memory.bytes`: the memory limit for groups and transactions. None (-1) means a fraction
    /// of the memory.
    pub coordinator_memory_bytes: Option<usize>,
    /// `producer.state.bytes`: the memory limit for the partitions' producer state. None (-1) means a fraction of the memory.
    pub producer_state_bytes: Option<usize>,
    pub provided: provided::Provided,
    /// `cache.bytes`: the engine's memory limit for tails, indexes and spans, summed over all shards.
    pub cache_bytes: u64,
    /// `cold.read.bytes.per.second`; None for no limit (-1).
    pub cold_read_rate: Option<u64>,
    /// `idle.poll.us`: how long a shard that has been busy polls for work before its thread sleeps. Zero
    /// disables polling.
    pub idle_poll: Duration,
    /// `io.driver`.
    pub io_driver: DriverChoice,
    /// `tls.kernel.enable`: whether TLS encryption may be offloaded to the kernel (kTLS).
    pub kernel_tls: bool,

    /// `num.partitions`.
    pub partitions_default: i32,
    /// `default.replication.factor`. None leaves it to the size of the cluster.
    pub replication_factor_default: Option<i16>,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `delete.topic.enable`.
    pub delete_topics: bool,

    /// `socket.send.buffer.bytes`; None (-1) keeps the OS default.
    pub socket_send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; None (-1) keeps the OS default.
    pub socket_receive_buffer_bytes: Option<usize>,
    /// `socket.zero.copy.enable`.
    pub socket_zero_copy: bool,
    /// `socket.listen.backlog.size`.
    pub socket_backlog: i32,
    /// `socket.request.max.bytes`: a longer request closes its connection.
    pub request_bytes_max: usize,
    /// `max.connections`.
    pub connections_max: usize,
    /// `max.connections.per.ip`.
    pub connections_per_ip_max: usize,
    /// `max.connections.per.ip.overrides`, with host names resolved at start.
    pub connections_per_ip_overrides: HashMap<IpAddr, usize>,
    /// The addresses of the host names in `max.connections.per.ip.overrides`. They are resolved only at
    /// startup, because a DNS lookup may take seconds.
    pub resolved_hosts: Arc<HashMap<String, Vec<IpAddr>>>,
    /// `max.connection.creation.rate`: new connections per second.
    pub connection_rate_max: u32,
    /// `connections.max.idle.ms`; None never closes an idle connection (a negative value).
    pub connections_idle_max: Option<Duration>,
    /// `queued.max.request.bytes`: the limit on the bytes of received requests that have no response yet.
    /// None if this key sets no limit.
    pub queued_request_bytes_max: Option<u64>,
    /// `fetch.max.bytes`: upper bound of a Fetch response.
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions_max: usize,
    /// `max.request.partition.size.limit`; at least 1.
    pub described_partitions_max: usize,

    /// Settings for all group types and for committed offsets.
    pub groups: GroupConfig,
    pub share_coordinator: ShareCoordinatorConfig,
    pub metrics: MetricsConfig,
    pub quotas: QuotaConfig,
    pub transactions: TransactionConfig,

    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_max: Duration,
    /// `broker.probe.timeout.ms`. Zero turns the probes off.
    pub probe_timeout: Duration,
    pub follower: FollowerConfig,
    /// Whether `replica.selector.class` sends consumers to a replica in their rack.
    pub has_rack_aware_selector: bool,
    /// `leader.replication.throttled.rate` and `follower.replication.throttled.rate`.
    pub replication_rates: ReplicationRates,
    pub balancer: crate::BalancerConfig,
    /// `remote.log.*`, `rsm.config.*` and `rlmm.config.*`.
    pub tiered: TieredStorage,
    /// `log.cleaner.*`
    pub cleaner: CleanerOptions,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub metadata_snapshot_bytes: u64,
    /// The configuration of a topic without overrides.
    pub topic_defaults: Arc<TopicConfig>,
    /// The static settings, from the file and the command line.
    pub properties: Properties,
    /// Dynamic settings, which override `properties`. Passwords are encoded.
    pub dynamic: DynamicConfig,
    /// `properties` overridden by `dynamic`, with placeholders resolved and without dynamic listener settings.
    pub effective: Arc<Properties>,
    /// Dynamic settings that are invalid in this version or with this file. They are kept but have no effect.
    pub unusable: DynamicConfig,
}

impl BrokerConfig {
    /// The journals of each log directory. Shards share one to save durable writes. Without those, they copy to the page cache in parallel.
    pub fn journal_count(&self) -> u16 {
        self.journals.unwrap_or(if self.topic_defaults.log.lane() == Lane::Durable { 1 } else { self.shards })
    }

    /// Whether the settings say nothing of an authorizer. An empty `authorizer.class.name` says that there is to be none.
    pub fn omits_authorizer(&self) -> bool {
        self.properties.get("authorizer.class.name").is_none()
    }

    /// Whether the metrics server, which asks for no login, shows the names of topics, groups and clients, and the settings.
    pub fn shows_details(&self) -> bool {
        self.metrics.shows_details(&self.listeners, self.authorizer.is_some())
    }

    /// The configuration of a topic with these overrides. Topics without any share the defaults.
    ///
    /// # Errors
    /// If the overrides fail Kafka's validation rules.
    pub fn topic_config(
        &self,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Arc<TopicConfig>, InvalidTopicConfig> {
        if overrides.is_empty() {
            return Ok(Arc::clone(&self.topic_defaults));
        }
        let settings = overrides.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        self.topic_defaults.with_overrides(settings).map(Arc::new)
    }

    /// Like [`topic_config`](Self::topic_config), for stored overrides. An override that has become invalid
    /// is kept without effect and reported to `skipped`.
    pub fn stored_topic_config<'a>(
        &self,
        stored: impl IntoIterator<Item = (&'a str, &'a str)>,
        skipped: impl FnMut(&str, &InvalidTopicConfig),
    ) -> Arc<TopicConfig> {
        let mut stored = stored.into_iter().peekable();
        if stored.peek().is_none() {
            return Arc::clone(&self.topic_defaults);
        }
        Arc::new(self.topic_defaults.with_stored_overrides(stored, skipped))
    }
}
