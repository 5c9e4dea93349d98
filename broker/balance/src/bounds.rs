//! The fixed limits and margins of planning and balancing.

use std::time::Duration;

/// Brokers whose bytes differ by less count as balanced, whatever the tolerance is.
pub(crate) const TOLERANCE_BYTES_MIN: u64 = 64 << 20;

/// Brokers whose clients' traffic differs by less count as balanced, in bytes per second.
pub(crate) const TOLERANCE_TRAFFIC_MIN: u64 = 64 << 10;

/// By how much of the mean two brokers' bytes may differ before the balancer swaps replicas.
pub(crate) const TOLERANCE_PERCENT: u32 = 10;

/// How far below the mark at which it began the relief of a disk ends, in percent of the disk.
pub const RELIEF_MARGIN_PERCENT: u32 = 5;

/// A smaller replica frees no space worth a move, and its copy needs no pacing.
pub(crate) const TINY_REPLICA_BYTES: u64 = 1 << 20;

/// How many replicas that are not tiny a broker receives at a time, and how many it sends.
pub(crate) const COPIES_PER_BROKER: usize = 4;

/// The balancer's own copies in progress, and the changes of preferred leaders and the elections in one round.
pub(crate) const COPIES_MAX: usize = 100;
pub(crate) const LEADER_CHANGES_MAX: usize = 200;

/// The most copies at a time that an order may ask for. The throttle lists of that many fit in a topic setting.
pub const ORDERED_COPIES_MAX: usize = 500;

/// The lowest throttle of an order, in bytes per second. A lower value probably lacks its unit.
pub const THROTTLE_MIN: u64 = 1 << 10;

/// How often one rebalance moves a partition at most, so that it ends although sizes and traffic keep changing.
pub(crate) const MOVES_PER_REBALANCE_MAX: u8 = 3;

/// The share of the members that may be away before the balancer stops.
pub(crate) const OUTAGE_PERCENT: usize = 40;

/// How long after a restart healing waits, if all brokers run.
pub(crate) const URGENT_SETTLE: Duration = Duration::from_secs(30);

/// For how much of its growth a partition's copy takes room.
pub(crate) const GROWTH_HORIZON: Duration = Duration::from_secs(60);

/// How long the files of a replica that has left may still take space, and how long that is assumed of a disk beyond its limit.
pub(crate) const DELETION_TIME: Duration = Duration::from_secs(60);
pub(crate) const URGENT_DELETION_TIME: Duration = Duration::from_secs(5);

/// The pace falls to this share of the configured rate at most, and rises by one such share at a time.
pub(crate) const PACE_STEPS: u64 = 16;

/// The least time between two changes of a broker's pace.
pub(crate) const PACE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a permit to stop lasts. Callers are promised half of it, which allows for the clocks of different controllers.
pub const PERMIT_DURATION: Duration = Duration::from_secs(600);

/// A permit also ends once its broker has been stopped for this long. The ISRs then show its absence.
pub(crate) const USED_PERMIT_DURATION: Duration = Duration::from_secs(60);

/// The longest declared maintenance.
pub const MAINTENANCE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The longest name of a caller, in bytes.
pub const CALLER_BYTES_MAX: usize = 200;

/// How many partitions a message names.
pub(crate) const PARTITIONS_NAMED_MAX: usize = 10;

/// The most rows in each list of a [`Top`](crate::message::Top).
pub const TOP_ROWS_MAX: usize = 1000;

/// How often a plan is improved at most. It takes two or three passes.
pub(crate) const PLANNING_PASSES_MAX: usize = 32;
