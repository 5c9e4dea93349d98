//! The options of `kafka-producer-perf-test.sh` in Kafka 3.2.0.

use crate::options::argparse::Program;
use crate::options::{Opt, Spec, flag, integer, long, text};

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: true };

pub const PROGRAM: Program = Program {
    name: "producer-performance",
    // In the order in which argparse4j misses them.
    required: &["throughput", "num-records", "topic"],
    exclusive: &["record-size", "payload-file"],
    several: &["producer-props", "command-property"],
    appended: &[],
    choices: None,
};

const OPTIONS: &[Opt] = &[
    text("topic", "TOPIC", "The topic to write to."),
    long("num-records", "NUM-RECORDS", "The number of records to produce."),
    text("payload-delimiter", "PAYLOAD-DELIMITER", "The delimiter between records in the payload file.")
        .or("\\n"),
    integer(
        "throughput",
        "THROUGHPUT",
        "The approximate maximum number of records per second; -1 for no limit.",
    ),
    text(
        "producer-props",
        "PROP-NAME=PROP-VALUE",
        "Producer properties; they take precedence over --producer.config.",
    ),
    text("producer.config", "CONFIG-FILE", "A producer properties file."),
    text(
        "bootstrap-server",
        "BOOTSTRAP-SERVER",
        "The brokers to connect to; takes precedence over bootstrap.servers.",
    ),
    text("command-property", "PROP-NAME=PROP-VALUE", "Kafka 4's name for --producer-props."),
    text("command-config", "CONFIG-FILE", "Kafka 4's name for --producer.config."),
    long("reporting-interval", "INTERVAL-MS", "Milliseconds between progress reports.").or("5000"),
    flag("print-metrics", "Print the client's metrics at the end."),
    text("transactional-id", "TRANSACTIONAL-ID", "The transactional id, if transactions are enabled.")
        .or("performance-producer-default-transactional-id"),
    long(
        "transaction-duration-ms",
        "TRANSACTION-DURATION",
        "The duration of each transaction; 0 disables transactions.",
    )
    .or("0"),
    integer(
        "record-size",
        "RECORD-SIZE",
        "The record size in bytes. Exactly one of this and --payload-file is required.",
    ),
    text("payload-file", "PAYLOAD-FILE", "A file of UTF-8 text with the records to choose from at random."),
];
