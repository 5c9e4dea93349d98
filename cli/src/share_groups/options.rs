//! The options of `kafka-share-groups.sh`, checked in the order and with the messages of Kafka 4.4.0.

use crate::failure::Failure;
use crate::groups::options::{ACTIONS, check_availability, check_describe_details};
use crate::java;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, long, text};

pub const SPEC: Spec = Spec {
    options: &[
        text("bootstrap-server", "server to connect to", "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT."),
        text("command-config", "command config property file", "A client properties file."),
        text("group", "group id", "The share group; may be repeated for --describe and --delete."),
        text("topic", "topic", "A topic for --reset-offsets or --delete-offsets; may be repeated. --reset-offsets also takes single partitions: `topic:0,1,2`."),
        flag("all-topics", "Reset in all topics that the group has state for."),
        flag("list", "List the share groups."),
        flag("describe", "Show the start offsets and the lag of share groups."),
        flag("all-groups", "Apply to all share groups."),
        flag("delete", "Delete share groups that have no members, with all their state."),
        long("timeout", "timeout (ms)", "How long to wait for brokers.").or("30000"),
        flag("reset-offsets", "Reset the start offsets of a share group without members. Requires --dry-run or --execute, a \
             scope (--topic or --all-topics) and one of --to-offset, --to-datetime, --to-earliest, --to-latest and \
             --to-current; --from-file replaces the last two."),
        flag("delete-offsets", "Delete the state that a share group without members has for the given topics."),
        flag("dry-run", "Show what --reset-offsets would do."),
        flag("execute", "Store the offsets that --reset-offsets computes."),
        flag("export", "Print the new offsets as CSV, to be read with --from-file."),
        long("to-offset", "offset", "Reset to this offset."),
        text("from-file", "path to CSV file", "Reset to the offsets in this file."),
        text("to-datetime", "datetime", "Reset to the first record at or after this time: YYYY-MM-DDTHH:mm:SS.sss, in UTC unless an offset follows."),
        flag("to-earliest", "Reset to the start of the log."),
        flag("to-latest", "Reset to the end of the log."),
        flag("to-current", "Reset to the group's current start offsets; useful with --export."),
        flag("members", "Describe the members of the group."),
        flag("offsets", "Describe the offsets of the group. This is the default."),
        text("state", "", "With --describe: the state of the group. With --list: list the state too, or only groups in these states, as in `stable,empty`.").optional(),
        flag("verbose", "With --describe: also show epochs."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

const SCOPES: [&str; 3] = ["all-topics", "from-file", "topic"];
const SCENARIOS: [&str; 6] =
    ["from-file", "to-current", "to-datetime", "to-earliest", "to-latest", "to-offset"];

/// Rejects invalid combinations of options.
///
/// # Errors
/// If the check fails, with the message of Kafka's tool.
pub fn check(options: &Parsed) -> Result<(), Failure> {
    check_availability(options)?;
    options.require(&["bootstrap-server"])?;
    if options.has("describe") {
        require_one(options, "describe", &["all-groups", "group"])?;
        check_describe_details(options)?;
    }
    if options.has("delete") {
        check_delete(options)?;
    }
    if options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        return Err(Failure::usage("Option [delete-offsets] takes the following options: [group], [topic]"));
    }
    if options.has("reset-offsets") {
        check_reset(options)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe", "delete"])?;
    if ACTIONS.iter().filter(|action| options.has(action)).count() != 1 {
        return Err(Failure::usage(
            "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets.",
        ));
    }
    Ok(())
}

fn check_delete(options: &Parsed) -> Result<(), Failure> {
    let rule = match (options.has("group"), options.has("all-groups")) {
        (false, false) => "takes the options [group] or [all-groups]",
        (true, true) => "takes either [group] or [all-groups], not both",
        _ if options.has("topic") || options.has("all-topics") => {
            "does not take the options [topic] or [all-topics]"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("Option [delete] {rule}.")))
}

fn check_reset(options: &Parsed) -> Result<(), Failure> {
    let broken_rule = match (options.has("dry-run"), options.has("execute")) {
        (true, true) => Some("only accepts one of [execute] and [dry-run]"),
        (false, false) => Some("takes the option: [execute] or [dry-run]"),
        _ => (!options.has("group")).then_some("takes the option: [group]"),
    };
    if let Some(rule) = broken_rule {
        return Err(Failure::usage(format!("Option [reset-offsets] {rule}")));
    }
    require_one(options, "reset-offsets", &SCOPES)?;
    options.exclude_each_other(&["topic", "all-topics", "from-file"])?;
    require_one(options, "reset-offsets", &SCENARIOS)?;
    Ok(options.exclude_each_other(&[
        "to-offset",
        "to-datetime",
        "to-earliest",
        "to-latest",
        "to-current",
        "from-file",
    ])?)
}

fn require_one(options: &Parsed, action: &str, names: &[&'static str]) -> Result<(), Failure> {
    if names.iter().any(|name| options.has(name)) {
        return Ok(());
    }
    let names = java::join(names.iter().map(|name| format!("[{name}]")), ", ");
    Err(Failure::usage(format!("Option [{action}] takes one of these options: {names}")))
}
