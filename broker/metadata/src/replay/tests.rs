use std::collections::BTreeSet;

use thalweg_engine_core::format::metadata_record::{
    ConfigRecord, ProducerIdsRecord, RemoveTopicRecord, TopicRecord, UnregisterBrokerRecord,
};

use super::*;
use crate::creation::{TopicSpec, plan};
use crate::{BrokerInfo, Endpoint, Placement};

fn created(name: &str, id: u128, settings: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let image = MetadataImage::sample(1, &[("num.partitions", "2")]);
    let configs =
        settings.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
    let spec = TopicSpec { configs, ..TopicSpec::with_defaults(name.to_owned()) };
    plan(&spec, Uuid::from_u128(id), &image, &Default::default()).unwrap()
}

fn replay(
    image: MetadataImage,
    records: &[MetadataRecord],
) -> Result<(MetadataImage, MetadataDelta), Contradiction> {
    let mut replay = ImageBuilder::new(image);
    replay.apply_all(records)?;
    Ok(replay.finish())
}

fn replayed(records: &[MetadataRecord]) -> Result<MetadataImage, Contradiction> {
    replay(MetadataImage::sample(1, &[]), records).map(|(image, _)| image)
}

fn removal(id: u128) -> MetadataRecord {
    RemoveTopicRecord { topic_id: Uuid::from_u128(id) }.into()
}

fn setting(resource_type: i8, resource_name: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    let (resource_name, name, value) = (resource_name.into(), name.into(), value.map(str::to_owned));
    ConfigRecord { resource_type, resource_name, name, value }.into()
}

#[test]
fn a_recreated_topic_is_a_different_topic() {
    let all = [created("t", 200, &[("retention.ms", "5")]), vec![removal(200)], created("t", 201, &[])];
    let image = replayed(&all.concat()).unwrap();
    assert_eq!(image.topics().count(), 1);
    let topic = image.topic_by_id(Uuid::from_u128(201)).unwrap();
    assert!(topic.config.overrides.is_empty() && topic.partitions.len() == 2);
    assert!(image.pending_deletions.has(Uuid::from_u128(200), None));
}

#[test]
fn topic_settings_apply_to_their_topic_only_and_override_the_brokers() {
    let retention = |image: &MetadataImage, topic| image.topic(topic).unwrap().config.log.retention_ms;
    let both = [created("a", 200, &[("retention.ms", "5")]), created("b", 201, &[])].concat();
    let image = replayed(&both).unwrap();
    let broker = |name, value| setting(ConfigRecord::BROKER, name, "log.retention.ms", value);
    let (image, change) = replay(image, &[broker("", Some("6")), broker("1", Some("7"))]).unwrap();
    assert_eq!((retention(&image, "a"), retention(&image, "b")), (Some(5), Some(7)));
    assert_eq!(change.configured, BTreeSet::from([Uuid::from_u128(201)]));
    let (image, _) = replay(image, &[broker("1", None), broker("2", Some("8"))]).unwrap();
    assert_eq!((retention(&image, "a"), retention(&image, "b")), (Some(5), Some(6)));
    let unset = setting(ConfigRecord::TOPIC, "a", "retention.ms", None);
    let (image, change) = replay(image, &[unset, broker("", None)]).unwrap();
    assert_eq!(retention(&image, "a"), image.file.topic_defaults.log.retention_ms);
    assert_eq!(change.configured.len(), 2);
}

#[test]
fn the_delta_lists_existing_items_that_changed() {
    let image = replayed(&[created("a", 200, &[]), created("b", 201, &[])].concat()).unwrap();
    let again = |topic, index, leader| {
        let all = created("x", topic, &[]);
        let MetadataRecord::Partition(record) = &all[1] else { panic!("{all:?}") };
        PartitionRecord { partition_id: index, leader, ..record.clone() }.into()
    };
    let records = [
        vec![again(200, 0, 1), again(200, 1, -1), again(200, 2, 1), again(201, 0, -1), removal(201)],
        created("c", 202, &[("retention.ms", "5")]),
        created("d", 203, &[]),
        vec![removal(203)],
    ];
    let (image, change) = replay(image, &records.concat()).unwrap();
    let ids = |ids: &[u128]| ids.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
    assert!(change.created.iter().eq(&ids(&[202])) && change.removed.keys().eq(&ids(&[201])));
    assert!(change.configured.is_empty());
    let added = PartitionDelta { is_added: true, ..PartitionDelta::default() };
    let led = PartitionDelta { has_leader: true, ..PartitionDelta::default() };
    assert!(change.partitions.iter().map(|(id, change)| (id.index, *change)).eq([(1, led), (2, added)]));
    assert_eq!(image.topic("a").unwrap().partitions.len(), 3);
}

