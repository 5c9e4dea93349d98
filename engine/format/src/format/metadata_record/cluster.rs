//! Records about the cluster: its brokers, configuration, features and producer ids.

use uuid::Uuid;

/// A configuration key of a topic, broker or user is set, or unset (api key 4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRecord {
    /// 2 is a topic, 4 a broker. The type for users is specific to Thalweg; Kafka keeps their settings in ZooKeeper.
    pub resource_type: i8,
    /// The topic's name; the broker's id, or empty for the default of all brokers.
    pub resource_name: String,
    pub name: String,
    /// `None` unsets the key.
    pub value: Option<String>,
}

impl ConfigRecord {
    pub const TOPIC: i8 = 2;
    pub const BROKER: i8 = 4;
    pub const USER: i8 = 100;
}

/// The finalized level of a feature, for example `metadata.version` (api key 12), as Kafka writes it from 3.3
/// on. Earlier releases used the same version number for another layout, which is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureLevelRecord {
    pub name: String,
    /// The level; 0 means that the feature is not supported.
    pub feature_level: i16,
}

/// A broker was given a block of producer ids (api key 15).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerIdsRecord {
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// The first id of the next block. All lower ids are allocated.
    pub next_producer_id: i64,
}

/// A broker registered (api key 0). Version 1 (Kafka 3.3) adds `in_controlled_shutdown`, version 2 (3.4)
/// `is_migrating_zk_broker`, version 3 (3.7) `log_dirs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterBrokerRecord {
    pub broker_id: i32,
    pub is_migrating_zk_broker: bool,
    /// A random id that changes with every start of the broker.
    pub incarnation_id: Uuid,
    pub broker_epoch: i64,
    pub end_points: Vec<BrokerEndpoint>,
    pub features: Vec<BrokerFeature>,
    pub rack: Option<String>,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
    /// Ids of the broker's log directories (KIP-858).
    pub log_dirs: Vec<Uuid>,
}

/// Removes a broker from the cluster (api key 1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnregisterBrokerRecord {
    pub broker_id: i32,
    /// The epoch of the registration that ends.
    pub broker_epoch: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// The listener's name.
    pub name: String,
    pub host: String,
    pub port: u16,
    /// 0 is [`PLAINTEXT`](Self::PLAINTEXT), 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerFeature {
    pub name: String,
    pub min_supported_version: i16,
    pub max_supported_version: i16,
}

impl BrokerEndpoint {
    pub const PLAINTEXT: i16 = 0;
}
