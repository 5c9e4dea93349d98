//! The interface of a control plane whose controller is another process, to which the broker forwards admin requests (KIP-590).
//!
//! The controller authorizes a forwarded request for the client that sent it, and charges that client's mutation quota. A method
//! that changes something returns when this broker's image has the change, or after a bounded wait for that.

use std::net::IpAddr;

use bytes::Bytes;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

use super::Pending;
use crate::alteration::{Alteration, AlterationError, ConfigEdit};
use crate::creation::{Creation, CreationError, TopicSpec};
use crate::error::ForwardError;

/// The client on whose behalf a request goes to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The principal with its type, such as `User:alice`.
    pub principal: String,
    /// Whether the client authenticated with a delegation token.
    pub is_delegated: bool,
    pub address: IpAddr,
    pub client_id: String,
}

/// The levels of a feature that this broker has announced to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureRange {
    pub name: String,
    pub min: i16,
    pub max: i16,
}

/// A change of a client metrics subscription (KIP-714). Only Kafka's brokers use one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionChange {
    pub name: String,
    pub edits: Vec<ConfigEdit>,
    /// The same as [`Alteration::replaces`].
    pub replaces: bool,
}

/// Forwards admin requests to a remote controller.
pub trait Forwarding {
    /// The first and last version of an API that the controller supports, if it has that API.
    fn controller_versions(&self, api_key: i16) -> Option<(i16, i16)>;

    fn supported_features(&self) -> Vec<FeatureRange>;

    /// Forwards a request verbatim, with its header and without its size field. The response has the same form.
    fn forward(&self, caller: Caller, request: Bytes) -> Pending<'_, Result<Bytes, ForwardError>>;

    /// CreateTopics for topics with a `durability`, which the controller does not accept as a topic setting.
    fn create_topics_for(
        &self,
        caller: Caller,
        request: CreateTopicsRequest,
    ) -> Pending<'_, Result<CreateTopicsResponse, ForwardError>>;

    /// [`auto_create_topics`](super::ControlPlane::auto_create_topics) on behalf of a client.
    fn auto_create_topics_for(
        &self,
        caller: Caller,
        specs: Vec<TopicSpec>,
    ) -> Pending<'_, Vec<Result<Creation, CreationError>>>;

    /// [`alter_configs`](super::Admin::alter_configs) for a client.
    fn alter_configs_for(
        &self,
        caller: Caller,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>>;

    fn alter_subscriptions_for(
        &self,
        caller: Caller,
        changes: Vec<SubscriptionChange>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>>;
}
