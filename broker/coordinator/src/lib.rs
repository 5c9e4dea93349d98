//! The group coordinator, the share coordinator and the transaction coordinator.
//!
//! | module | holds |
//! |---|---|
//! | `runtime` | `CoordinatorRuntime<S>`: loading and unloading partitions, batching, commit order and timers |
//! | `offset` | the committed offsets of a group, independent of the type of group |
//! | [`group`] | classic groups, consumer groups (KIP-848), share groups (KIP-932), and the requests about groups and offsets |
//! | [`share_state`] | the stored delivery state of share partitions |
//! | [`transaction`] | transactional ids, markers and verification. It uses `group`, never the reverse |
//!
//! Each coordinator is a per-shard service, and its functions may be called on any shard.
//!
//! Invariants: whatever is acknowledged is durable and replicated, in Kafka's record format; the state machines do no I/O and read no
//! clock; nothing here depends on which control plane runs.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod bounds;
mod canary;
pub mod group;
mod offset;
mod placement;
mod producer;
mod runtime;
pub mod share_state;
pub mod transaction;

pub use group::{GroupCoordinator, check_subscription_regex};
pub use placement::partition_of;
pub use runtime::Dependencies;
pub use share_state::ShareCoordinator;
pub use transaction::TransactionCoordinator;
