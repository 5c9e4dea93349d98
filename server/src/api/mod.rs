//! Kafka's request APIs, one file per API key.
//!
//! Each file defines a constant `API: Api` with its supported versions. The dispatch table, the ApiVersions response
//! and the table in `docs/kafka.md` are derived from or tested against these constants, so they cannot drift apart. A
//! handler runs on the shard that owns the connection and returns a `Reply`; it never touches the socket.
//! `crate::errors` maps errors of the lower layers to Kafka's error codes.

pub mod acl;
mod affinity;
mod config_resource;
mod config_warning;
pub(crate) mod control;
mod control_limits;
mod inquiry;
pub(crate) mod k00_produce;
pub(crate) mod k01_fetch;
pub(crate) mod k02_list_offsets;
pub(crate) mod k03_metadata;
pub(crate) mod k04_leader_and_isr;
pub(crate) mod k05_stop_replica;
pub(crate) mod k06_update_metadata;
pub(crate) mod k07_controlled_shutdown;
pub mod k08_offset_commit;
pub mod k09_offset_fetch;
pub(crate) mod k10_find_coordinator;
pub mod k11_join_group;
pub mod k12_heartbeat;
pub mod k13_leave_group;
pub mod k14_sync_group;
pub mod k15_describe_groups;
pub mod k16_list_groups;
pub(crate) mod k17_sasl_handshake;
pub(crate) mod k18_api_versions;
pub(crate) mod k19_create_topics;
pub(crate) mod k20_delete_topics;
pub(crate) mod k21_delete_records;
pub(crate) mod k22_init_producer_id;
pub(crate) mod k23_offset_for_leader_epoch;
pub(crate) mod k24_add_partitions_to_txn;
pub(crate) mod k25_add_offsets_to_txn;
pub(crate) mod k26_end_txn;
pub(crate) mod k27_write_txn_markers;
pub(crate) mod k28_txn_offset_commit;
pub(crate) mod k29_describe_acls;
pub(crate) mod k30_create_acls;
pub(crate) mod k31_delete_acls;
pub(crate) mod k32_describe_configs;
pub(crate) mod k33_alter_configs;
pub(crate) mod k34_alter_replica_log_dirs;
pub(crate) mod k35_describe_log_dirs;
pub(crate) mod k36_sasl_authenticate;
pub(crate) mod k37_create_partitions;
pub(crate) mod k38_create_delegation_token;
pub(crate) mod k39_renew_delegation_token;
pub(crate) mod k40_expire_delegation_token;
pub(crate) mod k41_describe_delegation_token;
pub mod k42_delete_groups;
pub(crate) mod k43_elect_leaders;
pub(crate) mod k44_incremental_alter_configs;
pub(crate) mod k45_alter_partition_reassignments;
pub(crate) mod k46_list_partition_reassignments;
pub mod k47_offset_delete;
pub(crate) mod k48_describe_client_quotas;
pub(crate) mod k49_alter_client_quotas;
pub(crate) mod k50_describe_user_scram_credentials;
pub(crate) mod k51_alter_user_scram_credentials;
pub(crate) mod k55_describe_quorum;
pub(crate) mod k56_alter_partition;
pub(crate) mod k57_update_features;
pub(crate) mod k60_describe_cluster;
pub(crate) mod k61_describe_producers;
pub(crate) mod k64_unregister_broker;
pub(crate) mod k65_describe_transactions;
pub(crate) mod k66_list_transactions;
pub(crate) mod k67_allocate_producer_ids;
pub(crate) mod k68_consumer_group_heartbeat;
pub(crate) mod k69_consumer_group_describe;
pub(crate) mod k74_list_config_resources;
pub(crate) mod k75_describe_topic_partitions;
pub(crate) mod k76_share_group_heartbeat;
pub(crate) mod k77_share_group_describe;
pub(crate) mod k78_share_fetch;
pub(crate) mod k79_share_acknowledge;
pub(crate) mod k80_add_raft_voter;
pub(crate) mod k81_remove_raft_voter;
pub(crate) mod k83_initialize_share_group_state;
pub(crate) mod k84_read_share_group_state;
pub(crate) mod k85_write_share_group_state;
pub(crate) mod k86_delete_share_group_state;
pub(crate) mod k87_read_share_group_state_summary;
pub(crate) mod k90_describe_share_group_offsets;
pub(crate) mod k91_alter_share_group_offsets;
pub(crate) mod k92_delete_share_group_offsets;
pub(crate) mod k94_unregister_controller;
mod leader_hint;
mod long_list;
mod oldest;
pub mod parse;
mod read_warnings;
mod refusal_report;
mod request;
mod segment_list;
mod services;
pub mod shape;
mod share_state;
pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod token;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

