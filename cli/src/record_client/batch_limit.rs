//! Finds the largest batch that a topic accepts.
//!
//! The Java producer splits a batch that the broker refuses as too large. librdkafka drops its records, and has sent later ones by
//! then, so sending them again would reorder the partition. Instead, no batch is made larger than the topic's limit.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::property::Translated;
use crate::admin::configs::{self, Resource};
use crate::admin::topic_name;
use crate::bounds::BATCH_LIMIT_WAIT;
use crate::client::{Client, ClientError, Target};

/// The topic settings that limit a batch.
const LIMITS: [&str; 2] = ["max.message.bytes", "segment.bytes"];

/// The bit of DescribeConfigs among a topic's authorized operations, which Metadata has from version 8.
const DESCRIBE_CONFIGS: i32 = 1 << 10;

/// The limit in bytes. None if the broker names none.
///
/// # Errors
/// If the topic's settings cannot be read, as without the permission DescribeConfigs.
pub(super) fn look_up(config: &Translated, topic: &str) -> Result<Option<i64>, ClientError> {
    let mut settings = config.client_settings();
    settings.api_timeout = BATCH_LIMIT_WAIT;
    settings.request_timeout = BATCH_LIMIT_WAIT;
    let mut client = Client::new(config.given.get("bootstrap.servers").unwrap_or_default(), settings)?;
    if is_denied(&mut client, topic)? {
        return Err(ClientError::refused(ResponseError::TopicAuthorizationFailed.code(), None));
    }
    let entries = configs::describe(&mut client, &Resource::Topic(topic.to_owned()), false)?;
    let limits = entries.iter().filter(|entry| LIMITS.contains(&entry.name.as_str()));
    Ok(limits.filter_map(|entry| entry.value.as_ref()?.parse().ok()).min())
}

/// Asks for the permission first, because the broker logs a denied request as if the user had attempted something.
fn is_denied(client: &mut Client, topic: &str) -> Result<bool, ClientError> {
    let response = client.call(&Target::Any, |version| {
        MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))]))
            .with_include_topic_authorized_operations(version >= 8)
    })?;
    // The value is negative if the broker does not tell.
    let mut operations = response.topics.iter().map(|topic| topic.topic_authorized_operations);
    Ok(operations.any(|operations| operations >= 0 && operations & DESCRIBE_CONFIGS == 0))
}
