//! The cluster metadata: topics, partition placement, this broker's identity, ACLs and quotas.
//!
//! ```text
//! admin request -> validation (creation, expansion, deletion, alteration) -> ControlPlane
//! ControlPlane -> metadata records -> replay -> MetadataImage, replaced whole -> read by every shard
//! ```
//!
//! Invariants: an image never changes. The next one is the result of replaying records onto it, wherever they come from. Admin
//! requests are validated here once for all control planes. This crate does no I/O and stores nothing.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod acl;
pub mod alteration;
pub mod bounds;
mod broker;
mod catalog;
mod control_plane;
pub mod creation;
mod current;
pub mod delegation;
mod deletion;
mod delta;
mod dialect;
pub mod directory;
pub mod durability_key;
mod error;
pub mod expansion;
mod features;
mod groups;
mod image;
pub mod internal_topic;
mod metric_names;
mod name;
mod partition;
pub mod pending_deletion;
pub mod quota;
mod replay;
mod replication_defaults;
pub mod snapshot;
pub mod testing;
pub mod tiering;
mod users;

pub use alteration::{
    Alteration, AlterationError, ConfigEdit, ConfigResource, EditKind, check_edits, edit_stored,
    settings_after,
};
pub use broker::{AdvertisedListener, Broker, BrokerInfo};
pub use catalog::{Catalog, ReplicaLayout, TopicSummary, check_replicas};
pub use control_plane::{
    Admin, BalancerStatistics, Caller, ControlPlane, ControllerStatistics, Election, ElectionResult,
    FeatureRange, Forwarding, InterBroker, InternalReplication, IsrOutcome, IsrProposal, LookupError,
    PartitionName, Pending, Reassignment, ReassignmentError, ReassignmentTarget, Refusal, SubscriptionChange,
    TokenUpdate, UnregistrationError, UserSetting, remote_log_metadata_spec,
};
pub use creation::{
    Creation, CreationError, CreationFault, MetricNames, NewTopic, PartitionBudget, TopicSpec,
    validate as validate_creation,
};
pub use current::Metadata;
pub use delegation::Tokens;
pub use deletion::{
    DeletionError, TopicRef, validate as validate_deletion, validate_each as validate_each_deletion,
};
pub use delta::{MetadataDelta, PartitionDelta};
pub use dialect::{Dialect, ErrorMessage};
pub use error::{ChangeError, Contradiction, ForwardError};
pub use expansion::{Expansion, ExpansionError, validate as validate_expansion};
pub use features::{FeatureLevel, Features, feature};
pub use groups::GROUP_RESOURCE;
pub use image::{MetadataImage, Topic};
pub use internal_topic::{
    InternalTopic, OFFSETS_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
    log_options,
};
pub use name::{METADATA_LOG, METADATA_TOPIC, check_topic_name};
pub use partition::{Partition, Placement};
pub use quota::{QuotaChange, Quotas, quota_record};
pub use replay::{ImageBuilder, resolve_topic_config};
pub use replication_defaults::{REPLICAS_DEFAULT, default_min_isr};
pub use thalweg_net::Endpoint;
pub use thalweg_runtime::CONTROLLER_SHARD;
pub use users::record as user_record;
