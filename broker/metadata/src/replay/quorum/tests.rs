//! Tests of replay rules that the recorded logs of real controllers (in the KRaft control plane's tests) do not cover.

use kraft::*;
use thalweg_engine_core::log::Durability;

use super::*;
use crate::acl::{Operation, Requester, ResourceKind, Verdict};
use crate::{MetadataDelta, MetadataImage, PartitionDelta, directory, durability_key, feature};

const TOPIC: Uuid = Uuid::from_u128(500);

fn empty() -> MetadataImage {
    MetadataImage::sample(1, &[]).for_quorum()
}

fn replay(
    image: &MetadataImage,
    records: &[Record],
) -> Result<(MetadataImage, MetadataDelta), Contradiction> {
    let mut builder = ImageBuilder::new(image.clone());
    records.iter().try_for_each(|record| builder.apply_quorum(record))?;
    builder.check_complete()?;
    Ok(builder.finish())
}

fn topic(name: &'static str, topic_id: Uuid) -> Record {
    TopicRecord { name: name.into(), topic_id }.into()
}

fn partition(topic_id: Uuid, partition_id: i32) -> kraft::PartitionRecord {
    let (replicas, isr) = (vec![1, 2], vec![1, 2]);
    let epochs =
        kraft::PartitionRecord { leader: 1, leader_epoch: 0, partition_epoch: 0, ..Default::default() };
    kraft::PartitionRecord { topic_id, partition_id, replicas, isr, ..epochs }
}

fn change(topic_id: Uuid, partition_id: i32) -> kraft::PartitionChangeRecord {
    kraft::PartitionChangeRecord { topic_id, partition_id, ..Default::default() }
}

fn with_topic() -> MetadataImage {
    empty().after_quorum(&[topic("t", TOPIC), partition(TOPIC, 0).into(), partition(TOPIC, 1).into()])
}

fn setting(resource_type: i8, resource: &'static str, name: &str, value: Option<&'static str>) -> Record {
    let (resource_name, name, value) = (resource.into(), name.to_owned().into(), value.map(Into::into));
    kraft::ConfigRecord { resource_type, resource_name, name, value }.into()
}

fn broker(broker_id: i32, log_dirs: Vec<Uuid>) -> Record {
    RegisterBrokerRecord { broker_id, broker_epoch: 9, fenced: false, log_dirs, ..Default::default() }.into()
}

fn level(name: &'static str, feature_level: i16) -> Record {
    FeatureLevelRecord { name: name.into(), feature_level }.into()
}

#[test]
fn a_change_of_only_the_partition_epoch_is_in_the_delta() {
    let records = [kraft::PartitionChangeRecord { leader_recovery_state: 1, ..change(TOPIC, 1) }.into()];
    let (image, delta) = replay(&with_topic(), &records).unwrap();
    let after = &image.topic("t").unwrap().partitions[1];
    assert_eq!((after.leader_epoch, after.partition_epoch, after.is_recovering), (0, 1, true));
    assert!(delta.partitions.into_values().eq([PartitionDelta { has_epoch: true, ..Default::default() }]));
}

#[test]
fn clearing_elr_raises_the_epoch_only_where_either_list_has_members() {
    let last_known = kraft::PartitionChangeRecord { last_known_elr: Some(vec![1]), ..change(TOPIC, 0) };
    let clear = || Record::from(ClearElrRecord::default());
    let image = with_topic().after_quorum(&[last_known.into(), clear(), clear()]);
    let partitions = &image.topic("t").unwrap().partitions;
    assert_eq!((partitions[0].partition_epoch, partitions[1].partition_epoch), (2, 0));
    assert!(!partitions[0].placement.has_elr());
    let unknown = replay(&image, &[ClearElrRecord { topic_name: "u".into() }.into()]);
    assert!(matches!(unknown, Err(Contradiction::NoTopicNamed { .. })));
}

#[test]
fn partitions_may_come_in_any_order_but_may_leave_no_gap() {
    let records = |indexes: &[i32]| -> Vec<Record> {
        let led_by_index =
            |index: &i32| kraft::PartitionRecord { leader: *index, ..partition(TOPIC, *index) }.into();
        [topic("t", TOPIC)].into_iter().chain(indexes.iter().map(led_by_index)).collect()
    };
    let (image, _) = replay(&empty(), &records(&[2, 0, 3, 1])).unwrap();
    assert!(image.topic("t").unwrap().partitions.iter().map(|partition| partition.leader).eq(0..4));
    assert!(matches!(
        replay(&empty(), &records(&[0, 2])),
        Err(Contradiction::PartitionOrder { index: 2, .. })
    ));
}

