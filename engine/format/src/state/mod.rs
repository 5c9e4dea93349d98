//! The state that a partition derives from its batches, and that checkpoints and snapshots store: leader epochs, producers and
//! transactions. Pure; no I/O.

pub mod epoch;
mod identity;
pub mod produced;
pub mod producer;
pub mod producer_snapshot;
pub mod seed;
pub mod transactions;

pub use epoch::{EpochEnd, EpochHistory, EpochStart};
pub use identity::{Anchor, LogIdentity};
pub use produced::{Produced, TransactionMarker, note_stored};
pub use producer::{ProducedBatch, ProducerEntry, ProducerMarker, Producers};
pub use producer_snapshot::ProducerState;
pub use transactions::{OpenTransaction, Transactions};

use crate::unit::{Offset, Position};

/// A boundary between two batches, both as an offset and as a byte position in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// Base offset of the segment.
    pub segment: i64,
    /// The byte position in that segment.
    pub position: u64,
    /// Offset of the next batch.
    pub offset: i64,
}

impl LogPosition {
    #[inline]
    pub fn new(segment: Offset, position: Position, offset: Offset) -> LogPosition {
        LogPosition { segment: segment.get(), position: position.get(), offset: offset.get() }
    }

    /// The base offset of the segment.
    #[inline]
    pub fn base(self) -> Offset {
        Offset::new(self.segment)
    }

    /// The offset after the records that precede it.
    #[inline]
    pub fn end(self) -> Offset {
        Offset::new(self.offset)
    }

    pub fn start_of(segment: Offset) -> LogPosition {
        LogPosition::new(segment, Position::new(0), segment)
    }
}
