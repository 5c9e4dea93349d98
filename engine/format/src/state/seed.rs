//! What recovery hands to the shard that opens a log.

use std::path::PathBuf;

use thalweg_engine_io::error::{Corruption, IoFailure};
use thalweg_engine_io::id::{PartitionId, TopicPartition};

use super::{EpochHistory, Producers, Transactions};
use crate::unit::Offset;

/// A segment found on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSeed {
    pub base_offset: i64,
    /// The total size of the segment's complete, valid batches.
    pub bytes: u64,
}

impl SegmentSeed {
    #[inline]
    pub fn base(&self) -> Offset {
        Offset::new(self.base_offset)
    }
}

/// The recovered state of a log. It is plain data, so that it can be sent to the owning shard.
#[derive(Clone, Debug, Default)]
pub struct LogSeed {
    pub id: Option<PartitionId>,
    pub name: Option<TopicPartition>,
    pub directory: PathBuf,
    /// The local start. If the log has a remote part, `epochs` carries its start.
    pub log_start: i64,
    /// The segments, in offset order.
    pub segments: Vec<SegmentSeed>,
    /// Base offset of the active segment, whose file need not exist yet.
    pub active_base: i64,
    /// The log end offset, which corresponds to the end of the last segment.
    pub end_offset: i64,
    pub epochs: EpochHistory,
    pub producers: Producers,
    /// Whether the last segment's index files are complete, as they are after a clean shutdown.
    pub indexed: bool,
    /// The first dirty offset: the log is compacted below it.
    pub first_dirty_offset: i64,
    /// How often the log was moved to another log directory.
    pub moves: u32,
    pub transactions: Transactions,
    /// Why the partition must not be served.
    pub corruption: Option<Corruption>,
    /// Set if recovery could not write all records to the segments.
    pub unflushed: Option<Unflushed>,
    /// The last known high watermark of a replicated log. None if the high watermark depends on this log alone.
    pub high_watermark: Option<i64>,
}

impl LogSeed {
    #[inline]
    pub fn start(&self) -> Offset {
        Offset::new(self.log_start)
    }

    /// The base offset of the active segment.
    #[inline]
    pub fn active(&self) -> Offset {
        Offset::new(self.active_base)
    }

    #[inline]
    pub fn end(&self) -> Offset {
        Offset::new(self.end_offset)
    }
}

/// A log that recovery could not flush to its segments. It is offline until a later recovery succeeds.
#[derive(Clone, Debug)]
pub struct Unflushed {
    pub cause: IoFailure,
    /// The spill file with the records that the segments lack.
    pub file: PathBuf,
}
