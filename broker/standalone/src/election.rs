//! Who leads a partition in a cluster of one: this broker, if it has the partition's log.
//!
//! The records that say so are applied to the image and not stored: every start sees for itself which logs are there.

use std::collections::HashMap;
use std::sync::Arc;

use thalweg_engine::format::metadata_record::{MetadataRecord, PartitionRecord, UnregisterBrokerRecord};
use thalweg_engine::id::PartitionId;
use thalweg_metadata::creation::partition_record;
use thalweg_metadata::{Broker, Fold, Topic};

use crate::adoption::FoundLog;

/// `log`: the leader epoch of the partition's log, if there is one.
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

/// Gives all partitions their leaders, when these logs were found. One without a log was created in the moment of a
/// crash, or its directory is not there. Brokers that a Kafka had beside it, whose metadata this was, are gone.
pub(crate) fn elect_all(fold: &mut Fold, found: &[FoundLog]) {
    let epochs: HashMap<(PartitionId, &str), i32> =
        found.iter().map(|log| ((log.id, log.topic.as_str()), log.leader_epoch)).collect();
    let gone = |broker: &Arc<Broker>| {
        UnregisterBrokerRecord { broker_id: broker.id, broker_epoch: broker.epoch }.into()
    };
    let others: Vec<_> = fold.image().brokers().values().map(gone).collect();
    apply(fold, &others);
    let broker = fold.image().broker.id;
    let topics: Vec<Arc<Topic>> = fold.image().topics().cloned().collect();
    for topic in topics {
        let epoch = |id: &PartitionId| epochs.get(&(*id, topic.name.as_str())).copied();
        let leaders: Vec<_> = topic.partition_ids().map(|id| elect(id, broker, epoch(&id))).collect();
        apply(fold, &leaders);
    }
}

/// Applies records about what `fold` has.
pub(crate) fn apply(fold: &mut Fold, records: &[MetadataRecord]) {
    let applied = fold.apply_all(records);
    assert!(applied.is_ok(), "an election is about something that is not there: {applied:?}");
}
