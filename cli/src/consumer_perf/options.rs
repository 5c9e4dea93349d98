//! The options of `kafka-consumer-perf-test.sh` in Kafka 3.2.0, and the consumer properties that they map to.

use crate::console_consumer::number_below;
use crate::console_producer::servers;
use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, integer, long, text};
use crate::record_client::Properties;

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: false };

const OPTIONS: &[Opt] = &[
    text("bootstrap-server", "server to connect to", "REQUIRED unless --broker-list is given: HOST:PORT,..."),
    text("broker-list", "broker-list", "DEPRECATED: use --bootstrap-server, which takes precedence."),
    text("topic", "topic", "REQUIRED unless --include is given: the topic to read."),
    text(
        "include",
        "Java regex (String)",
        "A regular expression: every topic whose whole name matches is read.",
    ),
    long("messages", "count", "REQUIRED: how many records to read."),
    text("group", "gid", "The consumer group to join. Default: a group with a random suffix."),
    integer("fetch-size", "size", "The maximum bytes per partition in one fetch response.").or("1048576"),
    flag("from-latest", "Start at the end of the log if the group has no committed offset."),
    integer("socket-buffer-size", "size", "The size of the socket's receive buffer in bytes.").or("2097152"),
    integer("threads", "count", "DEPRECATED: has no effect.").or("10"),
    integer("num-fetch-threads", "count", "DEPRECATED: has no effect.").or("1"),
    text("consumer.config", "config file", "A consumer properties file."),
    flag("print-metrics", "Print the client's metrics at the end."),
    flag("show-detailed-stats", "Report at every --reporting-interval instead of once at the end."),
    long("timeout", "milliseconds", "Exit when no record arrives for this many milliseconds.")
        .optional()
        .or("10000"),
    integer("reporting-interval", "interval_ms", "Milliseconds between reports.").or("5000"),
    text("date-format", "date format", "The time format, as a java.text.SimpleDateFormat pattern.")
        .or("yyyy-MM-dd HH:mm:ss:SSS"),
    flag("hide-header", "Do not print the header line."),
    long("num-records", "count", "Kafka 4's name for --messages."),
    text("command-config", "config file", "Kafka 4's name for --consumer.config."),
    text("command-property", "prop1=val1", "KEY=VALUE for the consumer; takes precedence over the file."),
    HELP,
    VERSION,
];

/// The name of the option that gives the number of records.
///
/// # Errors
/// When both of its spellings are given.
pub fn count_option(options: &Parsed) -> Result<&'static str, Failure> {
    let both =
        || Failure::usage("Exactly one of the following arguments is required: [messages], [num-records]");
    options.spelling("messages", "num-records").ok().ok_or_else(both)
}

/// # Errors
/// If an option is repeated, no bootstrap server is given, or the file cannot be read.
pub fn properties(options: &Parsed) -> Result<Properties, Failure> {
    options.exclude("consumer.config", &["command-config"])?;
    let mut properties =
        Properties::of_file(options.value("consumer.config")?.or(options.value("command-config")?))?;
    properties.extend(Properties::of_arguments(options.values("command-property")));
    let group = match options.value("group")? {
        Some(group) => group.to_owned(),
        None => format!("perf-consumer-{}", number_below(100_000)),
    };
    properties.set("bootstrap.servers", servers(options)?);
    properties.set("group.id", group);
    properties.set("receive.buffer.bytes", options.value("socket-buffer-size")?.unwrap_or_default());
    properties.set("max.partition.fetch.bytes", options.value("fetch-size")?.unwrap_or_default());
    properties.set("auto.offset.reset", if options.has("from-latest") { "latest" } else { "earliest" });
    properties.set("check.crcs", "false");
    properties.set_default("client.id", "perf-consumer-client");
    Ok(properties)
}
