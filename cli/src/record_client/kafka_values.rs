//! Tests each kind of client with every client key of Kafka 4.4.0, using the defaults and boundary values
//! that `ClientKeys.java` has recorded. No client connects to a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use rdkafka::consumer::BaseConsumer;
use rdkafka::producer::BaseProducer;

use super::key::{Meaning, Table};
use super::property::Translated;
use super::{Properties, consumer, producer};
use crate::client::{Settings, unused};
use crate::failure::Failure;
use crate::share_consumer;

const RECORDED: &str = include_str!("../../tests/fixtures/client-keys.tsv");
const PAGE: &str = include_str!("../../../docs/tools.md");

/// Keys that name a plug-in, which the recording JVM lacked but a user's JVM may have.
const PLUGGABLE: [&str; 11] = [
    ".class",
    ".classes",
    ".assignment.strategy",
    ".reporters",
    "security.providers",
    "ssl.provider",
    "manager.algorithm",
    ".implementation",
    "assertion.file",
    "assertion.private.key.file",
    "assertion.claim.iss",
];

/// One key of one client.
struct Row {
    client: &'static str,
    key: &'static str,
    context: Vec<&'static str>,
    default: Option<&'static str>,
    others: Vec<&'static str>,
}

/// The result of configuring a client with some properties.
#[derive(Debug)]
struct Applied {
    state: String,
    warnings: Vec<String>,
}

fn rows() -> Vec<Row> {
    let list = |cell: &'static str| -> Vec<_> {
        cell.split('|').filter(|item| *item != "-").map(|item| item.trim_matches('\'')).collect()
    };
    let mut rows = Vec::new();
    for line in RECORDED.lines().filter(|line| !line.starts_with('#')) {
        let [clients, key, context, default, others] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let mut others = list(others);
        others.extend(PLUGGABLE.iter().any(|suffix| key.ends_with(suffix)).then_some("com.example.Custom"));
        others.extend((key == "sasl.mechanism").then_some("GSSAPI"));
        let row = |client| Row {
            client,
            key,
            context: list(context),
            default: list(default).pop(),
            others: others.clone(),
        };
        rows.extend(clients.split(',').map(row));
    }
    if let Err(error) = thalweg_security::client::authorities(None) {
        tell!("\nskipped the_client_keys_of_tls: {error}");
        rows.retain(|row| !row.key.starts_with("ssl.") && row.key != "security.protocol");
    }
    rows
}

impl Row {
    fn apply(&self, value: Option<&str>) -> Result<Applied, String> {
        let mut pairs: Vec<String> = self.context.iter().map(|&pair| pair.to_owned()).collect();
        pairs.extend(value.map(|value| format!("{}={value}", self.key)));
        let mut properties = Properties::of_arguments(&pairs);
        if matches!(self.client, "consumer" | "share") {
            properties.set("group.id", "group");
        }
        let applied = match self.client {
            "admin" => admin(&properties),
            "share" => share(properties),
            "consumer" => consumer::translate(properties).and_then(native::<BaseConsumer>),
            _ if self.key.starts_with("transaction.") => {
                producer::translate(properties).and_then(native::<BaseProducer>)
            }
            _ => producer::translate(properties)
                .and_then(producer::without_transactions)
                .and_then(native::<BaseProducer>),
        };
        applied.map_err(|failure| failure.text())
    }

    /// Whether this value may leave the client's state as it is without a warning.
    fn may_be_silent(&self, value: &str) -> bool {
        let table: Option<&Table> = match self.client {
            "producer" => Some(&producer::TABLE),
            "consumer" => Some(&consumer::TABLE),
            "share" => Some(&share_consumer::TABLE),
            _ => None,
        };
        // The recorded state does not include the keys that a librdkafka-based tool applies itself.
        let is_applied_later = self.client != "share"
            && table
                .and_then(|table| table.find(self.key))
                .is_some_and(|key| matches!(key.meaning, Meaning::Tool));
        is_applied_later
            || self.default.is_some_and(|default| default.eq_ignore_ascii_case(value))
            || unused::is_quiet(table.map_or(&[unused::COMMON, unused::CONNECTION], |table| table.unused), self.key, value) == Some(true)
            // A maximum that is never reached, and so needs no warning.
            || self.key.ends_with(".max.ms") && value == i64::MAX.to_string()
            // A response with records has at least one byte.
            || (self.key, value) == ("fetch.min.bytes", "0")
            // Kafka's tool overrides it too.
            || self.key == "share.acknowledgement.mode"
    }
}

