//! The options of `kafka-verifiable-producer.sh` in Kafka 3.2.0.

use crate::options::argparse::Program;
use crate::options::{Opt, Spec, integer, long, text};

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: true };

pub const PROGRAM: Program = Program {
    name: "verifiable-producer",
    required: &["topic"],
    exclusive: &["bootstrap-server", "broker-list"],
    several: &[],
    appended: &[],
    choices: Some(("acks", &["0", "1", "-1"])),
};

const OPTIONS: &[Opt] = &[
    text("topic", "TOPIC", "The topic to write to."),
    integer("max-messages", "MAX-MESSAGES", "The number of records to produce; -1 for no limit.").or("-1"),
    integer(
        "throughput",
        "THROUGHPUT",
        "The approximate maximum number of records per second; -1 for no limit.",
    )
    .or("-1"),
    integer("acks", "ACKS", "The producer's acks setting.").or("-1"),
    text("producer.config", "CONFIG_FILE", "A producer properties file."),
    text("command-config", "CONFIG_FILE", "Kafka 4's name for --producer.config."),
    long(
        "message-create-time",
        "CREATETIME",
        "The initial record timestamp, in ms since the epoch; -1 for the current time.",
    )
    .or("-1"),
    integer("value-prefix", "VALUE-PREFIX", "A number to prefix to each value, followed by a dot."),
    integer(
        "repeating-keys",
        "REPEATING-KEYS",
        "Give records keys that count from 0 up to this number and then wrap around.",
    ),
    text("bootstrap-server", "HOST1:PORT1[,HOST2:PORT2[...]]", "The brokers to connect to."),
    text("broker-list", "HOST1:PORT1[,HOST2:PORT2[...]]", "DEPRECATED: use --bootstrap-server."),
];
