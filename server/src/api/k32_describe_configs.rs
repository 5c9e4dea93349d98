//! DescribeConfigs (key 32), versions 0 to 4: the configuration of topics, of groups, of this broker and of its loggers.
//!
//! Version 1 adds sources and synonyms (KIP-226), and version 3 types and documentation (KIP-569). An empty broker name
//! selects the cluster-wide defaults. A duplicate resource appears once, with the union of the requested keys. An empty
//! key list means all keys.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::{
    ConfigSource, Described, GroupOverrides, Synonym, describe_broker_with, describe_cluster_default,
    describe_group, describe_subscription, describe_topic, reveal_unknown,
};
use thalweg_metadata::{Dialect, MetadataImage, REPLICAS_DEFAULT, check_topic_name, durability_key};
use thalweg_runtime::{EventLoop, Turns};

use super::config_resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, Refusal, TOPIC, allowed};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, oldest};
use crate::authorizer::Operation;
use crate::loggers;

pub(crate) static API: Api = Api {
    key: 32,
    name: "DescribeConfigs",
    versions: (0, 4),
    flexible: 4,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// The trailing field that version 0 lacks: `include_synonyms` set to false.
const NO_SYNONYMS: &[u8] = &[0];

/// The oldest version that `kafka-protocol` supports.
const OLDEST: i16 = 1;

/// First version with types and documentation.
const KINDS_FROM: i16 = 3;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut DescribeConfigsRequest) -> &mut Vec<_> = |body| &mut body.resources;
    let requested = match request.version {
        0 => request.decode_extended(OLDEST, NO_SYNONYMS)?,
        version => request.decode_in_turns(&services.io, version, list).await?,
    };
    services.control_plane.refresh_settings().await;
    let documented = requested.include_documentation && request.version >= KINDS_FROM;
    let shown = Shown {
        synonyms: requested.include_synonyms,
        documentation: documented,
        kinds: request.version >= KINDS_FROM,
    };
    let access = request.access(&services.authorizer);
    let outcome = |resource: &DescribeConfigsResource| {
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let allowed = allowed(&access, Operation::DescribeConfigs, kind, name);
        result(resource, allowed.and_then(|()| describe(&services, resource, request.dialect())), &shown)
    };
    let reply = |results| {
        let response = DescribeConfigsResponse::default().with_results(results);
        if request.version == 0 { reply_in_version_0(&request, &response) } else { request.reply(&response) }
    };
    let resources = merged(&services.io, requested.resources).await.into_iter();
    request.reply_in_turns(&services.io, resources.map(|resource| Some(outcome(&resource))), reply).await
}

/// Encodes version 0, which has an `is_default` flag instead of a config source.
fn reply_in_version_0(request: &Request, response: &DescribeConfigsResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.i32(response.throttle_time_ms);
        body.count(Some(response.results.len()))?;
        for result in &response.results {
            body.i16(result.error_code);
            body.nullable_string(result.error_message.as_deref())?;
            body.i8(result.resource_type);
            body.string(&result.resource_name)?;
            body.count(Some(result.configs.len()))?;
            for config in &result.configs {
                body.string(&config.name)?;
                body.nullable_string(config.value.as_deref())?;
                body.i8(i8::from(config.read_only));
                body.i8(i8::from(config.config_source == ConfigSource::Default.code()));
                body.i8(i8::from(config.is_sensitive));
            }
        }
        Ok(())
    })
}

/// Merges duplicate resources, in the order of their first occurrence.
async fn merged(
    event_loop: &impl EventLoop,
    resources: Vec<DescribeConfigsResource>,
) -> Vec<DescribeConfigsResource> {
    let mut places: HashMap<(i8, String), usize> = HashMap::with_capacity(resources.len());
    let mut merged: Vec<DescribeConfigsResource> = Vec::with_capacity(resources.len());
    let mut turns = Turns::new(event_loop);
    for mut resource in resources {
        turns.step().await;
        resource.configuration_keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
        let place = *places.entry(identity(&resource)).or_insert(merged.len());
        match merged.get_mut(place) {
            None => merged.push(resource),
            Some(first) => match (&mut first.configuration_keys, resource.configuration_keys) {
                (Some(keys), Some(more)) => keys.extend(more),
                (keys, _) => *keys = None,
            },
        }
    }
    merged
}

