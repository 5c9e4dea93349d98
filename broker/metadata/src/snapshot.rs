//! A snapshot: the whole image as records, which replace the earlier ones in the metadata log.

use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord, ProducerIdsRecord};

use crate::image::MetadataImage;
use crate::{acl, creation};

/// The records that reproduce `image` when replayed.
pub fn records(image: &MetadataImage) -> Vec<MetadataRecord> {
    each_record(image).collect()
}

/// Like [`records`], one at a time.
pub fn each_record(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let id = image.broker.id;
    let ids = ProducerIdsRecord { broker_id: id, broker_epoch: 0, next_producer_id: image.next_producer_id };
    let scopes = [&image.config.dynamic, &image.config.unusable]
        .into_iter()
        .flat_map(move |set| [(id.to_string(), &set.broker), (String::new(), &set.cluster)]);
    let settings = scopes.flat_map(|(resource_name, settings)| {
        settings.iter().map(move |(name, value)| {
            MetadataRecord::from(ConfigRecord {
                resource_type: ConfigRecord::BROKER,
                resource_name: resource_name.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            })
        })
    });
    let topics = image.topics().flat_map(move |topic| {
        creation::records(&topic.name, topic.id, &topic.config, topic.partitions.len(), id)
    });
    // A topic may reuse the name of a deleted one, so the pending deletions come first.
    let head = std::iter::once(MetadataRecord::from(ids)).chain(settings);
    let clients =
        image.users.records().chain(image.quotas.records()).chain(acl::record::records(&image.acls));
    let clients = clients.chain(image.tokens.records()).chain(image.groups.records());
    head.chain(clients).chain(image.pending_deletions.records()).chain(topics)
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::format::metadata_record::{
        AccessControlEntryRecord, DelegationTokenRecord, RemoveAccessControlEntryRecord,
        RemoveDelegationTokenRecord,
    };
    use uuid::Uuid;

    use super::*;
    use crate::creation::TopicSpec;
    use crate::quota::{Entity, Name};
    use crate::quota_record;

    fn setting(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
        let (resource_name, name, value) = (resource.to_owned(), name.to_owned(), Some(value.to_owned()));
        ConfigRecord { resource_type, resource_name, name, value }.into()
    }

    #[test]
    fn replaying_a_snapshot_reproduces_the_image() {
        let configs = vec![("segment.bytes".to_owned(), Some("1048576".to_owned()))];
        let spec = TopicSpec { partitions: 3, configs, ..TopicSpec::with_defaults("t".to_owned()) };
        let ids = ProducerIdsRecord { broker_id: 7, broker_epoch: 0, next_producer_id: 3000 };
        let acl = |id| {
            MetadataRecord::from(AccessControlEntryRecord {
                id: Uuid::from_u128(id),
                resource_type: 2,
                resource_name: "t".to_owned(),
                pattern_type: 3,
                principal: "User:a".to_owned(),
                host: "*".to_owned(),
                operation: 3,
                permission_type: 3,
            })
        };
        let token = |id: &str| DelegationTokenRecord {
            owner: "User:a".to_owned(),
            requester: "User:a".to_owned(),
            renewers: vec!["User:b".to_owned()],
            issue_timestamp: 1,
            max_timestamp: 3,
            expiration_timestamp: 2,
            token_id: id.to_owned(),
        };
        // This version ignores some of these settings.
        let image = MetadataImage::sample(7, &[]).with_topics(&[spec]).after(&[
            setting(ConfigRecord::BROKER, "7", "log.retention.ms", "5"),
            setting(ConfigRecord::BROKER, "", "log.segment.bytes", "x"),
            setting(ConfigRecord::TOPIC, "t", "gone", "1"),
            ids.into(),
            quota_record(&Entity::User(Name::Default), "producer_byte_rate", Some(5.0)),
            acl(1),
            acl(2),
            RemoveAccessControlEntryRecord { id: Uuid::from_u128(1) }.into(),
            token("x").into(),
            token("y").into(),
            RemoveDelegationTokenRecord { token_id: "x".to_owned() }.into(),
        ]);
        let read = MetadataImage::sample(7, &[]).after(&records(&image));
        let (before, after) = (image.topic("t").unwrap(), read.topic("t").unwrap());
        assert_eq!((after.id, after.partitions.len()), (before.id, 3));
        assert_eq!(after.config, before.config);
        assert_eq!(after.config.stored().collect::<Vec<_>>(), [("segment.bytes", "1048576"), ("gone", "1")]);
        assert_eq!(
            (&read.config.dynamic, &read.config.unusable),
            (&image.config.dynamic, &image.config.unusable)
        );
        assert_eq!((read.config.dynamic.broker.len(), read.config.unusable.cluster.len()), (1, 1));
        assert_eq!(read.next_producer_id, 3000);
        assert!(read.quotas().iter().eq(image.quotas().iter()) && !read.quotas().is_empty());
        assert!(read.acls().iter().eq(image.acls().iter()));
        assert!(read.acls().iter().map(|(id, _)| id.as_u128()).eq([2]));
        assert!(read.tokens().iter().map(|token| &token.record).eq([&token("y")]));
    }
}
