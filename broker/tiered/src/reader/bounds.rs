//! The limits of remote reads. All are per shard. The sizes of the caches and of the read-ahead are settings.

use std::time::Duration;

use crate::layout::BLOCK_BYTES;

/// The least memory for blocks, however many shards share the configured size.
pub(super) const BLOCK_MEMORY_MIN: usize = 16 << 20;

/// The least memory for manifests and indexes.
pub(super) const INDEX_MEMORY_MIN: usize = 1 << 20;

/// What a cache charges for an entry besides its content. It bounds the number of entries.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 512;

/// The most bytes and batches that one read returns. A larger first batch is still returned whole.
pub(super) const READ_BYTES_MAX: usize = 8 << 20;
pub(super) const READ_BATCHES_MAX: usize = 16_384;

/// The most bytes that a read copies while slow clients hold all blocks that may be lent.
pub(super) const COPY_BYTES_MAX: usize = 1 << 20;

/// The most reads in progress or waiting to be taken. Further ones start when these have ended.
pub(super) const JOBS_MAX: usize = 4096;

/// The most positions that are remembered for sequential readers. Other readers use the offset index.
pub(super) const CURSORS_MAX: usize = 4096;

/// The most downloads that run for read-ahead, and the most segments that one reader looks ahead.
pub(super) const AHEAD_DOWNLOADS_MAX: usize = 48;
pub(super) const AHEAD_SEGMENTS_MAX: usize = 16;

/// The read-ahead of a sequential reader is this multiple of what it has read, so that a short read wastes little.
pub(super) const AHEAD_GROWTH: usize = 8;

/// Once a reader has read this much in sequence, its next read is prepared before it asks.
pub(super) const PREPARE_AHEAD_BYTES: usize = 8 << 20;

/// Manifests are read this many times as far ahead as blocks, because a segment's blocks cannot be requested without it.
pub(super) const AHEAD_MANIFEST_REACH: usize = 3;

/// A reader that has been silent for this long loses its read-ahead to others, and begins again with none.
pub(super) const AHEAD_IDLE: Duration = Duration::from_secs(2);

/// A reader that has been silent for this long loses its prepared read.
pub(super) const READER_IDLE: Duration = Duration::from_secs(10);

/// As [`READER_IDLE`] while reads wait for memory, so that a slow consumer does not set the pace of the others. A Fetch that
/// waits is not silent, and a read that is dropped leaves its blocks in the cache.
pub(super) const READER_IDLE_CONTENDED: Duration = Duration::from_millis(50);

/// As [`READER_IDLE`] for a read that fails, or while there are [`JOBS_MAX`] reads.
pub(super) const READER_IDLE_SHORT: Duration = Duration::from_secs(1);

/// The pause before a failed read is repeated, and before a throttled one asks the quota again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How many bytes are validated before the shard's other tasks run. A batch counts as at least [`BATCH_COST_BYTES`].
pub(super) const TURN_BYTES: usize = 512 << 10;
pub(super) const BATCH_COST_BYTES: usize = 1024;

/// How many segments, or records and index entries, are visited before the shard's other tasks run.
pub(super) const TURN_SEGMENTS: usize = 256;
pub(super) const TURN_ENTRIES: usize = 4096;

// A read's two blocks fit the share of the memory that reads may hold.
const _: () = assert!(2 * BLOCK_BYTES as usize <= BLOCK_MEMORY_MIN * 3 / 8);
const _: () = assert!(RETRY_INTERVAL.as_millis() < READER_IDLE_SHORT.as_millis());