/// The key by which duplicates are detected. Broker ids are normalized, because each description of a broker is long.
fn identity(resource: &DescribeConfigsResource) -> (i8, String) {
    let name = resource.resource_name.as_str();
    let id = match resource.resource_type {
        BROKER | BROKER_LOGGER => name.parse::<i32>().ok(),
        _ => None,
    };
    (resource.resource_type, id.map_or_else(|| name.to_owned(), |id| id.to_string()))
}

/// The optional parts of a description that the client requests and its version supports.
struct Shown {
    synonyms: bool,
    documentation: bool,
    kinds: bool,
}

fn describe(
    services: &AdminServices,
    resource: &DescribeConfigsResource,
    dialect: Dialect,
) -> Result<Vec<Described>, Refusal> {
    let name = resource.resource_name.as_str();
    let is_named =
        |key: &str| resource.configuration_keys.iter().flatten().any(|named| named.as_str() == key);
    let forwards = services.control_plane.forwarding().is_some();
    match resource.resource_type {
        TOPIC => {
            check_topic_name(name)
                .map_err(|message| (ResponseError::InvalidTopicException, message.in_dialect(dialect)))?;
            match services.metadata.image().topic(name) {
                Some(topic) if forwards => {
                    let keys = describe_topic(&services.metadata.image().config, &topic.config, |_| true);
                    Ok(reveal_unknown(keys, &topic.config.unusable))
                }
                Some(topic) => {
                    let is_expected = |key: &str| dialect == Dialect::Kafka4 || is_named(key);
                    let image = services.metadata.image();
                    let factor = topic.partitions.first().map_or(1, |first| first.placement.replicas.len());
                    Ok(image.with_replication_defaults(
                        describe_topic(&image.config, &topic.config, is_expected),
                        factor,
                    ))
                }
                None => Err((ResponseError::UnknownTopicOrPartition, String::new())),
            }
        }
        BROKER if name.is_empty() => Ok(cluster_defaults(&services.metadata.image())),
        BROKER => {
            let id = services.metadata.image().broker.id;
            match name.parse() {
                Ok(requested) if id == requested => {
                    let image = services.metadata.image();
                    let factor = if services.control_plane.keeps_members() { REPLICAS_DEFAULT } else { 1 };
                    Ok(image
                        .with_replication_defaults(describe_broker_with(&image.config, id, is_named), factor))
                }
                Ok(requested) => {
                    let requested: i32 = requested;
                    Err((
                        ResponseError::InvalidRequest,
                        format!(
                            "Unexpected broker id, expected {id} or empty string, but received {requested}"
                        ),
                    ))
                }
                Err(_not_a_number) => Err((
                    ResponseError::InvalidRequest,
                    format!("Broker id must be an integer, but it is: {name}"),
                )),
            }
        }
        BROKER_LOGGER => {
            let id = services.metadata.image().broker.id;
            let refuse = |message| Err((ResponseError::InvalidRequest, message));
            match name.parse::<i32>() {
                Ok(requested) if requested == id => Ok(loggers::levels()
                    .into_iter()
                    .map(|(name, level)| Described::logger(name, level))
                    .collect()),
                Ok(requested) => {
                    refuse(format!("Unexpected broker id, expected {id} but received {requested}"))
                }
                Err(_) if name.is_empty() => refuse("Broker id must not be empty".to_owned()),
                Err(_not_a_number) => refuse(format!("Broker id must be an integer, but it is: {name}")),
            }
        }
        GROUP if name.is_empty() => {
            Err((ResponseError::InvalidRequest, "Group name must not be empty".to_owned()))
        }
        GROUP => {
            let image = services.metadata.image();
            let keys = describe_group(
                &image.config,
                image.group_overrides(name).unwrap_or(&GroupOverrides::default()),
            );
            Ok(if forwards { reveal_unknown(keys, &image.stored_group_settings(name)) } else { keys })
        }
        CLIENT_METRICS if forwards && name.is_empty() => Err((
            ResponseError::InvalidRequest,
            "Client metrics subscription name must not be empty".to_owned(),
        )),
        CLIENT_METRICS if forwards => {
            let stored = services.metadata.image().client_metrics().get(name).cloned();
            Ok(describe_subscription(&stored.unwrap_or_default()))
        }
        other => Err((ResponseError::InvalidRequest, format!("Unsupported resource type: {other}"))),
    }
}

