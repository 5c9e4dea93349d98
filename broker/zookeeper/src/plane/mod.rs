//! The control plane that the server sees: it applies what ZooKeeper and the active controller say to this broker, and sends this
//! broker's changes to them.
//!
//! Settings, quotas, ACLs and tokens in ZooKeeper become metadata records, so that only the replay decides what they mean.

mod acls;
mod alter_partition;
mod features;
mod fencing;
mod interface;
mod late;
mod leader_and_isr;
mod member;
mod quotas;
pub mod readiness;
mod request;
mod run;
mod settings;
mod stop_replica;
mod to_controller;
mod tokens;
mod update_metadata;

pub(crate) use interface::ZooKeeperPlane;
pub(crate) use member::Ensemble;
pub(crate) use quotas::entity_of as quota_entity;
pub(crate) use tokens::record as token_record;
