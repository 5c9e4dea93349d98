//! Classic groups: the JoinGroup and SyncGroup protocol as a pure state machine.
//!
//! Requests and the time go in, and [`Action`]s come out. Invariant: a [`Group`] does no I/O, reads no clock and holds no offsets.

mod action;
mod describe;
mod join;
mod member;
mod migration;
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

pub(crate) use action::Clock;
pub(super) use action::{Action, StoreId, Ticket};
pub use action::{Identity, Join, Joined, JoinedMember, Sync, Synced};
pub use describe::{Described, DescribedMember};
pub use state::Phase;
pub(super) use state::{Group, Limits};
