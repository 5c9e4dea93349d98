//! `--describe`: offsets with their lag, members, or the state of groups.
//!
//! A classic group is printed in the layout of Kafka 3.2.0, which scripts parse. A group with the consumer
//! protocol (KIP-848) is printed in that of Kafka 4.4.0, which has the epochs.

use std::collections::HashSet;
use std::io::Write;

use super::table::{self, NONE, Table, or_none};
use super::{Failure, print_error, selected};
use crate::admin::TopicPartition;
use crate::admin::groups::{self, Group, Member};
use crate::admin::offsets::{self, Committed};
use crate::client::Client;
use crate::java;
use crate::options::Parsed;

pub fn describe(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut ids = selected(client, options)?;
    ids.sort();
    ids.dedup();
    // Describe all groups before printing the first, so that an error does not leave a partial table.
    let mut described = Vec::new();
    for id in &ids {
        described.push(groups::describe(client, id)?);
    }
    let verbose = options.has("verbose");
    for group in &described {
        if options.has("members") {
            print_members(group, verbose, out)?;
        } else if options.has("state") {
            print_state(client, group, verbose, out)?;
        } else {
            print_offsets(group, &rows(client, group)?, verbose, out)?;
        }
    }
    Ok(())
}

/// A line of the table of offsets.
struct Row<'a> {
    topic_partition: TopicPartition,
    committed: Option<Committed>,
    end: Option<i64>,
    member: Option<&'a Member>,
}

/// The rows of a group: first the assigned partitions, by members with the most first, then the partitions
/// that only have a committed offset.
fn rows<'a>(client: &mut Client, group: &'a Group) -> Result<Vec<Row<'a>>, Failure> {
    let committed = offsets::committed_with_epochs(client, &group.id)?;
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));
    let mut topic_partitions: Vec<(TopicPartition, Option<&Member>)> = Vec::new();
    for member in members {
        topic_partitions.extend(
            sorted(group, member.assignment.clone()).map(|topic_partition| (topic_partition, Some(member))),
        );
    }
    let assigned: HashSet<&TopicPartition> =
        group.members.iter().flat_map(|member| &member.assignment).collect();
    let unassigned =
        committed.keys().filter(|topic_partition| !assigned.contains(topic_partition)).cloned().collect();
    topic_partitions.extend(sorted(group, unassigned).map(|topic_partition| (topic_partition, None)));

    let asked: Vec<(TopicPartition, i64)> = topic_partitions
        .iter()
        .map(|(topic_partition, _)| (topic_partition.clone(), offsets::LATEST))
        .collect();
    let ends = offsets::at(client, &asked)?;
    let row = |(topic_partition, member)| Row {
        committed: committed.get(&topic_partition).copied(),
        end: ends.get(&topic_partition).and_then(|end| end.as_ref().ok().copied()),
        topic_partition,
        member,
    };
    Ok(topic_partitions.into_iter().map(row).collect())
}

fn sorted(group: &Group, mut topic_partitions: Vec<TopicPartition>) -> impl Iterator<Item = TopicPartition> {
    topic_partitions.sort();
    if group.is_classic() {
        topic_partitions.sort_by_key(|topic_partition| topic_partition.partition);
    }
    topic_partitions.into_iter()
}

/// Prints a notice about the group's state if needed, and returns whether there is anything to show.
fn is_shown(group: &Group, rows: usize, out: &mut dyn Write) -> Result<bool, Failure> {
    match group.state.as_str() {
        "Dead" => print_error(out, &format!("Consumer group '{}' does not exist.", group.id))?,
        "Empty" => {
            out.flush()?;
            tell!("\nConsumer group '{}' has no active members.", group.id);
        }
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            out.flush()?;
            tell!("\nWarning: Consumer group '{}' is rebalancing.", group.id);
        }
        "Stable" => {}
        other => {
            return Err(Failure::message(format!(
                "Expected a valid consumer group state, but found '{other}'."
            )));
        }
    }
    Ok(group.state != "Dead" && rows > 0)
}

