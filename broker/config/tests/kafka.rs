//! Compares the key tables with Kafka 4.4.0's own definitions, which `scripts/record-config-fixture` has recorded.
//!
//! Every value that Kafka accepts on a single combined node is accepted here, or is listed with its reason in
//! `docs/kafka.md`.

#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};

use thalweg_config::{
    BrokerConfig, DynamicConfig, Environment, InvalidDynamicConfig, KRAFT_KEYS, Key, Properties, group_key,
    is_store_key, resolve, topic_key,
};

const FIXTURE: &str = include_str!("kafka-4.4.0.txt");
const DOCS: &str = include_str!("../../../docs/kafka.md");

/// The values of the fixture that stand for any name that the user has chosen.
const OWN_NAMES: [&str; 3] = ["text", "*", "KafkaKeys$Own"];

/// A key as Kafka defines it.
struct Definition {
    name: &'static str,
    update_mode: &'static str,
    default: Option<&'static str>,
    accepted: Vec<&'static str>,
}

type Setting = (&'static str, &'static str);

fn lines(scope: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    FIXTURE.lines().map(|line| line.split('|').collect::<Vec<_>>()).filter(move |cells| cells[0] == scope)
}

fn definitions(scope: &'static str) -> Vec<Definition> {
    let definition = |cells: Vec<&'static str>| Definition {
        name: cells[1],
        update_mode: cells[3],
        default: Some(cells[4]).filter(|default| *default != "null"),
        accepted: cells[5..].to_vec(),
    };
    let found: Vec<_> = lines(scope).map(definition).collect();
    assert!(found.len() > 20, "the fixture lacks the {scope} keys");
    found
}

fn settings(scope: &'static str) -> impl Iterator<Item = Setting> {
    definitions(scope)
        .into_iter()
        .flat_map(|key| key.accepted.into_iter().map(move |value| (key.name, value)))
}

/// The configuration of the combined node on which the fixture was recorded, plus `setting`.
fn file(setting: Option<Setting>) -> Properties {
    lines("node").map(|cells| (cells[1], cells[2])).chain(setting).collect()
}

fn node() -> BrokerConfig {
    resolve(file(None), 1).unwrap().0
}

fn only((name, value): (&str, &str)) -> BTreeMap<String, String> {
    [(name.to_owned(), value.to_owned())].into()
}

fn quoted(cell: &'static str) -> impl Iterator<Item = &'static str> {
    cell.split('`').skip(1).step_by(2)
}

/// The keys and the second cell of each row in the table under `heading`.
fn documented(heading: &str) -> Vec<(&'static str, &'static str)> {
    let (_, section) = DOCS.split_once(heading).unwrap_or_else(|| panic!("docs/kafka.md lacks {heading}"));
    let table =
        section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let rows = table.skip(2).map(|row| row.split('|').map(str::trim).collect::<Vec<_>>());
    rows.flat_map(|cells| quoted(cells[1]).map(move |key| (key, cells[2]))).collect()
}

/// Whether a cell of the column "refused values" includes `value`.
fn includes(cell: &'static str, value: &str) -> bool {
    let part_includes = |part: &'static str| match (part, part.strip_prefix("below ")) {
        (_, Some(bound)) => value.parse().is_ok_and(|number: i64| number < bound.parse().unwrap()),
        ("your own", _) => OWN_NAMES.contains(&value),
        _ => quoted(part).any(|listed| listed == value),
    };
    cell.split(", ").any(part_includes)
}

#[test]
fn a_file_is_refused_exactly_for_the_documented_values() {
    let documented = documented("### Refused values");
    let mut unused: BTreeSet<_> = documented.iter().map(|(key, _)| *key).collect();
    let mut differences = Vec::new();
    for (name, value) in settings("broker") {
        let outcome =
            resolve(file(Some((name, value))), 1).and_then(|(config, _)| config.with_keys(KRAFT_KEYS));
        let is_listed = documented.iter().any(|(key, cell)| *key == name && includes(cell, value));
        match outcome {
            Err(error) if is_listed => {
                assert!(error.to_string().contains(name), "the refusal does not name {name}: {error}");
                unused.remove(name);
            }
            Err(error) => differences.push(format!("{name}={value} is refused: {error}")),
            Ok(_) if is_listed => differences.push(format!("{name}={value} is listed, but accepted")),
            Ok(_) => {}
        }
    }
    assert!(differences.is_empty() && unused.is_empty(), "{differences:#?} listed in vain: {unused:?}");
}

