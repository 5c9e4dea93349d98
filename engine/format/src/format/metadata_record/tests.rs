//! Tests against the values that real KRaft brokers wrote into `__cluster_metadata-0`.

use super::*;
use proptest::option::of;
use proptest::prelude::*;
use uuid::Uuid;

/// One line per record: Kafka's version, api key, version, value in hex.
const KAFKAS: &str = include_str!("../../../../tests/fixtures/kraft-metadata-records.txt");

fn kafkas() -> impl Iterator<Item = (&'static str, u32, u32, Vec<u8>)> {
    KAFKAS.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut fields = line.split(' ');
        let mut next = || fields.next().unwrap();
        let (kafka, key, version) = (next(), next().parse().unwrap(), next().parse().unwrap());
        let hex = next();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (kafka, key, version, (0..hex.len()).step_by(2).map(byte).collect())
    })
}

fn decoded(kafka: &str, api_key: u32) -> Vec<MetadataRecord> {
    let values = kafkas().filter(|(version, key, ..)| *version == kafka && *key == api_key);
    values.map(|(.., value)| MetadataRecord::decode(&value).unwrap()).collect()
}

#[test]
fn every_value_that_kafka_wrote_round_trips_in_its_version() {
    let mut seen = std::collections::BTreeSet::new();
    for (kafka, key, version, value) in kafkas() {
        let record = MetadataRecord::decode(&value).unwrap();
        let mut again = Vec::new();
        record.encode_as(version, &mut again).unwrap();
        assert_eq!(again, value, "{kafka} {record:?}");
        seen.insert(key);
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [0, 2, 3, 4, 5, 9, 12, 15]);
}

#[test]
fn decodes_the_records_of_a_kafka_3_2_0_topic() {
    let topic_id = Uuid::from_u128(0xc4ba_fbe6_1645_4b6f_9da9_4afe_ac31_fb9f);
    assert_eq!(decoded("3.2.0", 2), [TopicRecord { name: "orders".into(), topic_id }.into()]);
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![0],
        isr: vec![0],
        removing_replicas: vec![],
        adding_replicas: vec![],
        leader: 0,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![],
        eligible_leader_replicas: None,
        last_known_elr: None,
    };
    assert_eq!(decoded("3.2.0", 3)[0], partition.into());
    let config = |name: &str, value: Option<&str>| {
        let (resource_name, value) = ("orders".into(), value.map(str::to_owned));
        ConfigRecord { resource_type: ConfigRecord::TOPIC, resource_name, name: name.into(), value }.into()
    };
    assert_eq!(
        decoded("3.2.0", 4),
        [
            config("segment.bytes", Some("1048576")),
            config("retention.ms", Some("1000")),
            config("segment.bytes", None)
        ]
    );
    assert_eq!(decoded("3.2.0", 9), [RemoveTopicRecord { topic_id }.into()]);
    let ids = ProducerIdsRecord { broker_id: 0, broker_epoch: 0, next_producer_id: 1000 };
    assert_eq!(decoded("3.2.0", 15), [ids.into()]);
}

#[test]
fn decodes_the_fields_that_later_kafka_versions_added() {
    let levels = decoded("4.1.0", 12);
    let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 27 };
    assert!(levels.contains(&level.into()));
    let [MetadataRecord::RegisterBroker(broker)] = &decoded("4.1.0", 0)[..] else { panic!("not one broker") };
    assert_eq!((broker.end_points[0].port, broker.features.len(), broker.fenced), (9594, 6, true));
    let MetadataRecord::Partition(partition) = &decoded("4.1.0", 3)[0] else { panic!("no partition") };
    assert_eq!(partition.directories, broker.log_dirs);
    assert_eq!(MetadataRecord::from(partition.clone()).version_needed(), 1);
}

#[test]
fn decodes_the_leader_changes_of_a_broker_restart() {
    let changes = decoded("3.2.0", 5);
    let leaders = changes.iter().map(|change| match change {
        MetadataRecord::PartitionChange(change) => change.leader,
        _ => panic!("not a change"),
    });
    assert_eq!(leaders.collect::<Vec<_>>(), [Some(-1), Some(0)]);
    let MetadataRecord::PartitionChange(change) = &decoded("4.1.0", 5)[0] else { panic!("not a change") };
    assert_eq!((change.leader, &change.isr), (Some(-1), &Some(vec![])));
    assert_eq!(change.eligible_leader_replicas, Some(vec![0]));
}

/// The fixtures have no such record. The expected bytes follow from the schema of Kafka 3.2 to 4.1.
#[test]
fn an_unregister_broker_record_matches_the_schema() {
    let record = MetadataRecord::from(UnregisterBrokerRecord { broker_id: 7, broker_epoch: 258 });
    let mut value = Vec::new();
    record.encode(&mut value).unwrap();
    assert_eq!(value, [1, 1, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 1, 2, 0]);
    assert_eq!(MetadataRecord::decode(&value), Ok(record));
}

