//! The options of `kafka-console-producer.sh` in Kafka 3.2.0, and the producer properties that they map to.

use crate::client::parse_bootstrap;
use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, integer, long, text};
use crate::record_client::Properties;

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: false };

const OPTIONS: &[Opt] = &[
    text("topic", "topic", "REQUIRED: the topic to write to."),
    text("bootstrap-server", "server to connect to", "REQUIRED unless --broker-list is given: HOST:PORT,..."),
    text("broker-list", "broker-list", "DEPRECATED: use --bootstrap-server, which takes precedence."),
    flag("sync", "Send one record at a time, and wait for each."),
    text("compression-codec", "compression-codec", "none, gzip, snappy, lz4 or zstd; without a value gzip.")
        .optional(),
    integer("batch-size", "size", "The batch size in bytes; --max-partition-memory-bytes takes precedence.")
        .or("16384"),
    integer("message-send-max-retries", "", "The number of retries of a failed send (retries).").or("3"),
    long("retry-backoff-ms", "", "The backoff before a retry (retry.backoff.ms).").or("100"),
    long("timeout", "timeout_ms", "How long a record waits for its batch to fill (linger.ms).").or("1000"),
    text("request-required-acks", "request required acks", "0, 1, -1 or all (acks).").or("-1"),
    integer("request-timeout-ms", "request timeout ms", "How long to wait for a response.").or("1500"),
    long("metadata-expiry-ms", "metadata expiration interval", "The age at which metadata is refreshed.")
        .or("300000"),
    long("max-block-ms", "max block on send", "How long a send may block on metadata or buffer memory.")
        .or("60000"),
    long("max-memory-bytes", "total memory in bytes", "The memory in bytes for buffering unsent records.")
        .or("33554432"),
    integer(
        "max-partition-memory-bytes",
        "memory in bytes per partition",
        "The batch size in bytes (batch.size).",
    )
    .or("16384"),
    text(
        "line-reader",
        "reader_class",
        "The class that reads records from stdin; only Kafka's own is built in.",
    )
    .or("kafka.tools.ConsoleProducer$LineMessageReader"),
    integer(
        "socket-buffer-size",
        "size",
        "The size of the socket's send buffer in bytes (send.buffer.bytes).",
    )
    .or("102400"),
    text(
        "property",
        "prop",
        "KEY=VALUE for the line reader: parse.key, parse.headers, ignore.error (true or false), key.separator, \
         headers.delimiter, headers.separator, headers.key.separator, null.marker.",
    ),
    text("producer-property", "producer_prop", "KEY=VALUE for the producer."),
    text(
        "producer.config",
        "config file",
        "A producer properties file; --producer-property takes precedence.",
    ),
    text("command-property", "producer_prop", "Kafka 4's name for --producer-property."),
    text("command-config", "config file", "Kafka 4's name for --producer.config."),
    text("reader-property", "prop", "Kafka 4's name for --property."),
    text(
        "reader-config",
        "config file",
        "A properties file for the line reader; --property takes precedence.",
    ),
    HELP,
    VERSION,
];

/// The producer's properties: an option that is given wins over a property, a
/// property over the option's default.
///
/// # Errors
/// For an option that was given twice, or a file that cannot be read.
pub fn properties(options: &Parsed) -> Result<Properties, Failure> {
    let file = options.value(options.spelling("command-config", "producer.config")?)?;
    let given = options.values(options.spelling("command-property", "producer-property")?);
    let mut properties = Properties::of_file(file)?;
    properties.extend(Properties::of_arguments(given));
    properties.set("bootstrap.servers", bootstrap(options)?);
    properties.set("compression.type", compression(options)?);
    properties.set_default("client.id", "console-producer");
    for (key, option) in [
        ("linger.ms", "timeout"),
        ("acks", "request-required-acks"),
        ("request.timeout.ms", "request-timeout-ms"),
        ("retries", "message-send-max-retries"),
        ("retry.backoff.ms", "retry-backoff-ms"),
        ("send.buffer.bytes", "socket-buffer-size"),
        ("buffer.memory", "max-memory-bytes"),
        ("batch.size", "batch-size"),
        ("batch.size", "max-partition-memory-bytes"),
        ("metadata.max.age.ms", "metadata-expiry-ms"),
        ("max.block.ms", "max-block-ms"),
    ] {
        if let Some(value) = options.checked(option)? {
            if options.has(option) {
                properties.set(key, value);
            } else {
                properties.set_default(key, value);
            }
        }
    }
    Ok(properties)
}

/// The line reader's properties.
///
/// # Errors
/// As [`properties`].
pub fn reader_properties(options: &Parsed) -> Result<Properties, Failure> {
    let given = options.values(options.spelling("reader-property", "property")?);
    let mut properties = Properties::of_file(options.value("reader-config")?)?;
    properties.extend(Properties::of_arguments(given));
    Ok(properties)
}

/// The value of `--bootstrap-server` or `--broker-list`.
///
/// # Errors
/// If neither is given.
pub fn servers(options: &Parsed) -> Result<&str, Failure> {
    match (options.value("bootstrap-server")?, options.value("broker-list")?) {
        (Some(servers), _) | (None, Some(servers)) => Ok(servers),
        (None, None) => Err(Failure::usage("Missing required option(s) [bootstrap-server]")),
    }
}

/// Like [`servers`], but also validates the addresses.
fn bootstrap(options: &Parsed) -> Result<String, Failure> {
    let named = servers(options)?;
    if parse_bootstrap(named).is_err() {
        return Err(Failure::usage("Please provide valid host:port like host1:9091,host2:9092\n "));
    }
    Ok(named.to_owned())
}

fn compression(options: &Parsed) -> Result<&str, Failure> {
    if !options.has("compression-codec") {
        return Ok("none");
    }
    Ok(options.value("compression-codec")?.filter(|codec| !codec.is_empty()).unwrap_or("gzip"))
}
