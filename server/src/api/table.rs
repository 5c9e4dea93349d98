//! Which APIs a broker offers, in which versions, and which of them it forwards. That depends on where its controller runs.

use thalweg_config::BrokerConfig;
use thalweg_metadata::Forwarding;

use super::shape::Shape;
use super::{
    Api, Handler, k19_create_topics, k20_delete_topics, k30_create_acls, k31_delete_acls,
    k37_create_partitions, k38_create_delegation_token, k39_renew_delegation_token,
    k40_expire_delegation_token, k43_elect_leaders, k45_alter_partition_reassignments,
    k46_list_partition_reassignments, k49_alter_client_quotas, k51_alter_user_scram_credentials,
    k55_describe_quorum, k57_update_features, k64_unregister_broker, k80_add_raft_voter,
    k81_remove_raft_voter, k94_unregister_controller,
};

/// The APIs that are forwarded to KRaft controllers in the client's version. The two that alter
/// configurations are re-encoded.
pub(crate) static FORWARDED: &[(&Api, &Shape)] = &[
    (&k19_create_topics::API, k19_create_topics::SHAPE),
    (&k20_delete_topics::API, k20_delete_topics::SHAPE),
    (&k30_create_acls::API, k30_create_acls::SHAPE),
    (&k31_delete_acls::API, k31_delete_acls::SHAPE),
    (&k37_create_partitions::API, k37_create_partitions::SHAPE),
    (&k38_create_delegation_token::API, k38_create_delegation_token::SHAPE),
    (&k39_renew_delegation_token::API, k39_renew_delegation_token::SHAPE),
    (&k40_expire_delegation_token::API, k40_expire_delegation_token::SHAPE),
    (&k43_elect_leaders::API, k43_elect_leaders::SHAPE),
    (&k45_alter_partition_reassignments::API, k45_alter_partition_reassignments::SHAPE),
    (&k46_list_partition_reassignments::API, k46_list_partition_reassignments::SHAPE),
    (&k49_alter_client_quotas::API, k49_alter_client_quotas::SHAPE),
    (&k51_alter_user_scram_credentials::API, k51_alter_user_scram_credentials::SHAPE),
    (&k55_describe_quorum::API, k55_describe_quorum::SHAPE),
    (&k57_update_features::API, k57_update_features::SHAPE),
    (&k64_unregister_broker::API, k64_unregister_broker::SHAPE),
    (&k80_add_raft_voter::API, k80_add_raft_voter::SHAPE),
    (&k81_remove_raft_voter::API, k81_remove_raft_voter::SHAPE),
    (&k94_unregister_controller::API, k94_unregister_controller::SHAPE),
];

/// Where a broker's metadata quorum is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// The broker is not a KRaft node.
    None,
    /// A standalone broker that replaces a single KRaft node.
    Own,
    /// KRaft controllers, to which the broker forwards. It is never a controller, and takes no requests from one.
    Remote,
}

impl Quorum {
    pub(crate) fn of(config: &BrokerConfig, forwarding: Option<&dyn Forwarding>) -> Quorum {
        match forwarding {
            Some(_) => Quorum::Remote,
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
            Handler::Admin(_) if self.key == k55_describe_quorum::API.key => quorum != Quorum::None,
            _ => true,
        }
    }

    /// The shape of this API's requests, if they are forwarded to KRaft controllers.
    pub(crate) fn forwarded_shape(&self) -> Option<&'static Shape> {
        FORWARDED.iter().find(|(api, _)| api.key == self.key).map(|(_, shape)| *shape)
    }

    /// The first and last version that clients may use, if the API is offered. For a forwarded API, the controller must support them too.
    pub(crate) fn offered_versions(&self, forwarding: Option<&dyn Forwarding>) -> Option<(i16, i16)> {
        let (first, last) = match forwarding.filter(|_| self.forwarded_shape().is_some()) {
            Some(forwarding) => forwarding.controller_versions(self.key)?,
            None => self.versions,
        };
        let (first, last) = (first.max(self.versions.0), last.min(self.versions.1));
        (first <= last).then_some((first, last))
    }
}
