//! What a restore believes of a manifest.

/// The most partitions of a restored topic. Each gets a directory, also without uploads.
pub const PARTITIONS_MAX: i32 = 100_000;

/// The highest offset, which leaves room for new records.
pub(super) const OFFSET_MAX: i64 = 1 << 62;

/// The highest leader epoch, which leaves room for new ones.
pub(super) const EPOCH_MAX: i32 = 1 << 30;
