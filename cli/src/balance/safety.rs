//! The settings that put records at risk when replication factors change. It changes none of them.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_balance::planner::Move;

use super::report::list;
use super::view::{self, View};
use crate::admin::configs::{self, Entry, Resource, Source};
use crate::client::{Client, ClientError};
use crate::migration::creation::{INTERNAL_TOPICS, Internal};

/// How many topics' settings one request asks for.
const TOPICS_PER_REQUEST: usize = 200;

const MIN_ISR: &str = "min.insync.replicas";

const UNCLEAN: &str = "unclean.leader.election.enable";
const DURABILITY: &str = "durability";

/// The defaults that decide which records a replica keeps or accepts, each under the names and in the units that can set it.
const TOPIC_DEFAULTS: [&[(&str, i64)]; 6] = [
    &[("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)],
    &[("log.retention.bytes", 1)],
    &[("log.cleanup.policy", 1)],
    &[("log.cleaner.delete.retention.ms", 1)],
    &[("log.cleaner.min.compaction.lag.ms", 1)],
    &[("message.max.bytes", 1)],
];

/// The settings that only a broker's file can hold, so that no cluster-wide default protects against a difference. Each has its
/// consequence.
const FILE_SETTINGS: [(&str, &str); 4] = [
    ("offsets.retention.minutes", "one expires committed offsets that another keeps"),
    ("transactional.id.expiration.ms", "one expires transactional ids that another keeps"),
    ("log.cleaner.enable", "one compacts records that another keeps"),
    (AUTHORIZER, "one serves the clients that another denies"),
];
const AUTHORIZER: &str = "authorizer.class.name";

#[derive(Debug, Default)]
pub struct Settings {
    brokers: BTreeMap<i32, Vec<Entry>>,
    /// Only the settings of each topic that can be a risk.
    topics: BTreeMap<String, Vec<Entry>>,
}

impl Settings {
    /// Without the topics' settings.
    pub fn of_brokers(client: &mut Client, view: &View) -> Result<Settings, ClientError> {
        let mut settings = Settings::default();
        for id in view.brokers.keys() {
            let mut entries = configs::describe(client, &Resource::Broker(Some(*id)), false)?;
            // A default minimum above 1 is Thalweg's. It follows each partition's replication factor, so it never needs a change.
            entries.retain(|one| {
                one.name != MIN_ISR || one.source != Source::DEFAULT || one.value.as_deref() == Some("1")
            });
            settings.brokers.insert(*id, entries);
        }
        Ok(settings)
    }

    pub fn fetch(client: &mut Client, view: &View) -> Result<Settings, ClientError> {
        let mut settings = Settings::of_brokers(client, view)?;
        let names: BTreeSet<&String> = view.partitions.keys().map(|one| &one.topic).collect();
        for names in Vec::from_iter(names).chunks(TOPICS_PER_REQUEST) {
            let resources: Vec<_> = names.iter().map(|name| Resource::Topic((*name).clone())).collect();
            let described = view::existing(configs::describe_all(client, &resources, false))?;
            let described =
                described.ok_or_else(|| view::unsettled("a topic is being created or deleted"))?;
            for (name, entries) in names.iter().zip(described) {
                settings.topics.insert(
                    (*name).clone(),
                    entries
                        .into_iter()
                        .filter(|one| [MIN_ISR, UNCLEAN, DURABILITY].contains(&&*one.name))
                        .collect(),
                );
            }
        }
        Ok(settings)
    }

    /// A topic's `min.insync.replicas`.
    pub fn min_isr(&self, topic: &str) -> Option<usize> {
        self.topics
            .get(topic)?
            .iter()
            .find(|entry| entry.name == MIN_ISR)?
            .value
            .as_ref()?
            .trim()
            .parse()
            .ok()
    }

    /// Each risk with its fix, in the order in which to apply them. `connection` has the options that reach the cluster.
    pub fn risks(&self, factor: usize, connection: &str) -> Vec<String> {
        // With two replicas, a minimum of two would stop the producers whenever a broker restarts.
        let min_isr = if factor > 2 { 2 } else { 1 };
        let mut risks =
            Vec::from_iter(
                self.of_creation("New topics are", "default.replication.factor", factor, |_| true),
            );
        for Internal { topic, factor_key, min_isr_key, .. } in INTERNAL_TOPICS {
            // Unless these keys are set, a cluster chooses safe values.
            let applies = |source| source != Source::DEFAULT && !self.topics.contains_key(topic);
            let subject = format!("{topic} will be");
            risks.extend(self.of_creation(&subject, factor_key, factor, applies));
            risks.extend(min_isr_key.and_then(|key| self.of_creation(&subject, key, min_isr, applies)));
        }
        risks.extend(self.differences());
        for (key, risky, safe, consequence) in [
            (
                UNCLEAN,
                "true",
                "false",
                "a replica that lacks acknowledged records can become leader, and the others then delete them",
            ),
            (
                DURABILITY,
                "memory",
                "disk",
                "acknowledged records are lost if their replicas crash at the same time",
            ),
        ] {
            let commands =
                self.commands(connection, (key, safe), |value| value.eq_ignore_ascii_case(risky), |_| true);
            risks.extend(commands.map(|commands| {
                format!("With {key}={risky}, {consequence}. Unless you accept that, run:{commands}")
            }));
        }
        let is_low = |value: &str| value.parse().is_ok_and(|value: usize| value < min_isr);
        risks.extend(self.commands(connection, (MIN_ISR, &min_isr.to_string()), is_low, |_| true).map(|commands| {
            format!(
                "With {MIN_ISR}=1, a leader whose followers are down acknowledges records alone. Once all topics, new ones too, have \
                 their replicas, run:{commands}"
            )
        }));
        risks
    }

    /// A warning for each setting in which the brokers differ, and which decides what a replica keeps or serves.
    pub fn differences(&self) -> Vec<String> {
        let of_topics = TOPIC_DEFAULTS.into_iter().filter_map(|names| {
            let consequence = "one deletes or refuses records that another keeps";
            self.difference(names[0].0, consequence, |own| default_in(own, names))
        });
        of_topics.chain(self.file_differences()).collect()
    }

    /// Those of the [`differences`](Self::differences) that only the brokers' files can remove.
    pub fn file_differences(&self) -> Vec<String> {
        let difference = |(name, consequence): (&str, &str)| {
            self.difference(name, consequence, |own| match name {
                // Kafka's authorizers have several names.
                AUTHORIZER => {
                    let class = own.iter().find(|entry| entry.name == name)?.value.as_deref();
                    Some(
                        if class.is_some_and(|it| !it.trim().is_empty()) { "set" } else { "not set" }
                            .to_owned(),
                    )
                }
                _ => default_in(own, &[(name, 1)]).map(|value| value.to_ascii_lowercase()),
            })
        };
        FILE_SETTINGS.into_iter().filter_map(difference).collect()
    }

    fn difference(
        &self,
        name: &str,
        consequence: &str,
        value_in: impl Fn(&[Entry]) -> Option<String>,
    ) -> Option<String> {
        let values = Vec::from_iter(self.brokers.iter().filter_map(|(id, own)| Some((id, value_in(own)?))));
        values.iter().any(|(_, value)| *value != values[0].1).then(|| {
            format!(
                "The brokers differ in {name} ({}). Each applies its own value to its replicas, so {consequence}. Give all the same value.",
                list(values.iter().map(|(id, value)| format!("broker {id}: {value}")))
            )
        })
    }

    /// Refuses moves that would leave a partition with fewer replicas than `acks=all` needs.
    pub fn check_lowering(&self, moves: &[Move], connection: &str) -> Result<(), String> {
        let lowered = || moves.iter().filter(|one| one.to.len() < one.from.len());
        let Some(factor) = lowered().map(|one| one.to.len()).min() else { return Ok(()) };
        let topics = BTreeSet::from_iter(lowered().map(|one| one.topic_partition.topic.as_str()));
        let is_high = |value: &str| value.parse().is_ok_and(|value: usize| value > factor);
        // With as many as there are replicas, producers would stop whenever a broker restarts.
        let min_isr = factor.saturating_sub(1).max(1).to_string();
        match self.commands(connection, (MIN_ISR, &min_isr), is_high, |topic| topics.contains(topic)) {
            None => Ok(()),
            Some(commands) => Err(format!(
                "With a replication factor of {factor}, topics would have fewer replicas than {MIN_ISR}, and would refuse acks=all. \
                 Nothing was moved. First run:{commands}"
            )),
        }
    }

    fn of_creation(
        &self,
        subject: &str,
        key: &str,
        wanted: usize,
        applies: impl Fn(Source) -> bool,
    ) -> Option<String> {
        let is_low = |value: &str| value.parse().is_ok_and(|value: usize| value < wanted);
        let brokers = having(&self.brokers, key, is_low, applies);
        (!brokers.is_empty()).then(|| {
            format!(
                "{subject} created with too few copies. Set {key}={wanted} in the properties of broker {}, and restart one at a time.",
                list(brokers)
            )
        })
    }

    /// The commands that set `key` wherever it is set to a value that `is_wrong`: for brokers, and for the topics that `matter`.
    fn commands(
        &self,
        connection: &str,
        (key, value): (&str, &str),
        is_wrong: impl Fn(&str) -> bool,
        matter: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let is_own = |source| source == Source::DYNAMIC_BROKER;
        let mut entities = Vec::new();
        if !having(&self.brokers, key, &is_wrong, |source| !is_own(source)).is_empty() {
            entities.push("--broker-defaults".to_owned());
        }
        entities
            .extend(having(&self.brokers, key, &is_wrong, is_own).iter().map(|id| format!("--broker {id}")));
        let topics = having(&self.topics, key, &is_wrong, |source| source == Source::TOPIC);
        entities.extend(
            topics.iter().filter(|name| matter(name)).map(|name| format!("--topic {}", quoted(name))),
        );
        let command = |entity| {
            format!("\n    thalweg configs {connection} --alter {entity} --add-config {key}={value}")
        };
        (!entities.is_empty()).then(|| entities.iter().map(command).collect())
    }
}

/// The brokers or topics whose value of `key` `is_wrong`, and comes from a source that `applies`.
fn having<'a, K>(
    all: &'a BTreeMap<K, Vec<Entry>>,
    key: &str,
    is_wrong: impl Fn(&str) -> bool,
    applies: impl Fn(Source) -> bool,
) -> Vec<&'a K> {
    let matches = |entry: &Entry| {
        entry.name == key
            && applies(entry.source)
            && entry.value.as_ref().is_some_and(|value| is_wrong(value.trim()))
    };
    all.iter().filter(|(_, entries)| entries.iter().any(matches)).map(|(name, _)| name).collect()
}

