//! The command line of `kafka-storage.sh` in Kafka 4.4.0.

use super::TOOL;
use crate::failure::Failure;
use crate::options::argparse::{Outcome, Program};
use crate::options::commands::{Command, Commands};
use crate::options::{Opt, Spec, flag, text};

/// The options of all commands, which are the same as those of `format`.
pub const SPEC: Spec = spec(&[
    CONFIG,
    CLUSTER_ID,
    ADD_SCRAM,
    ADD_SCRAM_FILE,
    IGNORE_FORMATTED,
    RELEASE_VERSION,
    FEATURE,
    STANDALONE,
    NO_INITIAL_CONTROLLERS,
    INITIAL_CONTROLLERS,
]);

pub const COMMANDS: Commands = Commands {
    program: &Program { name: "kafka-storage", ..Program::PLAIN },
    spec: &spec(&[]),
    commands: &[
        Command {
            name: "info",
            summary: "Describe the log directories of this node.",
            program: Program { name: "kafka-storage info", required: &["config"], ..Program::PLAIN },
            spec: spec(&[CONFIG]),
        },
        Command {
            name: "format",
            summary: "Format the log directories of this node.",
            program: Program {
                name: "kafka-storage format",
                required: &["config", "cluster-id"],
                appended: &["add-scram", "feature"],
                ..Program::PLAIN
            },
            spec: SPEC,
        },
        Command {
            name: "set-scram",
            summary: "Set SCRAM passwords at the next start of a standalone broker, without a login.",
            program: Program {
                name: "kafka-storage set-scram",
                required: &["config", "add-scram-file"],
                ..Program::PLAIN
            },
            spec: spec(&[CONFIG, ADD_SCRAM_FILE]),
        },
        Command {
            name: "random-uuid",
            summary: "Print a random UUID.",
            program: Program { name: "kafka-storage random-uuid", ..Program::PLAIN },
            spec: spec(&[]),
        },
    ],
};

const fn spec(options: &'static [Opt]) -> Spec {
    Spec { options, abbreviations: true }
}

const CONFIG: Opt = text("config", "CONFIG", "(-c) The broker's properties file.");
const CLUSTER_ID: Opt = text("cluster-id", "CLUSTER_ID", "(-t) The cluster id.");
const ADD_SCRAM: Opt = text(
    "add-scram",
    "ADD_SCRAM",
    "(-S) A SCRAM user that a standalone broker's first start creates: 'SCRAM-SHA-256=[name=alice,password=secret]'. May be repeated.",
);
const ADD_SCRAM_FILE: Opt = text(
    "add-scram-file",
    "FILE",
    "A file with a value of --add-scram on each line, which keeps passwords off the command line.",
)
.newer();
const IGNORE_FORMATTED: Opt = flag("ignore-formatted", "(-g) Skip formatted directories instead of failing.");
const RELEASE_VERSION: Opt = text(
    "release-version",
    "RELEASE_VERSION",
    "(-r) Kafka's metadata version. It is validated, and has no effect on Thalweg.",
);
const FEATURE: Opt = text(
    "feature",
    "FEATURE",
    "(-f) NAME=LEVEL. For a broker of a KRaft cluster it is validated, and has no effect.",
);
const STANDALONE: Opt = flag("standalone", "(-s) The node is its cluster's only controller.");
const NO_INITIAL_CONTROLLERS: Opt =
    flag("no-initial-controllers", "(-N) Format without naming the controllers.");
const INITIAL_CONTROLLERS: Opt = text(
    "initial-controllers",
    "INITIAL_CONTROLLERS",
    "(-I) The controllers, as ID@HOST:PORT:DIRECTORY_ID. A combined node must be the only one.",
);

const SHORT_NAMES: &[(&str, Opt)] = &[
    ("-c", CONFIG),
    ("-t", CLUSTER_ID),
    ("-S", ADD_SCRAM),
    ("-g", IGNORE_FORMATTED),
    ("-r", RELEASE_VERSION),
    ("-f", FEATURE),
    ("-s", STANDALONE),
    ("-N", NO_INITIAL_CONTROLLERS),
    ("-I", INITIAL_CONTROLLERS),
];

/// Parses the command line.
///
/// # Errors
/// If it is invalid, with argparse4j's message.
pub fn parse(words: &[String]) -> Result<Outcome, Failure> {
    COMMANDS.parse_with_short_names(TOOL.spec, TOOL.summary, SHORT_NAMES, words)
}
