//! The checkpoint format: the state that recovery may rely on without the journal. For each partition it has
//! the synced position, the producers and the leader epochs. This module only encodes and decodes; `storage`
//! and `recovery` do the I/O.
//!
//! A directory has two kinds of checkpoint. The *base* (`thalweg-checkpoint`) is written once per start, when
//! recovery has made everything durable, and begins a generation. A shard's *running* checkpoint
//! (`thalweg-checkpoint.N`) overrides the base for the partitions in it; one of another generation is
//! ignored. An [`Amendment`] in the journal overrides both for one partition.

mod amendment;
mod decoder;
mod encoder;

use crate::unit::Offset;

pub use amendment::Amendment;
pub use decoder::{CheckpointFault, decode, decode_with_identities, has_remote_parts};
pub use encoder::{Encoder, encode};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use uuid::Uuid;

use crate::format::transaction_index::AbortedTransaction;
use crate::state::{Anchor, EpochHistory, LogPosition, OpenTransaction, ProducerEntry, Producers};

const MAGIC: u64 = u64::from_le_bytes(*b"THWCHKPT");
/// Version 2 added `cleaned`, 3 `moves`, 4 the offset from which epochs are exact, 5 `leads`, 6 transactions,
/// 7 `high_watermark` and `truncated_below`, and 8 the `LogIdentity`. All older versions can be read.
const VERSION: u16 = 8;
/// Version 9 appends the log start offsets of the logs with a remote part. It is written only if there are any.
const VERSION_REMOTE: u16 = 9;
const VERSION_MIN: u16 = 1;
/// Magic and checksum.
const PREFIX_BYTES: usize = 12;

const NO_ANCHOR: Anchor = Anchor { position: 0, base_offset: -1, crc: 0 };

/// Encodes a missing high watermark.
const NO_HIGH_WATERMARK: i64 = -1;

pub const BASE_NAME: &str = "thalweg-checkpoint";

/// The file name of a shard's running checkpoint: `thalweg-checkpoint.N`.
pub fn running_name(shard: u16) -> String {
    format!("{BASE_NAME}.{shard}")
}

/// A checkpoint of a directory or of a shard's part of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoint {
    /// Random id of the directory's journals.
    pub journal: Uuid,
    pub generation: u64,
    /// Shards that this generation runs with.
    pub shards: u16,
    /// Leader epoch that this generation's appends are stamped with.
    pub leader_epoch: i32,
    /// Written by a clean shutdown: the segments are trimmed to their data, and the journal has nothing newer.
    pub clean: bool,
    /// Lowest sequence still needed of the shard's durable and cached journals (running checkpoints only).
    pub needed: [u64; 2],
    pub partitions: Vec<PartitionCheckpoint>,
}

impl Checkpoint {
    /// A checkpoint that is not clean and has no partitions.
    pub fn empty(journal: Uuid, generation: u64, shards: u16, leader_epoch: i32) -> Checkpoint {
        Self { journal, generation, shards, leader_epoch, clean: false, needed: [0, 0], partitions: vec![] }
    }
}

/// A partition in a checkpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionCheckpoint {
    pub id: PartitionId,
    pub name: TopicPartition,
    /// The lowest offset on disk. See also [`remote_start`](Self::remote_start).
    pub log_start: i64,
    /// All records before this position are in synced segments.
    pub synced: LogPosition,
    /// The log is compacted below this offset.
    pub first_dirty_offset: i64,
    /// How often the log was moved to another log directory. If it returns to a directory, this distinguishes
    /// its new checkpoint entries from those of its earlier stay.
    pub moves: u32,
    /// The segments may have records after `synced` that are in no journal, so recovery has to scan them.
    /// Data in the page cache survives a process crash.
    pub may_exceed_journal: bool,
    /// The leader epochs. Like the producer state, they may be ahead of `synced`; replay onto them is idempotent.
    pub epochs: EpochHistory,
    pub producers: Vec<ProducerEntry>,
    /// Transactions that are open at `synced`, even if they have ended since.
    pub open: Vec<OpenTransaction>,
    /// Transactions that were aborted before `synced` and are in no transaction index yet.
    pub aborted: Vec<AbortedTransaction>,
    /// The last high watermark of a replicated partition. It may be stale.
    pub high_watermark: Option<i64>,
    /// By lane: the log's batches in this generation's commits below this sequence were truncated, and must
    /// not be replayed.
    pub truncated_below: [u64; 2],
}

impl PartitionCheckpoint {
    #[inline]
    pub fn start(&self) -> Offset {
        Offset::new(self.log_start)
    }

    /// The entry of a log that has never had a record.
    pub fn empty(id: PartitionId, name: TopicPartition) -> PartitionCheckpoint {
        PartitionCheckpoint {
            id,
            name,
            log_start: 0,
            synced: LogPosition::start_of(Offset::ZERO),
            first_dirty_offset: 0,
            moves: 0,
            may_exceed_journal: false,
            epochs: EpochHistory::default(),
            producers: Vec::new(),
            open: Vec::new(),
            aborted: Vec::new(),
            high_watermark: None,
            truncated_below: [0, 0],
        }
    }

    /// The log start offset, if the records from there up to [`log_start`](Self::log_start) are only in remote storage.
    pub fn remote_start(&self) -> Option<i64> {
        self.epochs.remote_start().filter(|start| *start < self.log_start)
    }

