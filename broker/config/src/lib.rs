//! Broker, topic and group settings: which keys exist, how they are validated, and their typed values.
//!
//! ```text
//! file + variables + --override -> Properties -> checked against the key tables -> BrokerConfig (typed,
//! immutable, in an Arc)
//! CreateTopics' configs -> checked against the topic keys -> TopicConfig (overrides + the engine's LogOptions)
//! dynamic settings      -> BrokerConfig::with_dynamic -> another BrokerConfig, in the metadata image
//! ```
//!
//! Invariants: every known key is in exactly one row of a table (`keys/*_keys.rs`), which parsing, warnings
//! and DescribeConfigs all read. A [`BrokerConfig`] exists only if every value is valid. A configuration
//! never changes: a dynamic change creates a new one. Nothing in this crate depends on which control plane is
//! in use, but a control plane may add keys of its own ([`BrokerConfig::with_keys`]).

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod authorizer;
mod balancer;
pub mod bounds;
mod broker;
mod cluster;
mod connect_string;
mod delegation;
mod describe;
mod environment;
mod error;
mod etcd;
mod follower;
mod group;
pub mod initial_users;
mod keys;
mod listener;
mod metrics;
mod password_encoder;
mod properties;
mod quota;
mod reader;
#[cfg(test)]
mod reference;
mod secrets;
mod suspicious_values;
mod throttle;
pub mod tiered;
mod topic;
mod transaction;
mod zookeeper_tls;

pub use authorizer::AuthorizerConfig;
pub use balancer::{BalancerConfig, BalancerMode};
pub use broker::BrokerConfig;
pub use broker::credentials::{broker_credentials, broker_token_renewal};
pub use broker::default_log_dir::default_log_dir;
pub use broker::dynamic::{
    DynamicConfig, InvalidDynamicConfig, RETENTION_LIMITS, as_minimum, is_dynamic, is_minimum,
};
pub use broker::group_check::InvalidGroupConfig;
pub use broker::listener_limits::ListenerLimits;
pub use broker::resolve::{resolve, resolve_file};
pub use broker::stored_listeners::{StoredListeners, StoredListenersError};
pub use cluster::{ClusterConfig, ControllerConfig};
pub use connect_string::{ConnectString, InvalidConnectString};
pub use delegation::DelegationConfig;
pub use describe::{
    ConfigSource, Described, Synonym, describe_broker, describe_broker_with, describe_cluster_default,
    describe_group, describe_subscription, describe_topic, reveal_unknown,
};
pub use environment::{ClusterIdVariable, Environment, Origins, VariableError};
pub use error::ConfigError;
pub use etcd::EtcdConfig;
pub use follower::FollowerConfig;
pub use group::{
    Bounded, ConsumerAssignor, ConsumerGroupConfig, ConsumerGroupSettings, GroupConfig, GroupOverrides,
    GroupSettings, MembershipConfig, MigrationPolicy, ShareCoordinatorConfig, ShareGroupConfig,
    ShareGroupSettings,
};
pub use keys::key::{Check, Key, Kind};
pub use keys::kraft_keys::KRAFT_KEYS;
pub use keys::listener_keys::{is_listener_setting, is_password, is_store_key, split_prefix};
pub use keys::offset_reset::OffsetReset;
pub use keys::value::{InvalidValue, Value};
pub use keys::{broker_key, group_key, topic_key};
pub use listener::bearer::{KeySource, SignedRules, TokenRules, UnsecuredRules};
pub use listener::controller_listener::ControllerListener;
pub use listener::own_address::is_own_address;
pub use listener::principal::PrincipalMapping;
pub use listener::security::{ClientCertificate, SaslSettings, TlsSettings};
pub use listener::token_renewal::TokenRenewal;
pub use listener::{Listener, Protocol};
pub use metrics::MetricsConfig;
pub use password_encoder::{EncoderError, PasswordEncoder};
pub use properties::{Properties, PropertiesError};
pub use quota::{QuotaConfig, Windows};
pub use thalweg_security::keystore::{Store, StoreKind, StoreSource};
pub use thalweg_security::{Mechanism, Secret};
pub use throttle::{ReplicationRates, ThrottledReplicas};
pub use topic::{InvalidTopicConfig, TopicConfig};
pub use transaction::TransactionConfig;
