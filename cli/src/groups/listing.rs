//! `--list`: the ids, or with `--state` or `--type` a table.

use std::io::Write;

use super::Failure;
use super::table::Table;
use crate::admin::groups::{self, Listed};
use crate::client::Client;
use crate::java;
use crate::options::Parsed;

/// The group states as brokers spell them, in the order in which Kafka lists them.
const STATES: &[&str] =
    &["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];
const TYPES: &[&str] = &["Consumer", "Classic"];

pub fn list(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let types = types(options.value("type")?)?;
    let mut listed = groups::list(client, &states(options.value("state")?, STATES)?)?;
    if !options.has("type") {
        return print(&listed, options.has("state"), out);
    }
    listed.retain(|group| types.is_empty() || types.contains(&group.kind));
    java::hash_map_order(&mut listed, |group| &group.id);
    let width = listed.iter().map(|group| group.id.chars().count()).fold(15, usize::max) + 10;
    let mut table = Table::new(&listed);
    table.fixed("GROUP", width, &|group| group.id.clone());
    table.fixed("TYPE", 20, &|group| group.kind.to_owned());
    if options.has("state") {
        table.fixed("STATE", 20, &state);
    }
    Ok(table.print_lines(out)?)
}

/// Prints the ids, or a table of ids and states.
pub fn print(listed: &[Listed], with_state: bool, out: &mut dyn Write) -> Result<(), Failure> {
    if !with_state {
        return Ok(listed.iter().try_for_each(|group| writeln!(out, "{}", group.id))?);
    }
    let mut table = Table::new(listed);
    table.fit("GROUP", 15, &|group| group.id.clone());
    table.last("STATE", &state);
    Ok(table.print_lines(out)?)
}

fn state(group: &Listed) -> String {
    if group.state.is_empty() { "Unknown".to_owned() } else { group.state.clone() }
}

/// The states in the argument of `--state`; none without an argument.
pub fn states(text: Option<&str>, valid: &[&'static str]) -> Result<Vec<&'static str>, Failure> {
    let Some(text) = text else { return Ok(Vec::new()) };
    names(text, valid).ok_or_else(|| {
        Failure::usage(format!("Invalid state list '{text}'. Valid states are: {}", valid.join(", ")))
    })
}

fn types(text: Option<&str>) -> Result<Vec<&'static str>, Failure> {
    let Some(text) = text else { return Ok(Vec::new()) };
    names(text, TYPES).ok_or_else(|| {
        Failure::usage(format!("Invalid types list '{text}'. Valid types are: {}", TYPES.join(", ")))
    })
}

/// Parses a comma-separated list of names, ignoring case. `None` if any name is invalid.
fn names(text: &str, valid: &[&'static str]) -> Option<Vec<&'static str>> {
    let known = |name: &str| valid.iter().copied().find(|valid| valid.eq_ignore_ascii_case(name.trim()));
    text.split_terminator(',').map(known).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_names_are_case_insensitive() {
        assert_eq!(states(Some("stable, Empty"), STATES).unwrap(), ["Stable", "Empty"]);
        assert!(states(Some("stable,odd"), STATES).unwrap_err().text().contains("'stable,odd'"));
    }

    #[test]
    fn share_is_not_a_consumer_group_type() {
        assert_eq!(types(Some("CLASSIC,consumer")).unwrap(), ["Classic", "Consumer"]);
        assert!(types(Some("share")).unwrap_err().text().starts_with("Invalid types list 'share'"));
    }
}
