//! `kafka-leader-election.sh`: preferred and unclean leader elections.

use std::collections::BTreeMap;
use std::io::Write;

use kafka_protocol::error::ResponseError;
use serde::Deserialize;

use crate::admin::TopicPartition;
use crate::admin::elections::{self, Election, Outcome};
use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::options::{Fault, HELP, Parsed, Spec, VERSION, flag, integer, text};
use crate::tool::Tool;
use crate::{java, json_file, session};

pub const TOOL: Tool = Tool {
    name: "leader-election",
    summary: "This tool attempts to elect a new leader for a set of topic partitions. The type of elections supported are \
              preferred replicas and unclean replicas.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "bootstrap-server",
            "host:port",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text("command-config", "config file", "A client properties file."),
        text("admin.config", "config file", "The older name of --command-config."),
        text(
            "election-type",
            "election type",
            "REQUIRED: \"preferred\" moves leadership to a partition's first replica, if that is in sync. \"unclean\" \
             elects any live replica of a partition without a leader, which can lose records.",
        ),
        text("topic", "topic name", "The topic of the partition."),
        integer("partition", "partition id", "The partition number; required with --topic."),
        flag("all-topic-partitions", "All partitions that need an election."),
        text(
            "path-to-json-file",
            "Path to JSON file",
            "A JSON file such as {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1}]}.",
        ),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

#[derive(Deserialize)]
struct File {
    partitions: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    check(options)?;
    let (election, name) = election(options.value("election-type")?.unwrap_or_default())?;
    let topic_partitions = topic_partitions(options)?;
    let settings = session::settings_or(options, "admin.config")?;
    let mut client = Client::new(options.value("bootstrap-server")?.unwrap_or_default(), settings)?;
    match elections::elect(&mut client, election, topic_partitions.as_deref()) {
        Ok(outcomes) => report(name, &outcomes, out),
        Err(error) => {
            let Some(summary) = summary(&error) else { return Err(error.into()) };
            writeln!(out, "{summary}")?;
            Err(Failure::message(summary))
        }
    }
}

fn check(options: &Parsed) -> Result<(), Failure> {
    const SELECTORS: [&str; 3] = ["topic", "all-topic-partitions", "path-to-json-file"];
    let missing: Vec<&str> =
        ["election-type", "bootstrap-server"].into_iter().filter(|name| !options.has(name)).collect();
    let refusal = if !missing.is_empty() {
        format!("Missing required option(s): {}", missing.join(", "))
    } else if SELECTORS.iter().filter(|name| options.has(name)).count() != 1 {
        format!("One and only one of the following options is required: {}", SELECTORS.join(", "))
    } else {
        match (options.has("topic"), options.has("partition")) {
            (true, false) => "Missing required option(s): partition".to_owned(),
            (false, true) => "Option partition is only allowed if topic is used".to_owned(),
            _ => return Ok(()),
        }
    };
    Err(Failure::message(refusal))
}

/// Parses the election type, and also returns its name for the output.
fn election(text: &str) -> Result<(Election, &'static str), Fault> {
    let types = [(Election::Preferred, "PREFERRED"), (Election::Unclean, "UNCLEAN")];
    let found = types.into_iter().find(|(_, name)| name.eq_ignore_ascii_case(text));
    found.ok_or_else(|| Fault::Unreadable { option: "election-type", value: text.to_owned() })
}

/// The selected partitions. None means all partitions, so an empty list must never become None.
fn topic_partitions(options: &Parsed) -> Result<Option<Vec<TopicPartition>>, Failure> {
    if let Some(path) = options.value("path-to-json-file")? {
        return listed(json_file::read(path, "list of partitions")?).map(Some);
    }
    let (topic, partition) = (options.value("topic")?, options.number("partition")?);
    Ok(topic.zip(partition).map(|(topic, partition)| vec![TopicPartition::new(topic, partition)]))
}

fn listed(file: File) -> Result<Vec<TopicPartition>, Failure> {
    let missing = || Failure::message("Replica election data is missing \"partitions\" field");
    let topic_partitions: Vec<TopicPartition> = file
        .partitions
        .ok_or_else(missing)?
        .iter()
        .map(|entry| TopicPartition::new(&entry.topic, entry.partition))
        .collect();
    let duplicates = java::join(json_file::duplicates(&topic_partitions), ",");
    if !duplicates.is_empty() {
        return Err(Failure::message(format!(
            "Replica election data contains duplicate partitions: {duplicates}"
        )));
    }
    Ok(topic_partitions)
}

fn summary(error: &ClientError) -> Option<&'static str> {
    const TIMEOUT: &str = "Timeout waiting for election results";
    match error {
        ClientError::TimedOut(_) => Some(TIMEOUT),
        ClientError::Refused(refused) if refused.code == ResponseError::RequestTimedOut => Some(TIMEOUT),
        ClientError::Refused(refused) if refused.code == ResponseError::ClusterAuthorizationFailed => {
            Some("Not authorized to perform leader election")
        }
        _ => None,
    }
}

fn report(
    election: &str,
    outcomes: &BTreeMap<TopicPartition, Outcome>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let with = |wanted: Outcome| {
        let topic_partitions = outcomes
            .iter()
            .filter(|(_, outcome)| **outcome == wanted)
            .map(|(topic_partition, _)| topic_partition);
        Some(java::join(topic_partitions, ", ")).filter(|list| !list.is_empty())
    };
    if let Some(elected) = with(Outcome::Elected) {
        writeln!(out, "Successfully completed leader election ({election}) for partitions {elected}")?;
    }
    if let Some(unchanged) = with(Outcome::NotNeeded) {
        writeln!(out, "Valid replica already elected for partitions {unchanged}")?;
    }
    let mut failures = 0;
    for (topic_partition, outcome) in outcomes {
        let Outcome::Failed(error) = outcome else { continue };
        writeln!(
            out,
            "Error completing leader election ({election}) for partition: {topic_partition}: {}",
            error.described()
        )?;
        failures += 1;
    }
    match failures {
        0 => Ok(()),
        _ => Err(Failure::message(format!("{failures} replica(s) could not be elected"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::KafkaError;

    /// Otherwise an empty file would start unclean elections in the whole cluster.
    #[test]
    fn an_empty_list_does_not_select_all_partitions() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}{\"partitions\": []}\r\n").unwrap();
        let words = ["--path-to-json-file".to_owned(), file.path().display().to_string()];
        assert_eq!(topic_partitions(&Parsed::parse(&SPEC, &words).unwrap()).unwrap(), Some(Vec::new()));
    }

    #[test]
    fn one_failed_election_fails_the_command_after_all_are_reported() {
        let failed =
            Outcome::Failed(KafkaError::of(ResponseError::PreferredLeaderNotAvailable.code(), None).unwrap());
        let outcomes = [failed, Outcome::Elected, Outcome::NotNeeded, Outcome::Elected];
        let outcomes = (0..).map(|index| TopicPartition::new("t", index)).zip(outcomes).collect();
        let mut out = Vec::new();
        assert_eq!(
            report("PREFERRED", &outcomes, &mut out).unwrap_err().text(),
            "1 replica(s) could not be elected"
        );
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "Successfully completed leader election (PREFERRED) for partitions t-1, t-3\n\
             Valid replica already elected for partitions t-2\n\
             Error completing leader election (PREFERRED) for partition: t-0: \
             org.apache.kafka.common.errors.PreferredLeaderNotAvailableException: The preferred leader was not available.\n"
        );
    }
}
