//! Names of the marker files in a log directory from which recovery learns what an operator or a crash has
//! changed. Pure; no I/O.
//!
//! All but the held files are empty, so they need no disk space and cannot be torn.

use std::str::Split;

use thalweg_engine_io::id::{PartitionId, ShardId};

use crate::journal::{JournalFileId, Lane};

/// A file by which the operator accepts the loss of journal files. The next start removes it.
pub const ACCEPT_LOSS_NAME: &str = "thalweg.accept.loss";

/// `thalweg.expects.GENERATION.SHARD.LANE.NUMBER`: this journal file exists, and may hold acknowledged records.
///
/// Its name matches none of `thalweg-*`, `*journal*` and `*checkpoint*`, so it outlives the removal of the files that it lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    pub generation: u64,
    pub file: JournalFileId,
}

impl Expected {
    const PREFIX: &str = "thalweg.expects.";

    pub fn file_name(self) -> String {
        let JournalFileId { shard, lane, number } = self.file;
        format!("{}{}.{}.{}.{number}", Self::PREFIX, self.generation, shard.0, lane.letter())
    }

    pub fn parse(name: &str) -> Option<Expected> {
        let mut parts = name.strip_prefix(Self::PREFIX)?.split('.');
        let (generation, shard) = (number(&mut parts)?, ShardId(number(&mut parts)?));
        let lane = if parts.next()? == Lane::Durable.letter() { Lane::Durable } else { Lane::Cached };
        let expected =
            Expected { generation, file: JournalFileId { shard, lane, number: number(&mut parts)? } };
        (expected.file_name() == name).then_some(expected)
    }
}

/// `thalweg-removed.GENERATION.TOPICID.N.D.C`: the broker itself has removed this partition from the log
/// directory, so its commits below these sequences do not indicate a missing directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    pub generation: u64,
    pub partition: PartitionId,
    /// The commit sequence for each lane.
    pub below: [u64; 2],
}

impl Tombstone {
    const PREFIX: &str = "thalweg-removed.";

    pub fn file_name(self) -> String {
        let Tombstone { generation, partition, below: [durable, cached] } = self;
        format!("{}{generation}.{}.{durable}.{cached}", Self::PREFIX, partition_name(partition))
    }

    pub fn parse(name: &str) -> Option<Tombstone> {
        let parts = &mut name.strip_prefix(Self::PREFIX)?.split('.');
        let (generation, partition) = (number(parts)?, partition(parts)?);
        let tombstone = Tombstone { generation, partition, below: [number(parts)?, number(parts)?] };
        (tombstone.file_name() == name).then_some(tombstone)
    }
}

/// `TOPIC-N/thalweg.truncated.GENERATION.SEQUENCE`: a library's log was last truncated with this truncation sequence. It is there
/// before the segments change, for readers in other processes. It need not be durable, and recovery ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncated {
    pub generation: u64,
    pub below: u64,
}

impl Truncated {
    const PREFIX: &str = "thalweg.truncated.";

    pub fn file_name(self) -> String {
        format!("{}{}.{}", Self::PREFIX, self.generation, self.below)
    }

    pub fn parse(name: &str) -> Option<Truncated> {
        let parts = &mut name.strip_prefix(Self::PREFIX)?.split('.');
        let truncated = Truncated { generation: number(parts)?, below: number(parts)? };
        (truncated.file_name() == name).then_some(truncated)
    }
}

/// `thalweg-held.TOPICID.N.GENERATION[.aside]`: a [held file](crate::journal::held).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldId {
    pub partition: PartitionId,
    /// The generation of the journal that the batches come from.
    pub generation: u64,
    /// True if the partition stays online without these batches. Otherwise it is offline until they are applied.
    pub is_aside: bool,
}

impl HeldId {
    pub const PREFIX: &str = "thalweg-held.";

    pub fn file_name(self) -> String {
        let suffix = if self.is_aside { ".aside" } else { "" };
        format!("{}{}.{}{suffix}", Self::PREFIX, partition_name(self.partition), self.generation)
    }

    /// The inverse of `file_name`; None for any other name.
    pub fn parse(name: &str) -> Option<HeldId> {
        let parts = &mut name.strip_prefix(Self::PREFIX)?.split('.');
        let (partition, generation) = (partition(parts)?, number(parts)?);
        let id = HeldId { partition, generation, is_aside: parts.next().is_some() };
        (id.file_name() == name).then_some(id)
    }

    pub fn aside(self) -> HeldId {
        HeldId { is_aside: true, ..self }
    }
}

pub(super) fn partition_name(id: PartitionId) -> String {
    format!("{}.{}", id.topic.simple(), id.index)
}

pub(super) fn partition(parts: &mut Split<'_, char>) -> Option<PartitionId> {
    Some(PartitionId { topic: parts.next()?.parse().ok()?, index: number(parts)? })
}

pub(super) fn number<T: std::str::FromStr>(parts: &mut Split<'_, char>) -> Option<T> {
    parts.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    proptest! {
        #[test]
        fn file_names_round_trip_and_suffixes_are_rejected(
            topic: u128, index in 0..i32::MAX, generation: u64, below: [u64; 2], flag: bool, suffix in "\\.(tmp|x|7)",
        ) {
            let partition = PartitionId { topic: Uuid::from_u128(topic), index };
            let lane = if flag { Lane::Durable } else { Lane::Cached };
            let expected = Expected { generation, file: JournalFileId { shard: ShardId(3), lane, number: 9 } };
            let tombstone = Tombstone { generation, partition, below };
            let held = HeldId { partition, generation, is_aside: flag };
            prop_assert_eq!(Expected::parse(&expected.file_name()), Some(expected));
            prop_assert_eq!(Tombstone::parse(&tombstone.file_name()), Some(tombstone));
            prop_assert_eq!(HeldId::parse(&held.file_name()), Some(held));
            prop_assert_eq!(Expected::parse(&(expected.file_name() + &suffix)), None);
            prop_assert_eq!(Tombstone::parse(&(tombstone.file_name() + &suffix)), None);
            prop_assert_eq!(HeldId::parse(&(held.file_name() + &suffix)), None);
        }
    }
}
