//! Selects the partitions of a reset: `--all-topics`, `--topic` with whole topics or `topic:0,1`, or those of a file.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError::{InvalidTopicException, UnknownTopicOrPartition};

use super::{Failure, plan};
use crate::admin::topics::{self, Topic};
use crate::admin::{TopicPartition, offsets};
use crate::client::{Client, KafkaError};
use crate::java;
use crate::options::Parsed;

/// # Errors
/// If a topic does not exist, or no scope is given.
pub fn scope(client: &mut Client, options: &Parsed, group: &str) -> Result<Vec<TopicPartition>, Failure> {
    if options.has("all-topics") {
        return Ok(offsets::committed(client, group)?.into_keys().collect());
    }
    named(client, options)
}

/// The partitions that `--topic` names; none if a file names them.
///
/// # Errors
/// As [`scope`].
pub fn named(client: &mut Client, options: &Parsed) -> Result<Vec<TopicPartition>, Failure> {
    if !options.has("topic") {
        return match options.has("from-file") {
            true => Ok(Vec::new()),
            false => Err(Failure::usage("One of the reset scopes should be defined: --all-topics, --topic.")),
        };
    }
    let (single, whole): (Vec<&String>, Vec<&String>) =
        options.values("topic").iter().partition(|text| text.contains(':'));
    let mut topic_partitions = Vec::new();
    for text in single {
        topic_partitions.extend(partitions(text)?);
    }
    let whole: Vec<String> = whole.into_iter().cloned().collect();
    topic_partitions.extend(all_partitions(&topics::describe(client, &whole)?));
    Ok(topic_partitions)
}

pub fn all_partitions(topics: &[Topic]) -> Vec<TopicPartition> {
    let topic_partitions = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| TopicPartition::new(&topic.name, one.index)));
    topic_partitions.collect()
}

/// Rejects a file that names a topic or partition that does not exist.
///
/// # Errors
/// Names the first such line.
pub fn check(client: &mut Client, file: &plan::File) -> Result<(), Failure> {
    let mut topic_partitions: Vec<(&TopicPartition, usize)> =
        file.values().flatten().map(|(topic_partition, given)| (topic_partition, given.line)).collect();
    if topic_partitions.is_empty() {
        return Ok(());
    }
    topic_partitions.sort_by_key(|(_, line)| *line);
    let mut names: Vec<String> =
        topic_partitions.iter().map(|(topic_partition, _)| topic_partition.topic.clone()).collect();
    names.sort();
    names.dedup();
    let response = client.describe_topics(Some(&names))?;
    let found = response.topics.iter().filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic)));
    let found: BTreeMap<&str, _> = found.collect();
    for (TopicPartition { topic, partition }, line) in topic_partitions {
        let refused = |why: String| Failure::message(format!("Line {line} of the reset plan: {why}"));
        let Some(known) = found.get(topic.as_str()) else { continue };
        match KafkaError::of(known.error_code, None) {
            None if known.partitions.iter().any(|one| one.partition_index == *partition) => {}
            None => {
                let last = known.partitions.len().saturating_sub(1);
                return Err(refused(format!(
                    "the topic `{topic}` has no partition {partition}, only 0 to {last}"
                )));
            }
            Some(KafkaError { code: UnknownTopicOrPartition | InvalidTopicException, .. }) => {
                return Err(refused(format!("the topic `{topic}` does not exist")));
            }
            // A topic that is being created will have its partitions shortly.
            Some(error) if error.code.is_retriable() => {}
            Some(error) => return Err(refused(format!("{topic}: {}", error.message))),
        }
    }
    Ok(())
}

/// Parses `topic:0,1,2`.
///
/// # Errors
/// If a partition is not a number.
pub fn partitions(text: &str) -> Result<Vec<TopicPartition>, Failure> {
    let parts: Vec<&str> = text.split(':').collect();
    let [topic, indexes] = parts.as_slice() else {
        return Err(Failure::usage(format!(
            "Invalid topic arg '{text}', expected topic name and partitions"
        )));
    };
    let topic_partition = |index: &str| match index.parse() {
        Ok(index) => Ok(TopicPartition::new(topic, index)),
        Err(_) => {
            Err(Failure::usage(format!("Invalid partition '{index}' specified in topic arg '{text}''")))
        }
    };
    java::split(indexes, ',').map(topic_partition).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_with_comma_separated_partitions_is_parsed() {
        assert_eq!(partitions("t:0,2,").unwrap(), [TopicPartition::new("t", 0), TopicPartition::new("t", 2)]);
        assert!(partitions("t:0,x").unwrap_err().text().starts_with("Invalid partition 'x'"));
        assert!(partitions("a:b:c").unwrap_err().text().starts_with("Invalid topic arg 'a:b:c'"));
    }
}