fn print_offsets(group: &Group, rows: &[Row<'_>], verbose: bool, out: &mut dyn Write) -> Result<(), Failure> {
    if !is_shown(group, rows.len(), out)? {
        return Ok(());
    }
    let offset = |row: &Row<'_>| row.committed.map(|committed| committed.offset);
    let mut table = Table::new(rows);
    table.fit("GROUP", 15, &|_| group.id.clone());
    table.fit("TOPIC", 15, &|row| row.topic_partition.topic.clone());
    table.fixed("PARTITION", 10, &|row| row.topic_partition.partition.to_string());
    if verbose && !group.is_classic() {
        table.fixed("LEADER-EPOCH", 15, &|row| or_none(row.committed.and_then(|one| one.leader_epoch)));
    }
    table.fixed("CURRENT-OFFSET", 15, &|row| or_none(offset(row)));
    table.fixed("LOG-END-OFFSET", 15, &|row| or_none(row.end));
    table.fixed("LAG", 15, &|row| or_none(offset(row).zip(row.end).map(|(offset, end)| end - offset)));
    table.fit("CONSUMER-ID", 15, &|row| or_none(row.member.map(|member| &member.id)));
    table.fit("HOST", 15, &|row| or_none(row.member.map(|member| &member.host)));
    table.last("CLIENT-ID", &|row| or_none(row.member.map(|member| &member.client)));
    Ok(table.print(out)?)
}

fn print_members(group: &Group, verbose: bool, out: &mut dyn Write) -> Result<(), Failure> {
    // Kafka 4 prints the header for an empty group too.
    if !is_shown(group, group.members.len(), out)? && group.is_classic() {
        return Ok(());
    }
    let mut table = Table::new(&group.members);
    table.fit("GROUP", 15, &|_| group.id.clone());
    table.fit("CONSUMER-ID", 15, &|member| member.id.clone());
    if group.members.iter().any(|member| member.instance.is_some()) {
        table.fit("GROUP-INSTANCE-ID", 17, &|member| member.instance.clone().unwrap_or_default());
    }
    table.fit("HOST", 15, &|member| member.host.clone());
    table.fit("CLIENT-ID", 15, &|member| member.client.clone());
    table.fixed("#PARTITIONS", 15, &|member| member.assignment.len().to_string());
    match (verbose, group.epochs) {
        (false, _) => table.last("", &|_| String::new()),
        (true, None) => table.last("ASSIGNMENT", &|member| classic_assignment(&member.assignment)),
        (true, Some(epochs)) => add_epochs(&mut table, &group.members, epochs.assignment),
    }
    Ok(table.print(out)?)
}

fn add_epochs(table: &mut Table<'_, Member>, members: &[Member], target_epoch: i32) {
    let assignment = |topic_partitions: &[TopicPartition]| {
        or_none(Some(table::assignment(topic_partitions)).filter(|text| !text.is_empty()))
    };
    table.fixed("CURRENT-EPOCH", 15, &|member| or_none(member.epoch));
    table.fit("CURRENT-ASSIGNMENT", 20, &|member| assignment(&member.assignment));
    table.fixed("TARGET-EPOCH", 15, &|_| target_epoch.to_string());
    table.fit("TARGET-ASSIGNMENT", 20, &|member| assignment(&member.target));
    let has = |upgraded| members.iter().any(|member| member.upgraded == Some(upgraded));
    if has(true) && has(false) {
        table.last("UPGRADED", &|member| or_none(member.upgraded));
    }
}

/// Formats an assignment as `topic(0,1), other(2)`.
fn classic_assignment(topic_partitions: &[TopicPartition]) -> String {
    if topic_partitions.is_empty() {
        return NONE.to_owned();
    }
    let topics = table::partitions_by_topic(topic_partitions).into_iter();
    java::join(topics.map(|(topic, partitions)| format!("{topic}({partitions})")), ", ")
}

fn print_state(
    client: &mut Client,
    group: &Group,
    verbose: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let node = client.coordinator(&group.id)?;
    if !is_shown(group, 1, out)? {
        return Ok(());
    }
    let mut table = Table::new(std::slice::from_ref(group));
    if let Some(epochs) = group.epochs {
        table.fit("GROUP", 15, &|group| group.id.clone());
        table.fit("COORDINATOR (ID)", 25, &|_| table::coordinator(&node));
        let strategy = Some(&group.strategy).filter(|name| !name.is_empty());
        table.fixed("ASSIGNMENT-STRATEGY", 20, &|_| or_none(strategy));
        table.fixed("STATE", 20, &|group| group.state.clone());
        if verbose {
            table.fixed("GROUP-EPOCH", 15, &|_| epochs.group.to_string());
            table.fixed("TARGET-ASSIGNMENT-EPOCH", 25, &|_| epochs.assignment.to_string());
        }
    } else {
        let coordinator = format!("{}:{} ({})", node.address.host, node.address.port, node.id);
        // Kafka 3.2.0 applies the coordinator's width to the group's column.
        table.fixed("GROUP", coordinator.len().max(25), &|group| group.id.clone());
        table.fixed("COORDINATOR (ID)", 25, &|_| coordinator.clone());
        table.fixed("ASSIGNMENT-STRATEGY", 20, &|group| group.strategy.clone());
        table.fixed("STATE", 15, &|group| group.state.clone());
    }
    table.last("#MEMBERS", &|group| group.members.len().to_string());
    Ok(table.print(out)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::groups::Epochs;

    #[test]
    fn an_assignment_is_shown_by_topic_in_order() {
        assert_eq!(classic_assignment(&[]), "-");
        let topic_partitions =
            [TopicPartition::new("b", 1), TopicPartition::new("a", 2), TopicPartition::new("b", 0)];
        assert_eq!(classic_assignment(&topic_partitions), "a(2), b(0,1)");
    }

    fn verbose_members(upgraded: [bool; 2]) -> Vec<String> {
        let member = |upgraded| Member {
            id: "m".into(),
            host: "h".into(),
            client: "c".into(),
            epoch: Some(2),
            target: vec![TopicPartition::new("t", 0)],
            upgraded: Some(upgraded),
            ..Member::default()
        };
        let group = Group {
            id: "g".into(),
            state: "Stable".into(),
            epochs: Some(Epochs { group: 4, assignment: 3 }),
            members: upgraded.map(member).to_vec(),
            ..Group::default()
        };
        let mut out = Vec::new();
        print_members(&group, true, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        text.lines().skip(1).map(|line| java::join(line.split_whitespace(), " ")).collect()
    }

    #[test]
    fn only_a_migrating_group_shows_which_members_are_upgraded() {
        let mixed = verbose_members([true, false]);
        assert!(mixed[0].ends_with("TARGET-ASSIGNMENT UPGRADED"));
        assert_eq!(mixed[1..], ["g m h c 0 2 - 3 t:0 true", "g m h c 0 2 - 3 t:0 false"]);
        assert_eq!(verbose_members([true, true])[1], "g m h c 0 2 - 3 t:0");
    }
}
