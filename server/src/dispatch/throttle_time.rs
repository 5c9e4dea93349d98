//! Locates `throttle_time_ms` in an encoded response.
//!
//! Handlers write 0, and the field is overwritten in the few responses to throttled clients. Handlers therefore need
//! not know about quotas.

use std::time::Duration;

use bytes::{Bytes, BytesMut};

use crate::api::{Api, Frame, Reply, k18_api_versions};

/// The position of `throttle_time_ms` in a response body.
#[derive(Debug, Clone, Copy)]
enum Location {
    /// At this byte offset.
    Front(usize),
    /// At the end. Tagged fields could follow, but these responses have none.
    Back,
    /// After the error code and the list of APIs, as in ApiVersions.
    Table,
}

/// The field's position by API key, with the first version that has the field. All other APIs have it first,
/// in all versions.
const LOCATIONS: &[(i16, i16, Location)] = &[
    (0, 1, Location::Back),
    (1, 1, Location::Front(0)),
    (2, 2, Location::Front(0)),
    (3, 3, Location::Front(0)),
    (8, 3, Location::Front(0)),
    (9, 3, Location::Front(0)),
    (10, 1, Location::Front(0)),
    (11, 2, Location::Front(0)),
    (12, 1, Location::Front(0)),
    (13, 1, Location::Front(0)),
    (14, 1, Location::Front(0)),
    (15, 1, Location::Front(0)),
    (16, 1, Location::Front(0)),
    (18, 1, Location::Table),
    (19, 2, Location::Front(0)),
    (20, 1, Location::Front(0)),
    (23, 2, Location::Front(0)),
    (38, 0, Location::Back),
    (39, 0, Location::Back),
    (40, 0, Location::Back),
    (41, 0, Location::Back),
    (47, 0, Location::Front(2)),
];

/// The APIs without a throttle time: SaslHandshake, SaslAuthenticate, DescribeQuorum and inter-broker APIs.
const WITHOUT: [i16; 13] = [4, 5, 6, 7, 17, 27, 36, 55, 83, 84, 85, 86, 87];

fn location(api: &Api, version: i16) -> Option<Location> {
    if WITHOUT.contains(&api.key) {
        return None;
    }
    match LOCATIONS.iter().find(|(key, ..)| *key == api.key) {
        Some((_, since, location)) => (version >= *since).then_some(*location),
        None => Some(Location::Front(0)),
    }
}

/// Sets the throttle time in a response.
pub(super) fn set(reply: Reply, api: &Api, version: i16, throttle: Duration) -> Reply {
    let throttle_ms = i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX);
    let write = |mut frame: Frame| {
        if let Some(piece) = frame.pieces.first_mut() {
            *piece = written(piece, api, version, throttle_ms);
        }
        frame
    };
    match reply {
        Reply::Frame(frame) => Reply::Frame(write(frame)),
        Reply::Last(frame) => Reply::Last(write(frame)),
        Reply::Silent => Reply::Silent,
    }
}

/// The throttle time of a response in milliseconds; 0 if it has none.
pub(super) fn get(reply: &Reply, api: &Api, version: i16) -> i32 {
    let (Reply::Frame(frame) | Reply::Last(frame)) = reply else { return 0 };
    let field =
        frame.pieces.first().and_then(|piece| piece.get(position(piece, api, version)?..)?.first_chunk());
    field.map_or(0, |field| i32::from_be_bytes(*field))
}

/// The bytes of the size field and the correlation id.
const HEAD_BYTES: usize = 8;

fn position(piece: &[u8], api: &Api, version: i16) -> Option<usize> {
    let is_flexible = api.is_flexible(version);
    let has_tags = is_flexible && api.key != k18_api_versions::API.key;
    let body = HEAD_BYTES + usize::from(has_tags);
    match location(api, version)? {
        Location::Front(before) => Some(body + before),
        Location::Back => piece.len().checked_sub(4 + usize::from(is_flexible)),
        Location::Table => after_api_list(piece, body, is_flexible),
    }
}

fn written(piece: &Bytes, api: &Api, version: i16, throttle_ms: i32) -> Bytes {
    let Some(at) = position(piece, api, version) else { return piece.clone() };
    let mut bytes = BytesMut::from(&piece[..]);
    if let Some(field) = bytes.get_mut(at..at + 4) {
        field.copy_from_slice(&throttle_ms.to_be_bytes());
    }
    bytes.freeze()
}