#[test]
fn an_environment_variable_has_the_same_effect_as_a_line_in_the_file() {
    for (name, value) in settings("broker").filter(|(name, _)| !["broker.id", "log.dir"].contains(name)) {
        let variable = format!("KAFKA_{}", name.to_uppercase().replace('.', "_"));
        let applied =
            Environment::new([(variable.into(), value.into())]).apply(file(None), &Properties::default());
        assert_eq!(
            applied.map(|(properties, _)| properties),
            Ok(file(Some((name, value)))),
            "{name}={value}"
        );
    }
}

#[test]
fn a_dynamic_key_accepts_the_same_values_as_the_file() {
    let node = node();
    for key in definitions("broker").into_iter().filter(|key| !key.update_mode.is_empty()) {
        let prefix = if is_store_key(key.name) { "listener.name.plaintext." } else { "" };
        for value in key.accepted.iter().filter(|value| resolve(file(Some((key.name, value))), 1).is_ok()) {
            let mut dynamic = DynamicConfig::default();
            *dynamic.scope(key.update_mode == "cluster-wide") =
                only((&format!("{prefix}{}", key.name), value));
            match node.with_dynamic(dynamic) {
                // Kafka applies these rules to a dynamic change too.
                Ok(_)
                | Err(
                    InvalidDynamicConfig::Threads { .. }
                    | InvalidDynamicConfig::CleanerThreads(_)
                    | InvalidDynamicConfig::Zero(_),
                ) => {}
                Err(error) => panic!("{}={value}: {error}", key.name),
            }
        }
    }
}

#[test]
fn topics_and_groups_take_every_value_that_kafka_takes() {
    let node = node();
    for setting in settings("topic") {
        assert_eq!(node.topic_config(&only(setting)).err(), None, "{setting:?}");
    }
    for setting in settings("group") {
        assert_eq!(node.check_group(&only(setting)), Ok(()), "{setting:?}");
    }
}

#[test]
fn every_key_is_known_and_one_without_effect_causes_a_warning() {
    for (name, value) in settings("broker") {
        let Ok((config, warnings)) = resolve(file(Some((name, value))), 1) else { continue };
        assert!(!warnings.iter().any(|line| line.contains("unknown key")), "{warnings:?}");
        let is_ignored = config.key(name).is_some_and(|key| key.warning(value).is_some());
        assert!(
            !is_ignored || warnings.iter().any(|line| line.contains(name)),
            "{name}={value}: {warnings:?}"
        );
    }
}

/// Whether a key with an effect has a different default than in Kafka. List order is ignored, and an empty
/// value equals none.
fn differs(key: &Key, ours: Option<&str>, kafkas: Option<&str>) -> bool {
    let items = |text: Option<&str>| -> BTreeSet<String> {
        let value = text.and_then(|text| key.parse(text).ok()).map(|value| value.to_string());
        value.unwrap_or_default().split(',').map(str::to_owned).collect()
    };
    !key.doc.starts_with("No effect") && items(ours) != items(kafkas)
}

#[test]
fn a_kafka_4_node_has_kafkas_defaults_except_the_documented_ones() {
    let node = node();
    let mut differing = BTreeSet::new();
    // Kafka requires node.id, and config.providers has no row.
    for kafkas in
        definitions("broker").into_iter().filter(|key| !["node.id", "config.providers"].contains(&key.name))
    {
        let key = node.key(kafkas.name).unwrap();
        differing.extend(differs(key, key.default, kafkas.default).then_some(key.name));
    }
    for kafkas in definitions("topic") {
        let key = topic_key(kafkas.name).unwrap();
        differing.extend(
            differs(key, node.topic_defaults.value(key).as_deref(), kafkas.default).then_some(key.name),
        );
    }
    for kafkas in definitions("group") {
        let key = group_key(kafkas.name).unwrap();
        differing.extend(differs(key, key.default, kafkas.default).then_some(key.name));
    }
    assert_eq!(differing, documented("### Other defaults").into_iter().map(|(key, _)| key).collect());
}