pub(crate) use affinity::ShardAffinity;
pub use request::RequestError;
pub(crate) use request::{Client, Frame, Reply, Request, encode_reply};
pub(crate) use services::{
    AdminServices, AuthenticationServices, ConfigWriter, DataServices, GroupServices, InterBrokerServices,
    ShareServices, TransactionServices,
};

/// A handler's result: the response, or a reason to close the connection.
pub(crate) type HandlerFuture = Pin<Box<dyn Future<Output = Result<Reply, RequestError>>>>;

/// One API of the protocol: its key, its supported versions and its handler.
pub struct Api {
    pub key: i16,
    /// Kafka's name, as in `docs/kafka.md` and in log lines.
    pub(crate) name: &'static str,
    /// The first and last supported version, both inclusive, as advertised.
    pub versions: (i16, i16),
    /// First version with compact lengths and tagged fields (KIP-482); `i16::MAX` if none.
    pub(crate) flexible: i16,
    /// Whether consecutive requests of this API on a connection may run concurrently. Any other request starts when all
    /// earlier ones have completed, and blocks the later ones.
    pub(crate) overlaps: bool,
    pub(crate) handler: Handler,
}

/// The function that handles an API, by the services that it receives.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Data(fn(Rc<DataServices>, Request) -> HandlerFuture),
    Group(fn(Rc<GroupServices>, Request) -> HandlerFuture),
    Share(fn(Rc<ShareServices>, Request) -> HandlerFuture),
    Transaction(fn(Rc<TransactionServices>, Request) -> HandlerFuture),
    Admin(fn(Rc<AdminServices>, Request) -> HandlerFuture),
    Authentication(fn(Rc<AuthenticationServices>, Request) -> HandlerFuture),
    InterBroker(fn(Rc<InterBrokerServices>, Request) -> HandlerFuture),
    /// No local handler: dispatch forwards the request to the KRaft controller.
    Controller,
}

impl Api {
    /// Whether `version` is supported.
    pub const fn supports(&self, version: i16) -> bool {
        self.versions.0 <= version && version <= self.versions.1
    }

    /// Whether `version` has compact lengths and tagged fields.
    pub const fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible
    }
}

/// Every supported API, by key. `table` says which of them a broker offers.
pub static APIS: &[&Api] = &[
    &k00_produce::API,
    &k01_fetch::API,
    &k02_list_offsets::API,
    &k03_metadata::API,
    &k04_leader_and_isr::API,
    &k05_stop_replica::API,
    &k06_update_metadata::API,
    &k07_controlled_shutdown::API,
    &k08_offset_commit::API,
    &k09_offset_fetch::API,
    &k10_find_coordinator::API,
    &k11_join_group::API,
    &k12_heartbeat::API,
    &k13_leave_group::API,
    &k14_sync_group::API,
    &k15_describe_groups::API,
    &k16_list_groups::API,
    &k17_sasl_handshake::API,
    &k18_api_versions::API,
    &k19_create_topics::API,
    &k20_delete_topics::API,
    &k21_delete_records::API,
    &k22_init_producer_id::API,
    &k23_offset_for_leader_epoch::API,
    &k24_add_partitions_to_txn::API,
    &k25_add_offsets_to_txn::API,
    &k26_end_txn::API,
    &k27_write_txn_markers::API,
    &k28_txn_offset_commit::API,
    &k29_describe_acls::API,
    &k30_create_acls::API,
    &k31_delete_acls::API,
    &k32_describe_configs::API,
    &k33_alter_configs::API,
    &k34_alter_replica_log_dirs::API,
    &k35_describe_log_dirs::API,
    &k36_sasl_authenticate::API,
    &k37_create_partitions::API,
    &k38_create_delegation_token::API,
    &k39_renew_delegation_token::API,
    &k40_expire_delegation_token::API,
    &k41_describe_delegation_token::API,
    &k42_delete_groups::API,
    &k43_elect_leaders::API,
    &k44_incremental_alter_configs::API,
    &k45_alter_partition_reassignments::API,
    &k46_list_partition_reassignments::API,
    &k47_offset_delete::API,
    &k48_describe_client_quotas::API,
    &k49_alter_client_quotas::API,
    &k50_describe_user_scram_credentials::API,
    &k51_alter_user_scram_credentials::API,
    &k55_describe_quorum::API,
    &k56_alter_partition::API,
    &k57_update_features::API,
    &k60_describe_cluster::API,
    &k61_describe_producers::API,
    &k64_unregister_broker::API,
    &k65_describe_transactions::API,
    &k66_list_transactions::API,
    &k67_allocate_producer_ids::API,
    &k68_consumer_group_heartbeat::API,
    &k69_consumer_group_describe::API,
    &k74_list_config_resources::API,
    &k75_describe_topic_partitions::API,
    &k76_share_group_heartbeat::API,
    &k77_share_group_describe::API,
    &k78_share_fetch::API,
    &k79_share_acknowledge::API,
    &k80_add_raft_voter::API,
    &k81_remove_raft_voter::API,
    &k83_initialize_share_group_state::API,
    &k84_read_share_group_state::API,
    &k85_write_share_group_state::API,
    &k86_delete_share_group_state::API,
    &k87_read_share_group_state_summary::API,
    &k90_describe_share_group_offsets::API,
    &k91_alter_share_group_offsets::API,
    &k92_delete_share_group_offsets::API,
    &k94_unregister_controller::API,
];