/// The cluster-wide defaults, including the topics' durability keys. A tool that reads the settings here may
/// replace them through a Kafka broker, which removes every key that the tool does not send back.
fn cluster_defaults(image: &MetadataImage) -> Vec<Described> {
    let keys = image.durability_keys().iter();
    let keys = keys.map(|(topic, value)| Described::cluster_default(durability_key::of(*topic), value));
    describe_cluster_default(&image.config).into_iter().chain(keys).collect()
}

fn result(
    resource: &DescribeConfigsResource,
    described: Result<Vec<Described>, Refusal>,
    shown: &Shown,
) -> DescribeConfigsResult {
    let result = DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone());
    match described {
        Ok(keys) => {
            let names: Option<HashSet<&str>> = resource
                .configuration_keys
                .as_ref()
                .map(|names| names.iter().map(StrBytes::as_str).collect());
            let wanted =
                |key: &Described| names.as_ref().is_none_or(|names| names.contains(key.name.as_str()));
            let configs = keys.into_iter().filter(wanted).map(|key| entry(key, shown)).collect();
            // Kafka sends an empty error message on success.
            result.with_error_message(Some(StrBytes::from_static_str(""))).with_configs(configs)
        }
        Err((error, message)) => {
            result.with_error_code(error.code()).with_error_message(Some(StrBytes::from_string(message)))
        }
    }
}

fn entry(key: Described, shown: &Shown) -> DescribeConfigsResourceResult {
    let synonyms = if shown.synonyms { key.synonyms } else { Vec::new() };
    let entry = DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_string(key.name))
        .with_value(key.value.map(StrBytes::from_string))
        .with_read_only(key.read_only)
        .with_config_source(key.source.code())
        .with_is_sensitive(key.sensitive)
        .with_synonyms(synonyms.into_iter().map(synonym).collect());
    let documentation = key.documentation.filter(|_| shown.documentation);
    let entry = entry.with_documentation(documentation.map(StrBytes::from_static_str));
    if shown.kinds { entry.with_config_type(key.kind) } else { entry }
}

fn synonym(synonym: Synonym) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(StrBytes::from_string(synonym.name))
        .with_value(synonym.value.map(StrBytes::from_string))
        .with_source(synonym.source.code())
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;

    fn merged(resources: Vec<DescribeConfigsResource>) -> Vec<DescribeConfigsResource> {
        at_once(super::merged(&FakeLoop::default(), resources))
    }

    fn resource(name: &'static str, keys: Option<&[&'static str]>) -> DescribeConfigsResource {
        let keys = keys.map(|keys| keys.iter().map(|key| StrBytes::from_static_str(key)).collect());
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(StrBytes::from_static_str(name))
            .with_configuration_keys(keys)
    }

    #[test]
    fn a_duplicate_resource_is_described_once_with_all_requested_keys() {
        let requested = vec![
            resource("a", Some(&["x"])),
            resource("b", Some(&["x"])),
            resource("a", Some(&["y"])),
            resource("b", None),
            resource("b", Some(&["y"])),
        ];
        assert_eq!(merged(requested), [resource("a", Some(&["x", "y"])), resource("b", None)]);
    }

    /// If `7`, `+7`, `07` and `007` counted as different resources, a request with 100,000 spellings would
    /// get as many descriptions of the broker.
    #[test]
    fn a_broker_is_described_once_however_its_id_is_spelled() {
        let broker = |name| resource(name, Some(&["x"])).with_resource_type(BROKER);
        let merged = merged(vec![broker("7"), broker("+7"), broker("007"), broker("8"), broker("")]);
        let names: Vec<_> = merged.iter().map(|resource| resource.resource_name.as_str()).collect();
        assert_eq!(names, ["7", "8", ""]);
    }

    #[test]
    fn an_empty_key_list_means_all_keys() {
        assert_eq!(merged(vec![resource("a", Some(&[]))]), [resource("a", None)]);
    }
}
