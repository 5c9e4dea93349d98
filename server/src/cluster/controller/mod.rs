//! The cluster's controller: who leads which partition, decided as Kafka 3.2.0 decides it. On shard 0 of one broker at a time.
//!
//! ```text
//! candidate (election, fence) -> reign: reads ZooKeeper, carries out what State wants, hands out requests
//!                                 State (pure): brokers, topics -> changes to write, messages to brokers
//! ```
//! Invariants: a change is in ZooKeeper before any broker hears of it, and ZooKeeper takes it only from the controller that was
//! elected last ([`fence`]). [`State`] knows no clock and does no I/O. What a broker has to be told is kept as a set of
//! partitions, not as a list of messages: it hears the latest state, as often as it takes, and a broker that is slow costs no
//! memory.
//!
//! Different from Kafka 3.2.0: the leader epoch rises whenever a replica's broker registers again, so that no epoch has two
//! histories and no request speaks for an earlier incarnation (KAFKA-14139); a replica that is stopping or gone does not get back
//! into the ISR on a late request (KIP-841); when the last members of an ISR go together, all of them stay in it; and nobody
//! leaves an ISR in favor of a leader that has not confirmed that it still has the log (KIP-966).
//!
//! Records are lost only where somebody asks for it, or a topic's `unclean.leader.election.enable` allows it: then one that was
//! not in sync leads where nobody else can.

mod assignment;
mod candidate;
mod catalog;
mod fence;
mod outbox;
mod partition;
mod placement;
mod producer_ids;
mod reign;
#[cfg(test)]
mod simulation;
mod state;
#[cfg(test)]
mod tests;
mod topics;

pub use assignment::Assignment;
pub use candidate::Candidate;
pub use reign::{Reign, Resigned};
pub use state::{Election, MoveRefusal, refused_alteration};
pub use topics::TopicError;
