//! How the coordinators' internal topics are replicated in a cluster.

use thalweg_config::BrokerConfig;
use thalweg_metadata::{InternalTopic, TopicSpec};

use crate::bounds::{COORDINATOR_REPLICAS, COORDINATOR_REPLICAS_IN_SYNC};

/// The replication factor is the configured one. Otherwise it is three, or the number of `brokers` if that is smaller.
pub(super) fn spec(topic: InternalTopic, config: &BrokerConfig, brokers: usize) -> TopicSpec {
    let configured = |key: &str| config.properties.get(key).and_then(|text| text.parse::<i16>().ok());
    let (factor_key, min_isr_key) = match topic {
        InternalTopic::Offsets => ("offsets.topic.replication.factor", None),
        InternalTopic::Transactions => {
            ("transaction.state.log.replication.factor", Some("transaction.state.log.min.isr"))
        }
    };
    let replication_factor = configured(factor_key)
        .unwrap_or_else(|| i16::try_from(brokers.clamp(1, COORDINATOR_REPLICAS)).unwrap_or(1));
    let min_isr = min_isr_key.map(|key| {
        let default =
            if replication_factor > COORDINATOR_REPLICAS_IN_SYNC { COORDINATOR_REPLICAS_IN_SYNC } else { 1 };
        ("min.insync.replicas", configured(key).unwrap_or(default).to_string())
    });
    // Kafka's controller does not know `durability`, and the logs of these topics are durable without it.
    let settings = topic.settings(config).into_iter().filter(|(key, _)| *key != "durability").chain(min_isr);
    TopicSpec {
        name: topic.name().to_owned(),
        partitions: topic.partitions(config),
        replication_factor,
        configs: settings.map(|(key, value)| (key.to_owned(), Some(value))).collect(),
        ..TopicSpec::default()
    }
}
