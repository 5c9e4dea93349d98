//! `kafka-metadata-quorum.sh`, as in Kafka 4.4.0: describes the quorum of KRaft controllers, and adds and removes voters.

mod describe;
mod voter;

use std::io::Write;

use crate::client::ClientError;
use crate::failure::Failure;
use crate::options::argparse::{Outcome, Program};
use crate::options::commands::{Command, Commands};
use crate::options::{Opt, Parsed, Spec, flag, integer, text};
use crate::session::{self, BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "metadata-quorum",
    summary: "This tool describes kraft metadata quorum status.",
    on_nothing: None,
    spec: &spec(&[
        BOOTSTRAP_SERVER,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        STATUS,
        REPLICATION,
        HUMAN_READABLE,
        ID,
        DIRECTORY_ID,
        DRY_RUN,
        UNREGISTER,
    ]),
    run,
};

pub const COMMANDS: Commands = Commands {
    program: &Program {
        name: "kafka-metadata-quorum",
        exclusive: &["bootstrap-server", "bootstrap-controller"],
        ..Program::PLAIN
    },
    spec: &spec(&[BOOTSTRAP_SERVER, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG]),
    commands: &[
        Command {
            name: "describe",
            summary: "Describe the quorum.",
            program: Program { name: "kafka-metadata-quorum describe", ..Program::PLAIN },
            spec: spec(&[STATUS, REPLICATION, HUMAN_READABLE]),
        },
        Command {
            name: "add-controller",
            summary: "Make a running controller a voter. --command-config names its properties file.",
            program: Program { name: "kafka-metadata-quorum add-controller", ..Program::PLAIN },
            spec: spec(&[DRY_RUN]),
        },
        Command {
            name: "remove-controller",
            summary: "Remove a controller from the voters.",
            program: Program {
                name: "kafka-metadata-quorum remove-controller",
                required: &["controller-id", "controller-directory-id"],
                ..Program::PLAIN
            },
            spec: spec(&[ID, DIRECTORY_ID, DRY_RUN, UNREGISTER]),
        },
    ],
};

const fn spec(options: &'static [Opt]) -> Spec {
    Spec { options, abbreviations: true }
}

const STATUS: Opt = flag("status", "Print the leader, the voters and the largest lag.");
const REPLICATION: Opt = flag("replication", "Print the log end offset and the lag of each replica.");
const HUMAN_READABLE: Opt = flag("human-readable", "With --replication, print times as milliseconds ago.");
const ID: Opt = integer("controller-id", "CONTROLLER_ID", "(-i) The controller's node id.");
const DIRECTORY_ID: Opt = text(
    "controller-directory-id",
    "CONTROLLER_DIRECTORY_ID",
    "(-d) Its directory id, as `describe` prints it.",
);
const DRY_RUN: Opt = flag("dry-run", "Print what would be done, without doing it.");
const UNREGISTER: Opt = flag("unregister", "Also remove the controller's registration.");

/// Parses the command line.
///
/// # Errors
/// If it is invalid, with argparse4j's message.
pub fn parse(words: &[String]) -> Result<Outcome, Failure> {
    COMMANDS.parse_with_short_names(TOOL.spec, TOOL.summary, &[("-i", ID), ("-d", DIRECTORY_ID)], words)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let command = options.rest.first().map(String::as_str);
    let settings = match command {
        // The file is the new controller's configuration.
        Some("add-controller") => session::settings_among_others(options.value("command-config")?)?,
        _ => session::settings(options)?,
    };
    let mut client = session::connect_to_either(options, settings)?;
    let outcome = match command {
        Some("describe") => describe::run(&mut client, options, out),
        Some("add-controller") => voter::add(&mut client, options, out),
        Some("remove-controller") => voter::remove(&mut client, options, out),
        other => unreachable!("the parser has accepted the command {other:?}"),
    };
    outcome.map_err(|failure| match failure {
        Failure::Client(error @ ClientError::Unsupported { .. }) => Failure::message(format!(
            "{error} A standalone broker and a ZooKeeper or etcd cluster have no metadata quorum."
        )),
        Failure::Client(error) => Failure::message(error.described()),
        other => other,
    })
}
