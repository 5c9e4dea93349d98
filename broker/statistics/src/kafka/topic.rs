//! Produce and fetch requests by topic, with the rules of Kafka's `ReplicaManager`.
//!
//! A request counts once for each of its partitions, unless the partition is rejected before Kafka would
//! access its log. It counts as failed only for errors that Kafka does not expect: a leader change is not a
//! failure, and neither is a storage error.

use std::collections::HashMap;
use std::ops::AddAssign;

use kafka_protocol::error::ResponseError;
use thalweg_metadata::Metadata;
use thalweg_protocol::TopicRef;
use thalweg_protocol::produce::ProduceRequest;
use uuid::Uuid;

use super::Statistics;

/// The requests for one topic, or for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts {
    pub produces: u64,
    pub failed_produces: u64,
    /// The bytes of batches that were rejected as too large.
    pub rejected_bytes: u64,
    pub fetches: u64,
    pub failed_fetches: u64,
    /// Record bytes in responses.
    pub consumer_bytes: u64,
    pub follower_bytes: u64,
}

impl AddAssign for TopicCounts {
    #[inline]
    fn add_assign(&mut self, more: TopicCounts) {
        self.produces += more.produces;
        self.failed_produces += more.failed_produces;
        self.rejected_bytes += more.rejected_bytes;
        self.fetches += more.fetches;
        self.failed_fetches += more.failed_fetches;
        self.consumer_bytes += more.consumer_bytes;
        self.follower_bytes += more.follower_bytes;
    }
}

/// The counts of all topics since the start.
#[derive(Clone, Debug, Default)]
pub struct TopicTable {
    pub by_topic: HashMap<Uuid, TopicCounts, foldhash::fast::FixedState>,
    /// The summed counts of deleted topics that were evicted from the table.
    pub deleted: TopicCounts,
}

impl TopicTable {
    /// The counts of a topic. Deleted topics are evicted before the table grows, even if nothing scrapes the metrics.
    #[inline]
    fn entry(&mut self, topic: Uuid, metadata: &Metadata) -> &mut TopicCounts {
        if self.by_topic.len() == self.by_topic.capacity() && !self.by_topic.contains_key(&topic) {
            let image = metadata.image();
            for (_, counts) in self.by_topic.extract_if(|id, _| image.topic_by_id(*id).is_none()) {
                self.deleted += counts;
            }
            // Double the capacity, so that the cost of scanning for deleted topics is amortized.
            self.by_topic.reserve(self.by_topic.len() + 1);
        }
        self.by_topic.entry(topic).or_default()
    }
}

impl Statistics {
    /// `errors` has the outcome of each partition's append, in the request's order and before the wait for other replicas.
    /// As in Kafka, those that failed the transaction's verification are not counted; `unverified` has their indexes, ascending.
    pub fn count_produce(
        &self,
        produce: &ProduceRequest,
        errors: impl Iterator<Item = Option<ResponseError>>,
        unverified: &[usize],
    ) {
        let mut errors = errors.enumerate();
        let (image, mut table) = (self.metadata.image(), self.topics.borrow_mut());
        for topic in produce.topics() {
            let mut counts = TopicCounts::default();
            // Only a refused batch needs its size.
            let mut partitions = topic.partitions().enumerate();
            for (index, (place, error)) in errors.by_ref().take(partitions.len()).enumerate() {
                if unverified.binary_search(&place).is_ok() {
                    continue;
                }
                counts += of_append(error, || {
                    let partition = partitions.find(|(other, _)| *other == index);
                    partition.and_then(|(_, partition)| partition.records).map_or(0, |records| records.len())
                });
            }
            let known = match topic.topic {
                TopicRef::Name(name) => image.topic(name),
                TopicRef::Id(id) => image.topic_by_id(id),
            };
            if let Some(known) = known {
                *table.entry(known.id, &self.metadata) += counts;
            }
        }
    }

    /// Counts partitions of a Fetch that exist and that the client may read, each with its topic and its record bytes or its error.
    pub fn count_fetch(
        &self,
        is_follower: bool,
        partitions: impl Iterator<Item = (Uuid, Result<usize, ResponseError>)>,
    ) {
        let mut table = self.topics.borrow_mut();
        for (topic, result) in partitions {
            let counts = table.entry(topic, &self.metadata);
            counts.fetches += 1;
            match result {
                Ok(bytes) if is_follower => counts.follower_bytes += bytes as u64,
                Ok(bytes) => counts.consumer_bytes += bytes as u64,
                Err(error) => counts.failed_fetches += u64::from(is_fetch_failure(error)),
            }
        }
    }

    /// Counts the record bytes of one partition in a ShareFetch response.
    pub fn count_delivery(&self, topic: Uuid, bytes: usize) {
        self.topics.borrow_mut().entry(topic, &self.metadata).consumer_bytes += bytes as u64;
    }

    pub fn topics(&self) -> TopicTable {
        self.topics.borrow().clone()
    }
}

fn of_append(error: Option<ResponseError>, batch_bytes: impl FnOnce() -> usize) -> TopicCounts {
    use ResponseError as Error;
    let attempt = TopicCounts { produces: 1, ..TopicCounts::default() };
    match error {
        Some(
            Error::UnknownTopicOrPartition
            | Error::UnknownTopicId
            | Error::TopicAuthorizationFailed
            | Error::TransactionalIdAuthorizationFailed
            | Error::InvalidRequiredAcks
            | Error::UnsupportedCompressionType,
        ) => TopicCounts::default(),
        Some(Error::MessageTooLarge) => TopicCounts { rejected_bytes: batch_bytes() as u64, ..attempt },
        None
        | Some(
            Error::NotLeaderOrFollower
            | Error::RecordListTooLarge
            | Error::CorruptMessage
            | Error::KafkaStorageError
            | Error::InvalidTopicException,
        ) => attempt,
        Some(_) => TopicCounts { failed_produces: 1, ..attempt },
    }
}

#[inline]
fn is_fetch_failure(error: ResponseError) -> bool {
    use ResponseError as Error;
    !matches!(
        error,
        Error::UnknownTopicOrPartition
            | Error::NotLeaderOrFollower
            | Error::UnknownLeaderEpoch
            | Error::FencedLeaderEpoch
            | Error::KafkaStorageError
            | Error::OffsetOutOfRange
            // These errors come from down-conversion, which Kafka does after counting.
            | Error::UnsupportedVersion
            | Error::UnsupportedCompressionType
    )
}

#[cfg(test)]
mod tests {
    use thalweg_metadata::MetadataImage;

    use super::*;

    #[test]
    fn deleted_topics_leave_the_table_without_a_scrape_and_stay_in_the_total() {
        let metadata = Metadata::new(MetadataImage::sample_cluster());
        let (kept, mut table) = (metadata.image().topic("t").unwrap().id, TopicTable::default());
        for deleted in (10_000..11_000).map(Uuid::from_u128) {
            table.entry(kept, &metadata).fetches += 1;
            table.entry(deleted, &metadata).fetches += 1;
        }
        let left = table.by_topic.len() as u64 - 1;
        assert!(left < 10, "{left}");
        assert_eq!((table.by_topic[&kept].fetches, table.deleted.fetches + left), (1_000, 1_000));
    }
}
