//! The groups that have settings of their own. A group need not exist to have them, and keeps them when it is deleted.

use rpds::RedBlackTreeMapSync;
use thalweg_config::GroupOverrides;
use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};

/// The resource type of a group, in requests and in a [`ConfigRecord`].
pub const GROUP_RESOURCE: i8 = 32;

/// Group settings by group id. Copies share what they have in common.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups(RedBlackTreeMapSync<String, GroupOverrides>);

impl Groups {
    pub(crate) fn get(&self, group: &str) -> Option<&GroupOverrides> {
        self.0.get(group)
    }

    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn set(&mut self, record: &ConfigRecord) {
        let group = &record.resource_name;
        let mut stored = self.get(group).map(|own| own.stored().clone()).unwrap_or_default();
        match &record.value {
            Some(value) => drop(stored.insert(record.name.clone(), value.clone())),
            None => drop(stored.remove(&record.name)),
        }
        if stored.is_empty() {
            self.0.remove_mut(group);
        } else {
            self.0.insert_mut(group.clone(), GroupOverrides::new(stored));
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0.iter().flat_map(|(group, own)| {
            own.stored().iter().map(move |(name, value)| record(group, name, Some(value.clone())))
        })
    }
}

/// Sets one of a group's settings, or removes it.
pub(crate) fn record(group: &str, name: &str, value: Option<String>) -> MetadataRecord {
    let (resource_name, name) = (group.to_owned(), name.to_owned());
    ConfigRecord { resource_type: GROUP_RESOURCE, resource_name, name, value }.into()
}
