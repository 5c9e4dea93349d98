//! CreateTopics requests that this broker builds or rewrites: for its own topics, and for topics with a `durability`.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{ApiKey, BrokerId, CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use thalweg_config::{BrokerConfig, ConfigSource};
use thalweg_metadata::{
    AlterationError, Caller, Creation, CreationError, CreationFault, ForwardError, TopicSpec, tiering,
};

use super::{Forwarder, durability};
use crate::channel::Api;

/// CreateTopics v7, the first version that returns topic ids.
const CREATE_TOPICS: Api = Api { name: "CreateTopics", key: ApiKey::CreateTopics as i16, min: 7, max: 7 };

/// A topic and its replication factor.
pub(super) type Created = Result<(Creation, i16), CreationError>;

/// The requested durability of each topic, or why the topic is refused.
type RequestedDurability = HashMap<TopicName, Result<String, AlterationError>>;

impl Forwarder {
    /// Forwards the topic creation to the controller, and then stores the durability of the topics that specify one.
    pub(crate) async fn create_requested_topics(
        self: &Rc<Self>,
        caller: Caller,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, ForwardError> {
        self.run(size(&request), async move |there| there.create(Some(&caller), request).await).await?
    }

    /// Creates topics with the broker's own principal. One result per topic, in order.
    pub(crate) async fn create_topics(
        self: &Rc<Self>,
        specs: Vec<TopicSpec>,
        validate_only: bool,
        timeout: Duration,
    ) -> Vec<Created> {
        let (count, request) = (specs.len(), request(specs, timeout).with_validate_only(validate_only));
        let create = self.run(size(&request), async move |there| there.create_each(None, request).await);
        create.await.unwrap_or_else(|error| vec![Err(error.into()); count])
    }

    /// Creates topics, and returns one result per topic, in order.
    pub(super) async fn create_each(
        &self,
        caller: Option<&Caller>,
        request: CreateTopicsRequest,
    ) -> Vec<Created> {
        let topics = request.topics.clone();
        let response = match self.create(caller, request).await {
            Ok(response) => response,
            Err(error) => return vec![Err(error.into()); topics.len()],
        };
        let results: HashMap<_, _> = response.topics.iter().map(|result| (&result.name, result)).collect();
        let image = self.member.metadata.image();
        topics.iter().map(|topic| created(topic, results.get(&topic.name).copied(), &image.config)).collect()
    }

    async fn create(
        &self,
        caller: Option<&Caller>,
        mut request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, ForwardError> {
        let mut wanted = take_durability(&mut request.topics);
        wanted.extend(untierable(&request.topics, &self.member.metadata.image().config));
        if wanted.values().any(Result::is_ok)
            && let Err(error) = self.check_durability_is_storable().await
        {
            wanted.values_mut().filter(|value| value.is_ok()).for_each(|value| *value = Err(error.clone()));
        }
        request.topics.retain(|topic| wanted.get(&topic.name).is_none_or(Result::is_ok));
        let mut response = CreateTopicsResponse::default();
        if !request.topics.is_empty() {
            let errors =
                |response: &CreateTopicsResponse| response.topics.iter().map(|one| one.error_code).collect();
            response = self.send(caller, CREATE_TOPICS, &request, errors).await?;
            self.complete(&mut response.topics, &wanted, request.validate_only).await;
        }
        let refused = wanted.into_iter().filter_map(|(name, value)| Some(refusal(name, &value.err()?)));
        response.topics.extend(refused);
        Ok(response)
    }

    /// Stores the durability of the topics that were created, and reports it in their results.
    async fn complete(
        &self,
        results: &mut [CreatableTopicResult],
        wanted: &RequestedDurability,
        validate_only: bool,
    ) {
        let value_of = |result: &CreatableTopicResult| {
            wanted.get(&result.name).filter(|_| result.error_code == 0)?.clone().ok()
        };
        let mut stored = Ok(());
        if !validate_only {
            let choices =
                results.iter().filter_map(|result| Some((result.topic_id, Some(value_of(result)?))));
            let choices: Vec<_> = choices.collect();
            stored = self.store_durability(&choices).await;
            self.catch_up().await;
            if !choices.is_empty() && stored.is_ok() {
                self.remove_stale_durability_keys().await;
            }
        }
        for result in results {
            match (value_of(result), &stored) {
                (None, _) => {}
                (Some(value), Ok(())) => show_durability(result, value),
                (Some(_), Err(error)) => *result = refusal(result.name.clone(), error),
            }
        }
    }
}

pub(super) fn size(request: &CreateTopicsRequest) -> usize {
    // A request that cannot be encoded fails when it is sent.
    request.compute_size(CREATE_TOPICS.max).unwrap_or(0) + size_of_val(&request.topics[..])
}

/// Removes `durability` from each topic's settings. As for any other key, the last of several values wins.
fn take_durability(topics: &mut [CreatableTopic]) -> RequestedDurability {
    let take = |topic: &mut CreatableTopic| {
        let config = topic.configs.extract_if(.., |config| &*config.name == durability::KEY).last()?;
        Some((topic.name.clone(), durability::parse(config.value.as_deref())))
    };
    topics.iter_mut().filter_map(take).collect()
}

/// The topics with a setting of tiered storage that would have no effect. The controller cannot know that about this broker.
fn untierable(topics: &[CreatableTopic], broker: &BrokerConfig) -> RequestedDurability {
    let refuse = |topic: &CreatableTopic| {
        let settings =
            topic.configs.iter().filter_map(|config| Some((&*config.name, config.value.as_deref()?)));
        let error = tiering::check_effect(broker, &topic.name, None, settings).err()?;
        Some((topic.name.clone(), Err(error.into())))
    };
    topics.iter().filter_map(refuse).collect()
}

/// Adds `durability` to the settings in a result, unless the controller has listed none because the client
/// may not describe them.
fn show_durability(result: &mut CreatableTopicResult, value: String) {
    if let Some(configs) = result.configs.as_mut().filter(|configs| !configs.is_empty()) {
        let config =
            CreatableTopicConfigs::default().with_name(durability::KEY.into()).with_value(Some(value.into()));
        configs.push(config.with_config_source(ConfigSource::Topic.code()));
    }
}

fn refusal(name: TopicName, error: &AlterationError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(error.code().code())
        .with_error_message(Some(error.to_string().into()))
}

pub(super) fn request(specs: Vec<TopicSpec>, timeout: Duration) -> CreateTopicsRequest {
    CreateTopicsRequest::default()
        .with_topics(specs.into_iter().map(creatable).collect())
        .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
}

fn creatable(spec: TopicSpec) -> CreatableTopic {
    let assignment = |(index, brokers): (i32, Vec<i32>)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.into_iter().map(BrokerId).collect())
    };
    let config = |(name, value): (String, Option<String>)| {
        CreatableTopicConfig::default().with_name(name.into()).with_value(value.map(StrBytes::from_string))
    };
    CreatableTopic::default()
        .with_name(TopicName(spec.name.into()))
        .with_num_partitions(spec.partitions)
        .with_replication_factor(spec.replication_factor)
        .with_assignments(spec.assignments.into_iter().map(assignment).collect())
        .with_configs(spec.configs.into_iter().map(config).collect())
}

