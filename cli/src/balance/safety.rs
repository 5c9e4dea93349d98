//! The settings that still leave records on a single disk once `replicate` has added the replicas. It changes none of them.

use std::collections::{BTreeMap, BTreeSet};

use super::report::list;
use super::view::{self, View};
use crate::admin::configs::{self, Entry, Resource, Source};
use crate::client::{Client, ClientError};

/// How many topics' settings one request asks for.
const TOPICS_PER_REQUEST: usize = 200;

const MIN_ISR: &str = "min.insync.replicas";

/// Each internal topic, with the keys of the replication factor and the minimum ISR with which it is created.
const INTERNAL_TOPICS: [(&str, &str, Option<&str>); 4] = [
    ("__consumer_offsets", "offsets.topic.replication.factor", None),
    (
        "__transaction_state",
        "transaction.state.log.replication.factor",
        Some("transaction.state.log.min.isr"),
    ),
    (
        "__share_group_state",
        "share.coordinator.state.topic.replication.factor",
        Some("share.coordinator.state.topic.min.isr"),
    ),
    (
        "__remote_log_metadata",
        "rlmm.config.remote.log.metadata.topic.replication.factor",
        Some("rlmm.config.remote.log.metadata.topic.min.isr"),
    ),
];

#[derive(Debug, Default)]
pub struct Settings {
    brokers: BTreeMap<i32, Vec<Entry>>,
    /// Only `min.insync.replicas` of each topic.
    topics: BTreeMap<String, Vec<Entry>>,
}

impl Settings {
    pub fn fetch(client: &mut Client, view: &View) -> Result<Settings, ClientError> {
        let mut settings = Settings::default();
        for id in view.brokers.keys() {
            settings.brokers.insert(*id, configs::describe(client, &Resource::Broker(Some(*id)), false)?);
        }
        let names: BTreeSet<&String> = view.partitions.keys().map(|one| &one.topic).collect();
        for names in Vec::from_iter(names).chunks(TOPICS_PER_REQUEST) {
            let resources: Vec<_> = names.iter().map(|name| Resource::Topic((*name).clone())).collect();
            let described = view::existing(configs::describe_all(client, &resources, false))?;
            let described =
                described.ok_or_else(|| view::unsettled("a topic is being created or deleted"))?;
            for (name, entries) in names.iter().zip(described) {
                settings
                    .topics
                    .insert((*name).clone(), entries.into_iter().filter(|one| one.name == MIN_ISR).collect());
            }
        }
        Ok(settings)
    }

    /// Each risk with its fix, in the order in which to apply them. `connection` has the options that reach the cluster.
    pub fn risks(&self, factor: usize, connection: &str) -> Vec<String> {
        // With two replicas, a minimum of two would stop the producers whenever a broker restarts.
        let min_isr = if factor > 2 { 2 } else { 1 };
        let mut risks =
            Vec::from_iter(
                self.of_creation("New topics are", "default.replication.factor", factor, |_| true),
            );
        for (topic, factor_key, min_isr_key) in INTERNAL_TOPICS {
            // Unless these keys are set, a cluster chooses safe values.
            let applies = |source| source != Source::DEFAULT && !self.topics.contains_key(topic);
            let subject = format!("{topic} will be");
            risks.extend(self.of_creation(&subject, factor_key, factor, applies));
            risks.extend(min_isr_key.and_then(|key| self.of_creation(&subject, key, min_isr, applies)));
        }
        risks.extend(self.of_acknowledgements(min_isr, connection));
        risks
    }

    fn of_creation(
        &self,
        subject: &str,
        key: &str,
        wanted: usize,
        applies: impl Fn(Source) -> bool,
    ) -> Option<String> {
        let brokers = below(&self.brokers, key, wanted, applies);
        (!brokers.is_empty()).then(|| {
            format!(
                "{subject} created with too few copies. Set {key}={wanted} in the properties of broker {}, and restart one at a time.",
                list(brokers)
            )
        })
    }

