//! An amendment is one log's checkpoint entry in a journal commit. It makes a truncation or a new log start offset durable at a cost
//! that does not depend on the other logs.
//!
//! A checkpoint may be older or newer than an amendment in the commits that it needs. [`Amendment::apply_to`] gives the same entry in
//! either case, because within one [history](PartitionCheckpoint::history) the log start offset and the synced position only advance.

use std::cmp::Ordering;

use uuid::Uuid;

use super::{Checkpoint, CheckpointFault, Encoder, PartitionCheckpoint, decode_with_identities};
use crate::options::Lane;
use crate::state::LogIdentity;
use crate::unit::Offset;

#[derive(Clone, Debug, PartialEq)]
pub struct Amendment {
    pub partition: PartitionCheckpoint,
    pub identity: LogIdentity,
}

impl Amendment {
    /// Its bytes begin with this where those of a batch have their base offset, which is never negative.
    pub const BASE_OFFSET: i64 = -1;
    const PREFIX: [u8; 8] = Amendment::BASE_OFFSET.to_be_bytes();

    /// Whether the payload of a journal entry is an amendment, and not a batch.
    #[inline]
    pub fn is_in(payload: &[u8]) -> bool {
        payload.starts_with(&Amendment::PREFIX)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new(&Checkpoint::empty(Uuid::nil(), 0, 0, 0));
        encoder.push_with(&self.partition, &self.identity);
        [&Amendment::PREFIX[..], &encoder.finish([0, 0])].concat()
    }

    /// # Errors
    /// The position and the kind of the fault.
    pub fn decode(payload: &[u8]) -> Result<Amendment, CheckpointFault> {
        let fault = |what: &str| CheckpointFault { position: 0, what: what.to_owned() };
        let bytes = payload.strip_prefix(&Amendment::PREFIX).ok_or_else(|| fault("not an amendment"))?;
        let (mut checkpoint, identities) = decode_with_identities(bytes)?;
        match (checkpoint.partitions.pop(), identities.as_deref()) {
            (Some(partition), Some(&[identity])) => Ok(Amendment { partition, identity }),
            _ => Err(fault("an amendment must have exactly one partition")),
        }
    }

    /// Raises the log start offset to `start`.
    pub fn start_at(&mut self, start: Offset) {
        raise_start(&mut self.partition, &mut self.identity, start);
    }

    /// Brings the same log's entry of the same generation up to date.
    pub fn apply_to(mut self, stored: &mut PartitionCheckpoint, identity: &mut LogIdentity) {
        assert_eq!(self.partition.id, stored.id, "an amendment is applied to another log");
        match self.partition.history().cmp(&stored.history()) {
            Ordering::Less => return,
            Ordering::Equal if self.partition.synced <= stored.synced => {
                return raise_start(stored, identity, Offset::new(self.partition.first_offset()));
            }
            Ordering::Equal => {
                // The log may bypass the journal on the strength of that checkpoint.
                self.partition.may_exceed_journal |= stored.may_exceed_journal;
                self.start_at(Offset::new(stored.first_offset()));
            }
            Ordering::Greater => (),
        }
        (*stored, *identity) = (self.partition, self.identity);
    }
}

impl PartitionCheckpoint {
    /// Rises when the log is moved, truncated or created again. Only then can an offset get another record or position.
    pub fn history(&self) -> (u32, u64) {
        (self.moves, self.truncated_below[Lane::Durable.index()])
    }

    /// The log start offset, on disk or in remote storage.
    pub fn first_offset(&self) -> i64 {
        self.remote_start().unwrap_or(self.log_start)
    }
}

fn raise_start(partition: &mut PartitionCheckpoint, identity: &mut LogIdentity, start: Offset) {
    if start > Offset::new(partition.first_offset()) {
        partition.log_start = partition.log_start.max(start.get());
        partition.epochs.truncate_from_start(start.get());
        let remote_start = Some(start).filter(|start| *start < partition.start());
        partition.epochs =
            std::mem::take(&mut partition.epochs).with_remote_start(remote_start.map(Offset::get));
        // It covers the transactions from the old start on.
        identity.aborted_checksum = None;
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::id::{PartitionId, TopicPartition};

    use super::*;
    use crate::state::LogPosition;

    fn entry(truncated_below: u64, log_start: i64, synced: i64) -> Amendment {
        let id = PartitionId { topic: Uuid::from_u128(3), index: 4 };
        let partition = PartitionCheckpoint {
            log_start,
            synced: LogPosition { segment: 0, position: 100 * synced as u64, offset: synced },
            truncated_below: [truncated_below, 0],
            ..PartitionCheckpoint::empty(id, TopicPartition { topic: "orders".into(), partition: 4 })
        };
        Amendment { partition, identity: LogIdentity::default() }
    }

    fn amended(mut stored: Amendment, amendment: Amendment) -> Amendment {
        amendment.apply_to(&mut stored.partition, &mut stored.identity);
        stored
    }

    #[test]
    fn the_later_state_wins_whichever_of_the_two_has_it() {
        for (one, other, expected) in [
            (entry(0, 5, 90), entry(7, 2, 40), entry(7, 2, 40)),
            (entry(7, 5, 40), entry(7, 9, 60), entry(7, 9, 60)),
            // An atomic commit has its new log start before the log has, and a checkpoint may sync the log in between.
            (entry(7, 9, 40), entry(7, 5, 60), entry(7, 9, 60)),
        ] {
            assert_eq!(amended(one.clone(), other.clone()), expected);
            assert_eq!(amended(other, one), expected);
        }
    }

    #[test]
    fn only_a_truncation_ends_the_scan_for_records_that_bypassed_the_journal() {
        let mut stored = entry(0, 0, 40);
        stored.partition.may_exceed_journal = true;
        assert!(amended(stored.clone(), entry(0, 9, 60)).partition.may_exceed_journal);
        assert!(!amended(stored, entry(7, 0, 20)).partition.may_exceed_journal);
    }

    #[test]
    fn a_deletion_up_to_the_local_start_ends_the_remote_part() {
        let mut stored = entry(0, 10, 40);
        stored.partition.epochs = stored.partition.epochs.with_remote_start(Some(3));
        assert_eq!(amended(stored, entry(0, 10, 40)), entry(0, 10, 40));
    }

    #[test]
    fn it_reads_back_and_every_bit_flip_and_truncation_is_detected() {
        let bytes = entry(7, 2, 40).encode();
        assert_eq!(Amendment::decode(&bytes), Ok(entry(7, 2, 40)));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Amendment::decode(&damaged).is_err() && Amendment::decode(&bytes[..bit / 8]).is_err());
        }
    }
}
