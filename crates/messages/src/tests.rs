//! Tests with seeded random values of every structure, compared with `kafka-protocol`, and with bytes that
//! Kafka 4.4.0 wrote.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as peer;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};
use thalweg_protocol::coordinator::group::{GroupValue, OffsetValue};
use thalweg_protocol::wire::WireError;
use uuid::Uuid;

use crate::record::consumer_group_current_member_assignment_value::TopicPartitions;
use crate::record::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use crate::record::*;
use crate::*;

/// A SplitMix64 random number generator.
pub(crate) struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.next() as usize % choices.len()]
    }
}

/// A random value that `version` can express.
pub(crate) trait Arbitrary {
    fn arbitrary(random: &mut Random, version: i16) -> Self;
}

macro_rules! arbitrary {
    ($($type:ty: |$random:ident| $value:expr;)*) => {$(
        impl Arbitrary for $type {
            fn arbitrary($random: &mut Random, _: i16) -> Self {
                $value
            }
        }
    )*};
}

// 0 and -1 are the defaults of tagged fields.
arbitrary! {
    bool: |random| random.pick(&[false, true]);
    i8: |random| random.next() as i8;
    i16: |random| random.next() as i16;
    u16: |random| random.next() as u16;
    Float64: |random| Float64(f64::from_bits(random.next()));
    i32: |random| i64::arbitrary(random, 0) as i32;
    i64: |random| { let any = random.next() as i64; random.pick(&[0, -1, any, !any]) };
    Uuid: |random| Uuid::from_u64_pair(random.next(), random.next());
    StrBytes: |random| random.pick(&["a", "\u{e9}\"", "\n"]).repeat(random.pick(&[0, 1, 5, 130])).into();
    Bytes: |random| vec![random.next() as u8; random.pick(&[0, 1, 200, 3000])].into();
}

impl<T: Arbitrary> Arbitrary for Vec<T> {
    fn arbitrary(random: &mut Random, version: i16) -> Self {
        (0..random.pick(&[0, 1, 2, 2])).map(|_| T::arbitrary(random, version)).collect()
    }
}

impl<T: Arbitrary> Arbitrary for Option<T> {
    fn arbitrary(random: &mut Random, version: i16) -> Self {
        random.pick(&[false, true, true]).then(|| T::arbitrary(random, version))
    }
}

fn seeds() -> std::ops::Range<u64> {
    const DEFAULT: u64 = 20;
    let first = std::env::var("THALWEG_FIRST_SEED").map_or(0, |text| text.parse().unwrap());
    let count = std::env::var("THALWEG_SEEDS").map_or(DEFAULT, |text| match text.strip_suffix('x') {
        Some(times) => DEFAULT * times.parse::<u64>().unwrap(),
        None => text.parse().unwrap(),
    });
    first..first + count
}

pub(crate) fn round_trip<S: Schema + Arbitrary + Debug + PartialEq>() {
    for version in S::FIRST_VERSION..=S::LAST_VERSION {
        for seed in seeds() {
            let case = format!("{} version {version}, seed {seed}", S::NAME);
            let mut random = Random(seed);
            let value = S::arbitrary(&mut random, version);
            let encoded = Bytes::from(value.encode_pieces(version).unwrap().concat());
            assert_eq!(message::decode(&encoded, version), Ok((value, encoded.len())), "{case}");
            if let Some(end) = (random.next() as usize).checked_rem(encoded.len()) {
                assert!(message::decode::<S>(&encoded.slice(..end), version).is_err(), "{case}, {end} bytes");
            }
        }
    }
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut buffer = BytesMut::new();
    message.encode(&mut buffer, version).unwrap();
    assert_eq!(message.compute_size(version).unwrap(), buffer.len());
    buffer.freeze()
}

fn agree<S, P>()
where
    S: Schema + Arbitrary + Encodable + HeaderVersion,
    P: Message + Encodable + Decodable + HeaderVersion,
{
    let common = S::FIRST_VERSION.max(P::VERSIONS.min)..=S::LAST_VERSION.min(P::VERSIONS.max);
    assert!(!common.is_empty(), "{}", S::NAME);
    for version in common {
        assert_eq!(S::header_version(version), P::header_version(version), "{} {version}", S::NAME);
        for seed in seeds() {
            let ours = encoded(&S::arbitrary(&mut Random(seed), version), version);
            let theirs = encoded(&P::decode(&mut ours.clone(), version).unwrap(), version);
            assert_eq!(ours, theirs, "{} version {version}, seed {seed}", S::NAME);
        }
    }
}

