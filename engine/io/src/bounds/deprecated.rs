//! The released names of renamed items.

use std::time::Duration;

#[deprecated(since = "0.2.0", note = "renamed to `EMPTY_COMMIT_AFTER_MS`")]
pub const ATTEST_AFTER_MS: u64 = super::EMPTY_COMMIT_AFTER_MS;
#[deprecated(since = "0.2.0", note = "renamed to `RESERVE_FILE_BYTES`")]
pub const BALLAST_BYTES: u64 = super::RESERVE_FILE_BYTES;
#[deprecated(since = "0.2.0", note = "renamed to `RESERVE_FILE_UNUSED_BYTES`")]
pub const BALLAST_UNUSED_BYTES: u64 = super::RESERVE_FILE_UNUSED_BYTES;
#[deprecated(since = "0.2.0", note = "renamed to `CACHED_JOURNAL_BASE_BYTES`")]
pub const CACHED_JOURNAL_CALM_BYTES: u64 = super::CACHED_JOURNAL_BASE_BYTES;
#[deprecated(since = "0.2.0", note = "renamed to `CACHED_JOURNAL_GROWTH_FACTOR`")]
pub const CACHED_JOURNAL_ROOM: u64 = super::CACHED_JOURNAL_GROWTH_FACTOR;
#[deprecated(since = "0.2.0", note = "renamed to `CLEAN_BACKOFF_MIN`")]
pub const CLEAN_REST_MIN: Duration = super::CLEAN_BACKOFF_MIN;
#[deprecated(since = "0.2.0", note = "renamed to `CLEAN_DISK_SPACE_TIMEOUT`")]
pub const CLEAN_ROOM_WAIT: Duration = super::CLEAN_DISK_SPACE_TIMEOUT;
#[deprecated(since = "0.2.0", note = "renamed to `CLEAN_DISK_SPACE_RETRY`")]
pub const CLEAN_ROOM_PAUSE: Duration = super::CLEAN_DISK_SPACE_RETRY;
#[deprecated(since = "0.2.0", note = "renamed to `ALLOCATE_FREE_SPACE_DIVISOR`")]
pub const ALLOCATE_SHARE_OF_ROOM: u64 = super::ALLOCATE_FREE_SPACE_DIVISOR;
#[deprecated(since = "0.2.0", note = "renamed to `CONCURRENT_COMMIT_BYTES_MIN`")]
pub const COMMIT_BYTES_WORTH_A_WRITE: usize = super::CONCURRENT_COMMIT_BYTES_MIN;
#[deprecated(since = "0.2.0", note = "renamed to `COMMIT_TIMEOUT_MS`")]
pub const COMMIT_PATIENCE_MS: u64 = super::COMMIT_TIMEOUT_MS;
#[deprecated(since = "0.2.0", note = "renamed to `LARGE_BATCH_TIMEOUT`")]
pub const LARGE_BATCH_PATIENCE: Duration = super::LARGE_BATCH_TIMEOUT;
#[deprecated(since = "0.2.0", note = "renamed to `RELOCATION_SWITCH_TIMEOUT_MS`")]
pub const RELOCATION_PATIENCE_MS: u64 = super::RELOCATION_SWITCH_TIMEOUT_MS;
#[deprecated(since = "0.2.0", note = "renamed to `LARGE_BATCH_HEADROOM_DIVISOR`")]
pub const LARGE_BATCH_SPARES_SHARE: u64 = super::LARGE_BATCH_HEADROOM_DIVISOR;
#[deprecated(since = "0.2.0", note = "renamed to `CPU_SAMPLE_INTERVAL`")]
pub const CORE_LOOK_EVERY: Duration = super::CPU_SAMPLE_INTERVAL;
#[deprecated(since = "0.2.0", note = "renamed to `CPU_AVERAGE_WINDOW`")]
pub const CORE_MEMORY: Duration = super::CPU_AVERAGE_WINDOW;
#[deprecated(since = "0.2.0", note = "renamed to `CONCURRENT_REMOVALS_MAX`")]
pub const DEPARTURES_MAX: usize = super::CONCURRENT_REMOVALS_MAX;
#[deprecated(since = "0.2.0", note = "renamed to `DISK_LOW_BYTES`")]
pub const DISK_SHORT_BYTES: u64 = super::DISK_LOW_BYTES;
#[deprecated(since = "0.2.0", note = "renamed to `DISK_SPACE_EVERY_MS_WHEN_LOW`")]
pub const DISK_SPACE_EVERY_MS_WHEN_SHORT: u64 = super::DISK_SPACE_EVERY_MS_WHEN_LOW;
#[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_MAX`")]
pub const GATHERING_MAX: Duration = super::DIRECT_LINGER_MAX;
#[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_TRIAL_WRITES`")]
pub const GATHERING_TRIED: u32 = super::DIRECT_LINGER_TRIAL_WRITES;
#[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_KEPT_WRITES`")]
pub const GATHERING_KEPT: u32 = super::DIRECT_LINGER_KEPT_WRITES;
#[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_GAIN_MIN`")]
pub const GATHERING_WORTH: f64 = super::DIRECT_LINGER_GAIN_MIN;
#[deprecated(since = "0.2.0", note = "renamed to `GROWN_JOURNAL_FLUSH_PERCENT`")]
pub const GATHERING_PRESSED_PERCENT: u64 = super::GROWN_JOURNAL_FLUSH_PERCENT;
#[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_FLUSH_PERCENT`")]
pub const JOURNAL_PRESSED_PERCENT: u64 = super::JOURNAL_FLUSH_PERCENT;
#[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_NEARLY_FULL_PERCENT`")]
pub const JOURNAL_SHORT_PERCENT: u64 = super::JOURNAL_NEARLY_FULL_PERCENT;
#[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_INITIAL_BYTES`")]
pub const JOURNAL_YOUNG_BYTES: u64 = super::JOURNAL_INITIAL_BYTES;
#[deprecated(since = "0.2.0", note = "renamed to `SPILL_COMMIT_BYTES_MAX`")]
pub const REST_COMMIT_BYTES_MAX: u64 = super::SPILL_COMMIT_BYTES_MAX;
#[deprecated(since = "0.2.0", note = "renamed to `SHARED_SYNC_GAIN_MIN`")]
pub const SHARING_WORTH: f64 = super::SHARED_SYNC_GAIN_MIN;
#[deprecated(since = "0.2.0", note = "renamed to `SHARED_SYNC_RETRY`")]
pub const SHARING_AGAIN: Duration = super::SHARED_SYNC_RETRY;
#[deprecated(since = "0.2.0", note = "renamed to `SLAB_IDLE_TRIMS`")]
pub const SLABS_LOOKS: u32 = super::SLAB_IDLE_TRIMS;
#[deprecated(since = "0.2.0", note = "renamed to `EFFICIENT_FLUSH_BYTES_MIN`")]
pub const WRITE_WORTH_BYTES: u64 = super::EFFICIENT_FLUSH_BYTES_MIN;
#[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESSED_BYTES_MAX`")]
pub const UNPACKED_BYTES_MAX: usize = super::DECOMPRESSED_BYTES_MAX;
#[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESSIONS_MAX`")]
pub const UNPACKING_MAX: usize = super::DECOMPRESSIONS_MAX;
#[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESS_SLICE_BYTES`")]
pub const UNPACK_SLICE_BYTES: u64 = super::DECOMPRESS_SLICE_BYTES;