#[test]
fn a_replica_is_offline_if_its_broker_or_its_directory_is() {
    let (online, failed) = (Uuid::from_u128(1000), Uuid::from_u128(1001));
    let offline = |directory, registered: &[Uuid], is_fenced| {
        let directories = vec![directory::UNASSIGNED, directory];
        let image = empty().after_quorum(&[
            broker(1, vec![online]),
            broker(2, registered.to_vec()),
            if is_fenced {
                FenceBrokerRecord { id: 2, epoch: 9 }.into()
            } else {
                UnfenceBrokerRecord { id: 2, epoch: 9 }.into()
            },
            topic("t", TOPIC),
            kraft::PartitionRecord { directories, ..partition(TOPIC, 0) }.into(),
        ]);
        image.offline_replicas(&image.topic("t").unwrap().partitions[0]).collect::<Vec<_>>()
    };
    for directory in [online, directory::UNASSIGNED, directory::MIGRATING] {
        assert!(offline(directory, &[online], false).is_empty());
    }
    assert!(offline(failed, &[], false).is_empty());
    assert_eq!(offline(failed, &[online], false), [2]);
    assert_eq!(offline(directory::LOST, &[], false), [2]);
    assert_eq!(offline(online, &[online], true), [2]);
}

#[test]
fn a_change_of_another_registration_or_with_an_unknown_value_is_an_error() {
    let image = empty().after_quorum(&[broker(1, vec![])]);
    let error = |broker_id, broker_epoch, fenced| {
        let change = BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() };
        replay(&image, &[change.into()]).err()
    };
    assert_eq!(error(1, 9, 1), None);
    assert_eq!(error(2, 9, 1), Some(Contradiction::NoBroker { id: 2 }));
    assert_eq!(error(1, 8, 1), Some(Contradiction::BrokerEpoch { id: 1, epoch: 8, registered: 9 }));
    assert_eq!(error(1, 9, 2), Some(Contradiction::UnknownValue { field: "Fenced" }));
}

#[test]
fn a_topic_name_that_is_a_path_is_an_error() {
    assert!(replay(&empty(), &[topic("../t", TOPIC)]).is_err());
}

#[test]
fn feature_levels_determine_the_enabled_features() {
    let offered = |image: &MetadataImage| {
        let features = image.features();
        (features.consumer_groups, features.share_groups, image.allows_dead_letters())
    };
    assert_eq!(offered(&MetadataImage::sample(1, &[])), (true, true, true));
    assert_eq!(offered(&empty()), (false, false, false));
    let on = [level(feature::GROUP, 1), level(feature::SHARE, 1), level(feature::TRANSACTION, 1)];
    let (image, delta) = replay(&empty(), &on).unwrap();
    assert_eq!((offered(&image), delta.has_features), ((true, true, false), true));
    assert!(!replay(&image, &on).unwrap().1.has_features);
    let image = image.after_quorum(&[level(feature::GROUP, 0), level(feature::SHARE, 2)]);
    assert_eq!((offered(&image), image.feature_levels().unwrap().len()), ((false, true, true), 2));
}

/// See KAFKA-15583.
#[test]
fn the_minimum_isr_is_at_most_the_number_of_replicas() {
    let min_isr = |value| {
        let image = with_topic().after_quorum(&[setting(4, "", "min.insync.replicas", Some(value))]);
        let topic = image.topic("t").unwrap();
        image.min_isr(topic, &topic.partitions[0])
    };
    assert_eq!(["1", "2", "3"].map(min_isr), [1, 2, 2]);
}

#[test]
fn a_single_kraft_node_lowers_the_minimum_isr_and_another_standalone_broker_does_not() {
    let min_isr = |roles| {
        let image = MetadataImage::sample(1, &[("process.roles", roles), ("min.insync.replicas", "3")]);
        let topic = crate::Topic {
            config: Arc::clone(&image.config.topic_defaults),
            ..(**with_topic().topic("t").unwrap()).clone()
        };
        image.min_isr(&topic, &topic.partitions[0])
    };
    assert_eq!(["broker,controller", ""].map(min_isr), [2, 3]);
}

