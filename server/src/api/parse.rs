//! Entry point for the fuzz target: parses any request that goes through a generated codec as its handler does, without
//! a server.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable;
use thalweg_messages::{
    AddRaftVoterRequest, ApiVersionsRequest, DescribeLogDirsRequest, DescribeShareGroupOffsetsRequest,
    ListOffsetsRequest, ReadShareGroupStateSummaryRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    TxnOffsetCommitRequest, UnregisterControllerRequest, WriteShareGroupStateRequest, WriteTxnMarkersRequest,
};

use super::{Api, RequestError, find, shape};

/// Parses `body` as a request of API `key` in `version`: its shape first, then its fields. Returns None for
/// an API that is parsed differently, and for an unsupported version.
pub fn parse(key: i16, version: i16, body: &Bytes) -> Option<Result<(), RequestError>> {
    let api = find(key).filter(|api| api.supports(version))?;
    Some(by_shape(api, version, body)?.and_then(|decode| decode(api, version, body)))
}

/// A function that decodes a body whose shape has been checked.
type Decode = fn(&Api, i16, &Bytes) -> Result<(), RequestError>;

macro_rules! cold {
    ($($module:ident => $request:ty,)*) => {
        fn by_shape(api: &Api, version: i16, body: &[u8]) -> Option<Result<Decode, RequestError>> {
            $(if api.key == super::$module::API.key {
                let checked = shape::check(super::$module::SHAPE, body, version, api.is_flexible(version));
                return Some(checked.map(|()| decode::<$request> as Decode));
            })*
            None
        }
    };
}

cold! {
    k02_list_offsets => ListOffsetsRequest,
    k03_metadata => MetadataRequest,
    k10_find_coordinator => FindCoordinatorRequest,
    k17_sasl_handshake => SaslHandshakeRequest,
    k18_api_versions => ApiVersionsRequest,
    k19_create_topics => CreateTopicsRequest,
    k20_delete_topics => DeleteTopicsRequest,
    k21_delete_records => DeleteRecordsRequest,
    k22_init_producer_id => InitProducerIdRequest,
    k23_offset_for_leader_epoch => OffsetForLeaderEpochRequest,
    k24_add_partitions_to_txn => AddPartitionsToTxnRequest,
    k25_add_offsets_to_txn => AddOffsetsToTxnRequest,
    k26_end_txn => EndTxnRequest,
    k27_write_txn_markers => WriteTxnMarkersRequest,
    k28_txn_offset_commit => TxnOffsetCommitRequest,
    k32_describe_configs => DescribeConfigsRequest,
    k33_alter_configs => AlterConfigsRequest,
    k34_alter_replica_log_dirs => AlterReplicaLogDirsRequest,
    k35_describe_log_dirs => DescribeLogDirsRequest,
    k36_sasl_authenticate => SaslAuthenticateRequest,
    k37_create_partitions => CreatePartitionsRequest,
    k38_create_delegation_token => CreateDelegationTokenRequest,
    k39_renew_delegation_token => RenewDelegationTokenRequest,
    k40_expire_delegation_token => ExpireDelegationTokenRequest,
    k41_describe_delegation_token => DescribeDelegationTokenRequest,
    k43_elect_leaders => ElectLeadersRequest,
    k44_incremental_alter_configs => IncrementalAlterConfigsRequest,
    k45_alter_partition_reassignments => AlterPartitionReassignmentsRequest,
    k46_list_partition_reassignments => ListPartitionReassignmentsRequest,
    k48_describe_client_quotas => DescribeClientQuotasRequest,
    k49_alter_client_quotas => AlterClientQuotasRequest,
    k50_describe_user_scram_credentials => DescribeUserScramCredentialsRequest,
    k51_alter_user_scram_credentials => AlterUserScramCredentialsRequest,
    k55_describe_quorum => DescribeQuorumRequest,
    k57_update_features => UpdateFeaturesRequest,
    k60_describe_cluster => DescribeClusterRequest,
    k61_describe_producers => DescribeProducersRequest,
    k64_unregister_broker => UnregisterBrokerRequest,
    k65_describe_transactions => DescribeTransactionsRequest,
    k66_list_transactions => ListTransactionsRequest,
    k67_allocate_producer_ids => AllocateProducerIdsRequest,
    k68_consumer_group_heartbeat => ConsumerGroupHeartbeatRequest,
    k69_consumer_group_describe => ConsumerGroupDescribeRequest,
    k74_list_config_resources => ListConfigResourcesRequest,
    k75_describe_topic_partitions => DescribeTopicPartitionsRequest,
    k76_share_group_heartbeat => ShareGroupHeartbeatRequest,
    k77_share_group_describe => ShareGroupDescribeRequest,
    k78_share_fetch => ShareFetchRequest,
    k79_share_acknowledge => ShareAcknowledgeRequest,
    k80_add_raft_voter => AddRaftVoterRequest,
    k81_remove_raft_voter => RemoveRaftVoterRequest,
    k83_initialize_share_group_state => InitializeShareGroupStateRequest,
    k84_read_share_group_state => ReadShareGroupStateRequest,
    k85_write_share_group_state => WriteShareGroupStateRequest,
    k86_delete_share_group_state => DeleteShareGroupStateRequest,
    k87_read_share_group_state_summary => ReadShareGroupStateSummaryRequest,
    k90_describe_share_group_offsets => DescribeShareGroupOffsetsRequest,
    k91_alter_share_group_offsets => AlterShareGroupOffsetsRequest,
    k92_delete_share_group_offsets => DeleteShareGroupOffsetsRequest,
    k94_unregister_controller => UnregisterControllerRequest,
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
