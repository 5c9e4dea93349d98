//! `kafka-acls.sh`: adds, lists and removes ACLs.
//!
//! [`options`] defines the command line, and [`wanted`] extracts the resources and ACL entries from it.

mod options;
mod wanted;

use std::io::{self, Write};

use crate::admin::acls::{self, Entry, Pattern, PatternType};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "acls",
    summary: "This tool helps to manage acls on kafka.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options::check(options)?;
    // From here on, errors are printed on stdout, as scripts expect.
    perform(options, out).or_else(|failure| match failure {
        Failure::Output(_) | Failure::Reported(_) | Failure::Usage(_) => Err(failure),
        failure => {
            writeln!(out, "Error while executing ACL command: {}", failure.described())?;
            Err(Failure::Reported(1))
        }
    })
}

fn perform(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if options.has("add") {
        let wanted = wanted::acls(options)?;
        if let Some((pattern, _)) = wanted.first()
            && ![PatternType::LITERAL, PatternType::PREFIXED].contains(&pattern.kind)
        {
            return Err(Failure::usage(format!(
                "A '--resource-pattern-type' value of '{}' is not valid when adding acls.",
                pattern.kind
            )));
        }
        if wanted.iter().any(|(_, entries)| entries.is_empty()) {
            return Err(Failure::usage(
                "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
            ));
        }
        let mut client = session::connect_to_either(options, session::settings(options)?)?;
        for (resource, entries) in &wanted {
            writeln!(out, "Adding ACLs for resource `{resource}`: \n {} \n", lines(entries))?;
            acls::create(&mut client, resource, entries)?;
        }
        return list(&mut client, options, out);
    }
    let mut client = session::connect_to_either(options, session::settings(options)?)?;
    if options.has("remove") {
        for (matched, entries) in &wanted::acls(options)? {
            let question = match entries.is_empty() {
                true => {
                    format!("Are you sure you want to delete all ACLs for resource filter `{matched}`? (y/n)")
                }
                false => format!(
                    "Are you sure you want to remove ACLs: \n {} \n from resource filter `{matched}`? (y/n)",
                    lines(entries)
                ),
            };
            if options.has("force") || confirm(&question, out)? {
                acls::delete(&mut client, matched, entries)?;
            }
        }
    }
    list(&mut client, options, out)
}

/// Prints the ACLs of the named resources, or of all resources.
fn list(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut wanted = wanted::resources(options)?;
    if wanted.is_empty() {
        wanted.push(Pattern::ANY);
    }
    let mut found: Vec<(Pattern, Vec<Entry>)> = Vec::new();
    for pattern in &wanted {
        for (resource, entries) in acls::describe(client, pattern)? {
            // Two patterns may match the same resource.
            if !found.iter().any(|(known, _)| *known == resource) {
                found.push((resource, entries));
            }
        }
    }
    let principals = options.values("principal");
    if principals.is_empty() {
        return show(&found, |_| true, out);
    }
    for principal in principals {
        let principal = wanted::principal_of(principal)?;
        writeln!(out, "ACLs for principal `{principal}`")?;
        show(&found, |entry| entry.principal == principal, out)?;
    }
    Ok(())
}

fn show(
    found: &[(Pattern, Vec<Entry>)],
    is_shown: impl Fn(&Entry) -> bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for (resource, entries) in found {
        let entries: Vec<Entry> = entries.iter().filter(|entry| is_shown(entry)).cloned().collect();
        if !entries.is_empty() {
            writeln!(out, "Current ACLs for resource `{resource}`: \n {} \n", lines(&entries))?;
        }
    }
    Ok(())
}

fn lines(entries: &[Entry]) -> String {
    entries.iter().map(|entry| format!("\t{entry}")).collect::<Vec<_>>().join("\n")
}

/// Asks the user for confirmation. End of input counts as no.
fn confirm(question: &str, out: &mut dyn Write) -> Result<bool, Failure> {
    writeln!(out, "{question}")?;
    out.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(|error| {
        Failure::message(format!("cannot read the confirmation from standard input: {error}"))
    })?;
    Ok(answer.trim_end_matches(['\r', '\n']).eq_ignore_ascii_case("y"))
}
