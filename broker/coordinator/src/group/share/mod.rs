//! The membership of share groups (KIP-932), and the requests about their offsets.
//!
//! ```text
//! membership, offset  ->  cross-shard call  ->  ShareGroup (pure: an event in, records out)
//!                                           ->  initialization, deletion  ->  share coordinator
//! ```
//!
//! Members share partitions, so nothing is revoked: a member takes its whole target in its next heartbeat. A
//! partition is assigned only once the share coordinator has its state. The group's [state partition
//! metadata](state_partitions) records which partitions have state.
//!
//! Invariants: that metadata lists a partition from before its state is created until after it is deleted, so
//! both operations can be resumed after a failover; a heartbeat never initializes a partition that is already
//! initialized; a heartbeat that changes nothing writes nothing.

mod deletion;
mod heartbeat;
mod initialization;
mod member;
mod membership;
mod offset;
mod record;
mod route;
#[cfg(test)]
mod simulation;
mod state;
mod state_partitions;
#[cfg(test)]
mod tests;

pub use deletion::{DeletedOffsets, delete_offsets};
pub(super) use deletion::{delete_state, forget_deleted_topics};
pub use heartbeat::{Heartbeat, HeartbeatResponse};
pub use initialization::{Failures, StartOffsets, alter_offsets};
pub use membership::{describe, heartbeat};
pub use offset::{DescribedOffset, describe_offsets, initialized_partitions};
pub(crate) use record::Replay;
pub use state::{Described, DescribedMember};
pub(crate) use state::{Settings, ShareGroup};
