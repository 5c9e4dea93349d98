//! `thalweg zookeeper-settings`: prints the `zookeeper-shell.sh` commands that give Kafka 3.2.0 the topic and broker settings of
//! a stopped standalone broker. `scripts/zookeeper_topics.py` runs it, after it has created the nodes.

use std::io::Write;

use thalweg_controller::tools::{Export, Settings};

use super::topic_defaults::{self, Others};
use super::{kafka_versions, standalone};
use crate::failure::Failure;
use crate::finding::Finding::{self, Advice};
use crate::finding::{listed, report};
use crate::options::{HELP, Parsed, Spec, VERSION, text};
use crate::tool::Tool;
use crate::{backup, broker_config, doctor};

pub const TOOL: Tool = Tool {
    name: "zookeeper-settings",
    summary: "Prints the ZooKeeper commands with a stopped standalone broker's settings, for scripts/zookeeper_topics.py.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text("log-dirs", "Directories", "REQUIRED: all log directories, comma-separated."),
        text(
            "config",
            "server.properties",
            "The broker's file. Without it, the default retention becomes unlimited.",
        ),
        broker_config::FROM_ENV,
        broker_config::OVERRIDE,
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

/// The exit code if no settings would keep the records.
const WOULD_LOSE_RECORDS: u8 = 3;

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["log-dirs"])?;
    broker_config::report_ignored_variables(options);
    let mut findings = Vec::new();
    let file = if broker_config::sources(options)?.is_some() {
        broker_config::load(options)?.config
    } else {
        findings.push(Advice(
            "without --config the broker's default retention is unknown, so it counts as unlimited"
                .to_owned(),
        ));
        let unlimited = thalweg_config::resolve([("log.retention.ms", "-1")].into_iter().collect(), 1);
        unlimited.map_err(|error| Failure::message(error.to_string()))?.0
    };
    let stored = backup::standalone::read(&doctor::log_dirs(options)?.unwrap_or_default())?;
    if !stored.remote_topics.is_empty() {
        tell!(
            "Kafka 3.2 has no tiered storage, and would lose the remote records of {}. Copy them with MirrorMaker 2, as \
             docs/migrate.md describes.",
            listed(&Vec::from_iter(&stored.remote_topics))
        );
        return Err(Failure::Reported(WOULD_LOSE_RECORDS));
    }
    let (mut export, advice) = standalone::export(&stored, &file);
    findings.extend(advice);
    findings.extend(topic_defaults::carry(
        &mut export,
        &file,
        &file,
        Some(stored.image.broker.id),
        Others::Future,
    ));
    findings.extend(stored.offline.iter().map(|what| Advice(format!("Kafka may not serve {what}"))));
    let (commands, advice) = commands(export);
    findings.extend(advice);
    commands.iter().try_for_each(|command| writeln!(out, "{command}"))?;
    report(&findings, &mut std::io::stderr())
}

/// A command for each topic, the cluster's defaults and the broker, and what they leave out.
fn commands(mut export: Export) -> (Vec<String>, Vec<Finding>) {
    let dropped = kafka_versions::restrict_to_kafka_3(&mut export);
    let command = |entity: String, settings: &Settings| {
        let json = serde_json::json!({"version": 1, "config": settings});
        format!("set /config/{entity} {}", shell_word(&json.to_string()))
    };
    let mut commands = Vec::new();
    for (id, settings) in &export.brokers {
        commands.push(command(format!("brokers/{}", if id.is_empty() { "<default>" } else { id }), settings));
    }
    commands
        .extend(export.topics.iter().map(|topic| command(format!("topics/{}", topic.name), &topic.settings)));
    let has_security = !(export.acls.is_empty() && export.clients.is_empty() && export.tokens.is_empty());
    let advice = [
        dropped,
        has_security.then(|| "ACLs, SCRAM users, quotas and tokens are not copied. Set them again, or use `thalweg migrate`".to_owned()),
        export.has_group_records.then(|| {
            "Kafka 3.2 WILL LOSE committed offsets, because __consumer_offsets has records of the consumer protocol or share \
             groups. First follow \"Remove the records of newer groups\" in docs/migrate.md"
                .to_owned()
        }),
    ];
    (commands, advice.into_iter().flatten().map(Advice).collect())
}

/// Escapes all but visible ASCII in compact JSON. ZooKeeper's shell splits a line at spaces, and reads it in the JVM's charset.
fn shell_word(json: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    json.encode_utf16().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::standalone::tests::{broker, file};
    use super::*;

    #[test]
    fn kafka_3_2_gets_the_settings_that_it_knows() {
        let own = "retention.ms=-1 durability=os compression.zstd.level=5 local.retention.ms=1";
        let stored = broker(&[("a", own), ("b", "")], "log.retention.ms=9 durability=os max.connections=7");
        let (commands, advice) = commands(standalone::export(&stored, &file("")).0);
        let parsed = |command: &String| {
            let [_, path, json] = command.split(' ').collect::<Vec<_>>()[..] else { panic!("{command}") };
            format!("{path} {}", serde_json::from_str::<serde_json::Value>(json).unwrap()["config"])
        };
        let expected = [
            r#"/config/brokers/<default> {"log.retention.ms":"9","max.connections":"7"}"#,
            "/config/brokers/1 {}",
            r#"/config/topics/a {"retention.ms":"-1"}"#,
            "/config/topics/b {}",
        ];
        assert_eq!(commands.iter().map(parsed).collect::<Vec<_>>(), expected);
        assert!(matches!(&advice[..], [Advice(text)] if text.contains("compression.zstd.level, durability")));
    }

    #[test]
    fn any_value_stays_one_word_of_one_command() {
        let value = serde_json::json!({"k": "a b\nquit \"\\ \u{e4}\u{85}\u{1f30a}"});
        let word = shell_word(&value.to_string());
        assert!(word.bytes().all(|byte| byte.is_ascii_graphic()), "{word}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&word).unwrap(), value);
    }
}
