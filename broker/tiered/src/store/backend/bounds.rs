//! The bounds of the real stores.

use std::ops::RangeInclusive;
use std::time::Duration;

/// How long a file operation or offloaded work may take, and how long it waits for its turn in a lane without progress.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the 20 s after which S3 closes an idle connection.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The broker tries again with its own backoff, so its retries only cover about a second.
pub(super) const RETRIES_MAX: u32 = 4;
/// The pauses before a retry.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(100);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The bytes that count as progress, so that a trickle cannot hold a request for ever.
pub(super) const PROGRESS_BYTES: u64 = 16 << 10;
/// The most that is handed to a connection at a time.
pub(super) const SLICE_BYTES: usize = 64 << 10;
/// The most that a message quotes of a server's text. A denied permission names a role, an action and a key.
pub(super) const QUOTED_CHARS_MAX: usize = 600;
/// The largest response that is not an object. A page of a listing has up to 1,000 keys of 1,024 bytes.
pub(super) const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// The sizes of downloads whose memory is reused, and how many free buffers a store keeps.
pub(super) const REUSED_BUFFER_BYTES: RangeInclusive<usize> = 1 << 20..=5 << 20;
pub(super) const REUSED_BUFFERS_MAX: usize = 8;

/// What may be in flight in one lane.
#[derive(Clone, Copy)]
pub(super) struct LaneBounds {
    pub(super) requests: usize,
    /// A larger request runs alone.
    pub(super) bytes: u32,
    pub(super) threads: usize,
}

/// A read of a directory occupies a thread, so a network file system needs one for each request of the read-ahead. A block that
/// Kafka has uploaded takes two.
pub(super) const READS: LaneBounds = LaneBounds { requests: 128, bytes: 128 << 20, threads: 32 };
pub(super) const WRITES: LaneBounds = LaneBounds { requests: 32, bytes: 128 << 20, threads: 4 };
pub(super) const OFFLOADS: LaneBounds = LaneBounds { requests: 4, bytes: 1, threads: 4 };
/// The lanes never wait for each other's threads. The rest is for DNS lookups.
pub(super) const THREADS_MAX: usize = READS.threads + WRITES.threads + OFFLOADS.threads + 4;

/// The most keys in a listing: three for each of five million segments.
pub(super) const LISTED_KEYS_MAX: usize = 15_000_000;
/// How often a write creates its directories, which a deletion may prune before the file is in them.
pub(super) const CREATE_ATTEMPTS: usize = 8;
/// How often `aws.credentials.file` is read again.
pub(super) const KEY_FILE_INTERVAL: Duration = Duration::from_secs(10);
