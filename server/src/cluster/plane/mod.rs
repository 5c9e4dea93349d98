//! Applies what ZooKeeper and the active controller say to this broker, and sends this broker's changes to them.

mod acls;
mod quotas;
mod settings;
mod to_controller;
mod tokens;

pub use acls::{
    create as create_acls, delete as delete_acls, follow as follow_acls, load as load_acls,
    refresh as refresh_acls,
};
pub use quotas::set as set_quotas;
pub use settings::{
    alter as alter_settings, follow as follow_settings, learn as learn_settings, load as load_settings,
    log_options, of_topics as settings_of_topics, refresh as refresh_settings, set_users,
};
pub use to_controller::{ProducerIds, ToController, create_topics, hand_over_leadership, next_producer_id};
pub use tokens::{change as change_tokens, follow as follow_tokens};
