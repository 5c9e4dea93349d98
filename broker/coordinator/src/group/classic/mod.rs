//! Classic groups: the JoinGroup and SyncGroup protocol as a pure state machine.
//!
//! Requests and the time go in, and [`Action`]s come out. Invariant: a [`Group`] does no I/O, reads no clock and holds no offsets.

mod action;
mod describe;
mod join;
mod member;
mod offset_rules;
mod pending;
mod rebalance;
mod session;
#[cfg(test)]
mod simulation;
mod state;
mod static_member;
mod sync;
#[cfg(test)]
mod tests;

pub use action::{Action, Clock, Identity, Join, Joined, JoinedMember, StoreId, Sync, Synced, Ticket};
pub use describe::{Described, DescribedMember};
pub use state::{Group, Limits, Phase};
