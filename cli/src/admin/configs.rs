//! Configuration of topics, groups, brokers and their loggers.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

use super::{check_error, str_bytes};
use crate::client::{Client, ClientError, KafkaError, Target};

const CLIENT_METRICS_RESOURCE: i8 = 16;
const GROUP_RESOURCE: i8 = 32;

/// A resource that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    Topic(String),
    /// A broker by its id, or the defaults of all brokers.
    Broker(Option<i32>),
    BrokerLogger(i32),
    Group(String),
    /// A subscription to the metrics of clients (KIP-714).
    ClientMetrics(String),
}

impl Resource {
    fn kind(&self) -> i8 {
        match self {
            Resource::Topic(_) => 2,
            Resource::Broker(_) => 4,
            Resource::BrokerLogger(_) => 8,
            Resource::Group(_) => GROUP_RESOURCE,
            Resource::ClientMetrics(_) => CLIENT_METRICS_RESOURCE,
        }
    }

    fn name(&self) -> String {
        match self {
            Resource::Topic(name) | Resource::Group(name) | Resource::ClientMetrics(name) => name.clone(),
            Resource::Broker(id) => id.map(|id| id.to_string()).unwrap_or_default(),
            Resource::BrokerLogger(id) => id.to_string(),
        }
    }

    /// The broker to send the request to. Only a broker itself can serve its own configuration.
    fn target(&self) -> Target {
        match self {
            Resource::Broker(Some(id)) | Resource::BrokerLogger(id) => Target::Broker(*id),
            _ => Target::Any,
        }
    }
}

/// The source of a value, as its wire code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source(pub i8);

impl Source {
    pub const TOPIC: Source = Source(1);
    pub const DYNAMIC_BROKER: Source = Source(2);
    pub const DYNAMIC_DEFAULT_BROKER: Source = Source(3);
    pub const DEFAULT: Source = Source(5);
    pub const CLIENT_METRICS: Source = Source(7);
    pub const GROUP: Source = Source(8);

    /// The name of the source, as Kafka's tools print it.
    pub fn name(self) -> &'static str {
        match self.0 {
            1 => "DYNAMIC_TOPIC_CONFIG",
            2 => "DYNAMIC_BROKER_CONFIG",
            3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            4 => "STATIC_BROKER_CONFIG",
            5 => "DEFAULT_CONFIG",
            6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
            7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
            8 => "DYNAMIC_GROUP_CONFIG",
            _ => "UNKNOWN",
        }
    }
}

/// A config entry: its value, its source and its synonyms.
#[derive(Debug, Clone)]
pub struct Entry {
    pub name: String,
    /// `None` if it is not set, or sensitive.
    pub value: Option<String>,
    pub sensitive: bool,
    pub source: Source,
    /// Source, name and value of each synonym, in order of precedence.
    pub synonyms: Vec<(Source, String, Option<String>)>,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Set(String, String),
    Delete(String),
}

/// The configuration of one resource, with synonyms if `synonyms`.
///
/// # Errors
/// The error that the broker returns.
pub fn describe(client: &mut Client, resource: &Resource, synonyms: bool) -> Result<Vec<Entry>, ClientError> {
    let mut described = describe_all(client, std::slice::from_ref(resource), synonyms)?;
    Ok(described.pop().unwrap_or_default())
}

/// Like [`describe`], for several resources of one type in one request. They must not be individual brokers.
///
/// # Errors
/// The first error that a broker returns.
pub fn describe_all(
    client: &mut Client,
    resources: &[Resource],
    synonyms: bool,
) -> Result<Vec<Vec<Entry>>, ClientError> {
    let Some(first) = resources.first() else { return Ok(Vec::new()) };
    let asked: Vec<DescribeConfigsResource> = resources
        .iter()
        .map(|resource| {
            DescribeConfigsResource::default()
                .with_resource_type(resource.kind())
                .with_resource_name(str_bytes(&resource.name()))
                .with_configuration_keys(None)
        })
        .collect();
    let request =
        |_| DescribeConfigsRequest::default().with_resources(asked.clone()).with_include_synonyms(synonyms);
    let response = client.call_checked(&first.target(), request, |response| {
        let mut results = response.results.iter();
        let refused = results.find_map(|one| KafkaError::of(one.error_code, one.error_message.as_deref()));
        refused.map_or(Ok(()), |error| Err(ClientError::Refused(error)))
    })?;
    // The response may list the resources in a different order than the request.
    let of = |resource: &Resource| {
        let name = resource.name();
        let mut results = response.results.iter();
        results.find(|one| *one.resource_name == *name).map(entries).unwrap_or_default()
    };
    Ok(resources.iter().map(of).collect())
}

