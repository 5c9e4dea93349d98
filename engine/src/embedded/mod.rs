//! The engine inside another program: [`Engine`] and its handles, which the crate's first page explains.
//!
//! ```text
//! any thread:   LogHandle -> encodes the batch (record) -> the owning shard's queue (queue)
//! shard thread: one task per operation (read, write)    -> Storage, Log -> the caller's Pending (pending)
//! ```
//!
//! Appends that are neighbours in the queue form one operation, and wake their callers together (`wakeup`).
//!
//! Invariants: a shard starts operations in the order of its queue. Every operation gets a result, also if its shard stops.
//! No log has retention or compaction unless the caller has set it in this run.

mod backup;
mod batch;
pub(crate) mod bounds;
mod catalog;
mod directory;
mod engine;
mod error;
mod handle;
mod offsets;
mod options;
mod parts;
mod pending;
mod queue;
mod read;
mod record;
mod shard;
mod snapshot;
mod staging;
#[cfg(test)]
mod tests;
mod wakeup;
mod write;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use batch::Batch;
pub use engine::Engine;
pub use error::Error;
pub use handle::LogHandle;
pub use options::{Options, Retention};
pub use pending::Pending;
pub use record::{Header, Record, Records, StoredRecord};
pub use snapshot::Snapshot;

/// Ignores poisoning, because no critical section of this module can leave its state half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
