//! The cluster's controller: it elects partition leaders by the rules of Kafka 3.2.0. It is active on shard 0 of one broker at a
//! time.
//!
//! ```text
//! candidate (election, fence) -> active controller: reads ZooKeeper, writes State's changes, sends its requests
//!                                State (pure): brokers, topics -> changes to write, requests to brokers
//! ```
//! Invariants: a change is in ZooKeeper before it is sent to any broker, and ZooKeeper accepts it only from
//! the most recently elected controller ([`fence`]). [`State`] has no clock and does no I/O. Pending updates
//! for a broker are a set of partitions, not a queue of requests: retries carry the latest state, and a slow
//! broker causes no backlog in memory.
//!
//! Differences from Kafka 3.2.0:
//! - The leader epoch is bumped whenever a replica's broker registers again, so that no epoch has two
//!   histories and requests about an earlier incarnation are fenced (KAFKA-14139).
//! - A delayed request cannot bring a stopping or offline replica back into the ISR (KIP-841).
//! - Leadership moves away from a registered broker that the probes of the others have found ill.
//! - When the last members of an ISR fail together, all of them stay in it.
//! - No replica is removed from an ISR in favor of a leader that has not confirmed that it still has the log (KIP-966).
//! - Once `__consumer_offsets` has records of consumer groups (KIP-848) or share groups, only brokers that
//!   can read them lead it.
//!
//! Records are lost only in an unclean election, which an operator has to request or
//! `unclean.leader.election.enable` has to allow.

mod active;
mod assignment;
mod candidate;
mod catalog;
mod fence;
mod outbox;
mod partition;
pub(crate) mod placement;
mod producer_ids;
#[cfg(test)]
mod simulation;
mod state;
mod topics;

pub(crate) use active::{ActiveController, StoredIntent};
pub(crate) use assignment::Assignment;
pub(crate) use candidate::Candidate;
pub(crate) use fence::depose;
pub(crate) use state::{Election, ReassignmentError};
pub use topics::TopicError;

/// The controller epoch in UpdateMetadata of a partition whose state no controller has written yet.
pub(crate) const UNWRITTEN: i32 = -1;
