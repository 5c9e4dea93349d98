//! The command line of `kafka-features.sh`.

use super::TOOL;
use crate::failure::Failure;
use crate::options::argparse::{Outcome, Program};
use crate::options::commands::{Command, Commands};
use crate::options::{Opt, Spec, flag, integer, text};
use crate::session::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG};

pub const SPEC: Spec = spec(&[
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    NODE_ID,
    METADATA,
    RELEASE_VERSION,
    FEATURE,
    UNSAFE,
    DRY_RUN,
]);

pub const COMMANDS: Commands = Commands {
    program: &Program { name: "kafka-features", ..Program::PLAIN },
    spec: &spec(&[BOOTSTRAP_SERVER, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG]),
    commands: &[
        Command {
            name: "describe",
            summary: "Print the supported and the finalized level of each feature.",
            program: program("kafka-features describe"),
            spec: spec(&[NODE_ID]),
        },
        Command {
            name: "upgrade",
            summary: "Raise the levels of features.",
            program: program("kafka-features upgrade"),
            spec: spec(&[METADATA, RELEASE_VERSION, FEATURE, DRY_RUN]),
        },
        Command {
            name: "downgrade",
            summary: "Lower the levels of features.",
            program: program("kafka-features downgrade"),
            spec: spec(&[METADATA, RELEASE_VERSION, FEATURE, UNSAFE, DRY_RUN]),
        },
        Command {
            name: "disable",
            summary: "Lower features to level 0.",
            program: program("kafka-features disable"),
            spec: spec(&[text("feature", "FEATURE", "A feature's name. May be repeated."), UNSAFE, DRY_RUN]),
        },
        Command {
            name: "version-mapping",
            summary: "Print the feature levels of a release, by default of the newest. Needs no cluster.",
            program: program("kafka-features version-mapping"),
            spec: spec(&[RELEASE_VERSION]),
        },
        Command {
            name: "feature-dependencies",
            summary: "Print what a feature's level requires. Needs no cluster.",
            program: Program { required: &["feature"], ..program("kafka-features feature-dependencies") },
            spec: spec(&[FEATURE]),
        },
    ],
};

const fn program(name: &'static str) -> Program {
    Program { name, appended: &["feature"], ..Program::PLAIN }
}

const fn spec(options: &'static [Opt]) -> Spec {
    Spec { options, abbreviations: true }
}

const NODE_ID: Opt = integer("node-id", "NODE_ID", "The broker or controller to ask.");
const METADATA: Opt =
    text("metadata", "METADATA", "Deprecated: the metadata version alone, such as 4.0-IV3.");
const RELEASE_VERSION: Opt = text(
    "release-version",
    "RELEASE_VERSION",
    "A Kafka release, such as 4.0, which stands for a level of each feature.",
);
const FEATURE: Opt = text("feature", "FEATURE", "NAME=LEVEL, such as group.version=1. May be repeated.");
const UNSAFE: Opt = flag("unsafe", "Go ahead even if metadata may be lost.");
const DRY_RUN: Opt = flag("dry-run", "Validate the change without making it.");

/// Parses the command line.
///
/// # Errors
/// If it is invalid, with argparse4j's message.
pub fn parse(words: &[String]) -> Result<Outcome, Failure> {
    COMMANDS.parse_with_short_names(TOOL.spec, TOOL.summary, &[], words)
}

/// The parts of `NAME=LEVEL`.
pub(super) fn name_and_level(text: &str) -> Result<(&str, i16), Failure> {
    let invalid = |why: &str| Failure::message(format!("Can't parse feature=level string {text}: {why}."));
    let (name, level) = text.split_once('=').ok_or_else(|| invalid("equals sign not found"))?;
    let level = level.trim();
    let number = level.parse().ok().ok_or_else(|| invalid(&format!("unable to parse {level} as a short")))?;
    Ok((name.trim(), number))
}
