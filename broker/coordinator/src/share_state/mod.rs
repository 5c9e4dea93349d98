//! The share coordinator: stores the delivery state of share partitions (KIP-932) in `__share_group_state`.
//!
//! ```text
//! client (routing, retries)  ->  cross-shard call     ->  coordinator  ->  States (pure: an operation in, a record out)
//!                            ->  remote (APIs 83-87)      maintenance: idle snapshots, pruning, deleted topics
//! ```
//!
//! A share partition is a group with a partition of a topic. Its state is a snapshot record and the update records that follow it.
//! The topic is not compacted: the log start moves up to the oldest snapshot that is still needed.
//!
//! Invariants: the in-memory state changes only by applying a record; a response is sent only when all
//! earlier records are durable and replicated; a failed write reloads the partition; writes commute, so they
//! may be reordered and retried.

mod batch;
mod client;
mod coordinator;
mod deleted_topic;
mod end_offset;
mod error;
mod key;
mod lock;
mod maintenance;
mod message;
mod operation;
mod record;
mod remote;
mod retention;
#[cfg(test)]
mod simulation;
mod state;
#[cfg(test)]
mod tests;
mod truncation;

pub use batch::StateBatch;
pub(crate) use client::Retry;
pub use coordinator::ShareCoordinator;
pub use error::{StateError, standard_message};
pub use key::ShareKey;
pub(crate) use lock::GroupLock;
pub use operation::{Operation, Outcome, StateUpdate, StoredState, Summary};
