//! The cluster's controller: it elects partition leaders by the rules of Kafka 3.2.0. It is active on shard 0 of one broker at a
//! time.
//!
//! ```text
//! candidate (election, fence) -> active controller: reads ZooKeeper, writes State's changes, sends its requests
//!                                State (pure): brokers, topics -> changes to write, requests to brokers
//! ```
//! Invariants: a change is in ZooKeeper before any broker hears of it, and ZooKeeper accepts it only from the controller that was
//! elected last ([`fence`]). [`State`] has no clock and does no I/O. Pending updates for a broker are a set of partitions, not a
//! queue of requests: the broker gets the latest state, as often as it takes, and a slow broker costs no memory.
//!
//! Different from Kafka 3.2.0: the leader epoch rises whenever a replica's broker registers again, so that no epoch has two
//! histories and no request speaks for an earlier incarnation (KAFKA-14139); a replica that is stopping or gone does not get back
//! into the ISR on a late request (KIP-841); when the last members of an ISR go together, all of them stay in it; and nobody
//! leaves an ISR in favor of a leader that has not confirmed that it still has the log (KIP-966). Once
//! `__consumer_offsets` has records of the newer kinds of groups, only brokers that can read them lead it.
//!
//! Records are lost only in an unclean election, which an operator has to request or `unclean.leader.election.enable` has to allow.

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

pub(crate) use active::ActiveController;
pub(crate) use assignment::Assignment;
pub(crate) use candidate::Candidate;
pub(crate) use state::{Election, ReassignmentError};
pub use topics::TopicError;
