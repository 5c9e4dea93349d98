//! What a partition's leader does for share groups (KIP-932): it leases records to members, and takes their acknowledgements.
//!
//! ```text
//! session (one table per broker) -> service (one per shard) -> window (pure, one per group and partition)
//! service -> the log, the share coordinator, the dead-letter topic
//! ```
//!
//! Invariants: an acknowledgement is answered only when the share coordinator has stored it; the stored start offset never passes
//! a record that is still owed to the group; a record is archived only after its dead letter is stored. Acquisitions are not
//! stored, so a new leader delivers again what was not acknowledged.
//!
//! Membership is the group coordinator's business: as in Kafka, nothing here asks whether a member has joined its group.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod bounds;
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
