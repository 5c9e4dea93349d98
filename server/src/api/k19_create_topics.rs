//! CreateTopics (key 19), versions 0 to 7.
//!
//! All valid topics of a request become durable together, and their logs exist before the response is sent, regardless
//! of `timeout`. In a cluster the controller creates them, and `timeout` limits the wait for their leaders. Version 0
//! has neither `validate_only` nor error messages; version 1 is version 2 without a throttle time. Version 5 and above
//! return the configuration, and version 7 the topic id.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::{TopicConfig, describe_topic};
use thalweg_metadata::{Creation, CreationError, Dialect, MetadataImage, TopicSpec};
use thalweg_runtime::{InTurns, Turns};

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, config_warning, oldest};
use crate::authorizer::{CLUSTER, Operation, ResourceKind};
use crate::quota;

pub(crate) static API: Api = Api {
    key: 19,
    name: "CreateTopics",
    versions: (0, 7),
    flexible: 5,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// The trailing field that version 0 lacks: `validate_only` set to false.
const NOT_ONLY_VALIDATE: &[u8] = &[0];

pub(crate) fn decode(request: &Request) -> Result<CreateTopicsRequest, RequestError> {
    match request.version {
        0 => request.decode_extended(OLDEST, NOT_ONLY_VALIDATE),
        1 => request.decode_as(OLDEST),
        _ => request.decode(),
    }
}

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut CreateTopicsRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let requested = match request.version {
        0 => decode(&request)?,
        version => request.decode_in_turns(&services.io, version.max(OLDEST), list).await?,
    };
    let mut named: HashMap<&str, usize> = HashMap::with_capacity(requested.topics.len());
    let mut turns = Turns::new(&services.io);
    for topic in &requested.topics {
        turns.step().await;
        *named.entry(topic.name.as_str()).or_default() += 1;
    }
    let access = request.access(&services.authorizer);
    let creates_all = access.would_allow(Operation::Create, ResourceKind::Cluster, CLUSTER);
    let (mut once, mut refused) = (Vec::new(), Vec::new());
    for topic in requested.topics.iter().filter(|topic| named[topic.name.as_str()] == 1) {
        turns.step().await;
        match creates_all || access.allows_topic(Operation::Create, &topic.name) {
            true => once.push(topic),
            false => refused.push(topic),
        }
    }
    let specs = once.iter().map(|topic| spec(topic)).collect_in_turns(&services.io).await;
    let timeout = Duration::from_millis(u64::try_from(requested.timeout_ms).unwrap_or(0));
    let create = async |specs: Vec<TopicSpec>, dry: bool| {
        services.control_plane.create_topics(specs, dry || requested.validate_only, timeout).await
    };
    let outcomes = if requested.validate_only {
        create(specs, true).await
    } else {
        let strictly = (request.version >= STRICT_FROM, services.io.now());
        let partitions = |_: &TopicSpec, (creation, _): &(Creation, i16)| creation.partitions;
        quota::change(&request.client.quota_state, strictly, specs, partitions, create).await
    };
    let shows_config = |name: &str| access.would_allow(Operation::DescribeConfigs, ResourceKind::Topic, name);
    let created = once.iter().zip(outcomes).map(|(topic, outcome)| {
        for config in topic.configs.iter().filter(|_| outcome.is_ok() && !requested.validate_only) {
            config_warning::log_of_topic(
                &topic.name,
                &config.name,
                config.value.as_deref().unwrap_or_default(),
            );
        }
        let result = result(&services.metadata.image(), topic, outcome, request.dialect());
        if shows_config(&topic.name) || result.error_code != 0 { result } else { without_config(result) }
    });
    let twice = named.into_iter().filter(|(_, times)| *times > 1).map(|(name, _)| {
        let message =
            request.dialect().choose("Found multiple entries for this topic.", "Duplicate topic name.");
        refusal(name, ResponseError::InvalidRequest, message)
    });
    let unauthorized = refused.into_iter().map(|topic| {
        let refused = refusal(&topic.name, ResponseError::TopicAuthorizationFailed, "Authorization failed.");
        let has_config_error = request.dialect() == Dialect::Kafka3 && !shows_config(&topic.name);
        if has_config_error { without_config(refused) } else { refused }
    });
    let reply = |topics| reply(&request, &CreateTopicsResponse::default().with_topics(topics));
    request.reply_in_turns(&services.io, created.chain(twice).chain(unauthorized).map(Some), reply).await
}

pub(crate) fn reply(request: &Request, response: &CreateTopicsResponse) -> Result<Reply, RequestError> {
    match request.version {
        0 => oldest::reply(request, |body| {
            body.count(Some(response.topics.len()))?;
            for topic in &response.topics {
                body.string(&topic.name)?;
                body.i16(topic.error_code);
            }
            Ok(())
        }),
        1 => oldest::reply_without_throttle(request, response, OLDEST),
        _ => request.reply(response),
    }
}

/// First version that supports THROTTLING_QUOTA_EXCEEDED.
const STRICT_FROM: i16 = 6;

/// The oldest version that `kafka-protocol` supports.
const OLDEST: i16 = 2;

fn spec(topic: &CreatableTopic) -> TopicSpec {
    let brokers = |ids: &[kafka_protocol::messages::BrokerId]| ids.iter().map(|id| id.0).collect();
    TopicSpec {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| (assignment.partition_index, brokers(&assignment.broker_ids)))
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string)))
            .collect(),
    }
}

fn result(
    image: &MetadataImage,
    topic: &CreatableTopic,
    outcome: Result<(Creation, i16), CreationError>,
    dialect: Dialect,
) -> CreatableTopicResult {
    let result = CreatableTopicResult::default().with_name(topic.name.clone());
    match outcome {
        Ok((creation, replicas)) => result
            .with_topic_id(creation.id)
            .with_error_message(None)
            .with_num_partitions(i32::try_from(creation.partitions).unwrap_or(i32::MAX))
            .with_replication_factor(replicas)
            .with_configs(Some(configs(image, &creation.config, replicas, dialect))),
        Err(error) => result
            .with_error_code(error.code().code())
            .with_error_message(Some(StrBytes::from_string(match error.code() {
                // No message is needed: on this error, clients look up the controller and retry.
                ResponseError::NotController => String::new(),
                _ => error.message.in_dialect(dialect),
            })))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(Some(Vec::new())),
    }
}

fn configs(
    image: &MetadataImage,
    topic: &TopicConfig,
    replicas: i16,
    dialect: Dialect,
) -> Vec<CreatableTopicConfigs> {
    let shown = |key: thalweg_config::Described| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_string(key.name))
            .with_value(key.value.map(StrBytes::from_string))
            .with_read_only(key.read_only)
            .with_config_source(key.source.code())
            .with_is_sensitive(key.sensitive)
    };
    let keys = describe_topic(&image.config, topic, |_| dialect == Dialect::Kafka4);
    image
        .with_replication_defaults(keys, usize::try_from(replicas).unwrap_or(1))
        .into_iter()
        .map(shown)
        .collect()
}

/// Removes the configuration, for a client that may create the topic but not describe its configs.
fn without_config(result: CreatableTopicResult) -> CreatableTopicResult {
    result
        .with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

fn refusal(name: &str, error: ResponseError, message: &'static str) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(kafka_protocol::messages::TopicName(StrBytes::from_string(name.to_owned())))
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_static_str(message)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