/// The API with this `key`, if it is supported.
pub(crate) fn find(key: i16) -> Option<&'static Api> {
    APIS.iter().copied().find(|api| api.key == key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use thalweg_protocol::frame::request_is_flexible;

    use super::*;

    const DOCS: &str = include_str!("../../../docs/kafka.md");

    /// A row of the table: the API, the versions of Kafka 3.2.0 and 4.4.0, and Thalweg's versions.
    type Row = (String, [Option<(i16, i16)>; 2], Option<(i16, i16)>);

    fn range(text: &str) -> Option<(i16, i16)> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some((first.parse().ok()?, last.parse().ok()?))
    }

    fn documented() -> BTreeMap<i16, Row> {
        let rows = DOCS.lines().filter_map(|line| {
            let cells: Vec<_> = line.split('|').map(str::trim).collect();
            let key = cells.get(1)?.parse().ok()?;
            Some((key, (cells[2].to_owned(), [range(cells[3]), range(cells[4])], range(cells[5]))))
        });
        rows.collect()
    }

    #[test]
    fn docs_dispatch_and_api_versions_agree() {
        let documented = documented();
        let supported: BTreeMap<i16, (String, (i16, i16))> = documented
            .iter()
            .filter_map(|(key, (name, _, here))| Some((*key, (name.clone(), (*here)?))))
            .collect();
        let dispatched = APIS.iter().map(|api| (api.key, (api.name.to_owned(), api.versions))).collect();
        assert_eq!(supported, dispatched);
        let advertised: Vec<_> = k18_api_versions::api_keys(table::Quorum::None, None)
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        let offered = APIS.iter().filter(|api| api.is_offered(table::Quorum::None));
        assert_eq!(advertised, offered.map(|api| (api.key, api.versions)).collect::<Vec<_>>());
    }

    #[test]
    fn every_gap_to_kafka_is_named_in_the_docs() {
        let documented = documented();
        assert!(documented.len() > 50, "the table was not found");
        for (name, kafka, here) in documented.values() {
            let is_gap = kafka.iter().flatten().any(|(first, last)| {
                here.is_none_or(|(ours_first, ours_last)| ours_first > *first || ours_last < *last)
            });
            let line =
                DOCS.lines().find(|line| line.starts_with("- **") && line.contains(&format!("**{name}** (")));
            assert_eq!(line.is_some(), is_gap, "{name}: {line:?}");
        }
    }

    #[test]
    fn headers_and_bodies_agree_on_which_versions_are_flexible() {
        for api in APIS {
            for version in api.versions.0..=api.versions.1 {
                assert_eq!(
                    api.is_flexible(version),
                    request_is_flexible(api.key, version),
                    "{} {version}",
                    api.name
                );
            }
        }
    }
}
