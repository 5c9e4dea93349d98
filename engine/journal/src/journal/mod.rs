//! The journal: a write-ahead log with group commit, for everything that the shards append to one log directory.
//!
//! A commit contains the entries of all partitions that arrived while the previous commit was being written,
//! and is one aligned write. So there is one sync per window, regardless of the number of partitions and shards. Two
//! commits may be in flight. They are acknowledged in order, and each records the commit up to which all were
//! durable when it was built.
//!
//! It does not depend on logs: each entry has an observer, which is notified on its own shard when the entry is durable.
//!
//! | topic | modules |
//! |---|---|
//! | on-disk format | `commit`, `file` |
//! | a shard's handle, and its entries that wait | `appender`, `pending` |
//! | what the shards share | `stream`, `queue`, `group`, `needs`, `parts` |
//! | the committer's writing task | `writer`, `window`, `write` |
//! | the committer's files, and their target size | `space`, `demand`, `cached_size` |
//! | reading after a crash | `scan` |
//! | spill files of logs that cannot be flushed | `spill` |

mod appender;
mod cached_size;
pub mod commit;
mod demand;
mod expectation;
pub mod file;
mod group;
pub mod held;
mod needs;
mod overflow;
mod parts;
mod pending;
mod queue;
pub mod scan;
pub mod sidecar;
mod space;
pub mod spill;
pub mod standing;
mod stream;
mod window;
mod write;
mod write_back;
mod writer;

pub use appender::{FirstFile, Journal, JournalSettings, Submitted};
pub use commit::CommitId;
pub use file::{JournalFileId, Lane};
pub use parts::{Draft, Part, Preparing, Written};
pub use pending::{CommitObserver, CommitTicket};
pub use stream::Seat;
