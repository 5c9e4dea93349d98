//! The bounds of the list.

use std::time::Duration;

/// The largest record that is decoded. Kafka's producer sends no larger request by default.
pub(super) const RECORD_BYTES_MAX: usize = 1 << 20;

/// The size of one read of the list's topic.
pub(super) const READ_BYTES: usize = 1 << 20;

/// How many records the loader applies before it yields to the shard's other tasks.
pub(super) const RECORDS_PER_TURN: usize = 256;

/// How many deleted segments each partition of the topic remembers, so that late duplicates of their records are dropped.
pub(super) const DELETED_IDS_MAX: usize = 8192;

/// The deadline of one read to the end, one write, or the topic's creation, retries included. The next read continues where
/// one has timed out.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout in a Produce request. It is below that of the connection, so that the leader's error arrives.
pub(super) const PRODUCE_TIMEOUT_MS: i32 = 5000;

/// The pause before a retry doubles from the first of these to the second.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(20);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(BACKOFF_MAX.as_millis() + (PRODUCE_TIMEOUT_MS as u128) < TIMEOUT.as_millis());
