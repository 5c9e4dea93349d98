//! The options of `kafka-verifiable-consumer.sh` in Kafka 3.2.0.

use crate::options::argparse::Program;
use crate::options::{Opt, Spec, flag, integer, text};

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: true };

pub const PROGRAM: Program = Program {
    name: "verifiable-consumer",
    // These are in the order in which argparse4j reports missing options.
    required: &["group-id", "topic"],
    exclusive: &["bootstrap-server", "broker-list"],
    several: &[],
    appended: &[],
    choices: None,
};

const OPTIONS: &[Opt] = &[
    text("topic", "TOPIC", "The topic to read."),
    text("group-id", "GROUP_ID", "The group to join."),
    text("group-instance-id", "GROUP_INSTANCE_ID", "The group.instance.id, for static membership."),
    integer("max-messages", "MAX-MESSAGES", "The number of records to consume; -1 for no limit.").or("-1"),
    integer(
        "session-timeout",
        "TIMEOUT_MS",
        "The session timeout: how long the group waits for a heartbeat before removing this member.",
    )
    .or("30000"),
    integer("close-timeout", "CLOSE-TIMEOUT-MS", "How long to wait for the group when leaving it.")
        .or("30000")
        .newer(),
    flag("verbose", "Print a line for each record."),
    flag("enable-autocommit", "Enable automatic offset commits."),
    text(
        "reset-policy",
        "RESETPOLICY",
        "Where to start without a committed offset: earliest, latest, none or by_duration:PnDTnHnMnS.",
    )
    .or("earliest"),
    text("assignment-strategy", "ASSIGNMENTSTRATEGY", "The class of the assignor.")
        .or("org.apache.kafka.clients.consumer.RangeAssignor"),
    text(
        "consumer.config",
        "CONFIG_FILE",
        "A consumer properties file; command-line options take precedence.",
    ),
    text("command-config", "CONFIG_FILE", "Kafka 4's name for --consumer.config."),
    text(
        "group-protocol",
        "GROUP-PROTOCOL",
        "classic (the default), or consumer for the protocol of KIP-848.",
    ),
    text(
        "group-remote-assignor",
        "GROUP-REMOTE-ASSIGNOR",
        "The coordinator's assignor, for the consumer protocol.",
    ),
    text("bootstrap-server", "HOST1:PORT1[,HOST2:PORT2[...]]", "The brokers to connect to."),
    text("broker-list", "HOST1:PORT1[,HOST2:PORT2[...]]", "DEPRECATED: use --bootstrap-server."),
];
