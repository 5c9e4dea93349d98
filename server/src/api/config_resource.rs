//! Code shared by AlterConfigs and IncrementalAlterConfigs: maps protocol resources to configurations, and detects
//! duplicates.

use std::collections::HashMap;

use kafka_protocol::error::ResponseError;
use thalweg_metadata::{Alteration, AlterationError, ConfigEdit, ConfigResource, SubscriptionChange};
use thalweg_runtime::{EventLoop, InTurns};

use super::{AdminServices, Request};
use crate::authorizer::{Access, Operation};

pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const BROKER_LOGGER: i8 = 8;
/// The resource type of client metrics subscriptions (KIP-714). Only KRaft controllers store them.
pub(super) const CLIENT_METRICS: i8 = 16;
/// The resource type of groups (KIP-848).
pub(super) const GROUP: i8 = thalweg_metadata::GROUP_RESOURCE;

/// The error code and message for a rejected resource.
pub(super) type Refusal = (ResponseError, String);

/// The changes of one request that are to be stored.
pub(super) struct Batch<'a> {
    services: &'a AdminServices,
    /// The same as [`Alteration::replaces`].
    replaces: bool,
    alterations: Vec<Alteration>,
    subscriptions: Vec<SubscriptionChange>,
    /// For each change, whether it is for a client metrics subscription.
    order: Vec<bool>,
}

impl Batch<'_> {
    pub(super) fn new(services: &AdminServices, replaces: bool) -> Batch<'_> {
        Batch { services, replaces, alterations: Vec::new(), subscriptions: Vec::new(), order: Vec::new() }
    }

    /// Adds the change of a resource. An invalid resource is reported before invalid `edits`.
    pub(super) fn add(
        &mut self,
        kind: i8,
        name: &str,
        edits: Result<Vec<ConfigEdit>, Refusal>,
    ) -> Result<(), Refusal> {
        let replaces = self.replaces;
        let is_subscription = kind == CLIENT_METRICS && self.services.control_plane.forwarding().is_some();
        if is_subscription {
            self.subscriptions.push(SubscriptionChange { name: name.to_owned(), edits: edits?, replaces });
        } else {
            let resource = resource(kind, name, self.services.metadata.image().broker.id)?;
            self.alterations.push(Alteration { resource, edits: edits?, replaces });
        }
        self.order.push(is_subscription);
        Ok(())
    }

    /// Stores the changes, and returns the error of each, if any, in the order in which they were added.
    pub(super) async fn store(self, request: &Request, validate_only: bool) -> Vec<Option<Refusal>> {
        let caller = request.caller();
        let Batch { services, alterations, subscriptions, order, .. } = self;
        let mut altered =
            services.alter_configs(caller.clone(), alterations, validate_only).await.into_iter();
        let mut subscribed =
            match services.control_plane.forwarding().filter(|_| !subscriptions.is_empty()) {
                Some(forwarding) => {
                    forwarding.alter_subscriptions_for(caller, subscriptions, validate_only).await
                }
                None => Vec::new(),
            }
            .into_iter();
        let refusal = |error: AlterationError| error.in_dialect(request.dialect());
        let next = |is_subscription| if is_subscription { subscribed.next() } else { altered.next() };
        order.into_iter().map(next).map(|result| result?.err().map(refusal)).collect()
    }
}

/// Authorizes an operation on a configuration. Broker configurations need the permission on the cluster.
///
/// # Errors
/// The same as in Kafka 3.2.0.
pub(super) fn allowed(access: &Access, operation: Operation, kind: i8, name: &str) -> Result<(), Refusal> {
    let (is_allowed, error, what) = match kind {
        TOPIC => (access.allows_topic(operation, name), ResponseError::TopicAuthorizationFailed, "Topic"),
        GROUP => (access.allows_group(operation, name), ResponseError::GroupAuthorizationFailed, "Group"),
        _ => (access.allows_cluster(operation), ResponseError::ClusterAuthorizationFailed, "Cluster"),
    };
    if is_allowed { Ok(()) } else { Err((error, format!("{what} authorization failed."))) }
}

