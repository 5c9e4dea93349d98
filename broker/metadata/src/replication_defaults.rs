//! How many replicas a topic gets, and how many must be in sync, where no setting says so.
//!
//! A cluster on etcd or ZooKeeper keeps three copies, and acknowledges `acks=all` with two. Beside a Kafka broker both defaults are
//! Kafka's, because that broker may be the controller or the leader. Under KRaft the controllers' settings decide.
//!
//! The minimum is not stored. It follows a partition's replication factor, and yields to any setting that is made later.

use thalweg_config::Described;

use crate::image::{MetadataImage, Topic};
use crate::internal_topic::is_never_tiered;
use crate::partition::Partition;

/// The replication factor of a cluster that has enough brokers.
pub const REPLICAS_DEFAULT: usize = 3;

const MIN_ISR: &str = "min.insync.replicas";

/// The replication factor of a topic that can be placed on this many brokers, unless it is configured.
pub(crate) fn default_replication_factor(brokers: usize) -> usize {
    brokers.clamp(1, REPLICAS_DEFAULT)
}

/// The `min.insync.replicas` of a topic with this many replicas, unless it is configured. With two replicas, a minimum of
/// two would stop all writes whenever a broker restarts.
pub fn default_min_isr(replication_factor: usize) -> i16 {
    if replication_factor >= REPLICAS_DEFAULT { 2 } else { 1 }
}

impl MetadataImage {
    /// Whether Kafka brokers, with their own defaults and plugins, may be part of this cluster.
    pub(crate) fn may_have_kafka_brokers(&self) -> bool {
        self.quorum.is_some() || self.has_kafka_brokers
    }

    /// The minimum ISR size with which a partition accepts `acks=all`, or a higher one while a reassignment adds replicas to it: with
    /// etcd or ZooKeeper, only the leader's role tells those from the others.
    pub fn min_isr(&self, topic: &Topic, partition: &Partition) -> i32 {
        self.min_isr_with_factor(topic, partition, partition.placement.replicas.len())
    }

    /// The minimum ISR size of a partition whose replication `factor`, without the replicas that are being added, is known. A
    /// configured one is capped by the number of replicas under KRaft, and for the internal topics, which a small cluster creates with
    /// fewer replicas than it would like.
    pub fn min_isr_with_factor(&self, topic: &Topic, partition: &Partition, factor: usize) -> i32 {
        if topic.config.has_default_min_isr && !self.may_have_kafka_brokers() {
            return default_min_isr(factor).into();
        }
        let configured = topic.config.min_insync_replicas;
        let replicas = i32::try_from(partition.placement.replicas.len()).unwrap_or(i32::MAX);
        let is_capped = || self.quorum.is_some() || self.config.is_kraft_node || is_never_tiered(&topic.name);
        if replicas < configured && is_capped() { replicas } else { configured }
    }

    /// The described settings of a topic, or of a broker, with the defaults that apply to this replication `factor`.
    pub fn with_replication_defaults(&self, keys: Vec<Described>, factor: usize) -> Vec<Described> {
        let applied = |key: Described| match key.name.as_str() {
            MIN_ISR => key.with_default(default_min_isr(factor)),
            "default.replication.factor" => key.with_default(factor),
            _ => key,
        };
        if self.may_have_kafka_brokers() { keys } else { keys.into_iter().map(applied).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use thalweg_config::{describe_broker, describe_topic};

    use super::*;

    /// The minimum for one to four replicas, with these settings of the broker and of the topic.
    fn minimums(image: &MetadataImage, overrides: &[(&str, &str)]) -> [i32; 4] {
        let overrides: BTreeMap<_, _> =
            overrides.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let sample = MetadataImage::sample_cluster();
        let topic = (**sample.topic("t").unwrap()).clone();
        let topic = Topic { config: image.config.topic_config(&overrides).unwrap(), ..topic };
        [1, 2, 3, 4].map(|factor| image.min_isr_with_factor(&topic, &topic.partitions[0], factor))
    }

    /// Two of three brokers were down, the third acknowledged `acks=all` alone, and then lost its disk.
    #[test]
    fn three_replicas_need_two_in_sync_unless_a_setting_says_otherwise() {
        let plain = MetadataImage::sample(1, &[]);
        assert_eq!(minimums(&plain, &[]), [1, 1, 2, 2]);
        assert_eq!(minimums(&plain, &[(MIN_ISR, "1")]), [1; 4]);
        assert_eq!(minimums(&MetadataImage::sample(1, &[(MIN_ISR, "1")]), &[]), [1; 4]);
    }

    #[test]
    fn a_cluster_that_may_have_kafka_brokers_keeps_kafkas_minimum() {
        let plain = MetadataImage::sample(1, &[]);
        assert_eq!(minimums(&plain.for_quorum(), &[]), [1; 4]);
        let mut mixed = plain;
        mixed.has_kafka_brokers = true;
        assert_eq!(minimums(&mixed, &[]), [1; 4]);
    }

    #[test]
    fn the_defaults_that_apply_are_described() {
        let described = |settings: &[(&str, &str)], factor| {
            let image = MetadataImage::sample(1, settings);
            let value = |keys, name: &str| {
                let keys = image.with_replication_defaults(keys, factor);
                keys.into_iter().find(|key| key.name == name).unwrap().value.unwrap()
            };
            [
                value(describe_broker(&image.config, 1), "default.replication.factor"),
                value(describe_topic(&image.config, &image.config.topic_defaults, |_| false), MIN_ISR),
            ]
        };
        assert_eq!(described(&[], 3), ["3", "2"]);
        assert_eq!(described(&[], 1), ["1", "1"]);
        assert_eq!(described(&[("default.replication.factor", "2"), (MIN_ISR, "1")], 3), ["2", "1"]);
    }
}