    fn of_acknowledgements(&self, min_isr: usize, connection: &str) -> Option<String> {
        let is_own = |source| source == Source::DYNAMIC_BROKER;
        let mut entities = Vec::new();
        if !below(&self.brokers, MIN_ISR, min_isr, |source| !is_own(source)).is_empty() {
            entities.push("--broker-defaults".to_owned());
        }
        entities
            .extend(below(&self.brokers, MIN_ISR, min_isr, is_own).iter().map(|id| format!("--broker {id}")));
        let topics = below(&self.topics, MIN_ISR, min_isr, |source| source == Source::TOPIC);
        entities.extend(topics.iter().map(|name| format!("--topic {}", quoted(name))));
        let command = |entity| {
            format!("\n    thalweg configs {connection} --alter {entity} --add-config {MIN_ISR}={min_isr}")
        };
        (!entities.is_empty()).then(|| {
            format!(
                "With {MIN_ISR}=1, a leader whose followers are down acknowledges records alone. Once all topics, new ones too, have \
                 their replicas, run:{}",
                entities.iter().map(command).collect::<String>()
            )
        })
    }
}

/// The brokers or topics whose `key` is below `wanted`, and comes from a source that `applies`.
fn below<'a, K>(
    all: &'a BTreeMap<K, Vec<Entry>>,
    key: &str,
    wanted: usize,
    applies: impl Fn(Source) -> bool,
) -> Vec<&'a K> {
    let is_low = |entry: &Entry| {
        let value = entry.value.as_ref().and_then(|value| value.trim().parse::<usize>().ok());
        entry.name == key && applies(entry.source) && value.is_some_and(|value| value < wanted)
    };
    all.iter().filter(|(_, entries)| entries.iter().any(is_low)).map(|(name, _)| name).collect()
}

/// `text` as one word of a shell command.
pub fn quoted(text: &str) -> String {
    match text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:,/".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Source = Source(4);

    fn entry(name: &str, value: usize, source: Source) -> Entry {
        Entry {
            name: name.to_owned(),
            value: Some(value.to_string()),
            sensitive: false,
            source,
            synonyms: Vec::new(),
        }
    }

    fn risks(factor: usize, broker: &[Entry], topics: &[(&str, usize, Source)]) -> String {
        let topic = |(name, value, source): &(&str, usize, Source)| {
            ((*name).to_owned(), vec![entry(MIN_ISR, *value, *source)])
        };
        let settings =
            Settings { brokers: [(7, broker.to_vec())].into(), topics: topics.iter().map(topic).collect() };
        settings.risks(factor, "-b").join("\n")
    }

    #[test]
    fn a_low_minimum_is_raised_where_it_is_set_unless_there_are_only_two_replicas() {
        let topics = [("a", 1, Source::DEFAULT), ("b;", 1, Source::TOPIC), ("c", 2, Source::TOPIC)];
        let text = risks(3, &[entry(MIN_ISR, 1, Source::DEFAULT)], &topics);
        assert!(text.contains("--broker-defaults ") && text.contains("--topic 'b;' "), "{text}");
        assert_eq!(text.matches("thalweg configs").count(), 2);
        assert!(risks(3, &[entry(MIN_ISR, 1, Source::DYNAMIC_BROKER)], &[]).contains("--broker 7 "));
        assert_eq!(risks(2, &[entry(MIN_ISR, 1, FILE)], &topics), "");
    }

    #[test]
    fn the_factor_of_an_internal_topic_matters_only_if_it_is_set_and_the_topic_is_missing() {
        let (topic, key, _) = INTERNAL_TOPICS[0];
        assert!(risks(3, &[entry(key, 1, FILE)], &[]).contains(&format!("{key}=3")));
        assert_eq!(risks(3, &[entry(key, 1, FILE)], &[(topic, 2, FILE)]), "");
        assert_eq!(risks(3, &[entry(key, 1, Source::DEFAULT)], &[]), "");
        assert!(
            risks(3, &[entry("default.replication.factor", 1, Source::DEFAULT)], &[]).contains("factor=3")
        );
    }
}