#[test]
fn kafka_protocol_writes_the_same_bytes_in_the_versions_that_it_has() {
    macro_rules! compare {
        ($($name:ident)*) => { $(agree::<$name, peer::$name>();)* };
    }
    compare! {
        ListOffsetsRequest ListOffsetsResponse OffsetCommitRequest OffsetCommitResponse OffsetFetchRequest
        OffsetFetchResponse ApiVersionsRequest ApiVersionsResponse WriteTxnMarkersRequest WriteTxnMarkersResponse
        TxnOffsetCommitRequest TxnOffsetCommitResponse DescribeLogDirsRequest DescribeLogDirsResponse
        DeleteGroupsRequest DeleteGroupsResponse ShareFetchRequest ShareFetchResponse ShareAcknowledgeRequest
        ShareAcknowledgeResponse WriteShareGroupStateRequest WriteShareGroupStateResponse
        ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse DescribeShareGroupOffsetsRequest
        DescribeShareGroupOffsetsResponse BrokerHeartbeatRequest BrokerHeartbeatResponse AddRaftVoterRequest
        AddRaftVoterResponse
    }
}

/// Checks the encoding, the decoding and the JSON against what Kafka's generated classes produce.
fn check_value<R: Record + Debug + PartialEq>(value: R, hex: &str, json: &str) {
    let bytes: Vec<u8> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    assert_eq!(value.to_vec(), bytes);
    assert_eq!((RecordCodec::find(CONSUMER_OFFSETS, R::TYPE).unwrap().value_json)(&bytes).unwrap(), json);
    assert_eq!(R::read(&bytes), Ok(value));
}

#[test]
fn a_tagged_structure_is_absent_null_or_present_as_in_kafka() {
    let member = |classic_member_metadata| ConsumerGroupMemberMetadataValue {
        rack_id: None,
        client_id: "c\u{1}\n".into(),
        classic_member_metadata,
        ..Default::default()
    };
    let supported_protocols =
        vec![ClassicProtocol { name: "range".into(), metadata: vec![0xfb, 0xff].into() }];
    let classic = ClassicMemberMetadata { session_timeout_ms: 7, supported_protocols };
    check_value(
        member(Some(ClassicMemberMetadata::default())),
        "000001000463010a010101ffffffff0100",
        concat!(
            r#"{"instanceId":"","rackId":null,"clientId":"c\u0001\n","clientHost":"","#,
            r#""subscribedTopicNames":[],"subscribedTopicRegex":"","rebalanceTimeoutMs":-1,"#,
            r#""serverAssignor":""}"#
        ),
    );
    check_value(
        member(None),
        "000001000463010a010101ffffffff0101000100",
        concat!(
            r#"{"instanceId":"","rackId":null,"clientId":"c\u0001\n","clientHost":"","#,
            r#""subscribedTopicNames":[],"subscribedTopicRegex":"","rebalanceTimeoutMs":-1,"#,
            r#""serverAssignor":"","classicMemberMetadata":null}"#
        ),
    );
    check_value(
        member(Some(classic)),
        "000001000463010a010101ffffffff010100110100000007020672616e676503fbff0000",
        concat!(
            r#"{"instanceId":"","rackId":null,"clientId":"c\u0001\n","clientHost":"","#,
            r#""subscribedTopicNames":[],"subscribedTopicRegex":"","rebalanceTimeoutMs":-1,"#,
            r#""serverAssignor":"","classicMemberMetadata":{"sessionTimeoutMs":7,"#,
            r#""supportedProtocols":[{"name":"range","metadata":"+/8="}]}}"#
        ),
    );
}

#[test]
fn a_tagged_array_is_absent_null_or_present_as_in_kafka() {
    let topic =
        |assignment_epochs| TopicPartitions { topic_id: Uuid::max(), partitions: vec![1], assignment_epochs };
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        assigned_partitions: vec![topic(Some(vec![])), topic(None), topic(Some(vec![5]))],
        ..Default::default()
    };
    check_value(
        value,
        "000000000000000000000004ffffffffffffffffffffffffffffffff020000000100ffffffffffffffffffffff\
         ffffffffff020000000101000100ffffffffffffffffffffffffffffffff020000000101000502000000050100",
        concat!(
            r#"{"memberEpoch":0,"previousMemberEpoch":0,"state":0,"#,
            r#""assignedPartitions":[{"topicId":"_____________________w","partitions":[1]},"#,
            r#"{"topicId":"_____________________w","partitions":[1],"assignmentEpochs":null},"#,
            r#"{"topicId":"_____________________w","partitions":[1],"assignmentEpochs":[5]}],"#,
            r#""partitionsPendingRevocation":[]}"#
        ),
    );
}

