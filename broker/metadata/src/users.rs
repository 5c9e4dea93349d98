//! Users' SCRAM credentials by mechanism, as Kafka stores them below `/config/users`.

use std::collections::BTreeMap;

use rpds::RedBlackTreeMapSync;
use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};
use thalweg_runtime::occupancy::Occupancy;

/// Credentials by user name. Copies share what they have in common.
#[derive(Debug, Clone, Default)]
pub(crate) struct Users {
    settings: RedBlackTreeMapSync<String, BTreeMap<String, String>>,
    occupancy: Occupancy,
}

impl Users {
    pub(crate) fn get(&self, user: &str) -> Option<&BTreeMap<String, String>> {
        self.settings.get(user)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, String>)> {
        self.settings.iter().map(|(user, settings)| (user.as_str(), settings))
    }

    pub(crate) fn occupancy(&self) -> Occupancy {
        self.occupancy
    }

    pub(crate) fn set(&mut self, record: &ConfigRecord) {
        let user = &record.resource_name;
        let mut settings = self.get(user).cloned().unwrap_or_default();
        match &record.value {
            Some(value) => drop(settings.insert(record.name.clone(), value.clone())),
            None => drop(settings.remove(&record.name)),
        }
        if self.settings.remove_mut(user) {
            self.occupancy.remove(user.len());
        }
        if !settings.is_empty() {
            self.settings.insert_mut(user.clone(), settings);
            self.occupancy.add(user.len());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;

    #[test]
    fn a_change_of_one_user_copies_no_other_and_is_counted() {
        let set = |user: &str, value: Option<&str>| record(user, "SCRAM-SHA-256", value.map(str::to_owned));
        let long = "x".repeat(300);
        let before =
            MetadataImage::sample(1, &[]).after(&["a", "b", &long].map(|user| set(user, Some("first"))));
        let after = before.clone().after(&[set(&long, Some("second")), set("b", None), set("absent", None)]);
        assert!(std::ptr::eq(before.user_settings("a").unwrap(), after.user_settings("a").unwrap()));
        assert_eq!(before.user_settings(&long).unwrap()["SCRAM-SHA-256"], "first");
        assert_eq!(after.user_occupancy(), Occupancy::of([1, 300].into_iter()));
    }
}
