//! `--reset-offsets`: plans new offsets group by group, commits them with
//! `--execute`, and prints what they are.

use std::collections::BTreeMap;
use std::io::Write;

use super::{Failure, plan, print_error, scenario, scope, selected};
use crate::admin::{TopicPartition, groups, offsets};
use crate::client::Client;
use crate::options::Parsed;
use crate::text_file;

/// The new offsets of each group.
pub type Plans = BTreeMap<String, BTreeMap<TopicPartition, i64>>;

pub fn reset(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let groups = selected(client, options)?;
    let given = read_plan(client, options, &groups)?;
    let mut plans = Plans::new();
    for group in groups {
        let state = groups::describe(client, &group)?.state;
        if !["Empty", "Dead"].contains(&state.as_str()) {
            print_error(
                out,
                &format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                ),
            )?;
            plans.insert(group, BTreeMap::new());
            continue;
        }
        let topic_partitions = scope::scope(client, options, &group)?;
        let planned = scenario::prepare(client, options, &group, &topic_partitions, given.as_ref(), out)?;
        if options.has("execute") {
            offsets::commit(client, &group, &planned)?;
        }
        plans.insert(group, planned);
    }
    match options.has("export") {
        true => writeln!(out, "{}", plan::to_csv(&plans, options.values("group").len() == 1))?,
        false => print(&plans, out)?,
    }
    Ok(())
}

/// Reads the plan of `--from-file` for these groups. The whole file is validated before the first group is reset.
pub fn read_plan(
    client: &mut Client,
    options: &Parsed,
    groups: &[String],
) -> Result<Option<plan::File>, Failure> {
    let Some(path) = options.value("from-file")? else { return Ok(None) };
    let text = text_file::read(path)
        .map_err(|error| Failure::message(format!("Unable to read file {path}: {error}")))?;
    let mut file = plan::from_csv(&text, options.values("group"))?;
    file.retain(|group, _| groups.contains(group));
    scope::check(client, &file)?;
    Ok(Some(file))
}

fn print(plans: &Plans, out: &mut dyn Write) -> Result<(), Failure> {
    if !plans.is_empty() {
        writeln!(out, "\n{:<30} {:<30} {:<10} {:<15}", "GROUP", "TOPIC", "PARTITION", "NEW-OFFSET")?;
    }
    for (group, offsets) in plans {
        for (topic_partition, offset) in offsets {
            writeln!(
                out,
                "{group:<30} {:<30} {:<10} {offset:<15}",
                topic_partition.topic, topic_partition.partition
            )?;
        }
    }
    Ok(())
}
