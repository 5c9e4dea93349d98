//! Leader election on a standalone broker: it leads every partition whose log it has.
//!
//! These records are applied to the image and not stored, since every start sees which logs exist.

use std::collections::HashMap;
use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{MetadataRecord, PartitionRecord, UnregisterBrokerRecord};
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::creation::partition_record;
use thalweg_metadata::{Broker, ImageBuilder, Topic};

use crate::adoption::FoundLog;

/// The record that sets a partition's leader. `log` is the leader epoch of the partition's log, if the log exists.
pub(crate) fn elect(id: PartitionId, broker: i32, log: Option<i32>) -> MetadataRecord {
    let partition = partition_record(id.index, id.topic, broker);
    let partition = match log {
        Some(leader_epoch) => PartitionRecord { leader_epoch, ..partition },
        None => PartitionRecord {
            leader: -1,
            leader_epoch: -1,
            directories: vec![PartitionRecord::LOST],
            ..partition
        },
    };
    partition.into()
}

/// Elects the leaders of all partitions, given the logs that were `found`. A partition without a log was created just before a
/// crash, or its directory is offline. Other brokers in metadata that Kafka wrote are unregistered.
pub(crate) fn elect_all(builder: &mut ImageBuilder, found: &[FoundLog]) {
    let epochs: HashMap<(PartitionId, &str), i32> =
        found.iter().map(|log| ((log.id, log.topic.as_str()), log.leader_epoch)).collect();
    let gone = |broker: &Arc<Broker>| {
        UnregisterBrokerRecord { broker_id: broker.id, broker_epoch: broker.epoch }.into()
    };
    let others: Vec<_> = builder.image().brokers().values().map(gone).collect();
    apply(builder, &others);
    let broker = builder.image().broker.id;
    let topics: Vec<Arc<Topic>> = builder.image().topics().cloned().collect();
    for topic in topics {
        let epoch = |id: &PartitionId| epochs.get(&(*id, topic.name.as_str())).copied();
        let leaders: Vec<_> = topic.partition_ids().map(|id| elect(id, broker, epoch(&id))).collect();
        apply(builder, &leaders);
    }
}

/// Applies records that refer only to topics and brokers that `builder` has.
pub(crate) fn apply(builder: &mut ImageBuilder, records: &[MetadataRecord]) {
    let applied = builder.apply_all(records);
    assert!(applied.is_ok(), "an election refers to a partition that does not exist: {applied:?}");
}
