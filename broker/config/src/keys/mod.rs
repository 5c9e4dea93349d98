//! The tables of keys: the name, type, default and description of every setting, and the parsing of its values.

pub(crate) mod broker_keys;
pub(crate) mod coordinator_keys;
pub(crate) mod group_keys;
pub(crate) mod kafka4_keys;
pub(crate) mod key;
pub(crate) mod kraft_keys;
pub(crate) mod limit;
pub(crate) mod listener_keys;
pub(crate) mod offset_reset;
pub(crate) mod plugin_keys;
pub(crate) mod security_keys;
pub(crate) mod tiered_keys;
pub(crate) mod topic_keys;
pub(crate) mod unsupported_keys;
pub(crate) mod value;

use key::Key;

/// The definition of a topic key.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    topic_keys::find(name)
}

/// The definition of a group key.
pub fn group_key(name: &str) -> Option<&'static Key> {
    group_keys::find(name)
}

/// The definition of a broker key, whether it has an effect here or not.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    broker_keys::find(name).or_else(|| unsupported_keys::find(name))
}

/// Every key of a broker, supported or not.
pub(crate) fn all_keys() -> impl Iterator<Item = &'static Key> {
    broker_keys::all().chain(unsupported_keys::all())
}
