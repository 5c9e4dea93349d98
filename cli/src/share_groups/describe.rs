//! `--describe`: start offsets with their lag, members, or the state of share groups.

use std::io::Write;

use super::selected;
use crate::admin::groups::Group;
use crate::admin::share_groups;
use crate::client::Client;
use crate::failure::Failure;
use crate::groups::print_error;
use crate::groups::table::{self, Table, or_none};
use crate::options::Parsed;

pub fn describe(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut described = Vec::new();
    for id in selected(client, options)? {
        described.push(share_groups::describe(client, &id)?);
    }
    let verbose = options.has("verbose");
    for mut group in described {
        if options.has("members") {
            group.members.sort_by(|a, b| a.id.cmp(&b.id));
            print_members(&group, verbose, out)?;
        } else if options.has("state") {
            print_state(client, &group, verbose, out)?;
        } else {
            print_offsets(client, &group.id, verbose, out)?;
        }
    }
    Ok(())
}

fn print_offsets(
    client: &mut Client,
    group: &str,
    verbose: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let rows: Vec<_> = share_groups::starts(client, group)?.into_iter().collect();
    if rows.is_empty() {
        return Ok(writeln!(out, "\nShare group '{group}' has no offset information.")?);
    }
    let mut table = Table::new(&rows);
    table.fit("GROUP", 15, &|_| group.to_owned());
    table.fit("TOPIC", 15, &|(topic_partition, _)| topic_partition.topic.clone());
    table.fixed("PARTITION", 10, &|(topic_partition, _)| topic_partition.partition.to_string());
    if verbose {
        table.fixed("LEADER-EPOCH", 13, &|(_, start)| or_none(start.and_then(|start| start.leader_epoch)));
    }
    table.fixed("START-OFFSET", 13, &|(_, start)| or_none(start.map(|start| start.offset)));
    table.last("LAG", &|(_, start)| or_none(start.and_then(|start| start.lag)));
    Ok(table.print(out)?)
}

/// Tells the user why a group has no members.
fn explain_state(group: &Group, out: &mut dyn Write) -> Result<(), Failure> {
    if group.state == "Dead" {
        print_error(out, &format!("Share group '{}' does not exist.", group.id))?;
    } else if group.state == "Empty" {
        out.flush()?;
        tell!("\nShare group '{}' has no active members.", group.id);
    }
    Ok(())
}

fn print_members(group: &Group, verbose: bool, out: &mut dyn Write) -> Result<(), Failure> {
    explain_state(group, out)?;
    if group.members.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&group.members);
    table.fit("GROUP", 15, &|_| group.id.clone());
    table.fit("CONSUMER-ID", 15, &|member| member.id.clone());
    table.fit("HOST", 15, &|member| member.host.clone());
    table.fit("CLIENT-ID", 15, &|member| member.client.clone());
    table.fixed("#PARTITIONS", 12, &|member| member.assignment.len().to_string());
    if verbose {
        table.fixed("MEMBER-EPOCH", 13, &|member| or_none(member.epoch));
    }
    table.last("ASSIGNMENT", &|member| table::assignment(&member.assignment));
    Ok(table.print(out)?)
}

fn print_state(
    client: &mut Client,
    group: &Group,
    verbose: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let node = client.coordinator(&group.id)?;
    explain_state(group, out)?;
    let mut table = Table::new(std::slice::from_ref(group));
    table.fit("GROUP", 15, &|group| group.id.clone());
    table.fit("COORDINATOR (ID)", 25, &|_| table::coordinator(&node));
    table.fixed("STATE", 15, &|group| group.state.clone());
    if verbose {
        table.fixed("GROUP-EPOCH", 12, &|group| or_none(group.epochs.map(|epochs| epochs.group)));
        table.fixed("ASSIGNMENT-EPOCH", 17, &|group| or_none(group.epochs.map(|epochs| epochs.assignment)));
    }
    table.last("#MEMBERS", &|group| group.members.len().to_string());
    Ok(table.print(out)?)
}
