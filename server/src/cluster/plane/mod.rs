//! Applies what ZooKeeper and the active controller say to this broker, and sends this broker's changes to them.

mod acls;
mod alter_partition;
mod fencing;
mod interface;
mod internal_topic;
mod leader_and_isr;
mod quotas;
mod request;
mod settings;
mod stop_replica;
mod to_controller;
mod tokens;
mod update_metadata;

pub use acls::{follow as follow_acls, load as load_acls};
pub use alter_partition::{Alterations, run as send_isr_proposals};
pub use interface::ZooKeeperPlane;
pub use settings::{follow as follow_settings, load as load_settings};
pub use to_controller::{ProducerIds, hand_over_leadership};
pub use tokens::follow as follow_tokens;