/// The fixtures have no such record. The expected bytes follow from the schema of Kafka 3.2 to 4.1.
#[test]
fn a_client_quota_record_matches_the_schema() {
    let entity = |kind: &str, name: Option<&str>| QuotaEntity {
        entity_type: kind.to_owned(),
        entity_name: name.map(str::to_owned),
    };
    let record = MetadataRecord::from(ClientQuotaRecord {
        entity: vec![entity("user", Some("a")), entity("ip", None)],
        key: "k".to_owned(),
        value: 1.0,
        remove: false,
    });
    let mut value = Vec::new();
    record.encode(&mut value).unwrap();
    let entities = [&[3, 5][..], b"user", &[2, b'a', 0, 3], b"ip", &[0, 0]].concat();
    let expected = [&[1, 14, 0][..], &entities, &[2, b'k', 0x3f, 0xf0, 0, 0, 0, 0, 0, 0, 0, 0]].concat();
    assert_eq!(value, expected);
    assert_eq!(MetadataRecord::decode(&value), Ok(record));
}

/// The fixtures have no such records. The expected bytes follow from the schema of Kafka 3.2.
#[test]
fn acl_records_match_the_schema() {
    let id = Uuid::from_u128(0x0102_0304);
    let entry = AccessControlEntryRecord {
        id,
        resource_type: 2,
        resource_name: "t".into(),
        pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 4,
        permission_type: 3,
    };
    let (mut value, mut removal) = (Vec::new(), Vec::new());
    MetadataRecord::from(entry.clone()).encode(&mut value).unwrap();
    let head = [&[1, 18, 0][..], id.as_bytes()].concat();
    assert_eq!(value, [&head[..], b"\x02\x02t\x03\x07User:a\x02*\x04\x03\x00"].concat());
    assert_eq!(MetadataRecord::decode(&value), Ok(entry.into()));
    let record = MetadataRecord::from(RemoveAccessControlEntryRecord { id });
    record.encode(&mut removal).unwrap();
    assert_eq!(removal, [&[1, 19, 0][..], id.as_bytes(), &[0]].concat());
    assert_eq!(MetadataRecord::decode(&removal), Ok(record));
}

/// The fixtures have no such records. The expected bytes follow from the schema of Kafka 4.1.
#[test]
fn delegation_token_records_match_the_schema() {
    let token = DelegationTokenRecord {
        owner: "User:a".into(),
        requester: "User:b".into(),
        renewers: vec!["User:c".into()],
        issue_timestamp: 1,
        max_timestamp: 3,
        expiration_timestamp: 2,
        token_id: "x".into(),
    };
    let (mut value, mut removal) = (Vec::new(), Vec::new());
    MetadataRecord::from(token.clone()).encode(&mut value).unwrap();
    let times = [1i64, 3, 2].map(i64::to_be_bytes).concat();
    let expected = [&b"\x01\x0a\x00\x07User:a\x07User:b\x02\x07User:c"[..], &times, b"\x02x\x00"].concat();
    assert_eq!(value, expected);
    assert_eq!(MetadataRecord::decode(&value), Ok(token.into()));
    let record = MetadataRecord::from(RemoveDelegationTokenRecord { token_id: "x".into() });
    record.encode(&mut removal).unwrap();
    assert_eq!(removal, b"\x01\x1a\x00\x02x\x00");
    assert_eq!(MetadataRecord::decode(&removal), Ok(record));
}

#[test]
fn fields_that_a_version_cannot_encode_are_rejected() {
    let mut change = PartitionChangeRecord::of(Uuid::nil(), 0);
    change.directories = Some(vec![]);
    let (mut out, change) = (vec![7], MetadataRecord::from(change));
    let too_low = EncodeError::VersionTooLow { record: "PartitionChangeRecord", version: 0, needed: 1 };
    assert_eq!(change.encode_as(0, &mut out), Err(too_low));
    assert!(change.encode_as(3, &mut out).is_err());
    let name = "n".repeat(40_000);
    let long = MetadataRecord::from(TopicRecord { name, topic_id: Uuid::nil() });
    assert_eq!(long.encode(&mut out), Err(EncodeError::TooLong { length: 40_000 }));
    assert_eq!(out, [7]);
}

#[test]
fn unknown_records_are_distinguished_from_malformed_ones() {
    assert_eq!(MetadataRecord::decode(&[1, 20, 0, 0]), Err(DecodeError::Unknown { api_key: 20, version: 0 }));
    assert_eq!(MetadataRecord::decode(&[1, 2, 1]), Err(DecodeError::Unknown { api_key: 2, version: 1 }));
    let broken = |value: &[u8]| MetadataRecord::decode(value).unwrap_err().to_string();
    assert!(broken(&[0, 2, 0]).contains("byte 0: expected frame version 1, found 0"));
    assert!(broken(&[1, 0x80, 0x80, 0x80, 0x80, 0x80]).contains("varint"));
    for (.., value) in kafkas() {
        for end in 0..value.len() {
            assert!(MetadataRecord::decode(&value[..end]).is_err());
        }
        assert!(MetadataRecord::decode(&[&value[..], &[0]].concat()).is_err());
    }
}

