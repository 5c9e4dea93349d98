//! The limits and timeouts of uploads and deletions that no setting controls.

use std::time::Duration;

/// How often a shard checks whether the metadata image or the set of its logs has changed.
pub(super) const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);

/// A partition starts a further upload only while less than this is in flight. Larger segments are uploaded in parallel parts.
pub(super) const PIPELINE_BYTES: u64 = 128 << 20;

/// The most uploads of one partition that are in flight or wait for their "copy finished".
pub(crate) const PIPELINE_SEGMENTS: usize = 16;

/// How much of a segment an upload reads at a time.
pub(super) const READ_BYTES: usize = 1 << 20;

/// An upload that has not taken any bytes for this long is reported.
pub(super) const UPLOAD_STALL: Duration = Duration::from_secs(60);

/// How many segments of one partition are deleted at a time.
pub(super) const DELETIONS_PER_PARTITION: usize = 4;

/// How long a leader waits for its followers to move their log starts, before it postpones a deletion.
pub(super) const FOLLOWER_START_TIMEOUT: Duration = Duration::from_secs(30);

/// How many rounds must fail in a row before that is reported. The list's leaders are often not ready just after a start.
pub(super) const ROUND_FAILURES_QUIET: u32 = 3;

/// How many confirmations of a partition may fail unreported. Retention may just have deleted the segment.
pub(super) const CONFIRMATION_FAILURES_QUIET: u32 = 1;

/// How many partitions of deleted topics a shard marks at a time.
pub(super) const MARKS_MAX: usize = 64;

/// How long the deletion of a topic waits for the list to record it.
pub(super) const MARK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the objects of a deleted topic stay, so that the requests of cancelled uploads end before their objects are deleted.
pub(super) const SWEEP_DELAY: Duration = Duration::from_secs(2);

/// How often a broker on a copy looks whether the operator has claimed the store, and how often it warns until then.
pub(super) const CLAIM_CHECK_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const UNCLAIMED_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// The pause between two probes of the store, the deadline of one, and the pause before a failed one is repeated.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(10);
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const PROBE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How many unknown topics with remote segments a start looks up in the store and reports.
pub(super) const UNKNOWN_TOPICS_MAX: usize = 100;