fn entries(result: &DescribeConfigsResult) -> Vec<Entry> {
    let text =
        |value: &Option<kafka_protocol::protocol::StrBytes>| value.as_ref().map(|text| text.to_string());
    result
        .configs
        .iter()
        .map(|config| Entry {
            name: config.name.to_string(),
            value: text(&config.value),
            sensitive: config.is_sensitive,
            source: Source(config.config_source),
            synonyms: config
                .synonyms
                .iter()
                .map(|one| (Source(one.source), one.name.to_string(), text(&one.value)))
                .collect(),
        })
        .collect()
}

/// The groups that have config overrides; `None` if the broker cannot list them, or the user is not authorized.
///
/// # Errors
/// Any other error that the broker returns.
pub fn configured_groups(client: &mut Client) -> Result<Option<Vec<String>>, ClientError> {
    match client.version_of::<ListConfigResourcesRequest>(&Target::Any) {
        // Version 0 lists only client metrics.
        Ok(0) | Err(ClientError::Unsupported { .. }) => return Ok(None),
        other => other?,
    };
    let request = |_| ListConfigResourcesRequest::default().with_resource_types(vec![GROUP_RESOURCE]);
    let unavailable = [ResponseError::ClusterAuthorizationFailed, ResponseError::UnsupportedVersion];
    match client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None)) {
        Err(ClientError::Refused(error)) if unavailable.contains(&error.code) => Ok(None),
        response => {
            Ok(Some(response?.config_resources.iter().map(|one| one.resource_name.to_string()).collect()))
        }
    }
}

/// The names of the client metrics subscriptions.
///
/// # Errors
/// The error that the broker returns.
pub fn client_metrics(client: &mut Client) -> Result<Vec<String>, ClientError> {
    let request = |version| {
        let types = if version == 0 { Vec::new() } else { vec![CLIENT_METRICS_RESOURCE] };
        ListConfigResourcesRequest::default().with_resource_types(types)
    };
    let response =
        client.call_checked(&Target::Any, request, |response| check_error(response.error_code, None))?;
    Ok(response.config_resources.iter().map(|one| one.resource_name.to_string()).collect())
}

/// Changes individual keys of a resource and keeps the others.
///
/// # Errors
/// The error that the broker returns. Nothing has changed in that case.
pub fn alter(client: &mut Client, resource: &Resource, changes: &[Change]) -> Result<(), ClientError> {
    let configs = changes.iter().map(|change| match change {
        Change::Set(name, value) => AlterableConfig::default()
            .with_name(str_bytes(name))
            .with_config_operation(0)
            .with_value(Some(str_bytes(value))),
        Change::Delete(name) => {
            AlterableConfig::default().with_name(str_bytes(name)).with_config_operation(1).with_value(None)
        }
    });
    let asked = AlterConfigsResource::default()
        .with_resource_type(resource.kind())
        .with_resource_name(str_bytes(&resource.name()))
        .with_configs(configs.collect());
    let request = |_| IncrementalAlterConfigsRequest::default().with_resources(vec![asked.clone()]);
    let is_for_quorum = client.is_for_controllers() && !matches!(resource, Resource::BrokerLogger(_));
    let target = if is_for_quorum { client.writer() } else { resource.target() };
    client.call_checked(&target, request, |response| {
        let mut results = response.responses.iter();
        let refused = results.find_map(|one| KafkaError::of(one.error_code, one.error_message.as_deref()));
        refused.map_or(Ok(()), |error| Err(ClientError::Refused(error)))
    })?;
    Ok(())
}
