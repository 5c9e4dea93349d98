//! How the internal topics are replicated in a cluster.

use thalweg_config::BrokerConfig;
use thalweg_config::tiered::ListTopicConfig;

use crate::creation::TopicSpec;
use crate::internal_topic::{InternalTopic, REMOTE_LOG_METADATA_TOPIC};
use crate::replication_defaults::{default_min_isr, default_replication_factor};

/// How [`REMOTE_LOG_METADATA_TOPIC`] is created. It has only settings that a Kafka controller knows, and states its retention, so
/// that the defaults of a Kafka broker do not apply either. Unless it `is_replicated`, it has one replica.
pub fn remote_log_metadata_spec(config: &ListTopicConfig, is_replicated: bool) -> TopicSpec {
    let (replication_factor, min_isr) =
        if is_replicated { (config.replication_factor, config.min_isr) } else { (1, 1) };
    let settings = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", min_isr.to_string()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", config.retention_ms.to_string()),
    ];
    TopicSpec {
        name: REMOTE_LOG_METADATA_TOPIC.to_owned(),
        partitions: config.partitions,
        replication_factor,
        configs: settings.map(|(key, value)| (key.to_owned(), Some(value))).into(),
        ..TopicSpec::default()
    }
}

/// The replication that an internal topic should have once the cluster has enough brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalReplication {
    pub topic: &'static str,
    pub replication_factor: usize,
    /// The topic is created with [`default_min_isr`].
    pub has_default_min_isr: bool,
}

impl InternalReplication {
    /// The coordinators' topics and, with tiered storage, the list of remote segments.
    pub fn all(config: &BrokerConfig) -> Vec<InternalReplication> {
        let of = |topic, factor: i16, min_isr_key: Option<&str>| InternalReplication {
            topic,
            replication_factor: usize::try_from(factor).unwrap_or(1),
            has_default_min_isr: min_isr_key.is_some_and(|key| config.properties.get(key).is_none()),
        };
        let coordinators = [InternalTopic::Offsets, InternalTopic::Transactions, InternalTopic::ShareState]
            .map(|topic| {
                of(topic.name(), topic.replicated_spec(config, usize::MAX).replication_factor, topic.keys().1)
            });
        let list = config.tiered.config().map(|tiered| {
            let min_isr_key = "rlmm.config.remote.log.metadata.topic.min.isr";
            of(REMOTE_LOG_METADATA_TOPIC, tiered.list_topic.replication_factor, Some(min_isr_key))
        });
        coordinators.into_iter().chain(list).collect()
    }
}

impl InternalTopic {
    /// The broker settings of the replication factor and of the minimum ISR.
    fn keys(self) -> (&'static str, Option<&'static str>) {
        match self {
            InternalTopic::Offsets => ("offsets.topic.replication.factor", None),
            InternalTopic::Transactions => {
                ("transaction.state.log.replication.factor", Some("transaction.state.log.min.isr"))
            }
            InternalTopic::ShareState => (
                "share.coordinator.state.topic.replication.factor",
                Some("share.coordinator.state.topic.min.isr"),
            ),
        }
    }

    /// The replication factor is the configured one. Otherwise it is three, or the number of `brokers` if that is smaller.
    pub fn replicated_spec(self, config: &BrokerConfig, brokers: usize) -> TopicSpec {
        let configured =
            |key: &str| config.properties.get(key).and_then(|text| text.trim().parse::<i16>().ok());
        let (factor_key, min_isr_key) = self.keys();
        let replication_factor = configured(factor_key)
            .unwrap_or_else(|| i16::try_from(default_replication_factor(brokers)).unwrap_or(1));
        let default = default_min_isr(usize::try_from(replication_factor).unwrap_or(1));
        let min_isr =
            min_isr_key.map(|key| ("min.insync.replicas", configured(key).unwrap_or(default).to_string()));
        // Kafka's controller does not know `durability`, and the logs of these topics are durable without it.
        let settings =
            self.settings(config).into_iter().filter(|(key, _)| *key != "durability").chain(min_isr);
        TopicSpec {
            name: self.name().to_owned(),
            partitions: self.partitions(config),
            replication_factor,
            configs: settings.map(|(key, value)| (key.to_owned(), Some(value))).collect(),
            ..TopicSpec::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;

    #[test]
    fn the_share_state_replication_factor_is_configured_or_capped_by_the_broker_count() {
        let created = |file: &[(&str, &str)], brokers| {
            let spec =
                InternalTopic::ShareState.replicated_spec(&MetadataImage::sample(1, file).config, brokers);
            let min_isr = spec.configs.into_iter().find(|(key, _)| key == "min.insync.replicas");
            (spec.partitions, spec.replication_factor, min_isr.unwrap().1.unwrap())
        };
        assert_eq!(created(&[], 5), (50, 3, "2".to_owned()));
        assert_eq!(created(&[], 2), (50, 2, "1".to_owned()));
        let file = [
            ("share.coordinator.state.topic.replication.factor", "4 "),
            ("share.coordinator.state.topic.min.isr", "3"),
        ];
        assert_eq!(created(&file, 5), (50, 4, "3".to_owned()));
    }
}