#[test]
fn a_key_starts_with_its_type_and_has_non_compact_strings() {
    let key = ConsumerGroupMemberMetadataKey { group_id: "g".into(), member_id: "m".into() };
    assert_eq!(key.to_vec(), [0, 5, 0, 1, b'g', 0, 1, b'm']);
    let other = ConsumerGroupCurrentMemberAssignmentKey::read(&key.to_vec());
    assert_eq!(other, Err(CodecError::RecordType { expected: 8, found: 5 }));
}

#[test]
fn an_unknown_tag_is_skipped_and_an_unknown_version_is_refused() {
    let value = ConsumerGroupMetadataValue::read(&[0, 0, 0, 0, 0, 3, 1, 9, 2, 0xaa, 0xbb]);
    assert_eq!(value, Ok(ConsumerGroupMetadataValue { epoch: 3, metadata_hash: 0 }));
    let newer = ConsumerGroupMetadataValue::read(&[0, 1, 0, 0, 0, 3, 0]);
    assert_eq!(newer, Err(CodecError::Version { name: "ConsumerGroupMetadataValue", version: 1 }));
}

#[test]
fn a_count_beyond_the_input_is_refused() {
    let value = ConsumerGroupRegularExpressionValue::read(&[0, 0, 0xff, 0xff, 0xff, 0xff, 0x07, 1]);
    assert!(matches!(value, Err(CodecError::Malformed(WireError::Count { .. }))), "{value:?}");
}

#[test]
fn a_string_that_could_not_be_read_back_is_not_written() {
    let value =
        |bytes| ShareGroupMemberMetadataValue { client_id: "x".repeat(bytes).into(), ..Default::default() };
    assert_eq!(ShareGroupMemberMetadataValue::read(&value(32_767).to_vec()), Ok(value(32_767)));
    let mut out = Vec::new();
    assert_eq!(value(32_768).try_write(&mut out), Err(CodecError::StringTooLong { bytes: 32_768 }));
    assert_eq!(out, []);
}

#[test]
fn null_needs_a_version_that_allows_it() {
    let all = OffsetFetchRequest { topics: None, ..Default::default() };
    let error = CodecError::Null { field: "topics", version: 1 };
    assert_eq!(all.encode_pieces(1), Err(error));
    assert_eq!(message::decode::<OffsetFetchRequest>(&encoded(&all, 2), 1), Err(error));
}

#[test]
fn large_record_batches_are_not_copied() {
    use share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
    let records = Bytes::from(vec![7; 4096]);
    let partitions = vec![PartitionData { records: records.clone(), ..Default::default() }];
    let responses = vec![ShareFetchableTopicResponse { partitions, ..Default::default() }];
    let pieces = ShareFetchResponse { responses, ..Default::default() }.encode_pieces(2).unwrap();
    assert_eq!(pieces[1].as_ptr(), records.as_ptr());
}

/// `thalweg-protocol` has a codec for these two that borrows and allocates nothing per offset, for the path of OffsetCommit.
#[test]
fn the_borrowing_codec_of_offsets_and_groups_agrees_with_the_schemas() {
    fn written<R: Record>(value: &R, version: i16) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.try_write_in(version, &mut bytes).unwrap();
        bytes
    }
    for (version, seed) in (0..=4).flat_map(|version| seeds().map(move |seed| (version, seed))) {
        let offset = OffsetCommitValue::arbitrary(&mut Random(seed), version);
        let mut again = Vec::new();
        OffsetValue::decode(&written(&offset, version)).unwrap().encode(&mut again);
        assert_eq!(
            again,
            written(&offset, if version == 1 { 1 } else { 3 }),
            "version {version}, seed {seed}"
        );

        let mut group = GroupMetadataValue::arbitrary(&mut Random(seed), version);
        again.clear();
        GroupValue::decode(&written(&group, version)).unwrap().encode(&mut again);
        for member in group.members.iter_mut().filter(|_| version == 0) {
            member.rebalance_timeout = member.session_timeout;
        }
        assert_eq!(again, written(&group, 3), "version {version}, seed {seed}");
    }
}
