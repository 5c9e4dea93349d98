//! `kafka-reassign-partitions.sh`: moves replicas between brokers and between log directories.
//!
//! [`options`] is the command line and [`plan`] the JSON file. [`generate`] proposes a plan, [`execute`] starts or cancels it,
//! and [`verify`] reports its progress. [`throttle`] sets and removes its throttles. As in Kafka, errors go to stdout.

mod execute;
mod generate;
mod options;
mod plan;
mod throttle;
mod verify;

use std::collections::BTreeSet;
use std::io::Write;

use kafka_protocol::error::ResponseError;

use crate::admin::reassignments::Assignment;
use crate::admin::{TopicPartition, log_dir_moves};
use crate::client::{Client, ClientError, KafkaError};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;

use options::Action;
use plan::Plan;

pub const TOOL: Tool = Tool {
    name: "reassign-partitions",
    summary: "This tool helps to move topic partitions between replicas.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let action = options::action(options)?;
    perform(action, options, out).map_err(|failure| failure.printed("Error: ", out))
}

fn perform(action: Action, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let client = &mut match options.value("bootstrap-controller")? {
        Some(controllers) => Client::for_controllers(controllers, session::settings(options)?)?,
        None => session::connect(options)?,
    };
    let plan = || Plan::read(options.value("reassignment-json-file")?.unwrap_or_default());
    match action {
        Action::Generate => generate::run(client, options, out),
        Action::Execute => execute::start(client, &plan()?, options, out),
        Action::Cancel => execute::cancel(client, &plan()?, options, out),
        Action::Verify => verify::run(client, &plan()?, options.has("preserve-throttles"), out),
        Action::List => verify::list(client, out),
    }
}

/// The replicas of all partitions of these topics, and the topics that do not exist.
fn current_replicas(
    client: &mut Client,
    topics: &BTreeSet<String>,
) -> Result<(Assignment, Vec<String>), ClientError> {
    let (mut assignment, mut missing) = (Assignment::new(), Vec::new());
    for topic in client.describe_topics(Some(&Vec::from_iter(topics.iter().cloned())))?.topics {
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        match KafkaError::of(topic.error_code, None) {
            Some(error) if error.is_topic_unknown() => missing.push(name),
            Some(error) => return Err(ClientError::Refused(error)),
            None => assignment.extend(topic.partitions.iter().map(|partition| {
                let replicas = partition.replica_nodes.iter().map(|id| id.0).collect();
                (TopicPartition::new(&name, partition.partition_index), replicas)
            })),
        }
    }
    Ok((assignment, missing))
}

/// As [`current_replicas`], but every topic must exist.
fn existing_replicas(client: &mut Client, topics: &BTreeSet<String>) -> Result<Assignment, ClientError> {
    let (assignment, missing) = current_replicas(client, topics)?;
    let Some(topic) = missing.first() else { return Ok(assignment) };
    let code = ResponseError::UnknownTopicOrPartition.code();
    Err(ClientError::refused(code, Some(&format!("Topic {topic} not found."))))
}

/// The rollback plan that restores `current`, with the log directories that running brokers report.
fn rollback_plan(client: &mut Client, current: &Assignment) -> Result<String, ClientError> {
    let (mut dirs, live) = (log_dir_moves::Targets::new(), live_brokers(client)?);
    let hosts: BTreeSet<i32> = current.values().flatten().copied().collect();
    for &broker in hosts.intersection(&live) {
        match log_dir_moves::current_dirs(client, broker) {
            Ok(found) => dirs.extend(found),
            // An unresponsive broker is a reason to move replicas, and must not prevent it.
            Err(error) => {
                tell!("WARN The current assignment lacks the log directories of broker {broker}: {error}")
            }
        }
    }
    Ok(plan::to_json(current, &dirs))
}

fn live_brokers(client: &mut Client) -> Result<BTreeSet<i32>, ClientError> {
    Ok(client.nodes()?.iter().map(|node| node.id).collect())
}

/// Checks that the brokers of log directory moves are running, since only a replica's own broker knows its directory.
fn check_log_dir_brokers(client: &mut Client, plan: &Plan) -> Result<(), Failure> {
    match log_dir_moves::brokers(&plan.log_dirs).difference(&live_brokers(client)?).next() {
        Some(id) => Err(Failure::message(format!(
            "The plan names a log directory of broker {id}, which is not running."
        ))),
        None => Ok(()),
    }
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
