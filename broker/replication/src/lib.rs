//! Replication: this broker's role for each partition, replica fetchers, the in-sync replicas (ISR) and acknowledgements.
//!
//! ```text
//! controller -> RoleChange -> ReplicaManager -> leader:      followers' fetches -> high watermark; ISR proposals -> control plane
//!                                            -> follower:    replica fetcher -> log
//!                                            -> subscribers: the coordinators of internal topics
//! ```
//! Each shard has one [`ReplicaManager`] for the partitions that it owns. A standalone broker leads every
//! partition of which it has a log: the manager then keeps no state, and adds no cost to a request.
//!
//! Invariants:
//! - A broker acts only on the role that the controller has sent.
//! - A follower's fetch offset is the end of the part of its log that survives a crash, even if it fetches ahead of that. The leader
//!   counts only that offset, and only if it was reported in the current leader epoch.
//! - A leader never assigns an offset twice in one epoch, although followers fetch batches before it has
//!   committed them (`early`).
//! - Short of an unclean election, an ISR member never leads with an empty log or an older copy while another
//!   replica may have more, and only an ordered deletion spreads to other replicas (`decision`).
//! - A suspicion that a broker is ill only starts a change (`suspicion`). No rule above depends on it.
//! - Under KRaft controllers the high watermark does not advance while the ISR is below
//!   `min.insync.replicas`, so that every eligible leader replica (KIP-966) has all records below it.
//!
//! Leader election is the job of the control plane, not of this crate.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod bounds;
mod canary;
mod decision;
mod disk_pace;
mod divergence;
mod early;
mod electability;
mod fetcher;
mod history;
mod leadership;
mod membership;
mod proposal;
mod replica;
mod replica_manager;
mod report;
#[cfg(test)]
mod simulation;
mod statistics;
mod suspicion;
mod throttle;
mod tier;

pub use fetcher::{FETCH_AHEAD_FEATURE, FETCHER_SOFTWARE};
pub use history::HistoryEnd;
pub use leadership::{Assignment, Fetched};
pub use membership::{DiskState, Membership, RoleSource};
pub use replica_manager::{
    Dependencies, FoundLog, PROBE_SOFTWARE, ReplicaManager, ReplicationWait, RoleAssignment, RoleChange,
    StrayReason, UpdateReason, WaitCondition, check_leader_epoch,
};
pub use report::{DEBUGGING_REPLICA, LogReport, LogStart, PEER_TAG};
pub use statistics::{LeaderStatus, Reassigning, ReplicaStatus, ReplicationTotals};
pub use suspicion::{Illness, Verdict};
pub use tier::{RemoteState, RemoteTier, SegmentEnd};