/// The position after the list of APIs in an ApiVersions response. Each entry has three int16 fields.
fn after_api_list(piece: &[u8], body: usize, is_flexible: bool) -> Option<usize> {
    let count_at = body + 2;
    let count = piece.get(count_at..count_at + 4)?;
    if is_flexible {
        // There are fewer than 127 APIs, so the compact array length (count + 1) takes one byte.
        return Some(count_at + 1 + usize::from(count[0]).checked_sub(1)? * 7);
    }
    let count = u32::from_be_bytes([count[0], count[1], count[2], count[3]]);
    Some(count_at + 4 + usize::try_from(count).ok()? * 6)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Message, VersionRange};

    use thalweg_messages::{
        AddRaftVoterResponse, ApiVersionsResponse, DeleteGroupsResponse, DescribeLogDirsResponse,
        DescribeShareGroupOffsetsResponse, ListOffsetsResponse, OffsetCommitResponse, OffsetFetchResponse,
        ShareAcknowledgeResponse, ShareFetchResponse, TxnOffsetCommitResponse, UnregisterControllerResponse,
    };

    use super::*;
    use crate::api::{APIS, encode_reply};

    const THROTTLE: Duration = Duration::from_millis(0x0102_0304);

    fn bytes(reply: Reply) -> Vec<u8> {
        let Reply::Frame(frame) = reply else { panic!("{reply:?}") };
        frame.pieces.concat()
    }

    /// Overwrites the field in a response of every version that `kafka-protocol` supports, and compares the
    /// result with that crate's encoding.
    macro_rules! compare {
        ($($key:literal $response:ident,)*) => {{
            let mut compared = Vec::new();
            $({
                let api = APIS.iter().find(|api| api.key == $key).unwrap();
                let VersionRange { min, max } = <$response as Message>::VERSIONS;
                for version in min.max(api.versions.0)..=max.min(api.versions.1) {
                    let flexible = api.is_flexible(version) && api.key != 18;
                    let encode = |throttle_ms| {
                        let mut answer = $response::default();
                        answer.throttle_time_ms = throttle_ms;
                        encode_reply(7, flexible, &answer, version).unwrap()
                    };
                    let expected = match location(api, version) {
                        Some(_) => bytes(encode(0x0102_0304)),
                        None => bytes(encode(0)),
                    };
                    assert_eq!(bytes(set(encode(0), api, version, THROTTLE)), expected, "{} {version}", api.name);
                    let read = get(&set(encode(0), api, version, THROTTLE), api, version);
                    assert_eq!(read, location(api, version).map_or(0, |_| 0x0102_0304));
                }
                compared.push($key);
            })*
            compared
        }};
    }

    #[test]
    fn the_throttle_time_position_matches_the_codec() {
        let mut compared = compare! {
            0 ProduceResponse, 1 FetchResponse, 2 ListOffsetsResponse, 3 MetadataResponse, 8 OffsetCommitResponse,
            9 OffsetFetchResponse, 10 FindCoordinatorResponse, 11 JoinGroupResponse, 12 HeartbeatResponse,
            13 LeaveGroupResponse, 14 SyncGroupResponse, 15 DescribeGroupsResponse, 16 ListGroupsResponse,
            18 ApiVersionsResponse, 19 CreateTopicsResponse, 20 DeleteTopicsResponse, 21 DeleteRecordsResponse,
            22 InitProducerIdResponse, 23 OffsetForLeaderEpochResponse, 24 AddPartitionsToTxnResponse,
            25 AddOffsetsToTxnResponse, 26 EndTxnResponse, 28 TxnOffsetCommitResponse, 29 DescribeAclsResponse,
            30 CreateAclsResponse, 31 DeleteAclsResponse, 32 DescribeConfigsResponse, 33 AlterConfigsResponse,
            34 AlterReplicaLogDirsResponse, 35 DescribeLogDirsResponse, 37 CreatePartitionsResponse,
            38 CreateDelegationTokenResponse, 39 RenewDelegationTokenResponse, 40 ExpireDelegationTokenResponse,
            41 DescribeDelegationTokenResponse, 42 DeleteGroupsResponse, 43 ElectLeadersResponse,
            44 IncrementalAlterConfigsResponse, 45 AlterPartitionReassignmentsResponse,
            46 ListPartitionReassignmentsResponse, 47 OffsetDeleteResponse, 48 DescribeClientQuotasResponse,
            49 AlterClientQuotasResponse, 50 DescribeUserScramCredentialsResponse,
            51 AlterUserScramCredentialsResponse, 56 AlterPartitionResponse, 57 UpdateFeaturesResponse,
            60 DescribeClusterResponse, 61 DescribeProducersResponse, 65 DescribeTransactionsResponse,
            66 ListTransactionsResponse, 67 AllocateProducerIdsResponse, 68 ConsumerGroupHeartbeatResponse,
            69 ConsumerGroupDescribeResponse, 74 ListConfigResourcesResponse, 75 DescribeTopicPartitionsResponse,
            76 ShareGroupHeartbeatResponse, 77 ShareGroupDescribeResponse, 78 ShareFetchResponse,
            79 ShareAcknowledgeResponse, 90 DescribeShareGroupOffsetsResponse, 91 AlterShareGroupOffsetsResponse,
            92 DeleteShareGroupOffsetsResponse, 64 UnregisterBrokerResponse, 80 AddRaftVoterResponse,
            81 RemoveRaftVoterResponse, 94 UnregisterControllerResponse,
        };
        compared.extend(WITHOUT);
        compared.sort_unstable();
        assert_eq!(compared, APIS.iter().map(|api| api.key).collect::<Vec<_>>());
    }
}
