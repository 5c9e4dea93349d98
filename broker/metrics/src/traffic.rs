//! Sums up the traffic of one shard's logs. A log hands over each byte once, so scrapes and load reports share these sums.

use std::cell::RefCell;
use std::collections::HashMap;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Log, Traffic};
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{InTurns, Shard};
use uuid::Uuid;

/// The produce and fetch traffic since startup.
#[derive(Clone, Default)]
pub(crate) struct TrafficSums {
    pub all: Traffic,
    /// The traffic of each existing topic.
    pub by_topic: HashMap<Uuid, Traffic>,
}

#[derive(Default)]
pub(crate) struct TrafficLedger {
    sums: RefCell<TrafficSums>,
    /// Only the logs that have had any.
    by_log: RefCell<HashMap<PartitionId, Traffic>>,
}

impl TrafficLedger {
    /// Adds a log's new traffic, and returns all that it has had.
    pub(crate) fn update(&self, log: &Log) -> Traffic {
        let (more, mut sums, mut by_log) =
            (log.take_traffic(), self.sums.borrow_mut(), self.by_log.borrow_mut());
        sums.all += more;
        *sums.by_topic.entry(log.id().topic).or_default() += more;
        if more.appended_bytes > 0 || more.read_bytes > 0 {
            *by_log.entry(log.id()).or_default() += more;
        }
        by_log.get(&log.id()).copied().unwrap_or_default()
    }

    /// Forgets the logs and topics that are gone.
    pub(crate) async fn prune(&self, shard: &Shard, image: &MetadataImage) {
        self.sums.borrow_mut().all += shard.storage.take_removed_traffic();
        let topics = Vec::from_iter(self.sums.borrow().by_topic.keys().copied());
        for topic in
            topics.into_iter().filter_in_turns(&shard.io, |topic| image.topic_by_id(*topic).is_none()).await
        {
            self.sums.borrow_mut().by_topic.remove(&topic);
        }
        let logs = Vec::from_iter(self.by_log.borrow().keys().copied());
        for log in logs.into_iter().filter_in_turns(&shard.io, |log| shard.storage.log(*log).is_none()).await
        {
            self.by_log.borrow_mut().remove(&log);
        }
    }

    pub(crate) fn sums(&self) -> TrafficSums {
        self.sums.borrow().clone()
    }
}
