//! Users' SCRAM credentials by mechanism, as Kafka stores them below `/config/users`.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};

/// Credentials by user name. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Users(Arc<BTreeMap<String, BTreeMap<String, String>>>);

impl Users {
    pub(crate) fn get(&self, user: &str) -> Option<&BTreeMap<String, String>> {
        self.0.get(user)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, String>)> {
        self.0.iter().map(|(user, settings)| (user.as_str(), settings))
    }

    pub(crate) fn set(&mut self, record: &ConfigRecord) {
        let users = Arc::make_mut(&mut self.0);
        let settings = users.entry(record.resource_name.clone()).or_default();
        match &record.value {
            Some(value) => drop(settings.insert(record.name.clone(), value.clone())),
            None => drop(settings.remove(&record.name)),
        }
        if settings.is_empty() {
            users.remove(&record.resource_name);
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.iter().flat_map(|(user, settings)| {
            settings.iter().map(move |(name, value)| record(user, name, Some(value.clone())))
        })
    }
}

/// Sets one of a user's settings, or removes it.
pub fn record(user: &str, name: &str, value: Option<String>) -> MetadataRecord {
    let (resource_name, name) = (user.to_owned(), name.to_owned());
    ConfigRecord { resource_type: ConfigRecord::USER, resource_name, name, value }.into()
}