/// The value of the first of `names` that is set, in one spelling.
fn default_in(entries: &[Entry], names: &[(&str, i64)]) -> Option<String> {
    names.iter().find_map(|(name, unit)| {
        let text = entries.iter().find(|entry| entry.name == *name)?.value.as_ref()?;
        Some(match text.trim().parse::<i64>() {
            Ok(number) => number.saturating_mul(*unit).max(-1).to_string(),
            Err(_) => crate::java::join(BTreeSet::from_iter(text.split(',').map(str::trim)), ","),
        })
    })
}

/// `text` as one word of a shell command.
pub fn quoted(text: &str) -> String {
    shlex::Quoter::new().allow_nul(true).join([text]).expect("only NUL can be refused")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Source = Source(4);

    fn entry(name: &str, value: impl std::fmt::Display, source: Source) -> Entry {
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
    fn unclean_elections_and_records_in_memory_are_risks() {
        let settings = |broker, topic| Settings {
            brokers: [(1, vec![broker])].into(),
            topics: [("t".into(), vec![topic])].into(),
        };
        let said = settings(entry(UNCLEAN, true, FILE), entry(DURABILITY, "memory", Source::TOPIC))
            .risks(3, "-b")
            .concat();
        assert!(said.contains(&format!("--broker-defaults --add-config {UNCLEAN}=false")), "{said}");
        assert!(said.contains("--topic t --add-config durability=disk"), "{said}");
        assert!(
            settings(entry(UNCLEAN, false, FILE), entry(DURABILITY, "os", Source::TOPIC))
                .risks(3, "-b")
                .is_empty()
        );
    }

    #[test]
    fn brokers_that_differ_in_a_default_are_named_whatever_its_unit() {
        let count = |other| {
            let brokers = [(1, vec![entry("log.retention.hours", 1, FILE)]), (2, vec![other])].into();
            Settings { brokers, ..Settings::default() }.risks(3, "-b").len()
        };
        assert_eq!([3_600_000, -1].map(|ms| count(entry("log.retention.ms", ms, FILE))), [0, 1]);
    }

    #[test]
    fn brokers_whose_files_keep_or_deny_differently_are_named() {
        for (name, first, second, count) in [
            ("offsets.retention.minutes", "525600", "10080", 1),
            ("log.cleaner.enable", "false", "true", 1),
            ("log.cleaner.enable", "TRUE", "true", 0),
            (AUTHORIZER, "kafka.security.authorizer.AclAuthorizer", "", 1),
            (
                AUTHORIZER,
                "kafka.security.authorizer.AclAuthorizer",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                0,
            ),
        ] {
            let brokers = [(1, vec![entry(name, first, FILE)]), (2, vec![entry(name, second, FILE)])].into();
            assert_eq!(
                Settings { brokers, ..Settings::default() }.file_differences().len(),
                count,
                "{name}={second}"
            );
        }
    }

    #[test]
    fn a_replication_factor_is_not_lowered_below_the_minimum_isr() {
        let topic_partition = crate::admin::TopicPartition::new("t", 0);
        let moves = [Move {
            topic_partition,
            from: vec![1, 2, 3],
            to: vec![1],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        }];
        let check = |min_isr| {
            let topics = [("t".into(), vec![entry(MIN_ISR, min_isr, Source::TOPIC)])].into();
            Settings { topics, ..Settings::default() }.check_lowering(&moves, "-b")
        };
        assert!(
            check(1).is_ok()
                && check(2).unwrap_err().ends_with("--topic t --add-config min.insync.replicas=1")
        );
    }

    #[test]
    fn the_factor_of_an_internal_topic_matters_only_if_it_is_set_and_the_topic_is_missing() {
        let Internal { topic, factor_key: key, .. } = INTERNAL_TOPICS[0];
        assert!(risks(3, &[entry(key, 1, FILE)], &[]).contains(&format!("{key}=3")));
        assert_eq!(risks(3, &[entry(key, 1, FILE)], &[(topic, 2, FILE)]), "");
        assert_eq!(risks(3, &[entry(key, 1, Source::DEFAULT)], &[]), "");
        assert!(
            risks(3, &[entry("default.replication.factor", 1, Source::DEFAULT)], &[]).contains("factor=3")
        );
    }
}