    /// The producer state in the form that the log uses.
    pub fn producers(&self) -> Producers {
        Producers::from_entries(self.producers.iter().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{EpochStart, LogIdentity, ProducedBatch, ProducerMarker};

    fn checkpoint() -> Checkpoint {
        let id = PartitionId { topic: Uuid::from_u128(3), index: 4 };
        let batch = ProducedBatch {
            base_sequence: 0,
            last_sequence: 4,
            base_offset: 10,
            last_offset: 14,
            timestamp_ms: 99,
        };
        Checkpoint {
            journal: Uuid::from_u128(1),
            generation: 7,
            shards: 2,
            leader_epoch: 5,
            clean: true,
            needed: [3, 9],
            partitions: vec![PartitionCheckpoint {
                id,
                name: TopicPartition { topic: "orders".into(), partition: 4 },
                log_start: 10,
                synced: LogPosition { segment: 10, position: 500, offset: 15 },
                first_dirty_offset: 12,
                moves: 77,
                may_exceed_journal: true,
                epochs: EpochHistory::from_starts([EpochStart { epoch: 1, start_offset: 10 }])
                    .with_exact_from(13),
                producers: vec![ProducerEntry {
                    producer_id: 8,
                    epoch: 0,
                    batches: [batch].into(),
                    used_ms: 1,
                    marker: Some(ProducerMarker { offset: 14, coordinator_epoch: 3 }),
                }],
                open: vec![OpenTransaction { producer_id: 8, first_offset: 11 }],
                aborted: vec![AbortedTransaction {
                    producer_id: 9,
                    first_offset: 10,
                    last_offset: 13,
                    last_stable_offset: 11,
                }],
                high_watermark: Some(17),
                truncated_below: [3, 0],
            }],
        }
    }

    #[test]
    fn a_checkpoint_round_trips() {
        assert_eq!(decode(&encode(&checkpoint())).unwrap(), checkpoint());
    }

    #[test]
    fn identities_are_decoded_as_they_were_encoded() {
        let anchor = Some(Anchor { position: 400, base_offset: 12, crc: 0xdead_beef });
        let identities = [
            LogIdentity { anchor, first_file: 7, is_truncating: true, aborted_checksum: Some(5) },
            LogIdentity::default(),
        ];
        let mut encoder = Encoder::new(&checkpoint());
        identities.iter().for_each(|identity| encoder.push_with(&checkpoint().partitions[0], identity));
        assert_eq!(decode_with_identities(&encoder.finish([3, 9])).unwrap().1.unwrap(), identities);
    }

    /// The bytes after the partitions are spelled out, because they are the stored format.
    #[test]
    fn only_a_checkpoint_with_a_remote_part_has_version_9() {
        let (plain, mut tiered) = (encode(&checkpoint()), checkpoint());
        let epochs = &mut tiered.partitions[0].epochs;
        *epochs = epochs.clone().with_remote_start(Some(3));
        let bytes = encode(&tiered);
        assert_eq!((plain[PREFIX_BYTES], bytes[PREFIX_BYTES]), (8, 9));
        assert_eq!(bytes[plain.len()..], [1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(decode(&bytes).unwrap(), tiered);
    }

    const IDENTITY_BYTES: usize = 38;

    #[test]
    fn version_7_has_no_identities() {
        let mut old = encode(&checkpoint());
        old.truncate(old.len() - IDENTITY_BYTES);
        old[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&7_u16.to_le_bytes());
        let crc = crc32c::crc32c(&old[PREFIX_BYTES..]);
        old[8..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode_with_identities(&old).unwrap(), (checkpoint(), None));
    }

    #[test]
    fn versions_1_to_6_can_be_decoded() {
        for version in 1_u16..=6 {
            let mut expected = checkpoint();
            let partition = &mut expected.partitions[0];
            (partition.high_watermark, partition.truncated_below) = (None, [0, 0]);
            if version < 6 {
                (partition.open, partition.aborted, partition.producers[0].marker) = (vec![], vec![], None);
            }
            let mut old = encode(&expected);
            // Removes the three numbers of version 7, and the three list counts of version 6.
            old.truncate(old.len() - IDENTITY_BYTES - if version < 6 { 24 + 12 } else { 24 });
            let cleaned = old.windows(8).position(|bytes| bytes == 12_i64.to_le_bytes()).unwrap();
            let kept = [0, 0, 8, 12, 20, 21, 21][usize::from(version)];
            old.drain(cleaned + kept..cleaned + 21);
            old[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&version.to_le_bytes());
            let crc = crc32c::crc32c(&old[PREFIX_BYTES..]);
            old[8..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
            let partition = &mut expected.partitions[0];
            partition.may_exceed_journal = version >= 5;
            if version < 4 {
                partition.epochs = partition.epochs.clone().with_exact_from(15);
            }
            if version < 3 {
                partition.moves = 0;
            }
            if version < 2 {
                partition.first_dirty_offset = 0;
            }
            assert_eq!(decode(&old).unwrap(), expected);
        }
    }

    #[test]
    fn every_bit_flip_and_every_truncation_is_detected() {
        let bytes = encode(&checkpoint());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged).is_err(), "bit {bit}");
        }
        for cut in 0..bytes.len() {
            assert!(decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }
}