#[test]
fn an_oversized_array_count_is_rejected_before_allocation() {
    let mut value = vec![1, 3, 0];
    value.extend_from_slice(&[0; 20]);
    value.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
    let error = MetadataRecord::decode(&value).unwrap_err().to_string();
    assert!(error.contains("for 4294967294 elements"), "{error}");
}

fn ids() -> impl Strategy<Value = Vec<Uuid>> {
    prop::collection::vec(any::<u128>().prop_map(Uuid::from_u128), 0..5)
}

fn nodes() -> impl Strategy<Value = Vec<i32>> {
    prop::collection::vec(any::<i32>(), 0..5)
}

prop_compose! {
    fn partition()(
        ints: [i32; 4], id: u128, lists in [nodes(), nodes(), nodes(), nodes()], state: i8,
        directories in ids(), elr in of(nodes()), last in of(nodes()),
    ) -> MetadataRecord {
        let [partition_id, leader, leader_epoch, partition_epoch] = ints;
        let [replicas, isr, removing_replicas, adding_replicas] = lists;
        PartitionRecord {
            partition_id, topic_id: Uuid::from_u128(id), replicas, isr, removing_replicas, adding_replicas, leader,
            leader_recovery_state: state, leader_epoch, partition_epoch, directories,
            eligible_leader_replicas: elr, last_known_elr: last,
        }.into()
    }
}

prop_compose! {
    fn change()(
        id: u128, partition_id: i32, leader in of(-1i32..), state in of(0i8..),
        lists in [of(nodes()), of(nodes()), of(nodes()), of(nodes()), of(nodes()), of(nodes())],
        directories in of(ids()),
    ) -> MetadataRecord {
        let [isr, replicas, removing_replicas, adding_replicas, eligible_leader_replicas, last_known_elr] = lists;
        PartitionChangeRecord {
            isr, leader, replicas, removing_replicas, adding_replicas, leader_recovery_state: state, directories,
            eligible_leader_replicas, last_known_elr,
            ..PartitionChangeRecord::of(Uuid::from_u128(id), partition_id)
        }.into()
    }
}

prop_compose! {
    fn broker()(
        broker_id: i32, migrating: bool, incarnation: u128, broker_epoch: i64,
        end_points in prop::collection::vec((".{0,9}", ".{0,9}", any::<u16>(), any::<i16>()), 0..4),
        features in prop::collection::vec((".{0,9}", any::<i16>(), any::<i16>()), 0..4),
        rack in of(".{0,9}"), fenced: bool, shutdown: bool, log_dirs in ids(),
    ) -> MetadataRecord {
        RegisterBrokerRecord {
            broker_id, is_migrating_zk_broker: migrating, incarnation_id: Uuid::from_u128(incarnation), broker_epoch,
            end_points: end_points.into_iter().map(|(name, host, port, security_protocol)| {
                BrokerEndpoint { name, host, port, security_protocol }
            }).collect(),
            features: features.into_iter().map(|(name, min_supported_version, max_supported_version)| {
                BrokerFeature { name, min_supported_version, max_supported_version }
            }).collect(),
            rack, fenced, in_controlled_shutdown: shutdown, log_dirs,
        }.into()
    }
}

prop_compose! {
    fn setting()(kind: i8, resource in ".{0,200}", name in ".{0,20}", value in of(".{0,20}")) -> MetadataRecord {
        ConfigRecord { resource_type: kind, resource_name: resource, name, value }.into()
    }
}

prop_compose! {
    fn quota()(
        entity in prop::collection::vec((".{0,9}", of(".{0,9}")), 0..3), key in ".{0,20}", value: u64, remove: bool,
    ) -> MetadataRecord {
        ClientQuotaRecord {
            entity: entity.into_iter().map(|(entity_type, entity_name)| QuotaEntity { entity_type, entity_name }).collect(),
            key, value: f64::from_bits(value), remove,
        }.into()
    }
}

proptest! {
    #[test]
    fn round_trip(record in prop_oneof![partition(), change(), broker(), setting(), quota()]) {
        let mut value = Vec::new();
        record.encode(&mut value).unwrap();
        prop_assert_eq!(MetadataRecord::decode(&value), Ok(record));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(key in 0u8..30, version in 0u8..4, body: Vec<u8>) {
        let _ = MetadataRecord::decode(&body);
        let value = [&[1, key, version], &body[..]].concat();
        if let Ok(record) = MetadataRecord::decode(&value) {
            let mut again = Vec::new();
            record.encode_as(version.into(), &mut again).unwrap();
            prop_assert_eq!(MetadataRecord::decode(&again), Ok(record));
        }
    }
}
