//! The limits and timeouts of the standalone control plane.

use std::ops::Range;
use std::time::Duration;

/// The interval between attempts to create logs that could not be created with their topics.
pub(crate) const UNFINISHED_CREATIONS_EVERY: Duration = Duration::from_secs(5);

/// The maximum size of a batch of metadata records, in bytes.
pub(crate) const METADATA_BATCH_BYTES_MAX: u32 = 16 << 20;

/// The record bytes in one batch of a metadata snapshot. With the batch overhead, that stays below
/// [`METADATA_BATCH_BYTES_MAX`].
pub(crate) const METADATA_SNAPSHOT_BATCH_BYTES: usize = 1 << 20;

/// The records in one batch of an imported metadata log. With strings of 32 KiB, they stay below [`METADATA_BATCH_BYTES_MAX`].
pub(crate) const IMPORTED_BATCH_RECORDS: usize = 128;

/// The size of one read of the metadata log at startup, in bytes.
pub(crate) const METADATA_READ_BYTES: usize = 4 << 20;

/// The range of a broker's first producer id: far above what Kafka reaches, which counts from 0, and exactly representable for
/// clients that use floating-point numbers.
pub(crate) const PRODUCER_ID_STARTS: Range<i64> = 1 << 40..1 << 52;

/// How many producer ids a start skips. A million starts stay within what a floating-point number represents exactly.
pub(crate) const PRODUCER_ID_SKIPS: Range<i64> = 1 << 24..1 << 32;

/// Topics whose logs are created at the same time.
pub(crate) const TOPIC_CREATIONS_MAX: usize = 64;

/// The tasks that one change has on a shard to create or remove logs, including those that wait for a slot.
pub(crate) const LOG_TASKS_MAX: usize = 4 * thalweg_lifecycle::bounds::LOG_CHANGES_MAX;

const _: () = assert!(METADATA_SNAPSHOT_BATCH_BYTES * 8 <= METADATA_BATCH_BYTES_MAX as usize);
