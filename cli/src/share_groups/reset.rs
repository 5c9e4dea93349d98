//! `--reset-offsets`: plans new start offsets for one share group, stores them with `--execute`, and prints them.

use std::io::Write;

use kafka_protocol::error::ResponseError;

use crate::admin::{TopicPartition, share_groups, topics};
use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::groups::reset::{Plans, read_plan};
use crate::groups::scenario::{self, Offsets};
use crate::groups::table::Table;
use crate::groups::{plan, print_error, scope};
use crate::java;
use crate::options::Parsed;

pub fn reset(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let group = options.value("group")?.unwrap_or_default().to_owned();
    check_inactive(client, &group)?;
    let planned = prepare(client, options, &group, out)?;
    if options.has("execute") && !planned.is_empty() {
        share_groups::alter(client, &group, &planned)?;
    }
    if options.has("export") {
        return Ok(writeln!(out, "{}", plan::to_csv(&Plans::from([(group, planned)]), true))?);
    }
    if planned.is_empty() {
        return Ok(writeln!(out)?);
    }
    let rows: Vec<(TopicPartition, i64)> = planned.into_iter().collect();
    let mut table = Table::new(&rows);
    table.fit("GROUP", 15, &|_| group.clone());
    table.fit("TOPIC", 15, &|(topic_partition, _)| topic_partition.topic.clone());
    table.fixed("PARTITION", 10, &|(topic_partition, _)| topic_partition.partition.to_string());
    table.last("NEW-OFFSET", &|(_, offset)| offset.to_string());
    Ok(table.print(out)?)
}

/// Fails if the group is active. A group that does not exist is accepted, since the reset creates it.
fn check_inactive(client: &mut Client, group: &str) -> Result<(), Failure> {
    match share_groups::describe(client, group) {
        Ok(described) if ["Empty", "Dead"].contains(&described.state.as_str()) => return Ok(()),
        Err(ClientError::Refused(error)) if error.code == ResponseError::GroupIdNotFound => return Ok(()),
        Ok(_) => tell!("Share group '{group}' is not empty."),
        Err(error) => tell!("{error}"),
    }
    Err(Failure::Reported(1))
}

fn prepare(
    client: &mut Client,
    options: &Parsed,
    group: &str,
    out: &mut dyn Write,
) -> Result<Offsets, Failure> {
    let given = read_plan(client, options, &[group.to_owned()])?;
    if given.as_ref().is_some_and(|file| !file.contains_key(group)) {
        print_error(out, &format!("No reset plan for group {group} found."))?;
        return Ok(Offsets::new());
    }
    let topic_partitions = match options.has("all-topics") {
        true => share_groups::starts(client, group)?.into_keys().collect(),
        false => scope::named(client, options)?,
    };
    check_existence(client, &topic_partitions)?;
    if options.has("to-current") {
        return current(client, group, &topic_partitions);
    }
    scenario::prepare(client, options, group, &topic_partitions, given.as_ref(), out)
}

fn check_existence(client: &mut Client, topic_partitions: &[TopicPartition]) -> Result<(), Failure> {
    let names: Vec<String> =
        crate::admin::by_topic(topic_partitions).into_keys().map(str::to_owned).collect();
    let mut existing = scope::all_partitions(&topics::describe(client, &names)?);
    existing.sort();
    let missing = java::join(
        topic_partitions.iter().filter(|topic_partition| existing.binary_search(topic_partition).is_err()),
        ",",
    );
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Failure::message(format!("The partitions \"{missing}\" do not exist"))),
    }
}

/// The start offsets, or the end of the log where the group has no state.
fn current(
    client: &mut Client,
    group: &str,
    topic_partitions: &[TopicPartition],
) -> Result<Offsets, Failure> {
    let starts = share_groups::starts(client, group)?;
    // A partition with state but no start offset may have unacknowledged records, which a reset to the end of
    // the log would skip.
    if let Some(topic_partition) =
        topic_partitions.iter().find(|topic_partition| starts.get(topic_partition) == Some(&None))
    {
        return Err(Failure::message(format!(
            "Share group '{group}' has no start offset for {topic_partition} yet. Select the other partitions with --topic."
        )));
    }
    let known = starts
        .into_iter()
        .filter_map(|(topic_partition, start)| Some((topic_partition, start?.offset)))
        .collect();
    scenario::current(client, &known, topic_partitions)
}
