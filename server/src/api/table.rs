//! Which APIs a broker offers, in which versions, and which of them it forwards. That depends on where its controller runs.
//! Also how large the requests of each may be.

use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_metadata::{ControlPlane, Forwarding};
use thalweg_metrics::ApiName;

use super::{
    APIS, Api, Handler, k00_produce, k02_list_offsets, k03_metadata, k08_offset_commit, k09_offset_fetch,
    k11_join_group, k14_sync_group, k19_create_topics, k20_delete_topics, k28_txn_offset_commit,
    k30_create_acls, k31_delete_acls, k32_describe_configs, k37_create_partitions,
    k38_create_delegation_token, k39_renew_delegation_token, k40_expire_delegation_token, k43_elect_leaders,
    k45_alter_partition_reassignments, k46_list_partition_reassignments, k49_alter_client_quotas,
    k51_alter_user_scram_credentials, k55_describe_quorum, k57_update_features, k64_unregister_broker,
    k67_allocate_producer_ids, k68_consumer_group_heartbeat, k80_add_raft_voter, k81_remove_raft_voter,
    k94_unregister_controller,
};
use crate::bounds::{LIST_REQUEST_BYTES_MAX, REQUEST_BYTES_MAX, SYNC_GROUP_BYTES_MAX};

/// The APIs that are forwarded to KRaft controllers in the client's version. The two that alter
/// configurations are re-encoded.
pub(crate) static FORWARDED: &[&Api] = &[
    &k19_create_topics::API,
    &k20_delete_topics::API,
    &k30_create_acls::API,
    &k31_delete_acls::API,
    &k37_create_partitions::API,
    &k38_create_delegation_token::API,
    &k39_renew_delegation_token::API,
    &k40_expire_delegation_token::API,
    &k43_elect_leaders::API,
    &k45_alter_partition_reassignments::API,
    &k46_list_partition_reassignments::API,
    &k49_alter_client_quotas::API,
    &k51_alter_user_scram_credentials::API,
    &k55_describe_quorum::API,
    &k57_update_features::API,
    &k64_unregister_broker::API,
    &k80_add_raft_voter::API,
    &k81_remove_raft_voter::API,
    &k94_unregister_controller::API,
];

/// The APIs whose requests grow with the number of a client's topics or partitions, and which clients do not split.
static WITH_LISTS: &[&Api] = &[
    &k02_list_offsets::API,
    &k03_metadata::API,
    &k08_offset_commit::API,
    &k09_offset_fetch::API,
    &k11_join_group::API,
    &k28_txn_offset_commit::API,
    &k30_create_acls::API,
    &k32_describe_configs::API,
    &k68_consumer_group_heartbeat::API,
];

/// The names of the APIs that pass `filter`, for the metrics.
pub(crate) fn names(filter: impl Fn(&Api) -> bool) -> Arc<[ApiName]> {
    APIS.iter().filter(|api| filter(api)).map(|api| ApiName { key: api.key, name: api.name }).collect()
}

/// Where a broker's metadata quorum is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// A standalone broker that is not a KRaft node.
    None,
    /// etcd or ZooKeeper.
    Store,
    /// A standalone broker that replaces a single KRaft node.
    Own,
    /// KRaft controllers, to which the broker forwards. It is never a controller, and takes no requests from one.
    Remote,
}

impl Quorum {
    pub(crate) fn of(config: &BrokerConfig, control_plane: &dyn ControlPlane) -> Quorum {
        match control_plane.forwarding() {
            Some(_) => Quorum::Remote,
            None if control_plane.keeps_members() => Quorum::Store,
            None if config.is_kraft_node => Quorum::Own,
            None => Quorum::None,
        }
    }
}

impl Api {
    /// Whether a broker has this API.
    #[inline]
    pub(crate) fn is_offered(&self, quorum: Quorum) -> bool {
        match self.handler {
            Handler::InterBroker(_) => quorum != Quorum::Remote,
            Handler::Controller => quorum == Quorum::Remote,
            Handler::Admin(_) if self.key == k55_describe_quorum::API.key => {
                matches!(quorum, Quorum::Own | Quorum::Remote)
            }
            Handler::Admin(_) if self.key == k64_unregister_broker::API.key => {
                matches!(quorum, Quorum::Store | Quorum::Remote)
            }
            _ => true,
        }
    }

    /// The largest request with its header, in bytes. It is at least [`REQUEST_BYTES_MAX`]. `socket.request.max.bytes` applies too.
    pub(crate) fn request_bytes_max(&self) -> usize {
        match self.handler {
            // These carry the cluster's metadata, and have the limits of `control_limits`.
            Handler::InterBroker(_) if self.key != k67_allocate_producer_ids::API.key => usize::MAX,
            _ if self.key == k00_produce::API.key => usize::MAX,
            _ if self.key == k14_sync_group::API.key => SYNC_GROUP_BYTES_MAX,
            _ if WITH_LISTS.iter().any(|api| api.key == self.key) => LIST_REQUEST_BYTES_MAX,
            _ => REQUEST_BYTES_MAX,
        }
    }

    /// Whether its requests are forwarded to KRaft controllers.
    pub(crate) fn is_forwarded(&self) -> bool {
        FORWARDED.iter().any(|api| api.key == self.key)
    }

    /// The first and last version that clients may use, if the API is offered. For a forwarded API, the controller must support them too.
    pub(crate) fn offered_versions(&self, forwarding: Option<&dyn Forwarding>) -> Option<(i16, i16)> {
        let (first, last) = match forwarding.filter(|_| self.is_forwarded()) {
            Some(forwarding) => forwarding.controller_versions(self.key)?,
            None => self.versions,
        };
        let (first, last) = (first.max(self.versions.0), last.min(self.versions.1));
        (first <= last).then_some((first, last))
    }
}
