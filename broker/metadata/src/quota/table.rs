//! The configured client quotas, as KRaft's ClientQuotaRecord has them (KIP-546).

use std::collections::BTreeMap;
use std::net::IpAddr;

use rpds::RedBlackTreeMapSync;
use thalweg_engine_core::format::metadata_record::{ClientQuotaRecord, MetadataRecord};
use thalweg_runtime::occupancy::Occupancy;

use super::key::CONNECTION_RATE;
use super::{Entity, Name};

/// Quota values by entity and key. Copies share what they have in common.
#[derive(Debug, Clone, Default)]
pub struct Quotas {
    values: RedBlackTreeMapSync<Entity, BTreeMap<String, f64>>,
    occupancy: Occupancy,
}

impl Quotas {
    pub fn get(&self, entity: &Entity) -> Option<&BTreeMap<String, f64>> {
        self.values.get(entity)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Entity, &BTreeMap<String, f64>)> {
        self.values.iter()
    }

    /// The number of connections per second that an address may open.
    pub fn connection_rate(&self, ip: IpAddr) -> Option<f64> {
        let rate = |quotas: &BTreeMap<String, f64>| quotas.get(CONNECTION_RATE).copied();
        let default = Entity::Ip(Name::Default);
        // IP entities sort last, with the default first. An address has several spellings, so each name is parsed.
        let ips = self.values.range(default.clone()..);
        let mut own =
            ips.filter(|(entity, _)| matches!(entity, Entity::Ip(Name::Is(one)) if one.parse() == Ok(ip)));
        own.find_map(|(_, quotas)| rate(quotas)).or_else(|| rate(self.get(&default)?))
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// How full the table is.
    pub fn occupancy(&self) -> Occupancy {
        self.occupancy
    }

    /// Whether this is an unchanged clone of `other`.
    pub(crate) fn is_copy_of(&self, other: &Quotas) -> bool {
        self.values.ptr_eq(&other.values)
    }

    pub(crate) fn set(&mut self, record: &ClientQuotaRecord) {
        let parts = record.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
        // No client can match an entity type that this version does not know.
        let Ok(entity) = Entity::of(parts) else { return };
        let mut quotas = self.get(&entity).cloned().unwrap_or_default();
        if record.remove {
            quotas.remove(&record.key);
        } else {
            quotas.insert(record.key.clone(), record.value);
        }
        if self.values.remove_mut(&entity) {
            self.occupancy.remove(entity.name_bytes());
        }
        if !quotas.is_empty() {
            self.occupancy.add(entity.name_bytes());
            self.values.insert_mut(entity, quotas);
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.iter().flat_map(|(entity, quotas)| {
            quotas.iter().map(move |(key, value)| quota_record(entity, key, Some(*value)))
        })
    }
}

/// Quotas to set for an entity, by key. None removes one.
#[derive(Debug, Clone)]
pub struct QuotaChange {
    pub entity: Entity,
    pub quotas: Vec<(String, Option<f64>)>,
}

impl QuotaChange {
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.quotas.iter().map(|(key, value)| quota_record(&self.entity, key, *value))
    }
}

/// Sets a quota, or removes it.
pub fn quota_record(entity: &Entity, key: &str, value: Option<f64>) -> MetadataRecord {
    ClientQuotaRecord {
        entity: entity.record(),
        key: key.to_owned(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    }
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;

    #[test]
    fn an_address_has_its_own_connection_rate_or_the_default() {
        let ip = |ip: &str| Entity::Ip(Name::Is(ip.to_owned()));
        let set = |entity: &Entity, value| quota_record(entity, CONNECTION_RATE, value);
        let user = quota_record(&Entity::User(Name::Default), "producer_byte_rate", Some(1.0));
        let image = MetadataImage::sample(1, &[]).after(&[user, set(&ip("0:0::1"), Some(2.0))]);
        let rate = |image: &MetadataImage, ip: &str| image.quotas().connection_rate(ip.parse().unwrap());
        assert_eq!((rate(&image, "::1"), rate(&image, "10.0.0.1")), (Some(2.0), None));
        let image = image.after(&[set(&Entity::Ip(Name::Default), Some(3.0)), set(&ip("0:0::1"), None)]);
        assert_eq!((rate(&image, "::1"), rate(&image, "10.0.0.1")), (Some(3.0), Some(3.0)));
        assert_eq!(image.quotas().iter().count(), 2, "nothing is left of what is removed");
    }

    #[test]
    fn a_change_of_one_quota_copies_no_other_and_is_counted() {
        let [kept, removed, long] =
            ["a", "b", &"x".repeat(300)].map(|name| Entity::User(Name::Is(name.to_owned())));
        let set = |entity: &Entity, value| quota_record(entity, "producer_byte_rate", value);
        let before =
            MetadataImage::sample(1, &[]).after(&[&kept, &removed, &long].map(|one| set(one, Some(1.0))));
        let after = before.clone().after(&[set(&long, Some(2.0)), set(&removed, None), set(&removed, None)]);
        let (before, after) = (before.quotas(), after.quotas());
        assert!(std::ptr::eq(before.get(&kept).unwrap(), after.get(&kept).unwrap()));
        assert!(!after.is_copy_of(before) && after.is_copy_of(&after.clone()));
        assert_eq!(after.occupancy(), Occupancy::of([1, 300].into_iter()));
    }
}
