//! `--delete` and `--delete-offsets`.

use std::collections::BTreeSet;
use std::io::Write;

use kafka_protocol::error::ResponseError;

use super::{list, selected};
use crate::admin::groups::{self, Listed};
use crate::admin::share_groups;
use crate::client::{Client, ClientError, KafkaError};
use crate::failure::Failure;
use crate::groups::delete::print_outcome;
use crate::groups::print_error;
use crate::groups::table::Table;
use crate::java;
use crate::options::Parsed;

pub fn groups(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let listed = list(client, &[])?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in selected(client, options)? {
        match check_deletable(&listed, &group).and_then(|()| groups::delete(client, &group)) {
            Ok(()) => deleted.push(group),
            Err(error) => failed.push((group, error.described())),
        }
    }
    java::hash_map_order(&mut deleted, |group| group);
    // Kafka's map of failures is a copy, which Java sizes for its entries.
    java::hash_order(&mut failed, 1, |(group, _)| java::string_hash(group));
    let deleted = java::join(deleted.iter().map(|group| format!("'{group}'")), ", ");
    print_outcome("share", &deleted, &failed, out)
}

/// DeleteGroups deletes a group of any type, so the tool must not send it for a consumer group of that name.
fn check_deletable(listed: &[Listed], group: &str) -> Result<(), ClientError> {
    let (code, message) = match listed.iter().find(|listed| listed.id == group) {
        None => (ResponseError::GroupIdNotFound, format!("Group '{group}' is not a share group.")),
        Some(listed) if listed.state != "Empty" => {
            (ResponseError::NonEmptyGroup, format!("Share group '{group}' is not EMPTY."))
        }
        Some(_) => return Ok(()),
    };
    Err(ClientError::Refused(KafkaError { code, message }))
}

pub fn offsets(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let group = options.value("group")?.unwrap_or_default();
    let topics: BTreeSet<&str> = options.values("topic").iter().map(String::as_str).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    let results = share_groups::delete_offsets(client, group, &topics);
    match &results {
        Ok(results) => {
            if let Some(error) = results.values().flatten().next() {
                print_refusal(error, out)?;
            }
        }
        Err(ClientError::Refused(error)) => print_refusal(error, out)?,
        Err(error) => print_unknown(&error.described(), out)?,
    }
    let mut table = Table::new(&topics);
    table.fit("TOPIC", 15, &|topic| (*topic).to_owned());
    table.last("STATUS", &|topic| match results.as_ref().map(|results| results.get(*topic)) {
        Ok(Some(None)) => "Successful".to_owned(),
        Ok(Some(Some(error))) => format!("Error: {}", error.message),
        Ok(None) => {
            format!("Error: Offset deletion result for topic \"{topic}\" was not included in the response")
        }
        Err(error) => format!("Error: {error}"),
    });
    Ok(table.print(out)?)
}

fn print_refusal(error: &KafkaError, out: &mut dyn Write) -> Result<(), Failure> {
    use ResponseError as E;
    match error.code {
        E::InvalidGroupId | E::GroupIdNotFound | E::GroupAuthorizationFailed | E::NonEmptyGroup => {
            print_error(out, &error.message)
        }
        // These errors appear in the per-topic table instead.
        E::TopicAuthorizationFailed | E::UnknownTopicOrPartition => Ok(()),
        _ => print_unknown(&error.described(), out),
    }
}

fn print_unknown(error: &str, out: &mut dyn Write) -> Result<(), Failure> {
    print_error(out, &format!("Encounter some unknown error: {error}"))
}
