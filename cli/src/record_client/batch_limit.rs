//! Finds the largest batch that a topic accepts.
//!
//! The Java producer splits a batch that the broker refuses as too large. librdkafka drops its records, and has sent later ones by
//! then, so sending them again would reorder the partition. Instead, no batch is made larger than the topic's limit.

use super::property::Translated;
use crate::admin::configs::{self, Resource};
use crate::bounds::BATCH_LIMIT_WAIT;
use crate::client::{Client, ClientError};

/// The topic settings that limit a batch.
const LIMITS: [&str; 2] = ["max.message.bytes", "segment.bytes"];

/// The limit in bytes. None if the broker names none.
///
/// # Errors
/// If the topic's settings cannot be read, as without the permission DescribeConfigs.
pub(super) fn look_up(config: &Translated, topic: &str) -> Result<Option<i64>, ClientError> {
    let mut settings = config.client_settings();
    settings.api_timeout = BATCH_LIMIT_WAIT;
    settings.request_timeout = BATCH_LIMIT_WAIT;
    let mut client = Client::new(config.given.get("bootstrap.servers").unwrap_or_default(), settings)?;
    let entries = configs::describe(&mut client, &Resource::Topic(topic.to_owned()), false)?;
    let limits = entries.iter().filter(|entry| LIMITS.contains(&entry.name.as_str()));
    Ok(limits.filter_map(|entry| entry.value.as_ref()?.parse().ok()).min())
}
