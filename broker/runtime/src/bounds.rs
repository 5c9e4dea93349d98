//! The limits of this crate. For the tables that are keyed by names from clients, see [`occupancy`](crate::occupancy).

use std::time::Duration;

/// Names up to this size are bounded only by their number in the tables that keep them.
pub const USUAL_NAME_BYTES_MAX: usize = 255;

/// The total size of all longer names in one table.
pub const LONG_NAMES_BYTES_MAX: usize = 16 << 20;

/// How many ACLs, quota entities and users with credentials clients may create, of each kind.
pub const METADATA_ENTRIES_MAX: usize = 1_000_000;

/// The [budget](crate::budget) assumes at least this much memory, because the memory available at startup may
/// be low by chance.
pub const ASSUMED_MEMORY_BYTES_MIN: usize = 512 << 20;

/// Memory that the broker needs for each partition in a request of the controller, bytes.
pub const CONTROLLER_PARTITION_BYTES: usize = 2 << 10;

/// The default of `coordinator.memory.bytes` is the broker's memory divided by this.
pub const COORDINATOR_MEMORY_SHARE: usize = 4;

/// The default of `producer.state.bytes` is the broker's memory divided by this, but at most that size: a checkpoint has
/// all of that state.
pub const PRODUCER_MEMORY_SHARE: usize = 4;
pub const PRODUCER_DEFAULT_BYTES_MAX: usize = 1 << 30;

/// The fetch sessions of all shards may use the broker's memory divided by this.
pub const FETCH_SESSIONS_MEMORY_SHARE: usize = 8;

/// The most that an idle partition takes. There is a warning if all take more than the broker's memory divided by the share.
pub const PARTITION_BYTES: usize = 8 << 10;
pub const PARTITIONS_MEMORY_SHARE: usize = 4;

/// The most bytes of a client id or an address in a log line.
pub const LOGGED_BYTES_MAX: usize = 120;

/// The minimum time between two log lines of the same kind.
pub const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// With up to this many futures, polling all of them on each wake costs less than a waker for each.
pub const JOIN_POLLS_ALL_MAX: usize = 8;

/// A long loop yields after this time, or after this many steps.
pub const WORK_PER_TURN: Duration = Duration::from_micros(500);
pub const STEPS_PER_TURN_MAX: usize = 1024;

/// The short steps of a loop between two readings of the clock.
pub const STEPS_PER_CLOCK_READING: usize = 16;

const _: () = assert!(STEPS_PER_TURN_MAX.is_multiple_of(STEPS_PER_CLOCK_READING));

/// A table with this many entries is freed [off the shard](crate::drop_off_shard).
pub const DISPOSED_ENTRIES_MIN: usize = 2000;

/// The thread that frees such tables ends after this time without work.
pub const DISPOSAL_IDLE_MAX: Duration = Duration::from_secs(5);

/// How often [slow waits](crate::SlowWaits) are asked whether they give up.
pub(crate) const SLOW_WAIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often a request to another broker checks whether that one has been replaced.
pub(crate) const REPLACEMENT_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);
