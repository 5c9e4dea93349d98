//! `kafka-get-offsets.sh`: offsets of partitions by time, one `topic:partition:offset` a line.

mod filter;

use std::io::Write;

use thalweg_messages::ListOffsetsRequest;

use crate::admin::offsets::{self, EARLIEST, LATEST};
use crate::admin::{TopicPartition, topics};
use crate::client::{Client, Target};
use crate::failure::Failure;
use crate::options::{Parsed, Spec, flag, text};
use crate::session;
use crate::tool::Tool;

use filter::Filter;

pub const TOOL: Tool = Tool {
    name: "get-offsets",
    summary: "An interactive shell for getting topic-partition offsets.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "broker-list",
            "HOST1:PORT1,...,HOST3:PORT3",
            "DEPRECATED: use --bootstrap-server, which takes precedence.",
        ),
        text(
            "bootstrap-server",
            "HOST1:PORT1,...,HOST3:PORT3",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text(
            "topic-partitions",
            "topic1:1,topic2:0-3,topic3,topic4:5-,topic5:-3",
            "A comma-separated list of TOPIC:PARTITIONS. TOPIC is a regular expression (default: any \
             topic). PARTITIONS is a partition, or a range with an exclusive upper bound.",
        ),
        text("topic", "topic", "A regular expression for the topics. Default: all."),
        text(
            "partitions",
            "partition ids",
            "A comma-separated list of partitions of those topics. Default: all.",
        ),
        text(
            "time",
            "<timestamp> / -1 or latest / -2 or earliest / -3 or max-timestamp",
            "Get the offset of the first record at or after this timestamp in milliseconds, the latest or \
             earliest offset, or the offset of the highest timestamp. For tiered storage: -4 or earliest-local, \
             -5 or latest-tiered, -6 or earliest-pending-upload.",
        )
        .or("latest"),
        text("command-config", "config file", "A client properties file."),
        flag("exclude-internal-topics", "Exclude internal topics."),
    ],
    abbreviations: false,
};

/// The named timestamps, each with the first ListOffsets version that supports it.
const NAMED_TIMES: [(&str, i64, i16); 6] = [
    ("latest", LATEST, 0),
    ("earliest", EARLIEST, 0),
    ("max-timestamp", -3, 7),
    ("earliest-local", -4, 8),
    ("latest-tiered", -5, 9),
    ("earliest-pending-upload", -6, 11),
];

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let servers = if options.has("bootstrap-server") { "bootstrap-server" } else { "broker-list" };
    if !options.has(servers) {
        return Err(Failure::message("Missing required option(s) [bootstrap-server]"));
    }
    print(options, servers, out).or_else(|failure| match failure {
        Failure::Message(_) | Failure::Client(_) => {
            writeln!(out, "Error occurred: {}", failure.text())?;
            Err(Failure::Reported(1))
        }
        other => Err(other),
    })
}

fn print(options: &Parsed, servers: &'static str, out: &mut dyn Write) -> Result<(), Failure> {
    let bootstrap = options.value(servers)?.unwrap_or_default();
    if crate::client::parse_bootstrap(bootstrap).is_err() {
        return Err(Failure::usage("Please provide valid host:port like host1:9091,host2:9092\n "));
    }
    if options.has("topic-partitions") && (options.has("topic") || options.has("partitions")) {
        return Err(Failure::message("--topic-partitions cannot be used with --topic or --partitions"));
    }
    let time = time(options.value("time")?.unwrap_or_default())?;
    let filter = Filter::of(options)?;
    let mut settings = session::settings(options)?;
    if !settings.properties.contains_key("client.id") {
        settings.client_id = "GetOffsetShell".to_owned();
    }
    let mut client = Client::new(bootstrap, settings)?;
    // An older broker would treat the special value as an ordinary timestamp.
    if let Some((name, _, version)) = NAMED_TIMES.iter().find(|(_, named, _)| *named == time)
        && client.version_of::<ListOffsetsRequest>(&Target::Any)? < *version
    {
        return Err(Failure::message(format!(
            "The broker does not support --time {name}, which needs ListOffsets version {version}"
        )));
    }
    let topic_partitions = topic_partitions(&mut client, &filter, options.has("exclude-internal-topics"))?;
    if topic_partitions.is_empty() {
        return Err(Failure::message("Could not match any topic-partitions with the specified filters"));
    }
    let asked: Vec<(TopicPartition, i64)> =
        topic_partitions.into_iter().map(|topic_partition| (topic_partition, time)).collect();
    for (TopicPartition { topic, partition }, found) in offsets::at(&mut client, &asked)? {
        match found {
            Ok(-1) => {}
            Ok(offset) => writeln!(out, "{topic}:{partition}:{offset}")?,
            Err(error) => tell!(
                "Skip getting offsets for topic-partition {topic}:{partition} due to error: {}",
                error.message
            ),
        }
    }
    Ok(())
}

fn topic_partitions(
    client: &mut Client,
    filter: &Filter,
    exclude_internal: bool,
) -> Result<Vec<TopicPartition>, Failure> {
    let names = topics::names(client)?.into_iter();
    let names: Vec<String> = names
        .filter(|(name, internal)| filter.allows_topic(name) && !(exclude_internal && *internal))
        .map(|(name, _)| name)
        .collect();
    let described = topics::describe(client, &names)?;
    let all = described
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| TopicPartition::new(&topic.name, one.index)));
    Ok(all.filter(|topic_partition| filter.allows(topic_partition)).collect())
}

fn time(text: &str) -> Result<i64, Failure> {
    match NAMED_TIMES.iter().find(|(name, ..)| *name == text) {
        Some((_, time, _)) => Ok(*time),
        None => text.parse().ok().ok_or_else(|| {
            Failure::message(format!(
                "Malformed time argument {text}, please use -1 or latest / -2 or earliest / -3 or max-timestamp, or a \
                 specified long format timestamp"
            ))
        }),
    }
}