fn admin(properties: &Properties) -> Result<Applied, Failure> {
    let pairs = properties.iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let settings = Settings::from_properties(pairs).map_err(|error| Failure::message(error.to_string()))?;
    let warnings = settings.warnings.iter().cloned().chain(settings.unused_warning()).collect();
    Ok(Applied { state: format!("{:?}", Settings { properties: BTreeMap::new(), ..settings }), warnings })
}

fn share(mut properties: Properties) -> Result<Applied, Failure> {
    properties.set("bootstrap.servers", "127.0.0.1:1");
    let mut config = share_consumer::Config::validate(properties)?;
    config.settings.properties.clear();
    config.member = Default::default();
    Ok(Applied { state: format!("{config:?}"), warnings: config.settings.warnings })
}

/// Creates the client, because librdkafka validates its keys against each other only then.
fn native<T: rdkafka::config::FromClientConfig>(config: Translated) -> Result<Applied, Failure> {
    static ACCEPTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let state = format!("{:?}", BTreeMap::from_iter(config.client.config_map()));
    if !ACCEPTED.lock().unwrap().contains(&state) {
        // Without a group, closing a consumer takes no time.
        let made = config.client.clone().remove("group.id").create::<T>();
        made.map_err(|error| super::property::refused(&error))?;
        ACCEPTED.lock().unwrap().insert(state.clone());
    }
    Ok(Applied { state, warnings: config.warnings })
}

/// The `key` and `key=value` patterns in the first column of the page's table of refusals.
fn documented() -> Vec<&'static str> {
    let table = PAGE.split_once("| refused key | reason |").unwrap().1.split_once("\n\n").unwrap().0;
    let cells = table.lines().filter_map(|line| line.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

fn is_match(pattern: &str, key: &str, value: &str) -> bool {
    match (pattern.split_once('='), pattern.split_once('*')) {
        (Some(pair), _) => pair == (key, value),
        (None, Some((start, end))) => key.starts_with(start) && key.ends_with(end),
        (None, None) => pattern == key,
    }
}

#[test]
fn every_default_of_kafka_is_accepted_without_a_warning() {
    let mut faults = Vec::new();
    for row in rows().iter().filter(|row| row.default.is_some()) {
        let is_about_key = |warning: &String| warning.contains(row.key) && row.key != "security.protocol";
        match row.apply(row.default) {
            Ok(applied) if !applied.warnings.iter().any(is_about_key) => {}
            outcome => faults.push(format!(
                "{} {}: {:?}",
                row.client,
                row.key,
                outcome.map(|applied| applied.warnings)
            )),
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_value_of_kafka_is_applied_or_named_in_a_warning_or_a_documented_refusal() {
    let (documented, mut matched, mut faults) = (documented(), BTreeSet::new(), Vec::new());
    let rows = rows();
    let is_tested =
        |pattern: &str| !pattern.starts_with("ssl.") || rows.iter().any(|row| row.key.starts_with("ssl."));
    for row in rows.iter().filter(|row| !row.others.is_empty()) {
        let usual = row.apply(row.default).unwrap().state;
        for value in &row.others {
            let fault = match row.apply(Some(value)) {
                Err(error) => match documented.iter().find(|pattern| is_match(pattern, row.key, value)) {
                    Some(pattern) if error.contains(row.key) => {
                        matched.insert(*pattern);
                        continue;
                    }
                    _ => error,
                },
                Ok(applied) if applied.warnings.iter().any(|warning| warning.contains("isn't a known")) => {
                    "unknown".to_owned()
                }
                // The effect of security keys is tested in the security crate.
                Ok(_)
                    if row.context.iter().any(|pair| pair.starts_with("security."))
                        && *value != "com.example.Custom" =>
                {
                    continue;
                }
                Ok(applied)
                    if applied.state != usual || !applied.warnings.is_empty() || row.may_be_silent(value) =>
                {
                    continue;
                }
                Ok(_) => "ignored silently".to_owned(),
            };
            faults.push(format!("{} {}={value}: {fault}", row.client, row.key));
        }
    }
    faults.extend(
        documented
            .iter()
            .filter(|pattern| !matched.contains(*pattern) && is_tested(pattern))
            .map(|pattern| format!("{pattern} is not refused")),
    );
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
