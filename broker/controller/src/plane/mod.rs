//! The server's interface to the ZooKeeper control plane: it applies changes from ZooKeeper and the active
//! controller to this broker, and sends this broker's changes to them.
//!
//! Settings, quotas, ACLs and tokens in ZooKeeper are converted to metadata records, so that only the replay
//! code interprets them.

mod acls;
mod alter_partition;
mod balancing;
mod disks;
mod failover;
mod features;
mod fencing;
mod interface;
mod late;
mod leader_and_isr;
mod member;
mod members;
mod orphaned_offsets;
mod outage;
mod quotas;
pub mod readiness;
mod reconciliation;
mod request;
mod restore;
mod retention_pause;
mod run;
mod settings;
mod stop_replica;
mod tiering;
mod to_controller;
mod tokens;
mod update_metadata;

pub(crate) use interface::ZooKeeperPlane;
pub(crate) use member::Ensemble;
pub(crate) use quotas::{entity_of as quota_entity, path_of as quota_path};
pub(crate) use restore::{RESTORE, needs_repair, new_generation};
pub(crate) use tokens::{node as token_node, record as token_record};
