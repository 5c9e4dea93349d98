//! Records about topics and their partitions.

use uuid::Uuid;

/// Creates a topic (api key 2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRecord {
    pub name: String,
    pub topic_id: Uuid,
}

/// Deletes a topic and all its partitions (api key 9).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveTopicRecord {
    pub topic_id: Uuid,
}

/// The state of a partition (api key 3). Version 1 (Kafka 3.7) adds `directories`, version 2 (3.7)
/// the eligible leader replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRecord {
    pub partition_id: i32,
    pub topic_id: Uuid,
    /// The replicas, in order of leader preference.
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub removing_replicas: Vec<i32>,
    pub adding_replicas: Vec<i32>,
    /// The leader's broker id; -1 if there is none.
    pub leader: i32,
    /// 1 while the partition recovers from an unclean election, else 0.
    pub leader_recovery_state: i8,
    pub leader_epoch: i32,
    /// The partition epoch, which increases with every change of the partition.
    pub partition_epoch: i32,
    /// The log directory of each replica, in the order of `replicas` (KIP-858). Empty before version 1.
    pub directories: Vec<Uuid>,
    /// The eligible leader replicas (KIP-966). `None` before version 2.
    pub eligible_leader_replicas: Option<Vec<i32>>,
    /// The last known eligible leader replicas (KIP-966). `None` before version 2.
    pub last_known_elr: Option<Vec<i32>>,
}

impl PartitionRecord {
    /// The value in `directories` for a log directory that has failed (`DirectoryId.LOST`).
    pub const LOST: Uuid = Uuid::from_u128(2);
}

/// A change of a partition (api key 5). Unchanged fields are `None`. Setting the leader bumps the leader
/// epoch, even if it is the same leader; every change bumps the partition epoch. The versions are those of
/// [`PartitionRecord`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionChangeRecord {
    pub partition_id: i32,
    pub topic_id: Uuid,
    pub isr: Option<Vec<i32>>,
    /// The new leader. `Some(-1)` means that the partition has none.
    pub leader: Option<i32>,
    pub replicas: Option<Vec<i32>>,
    pub removing_replicas: Option<Vec<i32>>,
    pub adding_replicas: Option<Vec<i32>>,
    pub leader_recovery_state: Option<i8>,
    pub directories: Option<Vec<Uuid>>,
    pub eligible_leader_replicas: Option<Vec<i32>>,
    pub last_known_elr: Option<Vec<i32>>,
}

impl PartitionChangeRecord {
    /// A record that changes nothing yet.
    pub fn of(topic_id: Uuid, partition_id: i32) -> Self {
        Self { partition_id, topic_id, ..Self::default() }
    }
}
