//! `kafka-transactions.sh`: describes transactions at their coordinators and in partitions, and aborts hanging ones.

mod abort;
mod describe;
mod hanging;
mod options;
mod table;

use std::fmt::Display;
use std::io::Write;

use crate::admin::TopicPartition;
use crate::admin::topics;
use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;

pub use options::COMMANDS;

pub const TOOL: Tool = Tool {
    name: "transactions",
    summary: "This tool describes producers' transactions, and finds and aborts hanging transactions.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect(options)?;
    match options.rest.first().map(String::as_str) {
        Some("list") => describe::list(&mut client, options, out),
        Some("describe") => describe::transaction(&mut client, options, out),
        Some("describe-producers") => describe::producers(&mut client, options, out),
        Some("abort") => abort::run(&mut client, options),
        Some("find-hanging") => hanging::run(&mut client, options, out),
        Some("forceTerminateTransaction") => abort::terminate(&mut client, options),
        other => panic!("the command line was read, and {other:?} is no command"),
    }
}

/// A failure that names the operation and its cause.
fn failed(what: impl Display, why: impl Display) -> Failure {
    Failure::message(format!("{what}: {}.", why.to_string().trim_end_matches('.')))
}

/// `--topic` and `--partition`, if both were given.
fn topic_partition(options: &Parsed) -> Result<Option<TopicPartition>, Failure> {
    let (topic, partition) = (options.value("topic")?, options.number("partition")?);
    Ok(topic.zip(partition).map(|(topic, partition)| TopicPartition::new(topic, partition)))
}

/// Rejects a partition that does not exist. Kafka's clients would wait for it to appear.
fn check(client: &mut Client, topic_partition: &TopicPartition) -> Result<(), ClientError> {
    let described = topics::describe(client, std::slice::from_ref(&topic_partition.topic))?;
    let Some(topic) = described.first() else { return Ok(()) };
    if topic.partitions.iter().any(|partition| partition.index == topic_partition.partition) {
        return Ok(());
    }
    let last = topic.partitions.len().saturating_sub(1);
    let why = format!(
        "The topic `{}` has no partition {}, only 0 to {last}",
        topic_partition.topic, topic_partition.partition
    );
    Err(ClientError::Unusable(why))
}

/// `--broker-id`, which must be the id of a live broker.
fn broker(client: &mut Client, options: &Parsed) -> Result<Option<i32>, Failure> {
    let Some(id) = options.number::<i32>("broker-id")? else { return Ok(None) };
    let live: Vec<i32> = client.nodes()?.iter().map(|node| node.id).collect();
    if live.contains(&id) {
        return Ok(Some(id));
    }
    let live = live.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
    Err(Failure::message(format!("Broker {id} is not in the cluster. Live brokers: {live}.")))
}
