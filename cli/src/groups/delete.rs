//! `--delete` and `--delete-offsets`.

use std::collections::{BTreeMap, HashSet};
use std::io::Write;

use kafka_protocol::error::ResponseError;

use super::{Failure, print_error, scope, selected};
use crate::admin::{TopicPartition, groups, topics};
use crate::client::{Client, ClientError};
use crate::options::Parsed;

/// The Java wrapper exception that Kafka's tool prints in front of the cause.
const WRAPPER: &str = "java.util.concurrent.ExecutionException";

pub fn groups(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    let mut groups = selected(client, options)?;
    let mut seen = HashSet::new();
    groups.retain(|group| seen.insert(group.clone()));
    for group in groups {
        match groups::delete(client, &group) {
            Ok(()) => deleted.push(group),
            Err(error) => failed.push((group, format!("{WRAPPER}: {}", error.described()))),
        }
    }
    // Kafka 3.2.0 reports an empty list of deleted groups as one group with an empty name.
    let is_quoted = failed.is_empty() || !deleted.is_empty();
    let deleted = if is_quoted { format!("'{}'", deleted.join("', '")) } else { String::new() };
    print_outcome("consumer", &deleted, &failed, out)
}

/// Reports the deletion of groups of one `kind`: the list of those that were `deleted`, and the error of each
/// other group.
pub fn print_outcome(
    kind: &str,
    deleted: &str,
    failed: &[(String, String)],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if failed.is_empty() {
        return Ok(writeln!(out, "Deletion of requested {kind} groups ({deleted}) was successful.")?);
    }
    print_error(out, &format!("Deletion of some {kind} groups failed:"))?;
    for (group, why) in failed {
        writeln!(out, "* Group '{group}' could not be deleted due to: {why}")?;
    }
    if !deleted.is_empty() {
        writeln!(out, "\nThese {kind} groups were deleted successfully: {deleted}")?;
    }
    Ok(())
}

pub fn offsets(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let group = options.value("group")?.unwrap_or_default().to_owned();
    let asked = options.values("topic");
    let mut statuses: BTreeMap<TopicPartition, Option<ClientError>> = BTreeMap::new();
    let topic_partitions = topic_partitions(client, asked, &mut statuses)?;
    let whole = match groups::delete_offsets(client, &group, &topic_partitions) {
        Ok(results) => {
            let results = results
                .into_iter()
                .map(|(topic_partition, error)| (topic_partition, error.map(ClientError::Refused)));
            statuses.extend(results);
            first_refusal(&topic_partitions, &statuses)
        }
        Err(ClientError::Refused(refused)) => {
            let each = topic_partitions.iter().map(|topic_partition| {
                (topic_partition.clone(), Some(ClientError::Refused(refused.clone())))
            });
            statuses.extend(each);
            Some(refused.code)
        }
        Err(error) => return Err(error.into()),
    };
    print_verdict(whole, &group, &asked.join(", "), out)?;
    writeln!(out, "\n{:<30} {:<15} {:<15}", "TOPIC", "PARTITION", "STATUS")?;
    let mut rows: Vec<_> = statuses.into_iter().collect();
    rows.sort_by_key(|(topic_partition, _)| {
        format!("{}{}", topic_partition.topic, topic_partition.partition)
    });
    for (topic_partition, error) in rows {
        let partition = if topic_partition.partition >= 0 {
            topic_partition.partition.to_string()
        } else {
            "Not Provided".to_owned()
        };
        let status = error.map_or("Successful".to_owned(), |error| format!("Error: {}", error.described()));
        writeln!(out, "{:<30} {partition:<15} {status:<15}", topic_partition.topic)?;
    }
    Ok(())
}

/// Expands whole topics into their partitions, and records an error for a topic that does not exist.
fn topic_partitions(
    client: &mut Client,
    asked: &[String],
    statuses: &mut BTreeMap<TopicPartition, Option<ClientError>>,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut topic_partitions = Vec::new();
    for text in asked.iter().filter(|text| text.contains(':')) {
        topic_partitions.extend(scope::partitions(text)?);
    }
    for topic in asked.iter().filter(|text| !text.contains(':')) {
        match topics::describe(client, std::slice::from_ref(topic)) {
            Ok(described) => topic_partitions.extend(scope::all_partitions(&described)),
            Err(error) => {
                statuses.insert(TopicPartition::new(topic, -1), Some(error));
            }
        }
    }
    Ok(topic_partitions)
}

fn first_refusal(
    topic_partitions: &[TopicPartition],
    statuses: &BTreeMap<TopicPartition, Option<ClientError>>,
) -> Option<ResponseError> {
    topic_partitions.iter().find_map(|topic_partition| match statuses.get(topic_partition) {
        Some(Some(ClientError::Refused(refused))) => Some(refused.code),
        _ => None,
    })
}

fn print_verdict(
    whole: Option<ResponseError>,
    group: &str,
    topics: &str,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    use ResponseError as E;
    match whole {
        None => {
            writeln!(out, "Request succeed for deleting offsets with topic {topics} group {group}")?;
            Ok(())
        }
        Some(E::InvalidGroupId) => print_error(out, &format!("'{group}' is not valid.")),
        Some(E::GroupIdNotFound) => print_error(out, &format!("'{group}' does not exist.")),
        Some(E::GroupAuthorizationFailed) => {
            print_error(out, &format!("Access to '{group}' is not authorized."))
        }
        Some(E::NonEmptyGroup) => print_error(
            out,
            &format!(
                "Deleting offsets of a consumer group '{group}' is forbidden if the group is not empty."
            ),
        ),
        Some(E::GroupSubscribedToTopic | E::TopicAuthorizationFailed | E::UnknownTopicOrPartition) => {
            print_error(out, "Encounter some partition level error, see the follow-up details:")
        }
        Some(other) => print_error(out, &format!("Encounter some unknown error: {other}")),
    }
}