#[test]
fn a_partition_follows_its_change_records_and_shares_its_replica_lists() {
    let topic = Uuid::from_u128(200);
    let change = |index| PartitionChangeRecord::of(topic, index);
    let moving = PartitionChangeRecord {
        replicas: Some(vec![1, 2]),
        adding_replicas: Some(vec![2]),
        directories: Some(vec![PartitionRecord::LOST, Uuid::nil()]),
        ..change(0)
    };
    let led = PartitionChangeRecord { leader: Some(2), isr: Some(vec![2]), ..change(0) };
    let image = replayed(&created("a", 200, &[])).unwrap();
    let before = image.topic("a").unwrap().partitions.clone();
    assert!(Arc::ptr_eq(&before[0].placement, &before[1].placement));
    let (image, change) = replay(image, &[moving.into(), led.into()]).unwrap();
    let after = &image.topic("a").unwrap().partitions[0];
    assert_eq!((after.leader, after.leader_epoch, after.partition_epoch), (2, 1, 2));
    let Placement { replicas, isr, adding, removing, lost, .. } = &*after.placement;
    assert_eq!((&replicas[..], &isr[..], &adding[..]), (&[1, 2][..], &[2][..], &[2][..]));
    assert!(removing.is_empty() && *lost == [1]);
    let all = PartitionDelta {
        is_added: false,
        has_leader: true,
        has_isr: true,
        has_replicas: true,
        has_directories: true,
        has_epoch: true,
    };
    assert!(change.partitions.into_values().eq([all]));
}

#[test]
fn brokers_register_and_unregister() {
    let broker = |id, rack: Option<&str>| -> MetadataRecord {
        let rack = rack.map(str::to_owned);
        let info = BrokerInfo { id, cluster_id: String::new(), rack };
        info.registration(vec![("A".into(), Endpoint { host: "h".into(), port: 9 })]).into()
    };
    let gone = |broker_id| UnregisterBrokerRecord { broker_id, broker_epoch: 0 }.into();
    let image = replayed(&[broker(1, None), broker(2, None), broker(3, None)]).unwrap();
    assert_eq!(image.brokers()[&2].endpoints["A"].port, 9);
    let (image, change) = replay(image, &[broker(1, None), broker(2, Some("r")), gone(3)]).unwrap();
    assert!(change.registered.iter().eq(&[2]) && change.unregistered.iter().eq(&[3]));
    assert!(image.brokers().keys().eq(&[1, 2]));
    assert!(matches!(replay(image, &[gone(3)]), Err(Contradiction::NoBroker { id: 3 })));
}

#[test]
fn contradictions_are_errors() {
    let twice = [created("t", 200, &[]), created("t", 201, &[])].concat();
    assert!(matches!(replayed(&twice), Err(Contradiction::TopicTwice { .. })));
    assert!(matches!(replayed(&[removal(9)]), Err(Contradiction::NoTopic { .. })));
    let mut gap = created("t", 200, &[]);
    gap.remove(1);
    assert!(matches!(replayed(&gap), Err(Contradiction::PartitionOrder { index: 1, count: 0, .. })));
    let beyond = [created("t", 200, &[]), vec![PartitionChangeRecord::of(Uuid::from_u128(200), 2).into()]];
    assert!(matches!(replayed(&beyond.concat()), Err(Contradiction::NoPartition { index: 2, .. })));
    let ids = |next_producer_id| {
        MetadataRecord::from(ProducerIdsRecord { broker_id: 1, broker_epoch: 0, next_producer_id })
    };
    assert!(matches!(replayed(&[ids(2000), ids(1000)]), Err(Contradiction::ProducerIds { .. })));
    let lone = MetadataRecord::from(TopicRecord { name: "u".into(), topic_id: Uuid::from_u128(300) });
    assert!(replayed(&[lone]).unwrap().topic("u").unwrap().partitions.is_empty());
}

/// With a configuration per topic, replacing those of all topics left so much to free that the shard stalled.
#[test]
fn topics_with_equal_settings_share_a_configuration_until_one_changes() {
    let topics = [("a", 200, "5"), ("b", 201, "6"), ("c", 202, "5")];
    let records = topics.map(|(name, id, value)| created(name, id, &[("retention.ms", value)]));
    let configs =
        |image: &MetadataImage| topics.map(|(name, ..)| Arc::clone(&image.topic(name).unwrap().config));
    let before = replayed(&records.concat()).unwrap();
    let after = before.clone().after(&[setting(ConfigRecord::BROKER, "", "log.retention.bytes", Some("9"))]);
    for (image, retention_bytes) in [(before, None), (after, Some(9))] {
        let [first, _, last] = configs(&image);
        assert!(Arc::ptr_eq(&first, &last));
        assert_eq!(first.log.retention_bytes, retention_bytes);
        let image = image.after(&[setting(ConfigRecord::TOPIC, "c", "retention.ms", Some("7"))]);
        assert_eq!(configs(&image).map(|config| config.log.retention_ms), [5, 6, 7].map(Some));
    }
}
