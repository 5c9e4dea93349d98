//! The limits of the library, with the relations between them checked at compile time.

use std::time::Duration;

/// The shards of an embedded engine.
pub const EMBEDDED_SHARDS_MAX: u16 = 256;

/// The partitions of a name in an embedded engine. A broker adopts a directory only if its partition number is below the
/// limit for one CreateTopics request, or close to the number of its topic's directories.
pub const EMBEDDED_PARTITIONS_MAX: u32 = 10_000;

/// The highest offset at which a log of an embedded engine can restart. It leaves more offsets than a log can ever use.
pub const EMBEDDED_START_OFFSET_MAX: u64 = 1 << 62;

/// The logs that a shard of an embedded engine creates or deletes at a time.
pub const EMBEDDED_CREATIONS_MAX: usize = 16;

/// The memory that an append in flight takes besides its batch: its task, its queue entries and its result.
pub const EMBEDDED_APPEND_OVERHEAD_BYTES: usize = 1 << 10;

/// The appends that share a task in an embedded engine. Whenever one of them makes progress, all are polled.
pub const EMBEDDED_GROUP_APPENDS_MAX: usize = 64;

/// Batches of up to this size reach an embedded engine's shard in shared blocks of [`EMBEDDED_STAGING_BYTES`].
pub const EMBEDDED_STAGED_BATCH_BYTES_MAX: usize = 16 << 10;
/// The size of such a block.
pub const EMBEDDED_STAGING_BYTES: usize = 64 << 10;

/// The size up to which the appends of a `Batch` share a Kafka batch. A read of one of them decodes all.
pub(crate) const EMBEDDED_SHARED_BATCH_BYTES_MAX: usize = 16_000;
const _: () = assert!(EMBEDDED_SHARED_BATCH_BYTES_MAX < EMBEDDED_STAGED_BATCH_BYTES_MAX);

/// How long an embedded engine that closes waits for a truncation.
pub const EMBEDDED_CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a wait for new records checks whether the log directory has failed.
pub const EMBEDDED_FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An embedded engine divides a retention limit into at least this many segments.
pub const RETAINED_SEGMENTS: u64 = 4;

/// The logs whose deleted records a shard frees at a time.
pub(crate) const EMBEDDED_PURGES_MAX: usize = 4;

/// The truncations and deletions that a shard runs at a time. Thousands share a checkpoint.
pub(crate) const EMBEDDED_REMOVALS_MAX: usize = 1 << 20;

/// With less free space, a checkpoint may not fit. One of 10,000 logs has some megabytes.
pub(crate) const EMBEDDED_SCARCE_BYTES: u64 = 16 << 20;

/// How often a checkpoint has to lack space before a truncation is refused. A failure gives up the reserve, so the next one may fit.
pub(crate) const EMBEDDED_CHECKPOINT_ATTEMPTS: usize = 3;
