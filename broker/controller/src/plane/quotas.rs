//! Client quotas in ZooKeeper: below `/config/users`, `/config/clients` and `/config/ips`.
//!
//! A user's quotas share a node with the user's credentials. Names in paths are encoded as by Kafka's `Sanitizer`.

use std::rc::Rc;

use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_metadata::quota::{Entity, Name, is_quota, text_of};
use thalweg_metadata::{ChangeError, MetadataImage, QuotaChange, quota_record};
use thalweg_runtime::join_in_batches;

use super::member::ClusterMember;
use super::settings::{READ_AT_ONCE, reload};
use crate::cluster::{Cluster, Settings};
use crate::error::ClusterError;
use crate::sanitizer::{plain, sanitized};

const DEFAULT: &str = "<default>";

/// The entity of a path such as `users/U` or `users/U/clients/C`. None if it is no quota entity.
pub(crate) fn entity_of(path: &str) -> Option<Entity> {
    let name = |part: &str| match part {
        DEFAULT => Some(Name::Default),
        part => Some(Name::Is(plain(part)?.into_owned())),
    };
    let parts: Vec<&str> = path.split('/').collect();
    match parts[..] {
        ["users", user] => Some(Entity::User(name(user)?)),
        ["clients", id] => Some(Entity::ClientId(name(id)?)),
        ["users", user, "clients", id] => Some(Entity::Both(name(user)?, name(id)?)),
        ["ips", ip] => Some(Entity::Ip(name(ip)?)),
        _ => None,
    }
}

pub(crate) fn path_of(entity: &Entity) -> String {
    let name = |name: &Name| name.text().map_or_else(|| DEFAULT.to_owned(), sanitized);
    match entity {
        Entity::User(user) => format!("users/{}", name(user)),
        Entity::ClientId(id) => format!("clients/{}", name(id)),
        Entity::Both(user, id) => format!("users/{}/clients/{}", name(user), name(id)),
        Entity::Ip(ip) => format!("ips/{}", name(ip)),
    }
}

/// The records that turn an entity's quotas in `image` into the `wanted` ones.
pub(super) fn records(entity: &Entity, image: &MetadataImage, wanted: &Settings) -> Vec<MetadataRecord> {
    let known = image.quotas().get(entity);
    let known = |key: &str| known.and_then(|quotas| quotas.get(key)).copied();
    let mut wanted_now = Vec::new();
    for (key, text) in wanted.iter().filter(|(key, _)| is_quota(key)) {
        match text.trim().parse::<f64>() {
            Ok(value) => wanted_now.push((key.as_str(), value)),
            Err(error) => {
                tracing::warn!(
                    "Ignoring the quota {key} of {} in the metadata store: {text:?} is not a number ({error})",
                    path_of(entity)
                );
            }
        }
    }
    let there = image.quotas().get(entity).into_iter().flatten();
    let gone = there.filter(|(key, _)| !wanted_now.iter().any(|(wanted, _)| wanted == key));
    let gone: Vec<_> = gone.map(|(key, _)| quota_record(entity, key, None)).collect();
    let new = wanted_now.iter().filter(|(key, value)| known(key) != Some(*value));
    gone.into_iter().chain(new.map(|(key, value)| quota_record(entity, key, Some(*value)))).collect()
}

/// Sets quotas for the whole cluster.
///
/// # Errors
/// If a write to ZooKeeper failed.
pub(super) async fn set(member: &Rc<ClusterMember>, changes: Vec<QuotaChange>) -> Result<(), ChangeError> {
    let cluster = member.cluster.get().ok_or(ChangeError::Closing)?;
    let failed = |error: ClusterError| ChangeError::Storage(error.to_string());
    for change in changes {
        let path = path_of(&change.entity);
        let edit = |(key, value): (String, Option<f64>)| {
            let text = value.map(|value| text_of(&key, value));
            (key, text)
        };
        let edits: Vec<_> = change.quotas.into_iter().map(edit).collect();
        cluster.edit_settings(&path, &edits).await.map_err(failed)?;
        reload(member, &path).await;
    }
    Ok(())
}

/// The paths of all entities that may have quotas.
///
/// # Errors
/// If a read from ZooKeeper failed.
pub(super) async fn paths(cluster: &Cluster) -> Result<Vec<String>, ClusterError> {
    let mut paths = Vec::new();
    for kind in ["users", "clients", "ips"] {
        paths.extend(cluster.entities(kind).await?.into_iter().map(|name| format!("{kind}/{name}")));
    }
    let users = paths.iter().filter(|path| path.starts_with("users/"));
    let folders: Vec<String> = users.map(|user| format!("{user}/clients")).collect();
    let found = join_in_batches(folders.iter().map(|folder| cluster.entities(folder)), READ_AT_ONCE).await;
    for (folder, ids) in folders.iter().zip(found) {
        paths.extend(ids?.into_iter().map(|id| format!("{folder}/{id}")));
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_have_the_paths_that_kafka_gives_them() {
        let name = |name: &str| Name::Is(name.to_owned());
        for (entity, path) in [
            (Entity::User(name("CN=a")), "users/CN%3Da"),
            (Entity::User(Name::Default), "users/<default>"),
            (Entity::User(name("<default>")), "users/%3Cdefault%3E"),
            (Entity::ClientId(name("a/b")), "clients/a%2Fb"),
            (Entity::Both(name("a"), Name::Default), "users/a/clients/<default>"),
            (Entity::Ip(name("127.0.0.1")), "ips/127.0.0.1"),
        ] {
            assert_eq!((path_of(&entity).as_str(), entity_of(path)), (path, Some(entity)));
        }
        assert_eq!((entity_of("topics/t"), entity_of("users/a/b")), (None, None));
    }

    #[test]
    fn only_changed_quotas_produce_records() {
        let entity = Entity::ClientId(Name::Default);
        let set = |key: &str, value| quota_record(&entity, key, value);
        let image = MetadataImage::sample(1, &[])
            .after(&[set("producer_byte_rate", Some(5.0)), set("consumer_byte_rate", Some(6.0))]);
        let wanted = [("producer_byte_rate", "5"), ("request_percentage", "7.5"), ("SCRAM-SHA-256", "x")];
        let wanted = wanted.map(|(key, value)| (key.to_owned(), value.to_owned())).into_iter().collect();
        let expected = [set("consumer_byte_rate", None), set("request_percentage", Some(7.5))];
        assert_eq!(records(&entity, &image, &wanted), expected);
    }
}