fn created(topic: &CreatableTopic, result: Option<&CreatableTopicResult>, broker: &BrokerConfig) -> Created {
    let result = result.ok_or_else(|| ForwardError::Failed("its response omits this topic".to_owned()))?;
    if let Some(error) = ResponseError::try_from_code(result.error_code) {
        let fault = match error {
            ResponseError::TopicAlreadyExists => CreationFault::Exists,
            error => CreationFault::Controller(error),
        };
        let message = result.error_message.as_ref().map_or_else(|| error.to_string(), ToString::to_string);
        return Err(CreationError::new(fault, message));
    }
    let settings = topic.configs.iter().filter_map(|config| Some((&*config.name, config.value.as_deref()?)));
    let creation = Creation {
        id: result.topic_id,
        partitions: usize::try_from(result.num_partitions).unwrap_or(0),
        config: broker.stored_topic_config(settings, |_, _| {}),
    };
    Ok((creation, result.replication_factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_cannot_tier_does_not_forward_a_tiered_topic() {
        let topics = ["true", "false"].map(|value| {
            let configs = vec![("remote.storage.enable".to_owned(), Some(value.to_owned()))];
            creatable(TopicSpec { configs, ..TopicSpec::with_defaults(value.to_owned()) })
        });
        let refused = |file: &[(&str, &str)]| {
            let refused = untierable(&topics, &thalweg_metadata::MetadataImage::sample(1, file).config);
            Vec::from_iter(
                refused.into_iter().map(|(name, error)| (name.to_string(), error.unwrap_err().code())),
            )
        };
        assert_eq!(refused(&[]), [("true".to_owned(), ResponseError::InvalidConfig)]);
        assert_eq!(
            refused(&[("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/store")]),
            []
        );
    }

    #[test]
    fn durability_is_validated_and_never_reaches_the_controller() {
        let topic = |name: &str, configs: &[(&str, Option<&str>)]| {
            let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned)));
            creatable(TopicSpec { configs: configs.collect(), ..TopicSpec::with_defaults(name.to_owned()) })
        };
        let mut topics = [
            topic(
                "twice",
                &[("durability", Some("os")), ("retention.ms", Some("1")), ("durability", Some("disk"))],
            ),
            topic("invalid", &[("durability", Some("tape"))]),
            topic("null", &[("durability", None)]),
            topic("plain", &[]),
        ];
        let wanted = take_durability(&mut topics);
        let values =
            topics.each_ref().map(|topic| wanted.get(&topic.name).map(|value| value.as_deref().ok()));
        assert_eq!(values, [Some(Some("disk")), Some(None), Some(None), None]);
        assert_eq!(topics.map(|topic| topic.configs.len()), [1, 0, 0, 0]);
    }
}
