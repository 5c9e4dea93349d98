//! `partitioner.class` and `partitioner.ignore.keys`. librdkafka has Java's hash of keys; the round robin is done here.

use rdkafka::config::ClientConfig;
use rdkafka::metadata::MetadataTopic;

use super::property::Translated;

const DEFAULT: &str = "org.apache.kafka.clients.producer.internals.DefaultPartitioner";
const UNIFORM: &str = "org.apache.kafka.clients.producer.UniformStickyPartitioner";
const ROUND_ROBIN: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";

/// Applies `partitioner.class`, which takes precedence over `partitioner.ignore.keys`.
pub(super) fn of_class(class: &str, config: &mut ClientConfig) -> Result<(), String> {
    match class {
        DEFAULT => config.set("partitioner", "murmur2_random"),
        UNIFORM | ROUND_ROBIN => config.set("partitioner", "random"),
        _ => return Err("only Kafka's DefaultPartitioner, RoundRobinPartitioner and UniformStickyPartitioner are built in".to_owned()),
    };
    Ok(())
}

pub(super) fn ignore_keys(value: &str, config: &mut ClientConfig) -> Result<(), String> {
    config.set("partitioner", if value.eq_ignore_ascii_case("true") { "random" } else { "murmur2_random" });
    Ok(())
}

/// Sends each record to the next partition, regardless of its key.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    partitions: Vec<i32>,
    sent: usize,
}

impl RoundRobin {
    /// Returns `None` if another partitioner is configured.
    pub(super) fn of(config: &Translated) -> Option<RoundRobin> {
        (config.given.get("partitioner.class")?.trim() == ROUND_ROBIN).then(RoundRobin::default)
    }

    /// Skips partitions without a leader, unless none has one.
    pub(super) fn update(&mut self, topic: &MetadataTopic) {
        let has_leaders = topic.partitions().iter().any(|partition| partition.leader() >= 0);
        let usable = topic.partitions().iter().filter(|partition| partition.leader() >= 0 || !has_leaders);
        self.partitions = usable.map(|partition| partition.id()).collect();
        self.partitions.sort_unstable();
    }

    pub(super) fn next(&mut self) -> Option<i32> {
        let index = self.sent.checked_rem(self.partitions.len())?;
        self.sent += 1;
        Some(self.partitions[index])
    }
}
