//! The partition leader's side of share groups (KIP-932): it locks records for members, and processes their
//! acknowledgements.
//!
//! ```text
//! session (one table per broker) -> service (one per shard) -> window (pure, one per group and partition)
//! service -> the log, the share coordinator, the dead-letter topic
//! ```
//!
//! Invariants: an acknowledgement gets its response only after the share coordinator has stored it; the
//! stored start offset never passes an unfinished record; a record is archived only after its dead letter is
//! stored. Acquisitions are not stored, so a new leader redelivers unacknowledged records.
//!
//! The group coordinator handles membership: as in Kafka, this crate does not check whether a member has
//! joined its group.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod bounds;
mod canary;
mod failure;
mod service;
mod session;
mod window;

pub use failure::Failure;
pub use service::{
    Delivery, Dependencies, FetchLimits, Fetched, ShareFetch, SharePartitions, ShareStatistics,
};
pub use session::{CLOSING_EPOCH, OPENING_EPOCH, Session, ShareSessions};
pub use window::{AcknowledgeType, Acknowledgement, Acquired, Demand};
