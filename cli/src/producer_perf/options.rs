//! The options of `kafka-producer-perf-test.sh` in Kafka 3.2.0, and those that Kafka 4 added.

use crate::options::argparse::Program;
use crate::options::{Opt, Spec, double, flag, integer, long, text};

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: true };

pub const PROGRAM: Program = Program {
    name: "producer-performance",
    // These are in the order in which argparse4j reports missing options.
    required: &["throughput", "num-records", "topic"],
    exclusive: &["record-size", "payload-file", "payload-monotonic"],
    several: &["producer-props", "command-property"],
    appended: &[],
    choices: Some(("key-distribution", &["none", "range", "random"])),
};

const OPTIONS: &[Opt] = &[
    text("topic", "TOPIC", "The topic to write to."),
    long("num-records", "NUM-RECORDS", "The number of records to produce."),
    text("payload-delimiter", "PAYLOAD-DELIMITER", "The delimiter between records in the payload file.")
        .or("\\n"),
    double(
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
    text("transactional-id", "TRANSACTIONAL-ID", "The transactional id; enables transactions."),
    long(
        "transaction-duration-ms",
        "TRANSACTION-DURATION",
        "The duration of each transaction, by default 3000 with a transactional id; 0 disables transactions.",
    ),
    integer(
        "record-size",
        "RECORD-SIZE",
        "The record size in bytes. Exactly one of this, --payload-file and --payload-monotonic is required.",
    ),
    text("payload-file", "PAYLOAD-FILE", "A file of UTF-8 text with the records to choose from at random."),
    flag("payload-monotonic", "Write the numbers from 0 upwards.").newer(),
    long("warmup-records", "WARMUP-RECORDS", "Also report the results without this many first records.")
        .or("0")
        .newer(),
    integer("record-key-range", "KEY-RANGE", "Give records keys from 0 to below this number.").newer(),
    text("key-distribution", "KEY-DISTRIBUTION", "none, range for keys in turn, or random.")
        .or("none")
        .newer(),
    long("random-seed", "RANDOM-SEED", "The seed of random payloads and keys.").or("0").newer(),
];