#[test]
fn a_setting_that_cannot_be_used_never_lets_a_default_delete_records() {
    let deletes = |records: &[Record]| {
        let image = with_topic().after_quorum(records).after_quorum(&[topic("later", Uuid::max())]);
        ["t", "later"].map(|name| {
            let log = &image.topic(name).unwrap().config.log;
            log.compact || log.retention_ms.is_some() || log.retention_bytes.is_some()
        })
    };
    assert_eq!(deletes(&[setting(2, "t", "unknown.key", Some("1"))]), [true, true]);
    for (key, value) in [("cleanup.policy", ""), ("cleanup.policy", "archive"), ("retention.ms", "P30D")] {
        assert_eq!(deletes(&[setting(2, "t", key, Some(value))]), [false, true], "{key}={value}");
    }
    assert_eq!(deletes(&[setting(4, "", "retention.ms", Some("-1"))]), [false, false]);
    assert_eq!(deletes(&[setting(4, "", "retention.ms", Some("1000"))]), [true, true]);
    let compacted = setting(2, "t", "cleanup.policy", Some("compact"));
    assert_eq!(deletes(&[compacted, setting(4, "", "retention.ms", Some("-1"))]), [true, false]);
    let bad_default = || setting(4, "", "log.retention.ms", Some("P30D"));
    assert_eq!(deletes(&[bad_default()]), [false, false]);
    assert_eq!(deletes(&[setting(4, "1", "log.cleanup.policy", Some(""))]), [false, false]);
    assert_eq!(deletes(&[bad_default(), setting(2, "t", "retention.ms", Some("5"))]), [true, false]);
    assert_eq!(deletes(&[bad_default(), setting(4, "", "log.retention.ms", None)]), [true, true]);
}

#[test]
fn settings_stored_before_their_topic_exists_apply_to_it_and_are_deleted_with_it() {
    let retention = |image: &MetadataImage| image.topic("t").unwrap().config.log.retention_ms;
    let image = empty().after_quorum(&[setting(2, "t", "retention.ms", Some("-1")), topic("t", TOPIC)]);
    assert_eq!(retention(&image), None);
    let image = image.after_quorum(&[RemoveTopicRecord { topic_id: TOPIC }.into(), topic("t", Uuid::max())]);
    assert!(retention(&image).is_some() && image.pending_deletions.ids().next().is_none());
}

#[test]
fn a_durability_key_is_a_topic_setting_and_not_a_broker_setting() {
    let key = |value| setting(4, "", &durability_key::of(TOPIC), value);
    let durability = |image: &MetadataImage| image.topic("t").unwrap().config.log.durability;
    let (image, delta) =
        replay(&with_topic(), &[key(Some("os")), setting(2, "t", "durability", Some("memory"))]).unwrap();
    assert_eq!(durability(&image), Durability::Os);
    assert!(
        delta.configured.contains(&TOPIC)
            && !delta.is_broker_configured
            && image.stored_settings("").is_empty()
    );
    assert_eq!(durability(&image.clone().after_quorum(&[key(None)])), Durability::Disk);
    let namesake =
        image.after_quorum(&[RemoveTopicRecord { topic_id: TOPIC }.into(), topic("t", Uuid::max())]);
    assert_eq!((durability(&namesake), namesake.durability_keys().len()), (Durability::Disk, 1));
    assert_eq!(durability(&empty().after_quorum(&[key(Some("os")), topic("t", TOPIC)])), Durability::Os);
}

#[test]
fn a_config_record_sets_no_credential() {
    let image = empty().after_quorum(&[setting(100, "alice", "SCRAM-SHA-256", Some("x"))]);
    assert_eq!(image.users().count(), 0);
}

#[test]
fn a_two_phase_commit_acl_restricts_its_resource_and_an_unknown_acl_is_an_error() {
    let acl = |operation| {
        let (resource_name, principal, host) = ("id".into(), "User:a".into(), "*".into());
        let codes = AccessControlEntryRecord {
            resource_type: 5,
            pattern_type: 3,
            permission_type: 3,
            ..Default::default()
        };
        replay(
            &empty(),
            &[AccessControlEntryRecord { resource_name, principal, host, operation, ..codes }.into()],
        )
    };
    let other_user = Requester::new("User:b".to_owned(), "10.0.0.1".to_owned());
    let verdict = acl(15).unwrap().0.acls().authorize(
        &other_user,
        Operation::Write,
        ResourceKind::TransactionalId,
        "id",
    );
    assert_eq!(verdict, Verdict::Denied);
    assert!(matches!(acl(16), Err(Contradiction::UnknownValue { .. })));
}

/// Copying a topic for each of its records would take time in proportion to the square of its partitions.
#[test]
fn records_that_alternate_between_topics_copy_each_topic_once() {
    let other = Uuid::max();
    let published = with_topic().after_quorum(&[topic("u", other), partition(other, 0).into()]);
    let mut builder = ImageBuilder::new(published.clone());
    let mut memory_after_round = || {
        builder.apply_quorum(&change(TOPIC, 0).into()).unwrap();
        builder.apply_quorum(&change(other, 0).into()).unwrap();
        builder.image().topic("t").unwrap().partitions.as_ptr()
    };
    assert_eq!(memory_after_round(), memory_after_round());
    assert_eq!(published.topic("t").unwrap().partitions[0].partition_epoch, 0);
    assert_eq!(size_of::<crate::Partition>(), 24);
}
