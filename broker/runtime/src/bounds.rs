//! Bounds of the tables that are keyed by names from clients. See [`occupancy`](crate::occupancy).

/// Names up to this size are bounded only by their number in the tables that keep them.
pub const USUAL_NAME_BYTES_MAX: usize = 255;

/// The total size of all longer names in one table.
pub const LONG_NAMES_BYTES_MAX: usize = 16 << 20;

/// How many ACLs, quota entities and users with credentials clients may create, of each kind.
pub const METADATA_ENTRIES_MAX: usize = 1_000_000;
