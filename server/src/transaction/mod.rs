//! Transactions: records in many partitions, and offsets of a group, that readers see together or not at all.
//!
//! ```text
//! api -> call -> (mesh) -> Home (one partition of __transaction_state) -> Transaction (pure: a request in, the next state out)
//!                                                                      -> finish: markers to every partition, then completed
//! ```
//!
//! A transactional id lives on the shard that owns its partition of the state topic, found by Kafka's hash. Whoever asks for
//! something waits for its turn there, and keeps it until the transaction is where it should be: the next one begins when all
//! markers of the last are written. Each step is stored, with durability `disk` and in Kafka's record format, before it is told.
//!
//! Invariants: a [`Transaction`] does no I/O and reads no clock; once `PrepareCommit` is stored the transaction is committed,
//! whatever happens; a start goes on where a crash has stopped it. *Absent:* two-phase commits of others (KIP-939).

mod call;
mod coordinator;
pub(crate) mod delivery;
mod finish;
mod home;
mod join;
mod load;
mod overdue;
pub mod record;
mod remark;
#[cfg(test)]
mod rig;
#[cfg(test)]
mod simulation;
mod state;
mod topic;

pub use call::{
    Described, Filter, Listed, Scope, add_group, add_partitions, describe, end, initialize, list, verify,
};
pub use coordinator::add_group as ask_for_group;
pub use finish::{MarkerError, write_markers};
pub use home::{Transactions, coordinate, start};
pub use join::{Joined, join};
pub use state::{Phase, Producer, Transaction, TransactionError};
pub use topic::{TRANSACTIONS_TOPIC, ensure_topic};
