//! The group coordinator: group membership and committed offsets.
//!
//! ```text
//! membership, commit, admin  ->  cross-shard call  ->  coordinator  ->  classic::Group (events in, actions out)
//!                                                                   ->  write (records for __consumer_offsets, and their effects)
//! ```
//!
//! A group lives on the shard that owns its partition of the offsets topic. Whatever is acknowledged is stored in that partition,
//! with durability `disk` and in Kafka's record format.
//!
//! Invariant: nothing that waits for a client holds a cross-shard call. *Absent:* consumer groups of KIP-848, share groups.

mod admin;
mod classic;
mod commit;
mod coordinator;
mod error;
mod expiry;
mod load;
mod membership;
mod positions;
pub mod record;
mod removal;
mod response;
pub mod testing;
mod transactional;
mod write;

pub use admin::{Listed, delete, describe, fetch_several, list};
pub use classic::{Described, DescribedMember, Identity, Join, Joined, JoinedMember, Phase, Sync, Synced};
pub use commit::{Fetched, OffsetQuery, Unstable, commit, delete_offsets, fetch};
pub use coordinator::GroupCoordinator;
pub use error::GroupError;
pub use expiry::topics_deleted;
pub use membership::{heartbeat, join, leave, sync};
pub use positions::{Position, Positions, positions};
pub(crate) use transactional::{commit_pending, end_transaction};

pub use crate::offset::{Commit, CommittedOffset};
