//! `kafka-delete-records.sh`: deletes the records before given offsets.

use std::collections::BTreeMap;
use std::io::Write;

use serde::Deserialize;

use crate::admin::{TopicPartition, records};
use crate::failure::Failure;
use crate::json_file;
use crate::options::{HELP, Parsed, Spec, VERSION, text};
use crate::session;
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "delete-records",
    summary: "This tool helps to delete records of the given partitions down to the specified offset.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "bootstrap-server",
            "server(s) to use for bootstrapping",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text(
            "offset-json-file",
            "Offset json file path",
            "REQUIRED: a JSON file such as {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \
             \"offset\": 1}], \"version\": 1}. Records before the offset are deleted; -1 means the end of \
             the log.",
        ),
        text("command-config", "command config property file path", "A client properties file."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

/// The content of the offset JSON file. Version 1 is the only version.
#[derive(Deserialize)]
struct Asked {
    version: Option<i64>,
    partitions: Option<Vec<Partition>>,
}

#[derive(Deserialize)]
struct Partition {
    topic: String,
    partition: i32,
    offset: i64,
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["bootstrap-server", "offset-json-file"])?;
    let mut client = session::connect(options)?;
    let offsets = read(options.value("offset-json-file")?.unwrap_or_default())?;
    writeln!(out, "Executing records delete operation")?;
    let deleted = records::delete_before(&mut client, &offsets)?;
    writeln!(out, "Records delete operation completed:")?;
    for (topic_partition, result) in deleted {
        match result {
            Ok(start) => writeln!(out, "partition: {topic_partition}\tlow_watermark: {start}")?,
            Err(error) => writeln!(out, "partition: {topic_partition}\terror: {}", error.described())?,
        }
    }
    Ok(())
}

fn read(path: &str) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let asked: Asked = json_file::read(path, "list of partitions and offsets")?;
    json_file::check_version(asked.version)?;
    let Some(partitions) = asked.partitions else {
        return Err(Failure::message("Missing partitions field"));
    };
    let mut offsets = BTreeMap::new();
    for one in partitions {
        let topic_partition = TopicPartition::new(&one.topic, one.partition);
        if offsets.insert(topic_partition.clone(), one.offset).is_some() {
            return Err(Failure::message(format!(
                "Offset json file contains duplicate topic partitions: {topic_partition}"
            )));
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(text: &str) -> Result<BTreeMap<TopicPartition, i64>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("offsets.json");
        std::fs::write(&path, text).unwrap();
        read(path.to_str().unwrap()).map_err(|failure| failure.text())
    }

    #[test]
    fn offsets_are_parsed_and_invalid_files_are_reported() {
        let text = r#"{"partitions": [{"topic": "t", "partition": 0, "offset": 3}], "version": 1}"#;
        for text in [text.to_owned(), format!("\u{feff}{text}\r\n")] {
            assert_eq!(from(&text), Ok(BTreeMap::from([(TopicPartition::new("t", 0), 3)])));
        }
        assert_eq!(from("{}").unwrap_err(), "Missing partitions field");
        assert!(from("nonsense").unwrap_err().starts_with("The input string is not a valid JSON"));
        let short = from("{\"partitions\": [\n{\"topic\": \"t\", \"partition\": 0}]}").unwrap_err();
        assert!(short.contains("missing field `offset` at line 2"), "{short}");
        assert_eq!(from(r#"{"version": 2}"#).unwrap_err(), "Not supported version field value 2");
    }
}
