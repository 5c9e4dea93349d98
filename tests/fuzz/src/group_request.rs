//! Fuzzes group requests in any version: decoding never panics, and never allocates for elements that are absent.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable;
use thalweg_messages::{DeleteGroupsRequest, OffsetFetchRequest};
use thalweg_server::api::k08_offset_commit::CommitRequest;
use thalweg_server::api::shape;
use thalweg_server::api::*;

pub fn run(data: &[u8]) {
    let [which, version, body @ ..] = data else { return };
    let version = i16::from(*version % 11);
    match which % 10 {
        0 => drop(CommitRequest::decode(body, version)),
        1 => decode::<OffsetFetchRequest>(&k09_offset_fetch::API, version, body),
        2 => decode::<JoinGroupRequest>(&k11_join_group::API, version, body),
        3 => decode::<HeartbeatRequest>(&k12_heartbeat::API, version, body),
        4 => decode::<LeaveGroupRequest>(&k13_leave_group::API, version, body),
        5 => decode::<SyncGroupRequest>(&k14_sync_group::API, version, body),
        6 => decode::<DescribeGroupsRequest>(
            &k15_describe_groups::API,
            version,
            body,
        ),
        7 => decode::<ListGroupsRequest>(&k16_list_groups::API, version, body),
        8 => decode::<DeleteGroupsRequest>(&k42_delete_groups::API, version, body),
        _ => decode::<OffsetDeleteRequest>(&k47_offset_delete::API, version, body),
    }
}

/// As in a request handler, the decoder only gets input that has passed the shape check.
fn decode<M: Decodable>(api: &Api, version: i16, body: &[u8]) {
    if api.supports(version) && shape::check(api, body, version).is_ok() {
        // OffsetFetch v0 is decoded as v1, which has the same format.
        let version = if api.key == k09_offset_fetch::API.key { version.max(1) } else { version };
        drop(M::decode(&mut Bytes::copy_from_slice(body), version));
    }
}
