//! The list of remote segments, which is stored in Kafka's `__remote_log_metadata`.
//!
//! ```text
//! service -> loader -> leader (the local log, or Fetch and Produce)
//!    |         `-> catalog (replay) -> record
//!    |-> routing (which partition of the topic)
//!    `-> catalog (snapshots) -> segments (lookups) -> lineage
//! ```
//!
//! Invariants: a partition of the topic is used only once it was read to its end, and never goes back to an earlier state unless its
//! log does; a broker's record that is not understood makes that partition unavailable; a write counts only once it has been read
//! back; nothing is read in the background.

mod bounds;
mod catalog;
mod error;
mod leader;
mod lineage;
mod loader;
pub mod record;
mod routing;
#[cfg(test)]
pub(crate) mod sample;
mod segments;
mod service;
#[cfg(test)]
mod tests;

pub use catalog::Catalog;
pub use error::ListError;
pub(crate) use leader::Leaders;
pub(crate) use lineage::{Lineage, epoch_in};
pub use segments::PartitionSegments;
pub use service::SegmentList;
