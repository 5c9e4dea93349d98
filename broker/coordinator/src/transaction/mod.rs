//! The transaction coordinator: makes records in many partitions, and a group's offsets, visible atomically.
//!
//! ```text
//! request  ->  cross-shard call  ->  coordinator  ->  Transaction (pure: a request in, the next state out)
//!                                                 ->  completion: a marker in every partition, then the final record
//! ```
//!
//! A transactional id lives on the shard that owns its partition of `__transaction_state`. A request takes the id's lock there, and
//! the end of a transaction holds it until all markers are written, so the next transaction starts only then. Each step is stored,
//! with durability `disk` and in Kafka's record format, before it is acknowledged.
//!
//! Invariants: a [`Transaction`] does no I/O and reads no clock; once `PrepareCommit` is stored the transaction commits, whatever
//! fails; loading resumes where a crash interrupted. *Absent:* participation in external two-phase commits (KIP-939).

mod admin;
mod completion;
mod coordinator;
mod delivery;
mod expiry;
mod load;
mod lost_marker;
mod marker;
mod offset_commit;
pub mod record;
mod remote;
mod request;
#[cfg(test)]
mod simulation;
mod state;
mod verification;

pub use admin::{Filter, Listed, Scope, describe, list};
pub use coordinator::TransactionCoordinator;
pub use delivery::deliver;
pub use marker::{MarkerError, MarkerRequest, write_markers};
pub use offset_commit::{OffsetCommitError, TransactionalProducer, commit_offsets};
pub use request::{add_group, add_partitions, add_partitions_for_broker, end, initialize, verify};
pub use state::{Missing, Phase, Transaction, TransactionError};
pub use verification::{VerificationError, Verified, verification_guards};

pub use crate::producer::Producer;
