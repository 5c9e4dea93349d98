//! Tests every message against bytes from Kafka 3.2.0's own classes and its controller, and with random values.

use super::*;
use proptest::prelude::*;
use uuid::Uuid;

/// Random values of a field or structure, for `structure!`.
pub(super) trait Sample: Sized {
    fn any() -> BoxedStrategy<Self>;
}

macro_rules! sample {
    ($($kind:ty => $strategy:expr,)*) => {
        $(impl Sample for $kind {
            fn any() -> BoxedStrategy<Self> {
                $strategy.boxed()
            }
        })*
    };
}

sample! {
    bool => any::<bool>(),
    i8 => any::<i8>(),
    i16 => any::<i16>(),
    i32 => any::<i32>(),
    i64 => any::<i64>(),
    Uuid => any::<u128>().prop_map(Uuid::from_u128),
    // Some strings exceed 127 bytes, so that their lengths take a second byte.
    String => prop_oneof!["[a-z.]{0,12}", "[a-zé]{120,140}"],
    Option<String> => proptest::option::of(String::any()),
}

impl<T: Sample + std::fmt::Debug + 'static> Sample for Vec<T> {
    fn any() -> BoxedStrategy<Self> {
        proptest::collection::vec(T::any(), 0..4).boxed()
    }
}

