//! The limits of recovery and snapshots, with the relations between them checked at compile time.
//! Those of the layers below are re-exported for the broker.

use std::time::Duration;

pub use thalweg_engine_format::bounds::*;
pub use thalweg_engine_io::bounds::*;
pub use thalweg_engine_journal::bounds::*;
pub use thalweg_engine_log::bounds::*;
pub use thalweg_engine_storage::bounds::*;

/// How often a read-only opening starts over because of the writer. Each pause is one step longer than the last.
pub const READ_ONLY_ATTEMPTS_MAX: u32 = 32;
pub const READ_ONLY_RETRY_STEP: Duration = Duration::from_millis(2);

/// The unit in which a read-only opening reads segments, and its backup writes them.
pub const READ_ONLY_CHUNK_BYTES: usize = 256 << 10;

/// A backup by the library keeps at most the open file limit divided by this open.
pub const BACKUP_OPEN_FILES_SHARE: usize = 4;

/// The size at which a backup by the library rolls the segment with the journal's batches.
pub const BACKUP_SEGMENT_BYTES: u64 = 128 << 20;

/// By default, dirty segment pages of logs with `durability=os` or `memory` may take the available memory
/// divided by this. Together with the cached journal that stays below a tenth (`vm.dirty_background_ratio`).
/// Above that, the kernel starts its own writeback, in its own order, and writes the journal over and over.
pub const WRITE_BEHIND_SHARE: u64 = 16;
const _: () = assert!(10 * (JOURNAL_OVERFLOW_SHARE + 1) < WRITE_BEHIND_SHARE * JOURNAL_OVERFLOW_SHARE);

const _: () = assert!(RECOVERY_READS_MAX * COLD_READS_IDLE_FACTOR <= DIRECTORY_READS_MAX);

/// Initial limit on cold reads in flight per directory during recovery. There are no appends then, so a fast
/// disk gets up to `COLD_READS_IDLE_FACTOR` times as many.
pub const RECOVERY_READS_MAX: usize = 8;

/// Logs that recovery scans at the same time to rebuild derived files. Each takes twice `JOURNAL_SCAN_BYTES`.
pub const RECOVERY_RESCANS_MAX: usize = 4;

/// Bytes of segments that a start scans in each directory to verify derived files that no checkpoint covers yet.
pub const RECOVERY_VERIFIED_BYTES_MAX: u64 = 256 << 20;

/// Partition directories that recovery compares with their checkpoints at a time.
pub const RECOVERY_COMPARISONS_MAX: usize = 16;

/// Held files that recovery writes in one pass over the journals.
pub const HELD_WRITERS_MAX: usize = 128;

/// Kernel workers of recovery's ring. Each file creation, allocation or sync blocks one of them.
pub const RECOVERY_WORKERS: u32 = RECOVERY_LOGS_MAX as u32;

/// A backup from a snapshot reads the checkpoints again after it has copied this many bytes for each log, which is several times
/// the size of a log's entry.
pub(crate) const BACKUP_BYTES_PER_VALIDATED_LOG: u64 = 4 << 10;

/// The logs that a shard copies to a backup at a time. Their syncs overlap.
pub(crate) const BACKUP_COPIES_MAX: usize = 4;

/// How long a start waits for the writes that a killed process has left in flight. Then their log directory is offline.
pub(crate) const LATE_WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// How often it checks such a write, and after how long it logs that it waits.
pub(crate) const LATE_WRITE_POLL: Duration = Duration::from_millis(5);
pub(crate) const LATE_WRITE_SILENT_WAIT: Duration = Duration::from_secs(1);

/// The free inodes that a start needs besides one for each partition: for checkpoints, journal files and their markers.
pub(crate) const RECOVERY_SPARE_INODES: u64 = 32;