/// Resolves a resource type and name. `broker` is this broker's id.
///
/// # Errors
/// The same as in Kafka 3.2.0.
fn resource(kind: i8, name: &str, broker: i32) -> Result<ConfigResource, Refusal> {
    match kind {
        TOPIC if name.is_empty() => {
            Err((ResponseError::InvalidRequest, "Default topic resources are not allowed.".to_owned()))
        }
        TOPIC => Ok(ConfigResource::Topic(name.to_owned())),
        BROKER if name.is_empty() => Ok(ConfigResource::Cluster),
        BROKER => own_id(name, broker).map(|()| ConfigResource::Broker),
        GROUP if name.is_empty() => {
            Err((ResponseError::InvalidRequest, "Default group resources are not allowed.".to_owned()))
        }
        GROUP => Ok(ConfigResource::Group(name.to_owned())),
        other => Err((ResponseError::InvalidRequest, format!("Unknown resource type {other}"))),
    }
}

/// For each resource of a request, whether its type and name are unique. Duplicates are all rejected, because the
/// client's intent is ambiguous.
pub(super) async fn each_once<'a>(
    event_loop: &impl EventLoop,
    resources: impl Iterator<Item = (i8, &'a str)> + Clone,
) -> Vec<Result<(), Refusal>> {
    let mut times: HashMap<(i8, &str), usize> = HashMap::with_capacity(resources.size_hint().0);
    resources
        .clone()
        .for_each_in_turns(event_loop, |resource| *times.entry(resource).or_default() += 1)
        .await;
    let repeated = || (ResponseError::InvalidRequest, "Each resource must appear at most once.".to_owned());
    resources
        .map(|resource| if times[&resource] == 1 { Ok(()) } else { Err(repeated()) })
        .collect_in_turns(event_loop)
        .await
}

/// Checks that `name` is this broker's id.
///
/// # Errors
/// The same as in Kafka 3.2.0.
pub(super) fn own_id(name: &str, broker: i32) -> Result<(), Refusal> {
    let message = match name.parse::<i32>() {
        Ok(id) if id == broker => return Ok(()),
        Ok(id) => format!("Unexpected broker id, expected {broker}, but received {id}"),
        Err(_not_a_number) => format!("Node id must be an integer, but it is: {name}"),
    };
    Err((ResponseError::InvalidRequest, message))
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;

    #[test]
    fn errors_match_kafka() {
        let error_text = |kind, name: &str| resource(kind, name, 7).map_err(|(_, message)| message);
        assert_eq!(error_text(TOPIC, "t"), Ok(ConfigResource::Topic("t".into())));
        assert_eq!(error_text(BROKER, "7"), Ok(ConfigResource::Broker));
        assert_eq!(error_text(BROKER, ""), Ok(ConfigResource::Cluster));
        assert_eq!(error_text(BROKER, "8"), Err("Unexpected broker id, expected 7, but received 8".into()));
        assert_eq!(error_text(BROKER, "x"), Err("Node id must be an integer, but it is: x".into()));
        assert_eq!(error_text(GROUP, "g"), Ok(ConfigResource::Group("g".into())));
        assert_eq!(error_text(GROUP, ""), Err("Default group resources are not allowed.".into()));
        assert_eq!(error_text(3, ""), Err("Unknown resource type 3".into()));
    }

    #[test]
    fn every_occurrence_of_a_duplicate_resource_is_rejected() {
        let once = at_once(each_once(
            &FakeLoop::default(),
            [(TOPIC, "t"), (BROKER, "7"), (TOPIC, "t"), (BROKER_LOGGER, "7")].into_iter(),
        ));
        assert_eq!(once.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true, false, true]);
        let (code, message) = once[2].clone().unwrap_err();
        assert_eq!(code, ResponseError::InvalidRequest);
        assert_eq!(message, "Each resource must appear at most once.");
    }
}