fn encoded<M: Message>(message: &M, version: i16) -> BytesMut {
    let mut body = BytesMut::new();
    message.encode_version(&mut body, version).unwrap();
    body
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        hex.chars().filter_map(|digit| digit.to_digit(16)).map(|digit| digit as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// `hex` is what Kafka writes for `message`.
#[track_caller]
fn as_kafka<M: Message + PartialEq + std::fmt::Debug>(version: i16, hex: &str, message: M) {
    let digits: Vec<u8> =
        hex.chars().filter_map(|digit| digit.to_digit(16)).map(|digit| digit as u8).collect();
    let body: Vec<u8> = digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect();
    assert_eq!(M::decode_version(&body, version).as_ref(), Ok(&message));
    assert_eq!(encoded(&message, version), body);
    for cut in 0..body.len() {
        assert!(M::decode_version(&body[..cut], version).is_err(), "cut at {cut}");
    }
}

const TOPIC_ID: Uuid = Uuid::from_u128(0x00010203_04050607_08090a0b_0c0d0e0f);

#[test]
fn leader_and_isr_matches_kafkas_encoding() {
    let led = LeaderAndIsrPartition {
        index: 5,
        controller_epoch: 6,
        leader: 7,
        leader_epoch: 8,
        isr: vec![9, 10],
        partition_epoch: 11,
        replicas: vec![12, 13, 14],
        adding_replicas: vec![15],
        removing_replicas: vec![16, 17],
        is_new: true,
        leader_recovery_state: 1,
    };
    let leaderless = LeaderAndIsrPartition {
        index: 18,
        controller_epoch: 19,
        leader: -1,
        leader_epoch: 20,
        partition_epoch: 21,
        replicas: vec![22],
        ..LeaderAndIsrPartition::default()
    };
    let request = LeaderAndIsrRequest {
        controller_id: 1,
        controller_epoch: 2,
        broker_epoch: 3,
        kind: 4,
        topics: vec![
            LeaderAndIsrTopic { name: "first".into(), id: TOPIC_ID, partitions: vec![led, leaderless] },
            LeaderAndIsrTopic { name: "second".into(), ..LeaderAndIsrTopic::default() },
        ],
        live_leaders: vec![LiveLeader { broker_id: 23, host: "leader.example".into(), port: 65535 }],
    };
    let bytes = "000000010000000200000000000000030403066669727374000102030405060708090a0b0c0d0e0f0300000005000000060000
        00070000000803000000090000000a0000000b040000000c0000000d0000000e020000000f030000001000000011010100000000120000
        0013ffffffff0000001401000000150200000016010100000000077365636f6e6400000000000000000000000000000000010002000000
        170f6c65616465722e6578616d706c650000ffff0000";
    as_kafka(6, bytes, request);

    let partitions =
        [(2, 3), (4, -1)].map(|(index, error_code)| LeaderAndIsrPartitionError { index, error_code });
    let topics = vec![LeaderAndIsrTopicErrors { id: TOPIC_ID, partitions: partitions.into() }];
    let bytes = "000102000102030405060708090a0b0c0d0e0f030000000200030000000004ffff000000";
    as_kafka(6, bytes, LeaderAndIsrResponse { error_code: 1, topics });
}

#[test]
fn stop_replica_matches_kafkas_encoding() {
    let partitions = vec![
        StopReplicaPartition { index: 4, leader_epoch: 5, delete: true },
        StopReplicaPartition { index: 6, leader_epoch: -2, delete: false },
    ];
    let topics = vec![
        StopReplicaTopic { name: "first".into(), partitions },
        StopReplicaTopic { name: "second".into(), partitions: Vec::new() },
    ];
    let bytes = "0000000100000002000000000000000303066669727374030000000400000005010000000006fffffffe000000077365636f6e
        64010000";
    as_kafka(3, bytes, StopReplicaRequest { controller_id: 1, controller_epoch: 2, broker_epoch: 3, topics });

    let partitions = vec![StopReplicaPartitionError { topic: "first".into(), index: 2, error_code: 3 }];
    as_kafka(3, "0001020666697273740000000200030000", StopReplicaResponse { error_code: 1, partitions });
}

#[test]
fn update_metadata_matches_kafkas_encoding() {
    let partition = UpdateMetadataPartition {
        index: 4,
        controller_epoch: 5,
        leader: 6,
        leader_epoch: 7,
        isr: vec![8, 9],
        partition_epoch: 10,
        replicas: vec![11, 12, 13],
        offline_replicas: vec![14],
    };
    let endpoint = |port, host: &str, listener: &str, security_protocol| UpdateMetadataEndpoint {
        port,
        host: host.into(),
        listener: listener.into(),
        security_protocol,
    };
    let endpoints = vec![endpoint(16, "one.example", "INSIDE", 2), endpoint(17, "two.example", "OUTSIDE", 3)];
    let request = UpdateMetadataRequest {
        controller_id: 1,
        controller_epoch: 2,
        broker_epoch: 3,
        topics: vec![UpdateMetadataTopic { name: "first".into(), id: TOPIC_ID, partitions: vec![partition] }],
        live_brokers: vec![
            UpdateMetadataBroker { id: 15, endpoints, rack: Some("cellar".into()) },
            UpdateMetadataBroker { id: 18, endpoints: Vec::new(), rack: None },
        ],
    };
    let bytes = "0000000100000002000000000000000302066669727374000102030405060708090a0b0c0d0e0f020000000400000005000000
        06000000070300000008000000090000000a040000000b0000000c0000000d020000000e0000030000000f03000000100c6f6e652e6578
        616d706c6507494e53494445000200000000110c74776f2e6578616d706c65084f5554534944450003000763656c6c6172000000001201
        000000";
    as_kafka(7, bytes, request);
    as_kafka(7, "004d00", UpdateMetadataResponse { error_code: 77 });
}

#[test]
fn controlled_shutdown_matches_kafkas_encoding() {
    let request = |broker_epoch| ControlledShutdownRequest { broker_id: 1, broker_epoch };
    for version in [0, 1] {
        as_kafka(version, "00000001", request(-1));
    }
    as_kafka(2, "000000010000000000000002", request(2));
    as_kafka(3, "00000001000000000000000200", request(2));
    let remaining_partitions = vec![
        RemainingPartition { topic: "first".into(), index: 2 },
        RemainingPartition { topic: "second".into(), index: 3 },
    ];
    let response = ControlledShutdownResponse { error_code: 1, remaining_partitions };
    for version in 0..3 {
        let bytes = "000100000002000566697273740000000200067365636f6e6400000003";
        as_kafka(version, bytes, response.clone());
    }
    as_kafka(3, "0001030666697273740000000200077365636f6e64000000030000", response);
}

#[test]
fn alter_partition_matches_kafkas_encoding() {
    let request = |leader_recovery_state| {
        let new_isr = vec![5, 6];
        let partition = PartitionAlteration {
            index: 3,
            leader_epoch: 4,
            new_isr,
            leader_recovery_state,
            partition_epoch: 7,
        };
        let topics = vec![TopicAlteration { name: "first".into(), partitions: vec![partition] }];
        AlterPartitionRequest { broker_id: 1, broker_epoch: 2, topics }
    };
    let old = "0000000100000000000000020206666972737402000000030000000403000000050000000600000007000000";
    as_kafka(0, old, request(0));
    let new = "000000010000000000000002020666697273740200000003000000040300000005000000060100000007000000";
    as_kafka(1, new, request(1));

    let response = |leader_recovery_state| {
        let partition = AlteredPartition {
            index: 3,
            error_code: 4,
            leader: 5,
            leader_epoch: 6,
            isr: vec![7, 8],
            leader_recovery_state,
            partition_epoch: 9,
        };
        let topics = vec![AlteredTopic { name: "first".into(), partitions: vec![partition] }];
        AlterPartitionResponse { throttle_time_ms: 1, error_code: 2, topics }
    };
    let old = "0000000100020206666972737402000000030004000000050000000603000000070000000800000009000000";
    as_kafka(0, old, response(0));
    let new = "000000010002020666697273740200000003000400000005000000060300000007000000080100000009000000";
    as_kafka(1, new, response(1));
}

/// Decodes the message in a captured frame, and checks that it encodes to the same bytes.
#[track_caller]
fn captured<M: Message>(hex: &str) -> M {
    let frame = bytes(hex);
    let header = crate::frame::RequestHeader::parse(&frame).unwrap();
    assert_eq!((header.api_key, header.api_version), (M::API_KEY, M::VERSION));
    let body = &frame[header.body_at..];
    let message = M::decode(body).unwrap();
    assert_eq!(encoded(&message, M::VERSION), body);
    message
}

/// Frames from a Kafka 3.2.0 controller (broker 0) to broker 7. Each broker leads one of a topic's two
/// partitions, and then the topic is deleted.
#[test]
fn requests_captured_from_kafkas_controller_are_decoded() {
    let decoded_request: LeaderAndIsrRequest = captured(
        "0004000600000001000130000000000000000001000000000000001f00020963617074757265648e93a3f5b3a94df49fff87
        dbe97caf28030000000000000001000000000000000003000000000000000700000000030000000000000007010101000000
        0000010000000100000007000000000300000007000000000000000003000000070000000001010100000003000000000a31
        32372e302e302e310000526c00000000070a3132372e302e302e31000052760000",
    );
    let [topic] = &decoded_request.topics[..] else { panic!("{decoded_request:?}") };
    assert_eq!((topic.name.as_str(), topic.id.is_nil()), ("captured", false));
    let leaders =
        topic.partitions.iter().map(|partition| (partition.index, partition.leader, partition.is_new));
    assert!(leaders.eq([(0, 0, true), (1, 7, true)]));
    assert_eq!(
        (decoded_request.broker_epoch, decoded_request.kind, decoded_request.live_leaders.len()),
        (31, 0, 2)
    );

    let decoded_request: UpdateMetadataRequest = captured(
        "0006000700000002000130000000000000000001000000000000001f020963617074757265648e93a3f5b3a94df49fff87db
        e97caf2803000000000000000100000000000000000300000000000000070000000003000000000000000701000000000100
        0000010000000700000000030000000700000000000000000300000007000000000100000300000000020000526c0a313237
        2e302e302e310a504c41494e5445585400000000000000000702000052760a3132372e302e302e310a504c41494e54455854
        0000000763656c6c61720000",
    );
    assert_eq!(decoded_request.topics[0].partitions[1].replicas, [7, 0]);
    assert_eq!(decoded_request.live_brokers[1].rack.as_deref(), Some("cellar"));
    assert_eq!(decoded_request.live_brokers[1].endpoints[0].port, 21110);

    let decoded_request: StopReplicaRequest = captured(
        "0005000300000005000130000000000000000001000000000000001f020963617074757265640300000000fffffffe010000
        000001fffffffe01000000",
    );
    let deleted = |index| StopReplicaPartition { index, leader_epoch: -2, delete: true };
    assert_eq!(decoded_request.topics[0].partitions, [deleted(0), deleted(1)]);
}

#[test]
fn unknown_tagged_fields_are_skipped_and_unknown_versions_refused() {
    // Error code 77, and a field of two bytes with tag 9.
    let body = [0, 77, 1, 9, 2, 0xaa, 0xbb];
    assert_eq!(UpdateMetadataResponse::decode(&body), Ok(UpdateMetadataResponse { error_code: 77 }));
    assert_eq!(UpdateMetadataResponse::decode_version(&body, 6), Err(WireError::Version { version: 6 }));
    let refused = AlterPartitionRequest::default().encode_version(&mut BytesMut::new(), 2);
    assert_eq!(refused, Err(EncodeError::Version { version: 2 }));
}

macro_rules! properties {
    ($($test:ident: $message:ident,)*) => {
        $(proptest! {
            #[test]
            fn $test(message in $message::any(), at in any::<prop::sample::Index>(), flip in 1u8..) {
                let mut body = encoded(&message, $message::VERSION);
                prop_assert_eq!($message::decode(&body), Ok(message));
                let at = at.index(body.len());
                prop_assert!($message::decode(&body[..at]).is_err());
                body[at] ^= flip;
                // If the corrupted bytes still decode, the resulting message must round-trip.
                if let Ok(other) = $message::decode(&body) {
                    prop_assert_eq!($message::decode(&encoded(&other, $message::VERSION)), Ok(other));
                }
            }
        })*
    };
}

properties! {
    any_leader_and_isr_request_survives: LeaderAndIsrRequest,
    any_leader_and_isr_response_survives: LeaderAndIsrResponse,
    any_stop_replica_request_survives: StopReplicaRequest,
    any_stop_replica_response_survives: StopReplicaResponse,
    any_update_metadata_request_survives: UpdateMetadataRequest,
    any_update_metadata_response_survives: UpdateMetadataResponse,
    any_controlled_shutdown_request_survives: ControlledShutdownRequest,
    any_controlled_shutdown_response_survives: ControlledShutdownResponse,
    any_alter_partition_request_survives: AlterPartitionRequest,
    any_alter_partition_response_survives: AlterPartitionResponse,
}
