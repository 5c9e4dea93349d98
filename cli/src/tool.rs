//! The table of tools, and the conversion of a tool's result to an exit code and an error message.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

use crate::completion;
use crate::failure::Failure;
use crate::options::argparse::{Outcome, Program};
use crate::options::commands::Commands;
use crate::options::{Parsed, Spec, usage};
use crate::{
    acls, api_versions, backup, balance, cluster, configs, delegation_tokens, delete_records, doctor,
    dump_log, features, get_offsets, group_list, groups, leader_election, log_dirs, metadata_quorum,
    migration, reassign_partitions, share_groups, storage, topics, transactions, verify,
};
#[cfg(feature = "librdkafka")]
use crate::{
    console_consumer, console_producer, console_share_consumer, consumer_perf, producer_perf,
    verifiable_consumer, verifiable_producer,
};

/// One of Kafka's tools.
pub struct Tool {
    /// The name of Kafka's script without `kafka-` and `.sh`.
    pub name: &'static str,
    /// One line, shown before the options.
    pub summary: &'static str,
    /// Shown instead of the summary when there are no arguments at all.
    pub on_nothing: Option<&'static str>,
    pub spec: &'static Spec,
    pub run: fn(&Parsed, &mut dyn Write) -> Result<(), Failure>,
}

/// Every tool, Kafka's and ours; `thalweg help` and the shell completion are made from this table.
pub const TOOLS: &[Tool] = &[
    topics::TOOL,
    group_list::TOOL,
    groups::TOOL,
    share_groups::TOOL,
    configs::TOOL,
    acls::TOOL,
    delete_records::TOOL,
    get_offsets::TOOL,
    log_dirs::TOOL,
    reassign_partitions::TOOL,
    leader_election::TOOL,
    delegation_tokens::TOOL,
    cluster::TOOL,
    features::TOOL,
    metadata_quorum::TOOL,
    transactions::TOOL,
    api_versions::TOOL,
    dump_log::TOOL,
    storage::TOOL,
    doctor::TOOL,
    backup::TOOL,
    backup::restore::TOOL,
    verify::TOOL,
    backup::recover::TOOL,
    backup::claim::TOOL,
    migration::TOOL,
    balance::REBALANCE,
    balance::DECOMMISSION,
    balance::REPLICATE,
    balance::BALANCER,
    balance::MAY_STOP,
    crate::top::TOOL,
    #[cfg(feature = "librdkafka")]
    console_consumer::TOOL,
    #[cfg(feature = "librdkafka")]
    console_producer::TOOL,
    #[cfg(feature = "librdkafka")]
    console_share_consumer::TOOL,
    #[cfg(feature = "librdkafka")]
    consumer_perf::TOOL,
    #[cfg(feature = "librdkafka")]
    producer_perf::TOOL,
    #[cfg(feature = "librdkafka")]
    verifiable_consumer::TOOL,
    #[cfg(feature = "librdkafka")]
    verifiable_producer::TOOL,
];

/// The tools whose command lines Kafka reads with argparse4j.
const ARGPARSE: &[(&str, &Program)] = &[
    #[cfg(feature = "librdkafka")]
    (producer_perf::TOOL.name, &producer_perf::PROGRAM),
    #[cfg(feature = "librdkafka")]
    (verifiable_consumer::TOOL.name, &verifiable_consumer::PROGRAM),
    #[cfg(feature = "librdkafka")]
    (verifiable_producer::TOOL.name, &verifiable_producer::PROGRAM),
];

/// The argparse4j tools that have subcommands.
const WITH_COMMANDS: &[(&str, &Commands)] = &[
    (cluster::TOOL.name, &cluster::COMMANDS),
    (features::TOOL.name, &features::COMMANDS),
    (metadata_quorum::TOOL.name, &metadata_quorum::COMMANDS),
    (storage::TOOL.name, &storage::COMMANDS),
    (transactions::TOOL.name, &transactions::COMMANDS),
];

type Parser = fn(&[String]) -> Result<Outcome, Failure>;

/// The tools whose help exits with 0: our own, and the subcommand tools that follow Kafka 4, where options have short names.
const WITH_PARSERS: &[(&str, Parser)] = &[
    (backup::TOOL.name, backup::parse),
    (backup::claim::TOOL.name, backup::claim::parse),
    (backup::recover::TOOL.name, backup::recover::parse),
    (backup::restore::TOOL.name, backup::restore::parse),
    (cluster::TOOL.name, cluster::parse),
    (features::TOOL.name, features::parse),
    (metadata_quorum::TOOL.name, metadata_quorum::parse),
    (storage::TOOL.name, storage::parse),
    (verify::TOOL.name, verify::parse),
];

/// The names of a tool's subcommands. Most tools have none.
pub fn commands(tool: &Tool) -> impl Iterator<Item = &'static str> {
    let found = WITH_COMMANDS.iter().find(|(name, _)| *name == tool.name);
    found.into_iter().flat_map(|(_, commands)| commands.commands).map(|command| command.name)
}

