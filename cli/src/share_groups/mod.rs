//! `kafka-share-groups.sh`: lists, describes, resets and deletes share groups, like the tool of Kafka 4.4.0.
//!
//! Scopes, scenarios and plans of a reset are those of [the tool for consumer groups](crate::groups).

mod delete;
mod describe;
mod options;
mod reset;

use std::io::Write;
use std::time::Duration;

use crate::admin::groups::Listed;
use crate::admin::share_groups;
use crate::client::Client;
use crate::failure::Failure;
use crate::groups::{listing, print_error};
use crate::options::Parsed;
use crate::tool::Tool;
use crate::{java, session};

pub const TOOL: Tool = Tool {
    name: "share-groups",
    summary: "This tool helps to list, describe, delete and manage the offsets of share groups.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

const STATES: &[&str] = &["Stable", "Dead", "Empty"];

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options::check(options)?;
    // As in Kafka's tool, errors from here on are printed on stdout, and the exit code is 0.
    perform(options, out).or_else(|failure| match failure {
        Failure::Message(_) | Failure::Client(_) => {
            print_error(out, &format!("Executing share group command failed due to {}", failure.text()))
        }
        other => Err(other),
    })
}

fn perform(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let client = &mut session::connect(options)?;
    client.set_api_timeout(Duration::from_millis(options.number("timeout")?.unwrap_or_default()));
    if options.has("list") {
        let states = listing::states(options.value("state")?, STATES)?;
        listing::print(&list(client, &states)?, options.has("state"), out)
    } else if options.has("describe") {
        // Kafka's tool names the exception's class only here.
        describe::describe(client, options, out).map_err(|failure| match failure {
            Failure::Client(error) => Failure::message(error.described()),
            other => other,
        })
    } else if options.has("delete") {
        delete::groups(client, options, out)
    } else if options.has("reset-offsets") {
        reset::reset(client, options, out)
    } else {
        delete::offsets(client, options, out)
    }
}

/// The share groups in the order in which Kafka's tool prints them.
fn list(client: &mut Client, states: &[&str]) -> Result<Vec<Listed>, Failure> {
    let mut listed = share_groups::list(client, states)?;
    java::hash_map_order(&mut listed, |group| &group.id);
    Ok(listed)
}

/// The groups that `--group` names, or all groups, sorted and without duplicates.
fn selected(client: &mut Client, options: &Parsed) -> Result<Vec<String>, Failure> {
    let mut ids = match options.has("all-groups") {
        true => list(client, &[])?.into_iter().map(|group| group.id).collect(),
        false => options.values("group").to_vec(),
    };
    ids.sort();
    ids.dedup();
    Ok(ids)
}
