//! The journal: a write-ahead log with group commit, for everything that a shard appends to one log
//! directory.
//!
//! A commit contains the entries of all partitions that arrived while the previous commit was being written,
//! and is one aligned write. So there is one sync per window, regardless of the number of partitions. Two
//! commits may be in flight. They are acknowledged in order, and each records the commit up to which all were
//! durable when it was built.
//!
//! Owned by one shard. It does not depend on logs: each entry carries an observer that is notified when the
//! entry is durable. On-disk format: `commit`, `file`; queueing: `appender`, `group`; the writer task:
//! `writer`, `window`; file allocation: `space`; target size: `demand`, `cached_size`; reading after a crash:
//! `scan`; spill files of logs that cannot be flushed: `spill`.

mod appender;
mod cached_size;
pub mod commit;
mod demand;
mod expectation;
pub mod file;
mod group;
pub mod held;
mod overflow;
pub mod scan;
pub mod sidecar;
mod space;
pub mod spill;
mod window;
mod write;
mod write_back;
mod writer;

pub use appender::{FirstFile, Journal, JournalSettings, Submitted};
pub use commit::CommitId;
pub use file::{JournalFileId, Lane};
pub use group::{CommitObserver, CommitTicket};
