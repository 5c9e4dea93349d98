//! The options of `kafka-transactions.sh` in Kafka 3.2.0, and those that Kafka 4 added.

use crate::options::argparse::Program;
use crate::options::commands::{Command, Commands};
use crate::options::{Opt, Spec, VERSION, integer, long, short, text};

/// The tool's own options and those of all its commands.
pub const SPEC: Spec = Spec {
    options: &[
        COMMAND_CONFIG,
        BOOTSTRAP_SERVER,
        VERSION,
        TRANSACTIONAL_ID,
        BROKER_ID,
        TOPIC,
        PARTITION,
        START_OFFSET,
        PRODUCER_ID,
        PRODUCER_EPOCH,
        COORDINATOR_EPOCH,
        MAX_TRANSACTION_TIMEOUT,
        DURATION_FILTER,
        ID_PATTERN,
        TERMINATED_ID,
    ],
    abbreviations: true,
};

pub const COMMANDS: Commands = Commands {
    program: &Program { name: "kafka-transactions.sh", required: &["bootstrap-server"], ..Program::PLAIN },
    spec: &Spec { options: &[COMMAND_CONFIG, BOOTSTRAP_SERVER, VERSION], abbreviations: true },
    commands: &[
        Command {
            name: "list",
            summary: "List the transactional ids that the coordinators know.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port list",
                ..Program::PLAIN
            },
            spec: spec(&[DURATION_FILTER, ID_PATTERN]),
        },
        Command {
            name: "describe",
            summary: "Describe the state of a transactional id.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port describe",
                required: &["transactional-id"],
                ..Program::PLAIN
            },
            spec: spec(&[TRANSACTIONAL_ID]),
        },
        Command {
            name: "describe-producers",
            summary: "Describe the active producers of a partition.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port describe-producers",
                required: &["topic", "partition"],
                ..Program::PLAIN
            },
            spec: spec(&[BROKER_ID, TOPIC, PARTITION]),
        },
        Command {
            name: "abort",
            summary: "Abort a hanging transaction in one partition.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port abort",
                required: &["topic", "partition"],
                ..Program::PLAIN
            },
            spec: spec(&[TOPIC, PARTITION, START_OFFSET, PRODUCER_ID, PRODUCER_EPOCH, COORDINATOR_EPOCH]),
        },
        Command {
            name: "find-hanging",
            summary: "Find hanging transactions: open in a partition, but unknown to the coordinator.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port find-hanging",
                ..Program::PLAIN
            },
            spec: spec(&[BROKER_ID, MAX_TRANSACTION_TIMEOUT, TOPIC, PARTITION]),
        },
        Command {
            name: "forceTerminateTransaction",
            summary: "Fence the producer of a transactional id, which aborts its open transaction.",
            program: Program {
                name: "kafka-transactions.sh --bootstrap-server host:port forceTerminateTransaction",
                required: &["transactionalId"],
                ..Program::PLAIN
            },
            spec: spec(&[TERMINATED_ID]),
        },
    ],
};

const fn spec(options: &'static [Opt]) -> Spec {
    Spec { options, abbreviations: true }
}

const COMMAND_CONFIG: Opt = text("command-config", "FILE", "A client properties file.");
const BOOTSTRAP_SERVER: Opt = text(
    "bootstrap-server",
    "host:port",
    "The brokers to connect to, as a comma-separated list of HOST:PORT.",
);
const TRANSACTIONAL_ID: Opt = text("transactional-id", "TRANSACTIONAL_ID", "The transactional id.");
const TERMINATED_ID: Opt = text("transactionalId", "TRANSACTIONAL_ID", "The transactional id.");
const DURATION_FILTER: Opt =
    long("duration-filter", "MS", "List only transactions that have been open for longer than this.");
const ID_PATTERN: Opt =
    text("transactional-id-pattern", "PATTERN", "List only the ids that match this regular expression.");
const BROKER_ID: Opt = integer(
    "broker-id",
    "BROKER_ID",
    "Query this broker, which must host a replica, instead of the leaders.",
);
const TOPIC: Opt = text("topic", "TOPIC", "The topic.");
const PARTITION: Opt = integer("partition", "PARTITION", "The partition number.");
const START_OFFSET: Opt =
    long("start-offset", "START_OFFSET", "The first offset of the transaction, which identifies it.");
const PRODUCER_ID: Opt =
    long("producer-id", "PRODUCER_ID", "Without --start-offset: the producer id; requires both epochs.");
const PRODUCER_EPOCH: Opt = short("producer-epoch", "PRODUCER_EPOCH", "The epoch of that producer.");
const COORDINATOR_EPOCH: Opt =
    integer("coordinator-epoch", "COORDINATOR_EPOCH", "The coordinator epoch; -1 if there is none yet.");
const MAX_TRANSACTION_TIMEOUT: Opt = integer(
    "max-transaction-timeout",
    "MAX_TRANSACTION_TIMEOUT",
    "Minutes without a record after which an open transaction is checked for hanging.",
)
.or("15");
