//! Entry point for the fuzz target: parses any request that goes through a generated codec as its handler does, without
//! a server.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Request};
use thalweg_messages::{
    AddRaftVoterRequest, ApiVersionsRequest, DescribeLogDirsRequest, DescribeShareGroupOffsetsRequest,
    ListOffsetsRequest, ReadShareGroupStateSummaryRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    TxnOffsetCommitRequest, UnregisterControllerRequest, WriteShareGroupStateRequest, WriteTxnMarkersRequest,
};

use super::{Api, RequestError, find, shape, text};

/// Parses `body` as a request of API `key` in `version`: its shape first, then its fields. Returns None for
/// an API that is parsed differently, and for an unsupported version.
pub fn parse(key: i16, version: i16, body: &Bytes) -> Option<Result<(), RequestError>> {
    let api = find(key).filter(|api| api.supports(version))?;
    let body = &text::replaced(api, version, body, 0).unwrap_or_else(|| body.clone());
    Some(by_shape(api, version, body)?.and_then(|decode| decode(api, version, body)))
}

/// A function that decodes a body whose shape has been checked.
type Decode = fn(&Api, i16, &Bytes) -> Result<(), RequestError>;

macro_rules! cold {
    ($($request:ty,)*) => {
        fn by_shape(api: &Api, version: i16, body: &[u8]) -> Option<Result<Decode, RequestError>> {
            $(if api.key == <$request as Request>::KEY {
                let checked = shape::check(api, body, version);
                return Some(checked.map(|()| decode::<$request> as Decode));
            })*
            None
        }
    };
}

cold! {
    ListOffsetsRequest,
    MetadataRequest,
    FindCoordinatorRequest,
    SaslHandshakeRequest,
    ApiVersionsRequest,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteRecordsRequest,
    InitProducerIdRequest,
    OffsetForLeaderEpochRequest,
    AddPartitionsToTxnRequest,
    AddOffsetsToTxnRequest,
    EndTxnRequest,
    WriteTxnMarkersRequest,
    TxnOffsetCommitRequest,
    DescribeConfigsRequest,
    AlterConfigsRequest,
    AlterReplicaLogDirsRequest,
    DescribeLogDirsRequest,
    SaslAuthenticateRequest,
    CreatePartitionsRequest,
    CreateDelegationTokenRequest,
    RenewDelegationTokenRequest,
    ExpireDelegationTokenRequest,
    DescribeDelegationTokenRequest,
    ElectLeadersRequest,
    IncrementalAlterConfigsRequest,
    AlterPartitionReassignmentsRequest,
    ListPartitionReassignmentsRequest,
    DescribeClientQuotasRequest,
    AlterClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
    AlterUserScramCredentialsRequest,
    DescribeQuorumRequest,
    UpdateFeaturesRequest,
    DescribeClusterRequest,
    DescribeProducersRequest,
    UnregisterBrokerRequest,
    DescribeTransactionsRequest,
    ListTransactionsRequest,
    AllocateProducerIdsRequest,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupDescribeRequest,
    ListConfigResourcesRequest,
    DescribeTopicPartitionsRequest,
    ShareGroupHeartbeatRequest,
    ShareGroupDescribeRequest,
    ShareFetchRequest,
    ShareAcknowledgeRequest,
    AddRaftVoterRequest,
    RemoveRaftVoterRequest,
    InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest,
    WriteShareGroupStateRequest,
    DeleteShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest,
    DescribeShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequest,
    UnregisterControllerRequest,
}

/// Decodes a body. Versions older than `kafka-protocol` supports are read by hand, or decoded as its oldest
/// version with the missing fields added.
fn decode<M: Decodable + kafka_protocol::protocol::Message>(
    api: &Api,
    version: i16,
    body: &Bytes,
) -> Result<(), RequestError> {
    match version {
        0 if api.key == super::k02_list_offsets::API.key => {
            super::k02_list_offsets::read_old(body)?;
            return Ok(());
        }
        0 | 1 if api.key == super::k23_offset_for_leader_epoch::API.key => {
            super::k23_offset_for_leader_epoch::read_old(body)?;
            return Ok(());
        }
        _ if version < M::VERSIONS.min => return Ok(()),
        _ => {}
    }
    let decoded = M::decode(&mut body.clone(), version).map(drop);
    decoded.map_err(|error| RequestError::Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::super::APIS;
    use super::*;

    /// APIs that this fuzz target skips: they are parsed by hand in `thalweg-protocol`, or are group APIs
    /// with their own fuzz targets, or only their shape is checked.
    const NOT_COVERED: &[&str] = &[
        "Produce",
        "Fetch",
        "LeaderAndIsr",
        "StopReplica",
        "UpdateMetadata",
        "ControlledShutdown",
        "AlterPartition",
        "DescribeAcls",
        "CreateAcls",
        "DeleteAcls",
        "OffsetCommit",
        "OffsetFetch",
        "JoinGroup",
        "Heartbeat",
        "LeaveGroup",
        "SyncGroup",
        "DescribeGroups",
        "ListGroups",
        "DeleteGroups",
        "OffsetDelete",
    ];

    #[test]
    fn the_fuzz_target_covers_every_other_api_in_all_versions() {
        for api in APIS.iter().filter(|api| !NOT_COVERED.contains(&api.name)) {
            for version in api.versions.0..=api.versions.1 {
                let nothing = parse(api.key, version, &Bytes::new());
                assert!(nothing.is_some(), "{} {version} is missing in the list above", api.name);
            }
        }
    }
}
