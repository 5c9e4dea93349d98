//! Identifiers of shards and partitions.

use std::collections::HashMap;

use uuid::Uuid;

/// `__cluster_metadata`: the topic id that Kafka's KRaft reserves for it (`Uuid.METADATA_TOPIC_ID`).
pub const METADATA_TOPIC_ID: Uuid = Uuid::from_u128(1);

/// The number of a shard, which has one core, one thread and one ring. Shards are numbered consecutively from 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct ShardId(pub u16);

/// Identifies a partition by topic id, so a topic that is deleted and created again has different ids.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct PartitionId {
    pub topic: Uuid,
    pub index: i32,
}

/// A map by partition. Clients cannot choose topic ids, so they cannot force collisions, and a fast hash is
/// enough. Its seed is fixed so that a simulation iterates in the same order each time.
pub type ByPartition<T> = HashMap<PartitionId, T, foldhash::fast::FixedState>;

impl PartitionId {
    /// Whether it is the metadata log.
    #[inline]
    pub fn is_metadata(self) -> bool {
        self.topic == METADATA_TOPIC_ID
    }

    /// The shard that owns this partition when there are `shards` of them.
    ///
    /// The topic id selects the first shard, and the partitions are assigned round-robin from there. So the
    /// partition counts of a topic differ by at most one between shards.
    pub fn owning_shard(self, shards: u16) -> ShardId {
        assert!(shards > 0, "placement over no shards");
        if self.topic == METADATA_TOPIC_ID {
            return ShardId(0);
        }
        let (high, low) = self.topic.as_u64_pair();
        let start = (high ^ low).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let index = u64::from(self.index.unsigned_abs());
        let shard = (start + index) % u64::from(shards);
        ShardId(u16::try_from(shard).unwrap_or(0))
    }
}

impl std::fmt::Display for PartitionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// Identifies a partition by topic name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_of_a_topic_spread_evenly() {
        for shards in 1..=7u16 {
            let topic = Uuid::from_u128(0x1234_5678_9abc_def0_1122_3344_5566_7788);
            let mut load = vec![0; usize::from(shards)];
            for index in 0..64 {
                load[usize::from(PartitionId { topic, index }.owning_shard(shards).0)] += 1;
            }
            assert!(load.iter().max().unwrap() - load.iter().min().unwrap() <= 1, "{load:?}");
        }
    }

    #[test]
    fn metadata_is_on_the_first_shard() {
        assert_eq!(PartitionId { topic: METADATA_TOPIC_ID, index: 0 }.owning_shard(5), ShardId(0));
    }
}
