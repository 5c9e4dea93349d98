//! Images for the tests of this and other crates.

#![expect(clippy::unwrap_used, reason = "test support")]

use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{MetadataRecord, PartitionRecord, TopicRecord};
use uuid::Uuid;

use crate::creation::{partition_record, plan};
use crate::replay::ImageBuilder;
use crate::{BrokerInfo, Endpoint, MetadataImage, TopicSpec};

impl MetadataImage {
    /// An image of broker `id` with these static settings.
    pub fn sample(id: i32, settings: &[(&str, &str)]) -> MetadataImage {
        let broker = BrokerInfo { id, cluster_id: "c".into(), rack: None };
        let config = thalweg_config::resolve(settings.iter().copied().collect(), 1).unwrap().0;
        MetadataImage::new(broker, Arc::new(config))
    }

    /// An image of broker 1, which has the listeners A and B. Broker 2 has only A, and broker 3 is down.
    /// Topic `t` has one partition led by each broker and one without a leader, all in epoch 4 and with
    /// replicas on 1, 2 and 3.
    pub fn sample_cluster() -> MetadataImage {
        let settings = [
            ("listeners", "A://127.0.0.1:9092,B://127.0.0.1:9093"),
            ("listener.security.protocol.map", "A:PLAINTEXT,B:PLAINTEXT"),
            ("inter.broker.listener.name", "A"),
        ];
        let broker = |id, listeners: &[(&str, u16)]| -> MetadataRecord {
            let endpoint = |(name, port): &(&str, u16)| {
                ((*name).to_owned(), Endpoint { host: format!("b{id}"), port: *port })
            };
            let info = BrokerInfo { id, cluster_id: String::new(), rack: Some(format!("r{id}")) };
            info.registration(listeners.iter().map(endpoint).collect()).into()
        };
        let topic_id = Uuid::from_u128(500);
        let partition = |(index, leader)| -> MetadataRecord {
            let (replicas, isr) = (vec![1, 2, 3], vec![1, 2]);
            let bare = partition_record(index, topic_id, leader);
            PartitionRecord { replicas, isr, leader_epoch: 4, ..bare }.into()
        };
        let head = [
            broker(1, &[("A", 9092), ("B", 9093)]),
            broker(2, &[("A", 9092)]),
            TopicRecord { name: "t".into(), topic_id }.into(),
        ];
        let partitions = (0..).zip([1, 2, 3, -1]).map(partition);
        MetadataImage::sample(1, &settings).after(&head.into_iter().chain(partitions).collect::<Vec<_>>())
    }

    /// Adds these topics, with ids that count up from 500.
    pub fn with_topics(mut self, specs: &[TopicSpec]) -> MetadataImage {
        for (spec, id) in specs.iter().zip(500..) {
            let records = plan(spec, Uuid::from_u128(id), &self, &self.metric_names()).unwrap();
            self = self.after(&records);
        }
        self
    }

    /// Adds these settings of `group`, without validating them.
    pub fn with_group_settings(self, group: &str, settings: &[(&str, &str)]) -> MetadataImage {
        let record =
            |(name, value): &(&str, &str)| crate::groups::record(group, name, Some((*value).to_owned()));
        self.after(&settings.iter().map(record).collect::<Vec<_>>())
    }

    /// The image after these records of a KRaft controller. Begin with [`for_quorum`](Self::for_quorum).
    pub fn after_quorum(self, records: &[thalweg_messages::metadata::Record]) -> MetadataImage {
        let mut builder = ImageBuilder::new(self);
        for record in records {
            builder.apply_quorum(record).unwrap();
        }
        builder.finish().0
    }

    /// The image after `records`.
    pub fn after(self, records: &[MetadataRecord]) -> MetadataImage {
        let mut builder = ImageBuilder::new(self);
        builder.apply_all(records).unwrap();
        builder.finish().0
    }
}
