//! ListGroups (key 16), versions 0 to 5: all groups of this broker. Version 4 adds a state filter (KIP-518),
//! and version 5 a type filter (KIP-848).
//!
//! Filters ignore case. While some groups are still loading, the loaded ones are listed with
//! COORDINATOR_LOAD_IN_PROGRESS. If some cannot be loaded, the error is COORDINATOR_NOT_AVAILABLE.

use std::rc::Rc;

use kafka_protocol::messages::list_groups_response::{ListGroupsResponse, ListedGroup};
use kafka_protocol::messages::{GroupId, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, Kind, Listed};

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{CLUSTER, Operation, ResourceKind};
use crate::errors;

pub const API: Api = Api {
    key: 16,
    name: "ListGroups",
    versions: (0, 5),
    flexible: 3,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// The states in which groups of any kind are listed.
const STATES: [&str; 6] =
    ["Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Stable"];

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let mut requested: ListGroupsRequest = request.decode()?;
    shorten(&mut requested.states_filter, &STATES);
    shorten(&mut requested.types_filter, &Kind::ALL.map(Kind::name));
    let access = request.access(&services.authorizer);
    let sees_all = access.would_allow(Operation::Describe, ResourceKind::Cluster, CLUSTER);
    let is_seen = |group: &Listed| {
        sees_all || access.would_allow(Operation::Describe, ResourceKind::Group, &group.group)
    };
    let response = match group::list(&services.groups).await {
        Ok((groups, missing)) => {
            let listed = groups.into_iter().filter(|group| is_wanted(group, &requested) && is_seen(group));
            let listed: Vec<_> = listed.map(|group| respond(group, request.version)).collect();
            ListGroupsResponse::default().with_error_code(errors::group_code(missing)).with_groups(listed)
        }
        Err(error) => ListGroupsResponse::default().with_error_code(errors::of_group(error).code()),
    };
    request.reply(&response)
}

/// Reduces `filter` to an equivalent short list of the known `values`, since every group is compared with it.
fn shorten(filter: &mut Vec<StrBytes>, values: &[&str]) {
    let named = values
        .iter()
        .filter_map(|value| filter.iter().find(|wanted| wanted.trim().eq_ignore_ascii_case(value)));
    // Keep the first entry even if it matches nothing, because an empty filter would match everything.
    *filter = named.chain(filter.first()).cloned().collect();
}

/// Whether a group matches the request's filters. An empty filter matches everything.
fn is_wanted(group: &Listed, requested: &ListGroupsRequest) -> bool {
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(value))
    };
    passes(&requested.states_filter, group.state) && passes(&requested.types_filter, group.kind.name())
}

fn respond(group: Listed, version: i16) -> ListedGroup {
    let mut listed =
        ListedGroup::default().with_group_id(GroupId(group.group)).with_protocol_type(group.protocol_type);
    if version >= 4 {
        listed = listed.with_group_state(StrBytes::from_static_str(group.state));
    }
    if version >= 5 {
        listed = listed.with_group_type(StrBytes::from_static_str(group.kind.name()));
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::super::encode_reply;
    use super::*;

    fn listed() -> Listed {
        let text = StrBytes::from_static_str;
        Listed { group: text("g"), protocol_type: text("consumer"), kind: Kind::Classic, state: "Stable" }
    }

    #[test]
    fn filters_match_the_listed_states_and_types() {
        let request_for = |states: &[&'static str], types: &[&'static str]| {
            let texts =
                |texts: &[&'static str]| texts.iter().map(|text| StrBytes::from_static_str(text)).collect();
            ListGroupsRequest::default().with_states_filter(texts(states)).with_types_filter(texts(types))
        };
        assert!(is_wanted(&listed(), &request_for(&[], &[])));
        assert!(is_wanted(&listed(), &request_for(&["Empty", "Stable"], &["classic"])));
        assert!(!is_wanted(&listed(), &request_for(&["Empty"], &[])));
        assert!(!is_wanted(&listed(), &request_for(&[], &["consumer"])));
    }

    #[test]
    fn every_version_can_be_encoded() {
        for version in API.versions.0..=API.versions.1 {
            let response = ListGroupsResponse::default().with_groups(vec![respond(listed(), version)]);
            assert!(encode_reply(1, false, &response, version).is_ok(), "version {version}");
        }
    }
}