/// The commit that the program was built from. `main` passes it in, so that a new commit does not recompile this library.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Runs the tool that the first argument names.
pub fn run(arguments: &[String], commit: &'static str) -> ExitCode {
    COMMIT.get_or_init(|| commit);
    let Some((name, rest)) = arguments.split_first() else {
        tell!("{}", without_trailing_newline(&overview()));
        return ExitCode::from(1);
    };
    match name.as_str() {
        "help" | "--help" | "-h" => show(&overview()),
        "--version" | "version" => show(&format!("{}\n", version())),
        "completion" => complete(rest),
        name => match TOOLS.iter().find(|tool| tool.name == name) {
            Some(tool) => run_tool(tool, rest),
            None => {
                tell!("thalweg: unknown tool {name}; `thalweg help` lists the tools");
                ExitCode::from(1)
            }
        },
    }
}

fn complete(arguments: &[String]) -> ExitCode {
    match arguments.first().and_then(|shell| completion::script(shell)) {
        Some(script) => show(&script),
        None => {
            tell!("thalweg: completion supports bash, zsh and fish: `source <(thalweg completion bash)`");
            ExitCode::from(1)
        }
    }
}

fn run_tool(tool: &Tool, arguments: &[String]) -> ExitCode {
    let stdout = io::stdout();
    let mut out = BufWriter::new(stdout.lock());
    let outcome = start(tool, arguments, &mut out);
    let flushed = out.flush().map_err(Failure::Output);
    conclude(tool, outcome.and(flushed))
}

/// Parses the command line and runs the tool. Handles `--help` and `--version` for all tools.
///
/// # Errors
/// The tool's failure.
pub fn start(tool: &Tool, arguments: &[String], out: &mut dyn Write) -> Result<(), Failure> {
    if let Some((_, program)) = ARGPARSE.iter().find(|(name, _)| *name == tool.name) {
        return follow(tool, program.parse(tool.spec, tool.summary, arguments)?, out);
    }
    if let Some((_, parse)) = WITH_PARSERS.iter().find(|(name, _)| *name == tool.name) {
        return follow(tool, parse(arguments)?, out);
    }
    if let Some((_, commands)) = WITH_COMMANDS.iter().find(|(name, _)| *name == tool.name) {
        return follow(tool, commands.parse(tool.spec, tool.summary, arguments)?, out);
    }
    let parsed = Parsed::parse(tool.spec, arguments).map_err(|fault| Failure::usage(fault.to_string()))?;
    if arguments.is_empty() {
        return Err(Failure::usage(tool.on_nothing.unwrap_or(tool.summary)));
    }
    if parsed.has_if_known("help") {
        return Err(Failure::usage(tool.summary));
    }
    if parsed.has_if_known("version") {
        writeln!(out, "{}", version())?;
        return Ok(());
    }
    (tool.run)(&parsed, out)
}

/// Acts on an argparse4j command line: runs the tool, or prints the help or the version.
fn follow(tool: &Tool, asked: Outcome, out: &mut dyn Write) -> Result<(), Failure> {
    match asked {
        Outcome::Parsed(parsed) => (tool.run)(&parsed, out),
        Outcome::Version => Ok(writeln!(out, "{}", version())?),
        Outcome::Help(help, code) => {
            write!(out, "{help}")?;
            if code == 0 { Ok(()) } else { Err(Failure::Reported(code)) }
        }
    }
}

fn show(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => unwritten(&error),
    }
}

/// Strips a trailing newline, since printing the message adds one.
fn without_trailing_newline(text: &str) -> &str {
    text.strip_suffix('\n').unwrap_or(text)
}

fn unwritten(error: &io::Error) -> ExitCode {
    // A closed pipe, as in `kafka-topics.sh --list | head -1`, is not an error.
    if error.kind() == io::ErrorKind::BrokenPipe {
        return ExitCode::SUCCESS;
    }
    tell!("thalweg: cannot write the output: {error}");
    ExitCode::from(1)
}

fn conclude(tool: &Tool, outcome: Result<(), Failure>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Usage(message)) => {
            tell!("{message}\n{}", without_trailing_newline(&usage(tool.spec)));
            ExitCode::from(1)
        }
        Err(failure @ (Failure::Message(_) | Failure::Client(_))) => {
            tell!("{}", failure.text());
            ExitCode::from(1)
        }
        Err(Failure::Exit(code, message)) => {
            tell!("{message}");
            ExitCode::from(code)
        }
        Err(Failure::Reported(code)) => ExitCode::from(code),
        Err(Failure::Output(error)) => unwritten(&error),
    }
}

/// The release and commit, and the release of Kafka whose tools these are.
pub fn version() -> String {
    let commit = COMMIT.get().unwrap_or(&"unknown");
    format!("{} (Commit:{commit}) (Thalweg; the tools of Kafka 3.2.0)", env!("CARGO_PKG_VERSION"))
}

fn overview() -> String {
    let mut text =
        "USAGE: thalweg TOOL [OPTION...]\n\nTools (Kafka's are also available as scripts/kafka-TOOL.sh):\n"
            .to_owned();
    for tool in TOOLS {
        text.push_str(&format!("  {:<22} {}\n", tool.name, tool.summary));
    }
    text.push_str("  completion             Print a completion script for bash, zsh or fish.\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_tools_and_of_their_options_are_unique() {
        for (index, tool) in TOOLS.iter().enumerate() {
            assert!(TOOLS[..index].iter().all(|other| other.name != tool.name), "{} twice", tool.name);
            for (index, option) in tool.spec.options.iter().enumerate() {
                let before = &tool.spec.options[..index];
                assert!(before.iter().all(|other| other.name != option.name), "{} twice", option.name);
            }
        }
    }
}
