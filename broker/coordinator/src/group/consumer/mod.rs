//! Consumer groups of KIP-848 as a pure state machine, with the rules and error messages of Kafka 4.4.0.
//!
//! ```text
//! heartbeat, classic_member -> admission (who it is, its profile) -> target (group epoch, assignor) -> reconcile (its next step)
//!                                       \___________________ record -> state (the one place that applies records) <- replay
//! ```
//!
//! Invariants: a [`ConsumerGroup`] does no I/O, reads no clock and holds no offsets. Persistent state changes
//! only by applying a record. A partition is assigned only while no other member owns it. A heartbeat that
//! changes nothing writes nothing, and takes time in proportion to the member's own partitions.

mod admission;
mod classic_member;
mod describe;
mod embedded;
mod heartbeat;
mod member;
mod migration;
mod multiset;
mod offset_rules;
mod owned;
mod reconcile;
mod record;
mod regex;
mod replay;
mod request;
mod session;
mod settings;
#[cfg(test)]
mod simulation;
mod state;
mod subscription;
mod target;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use describe::{Described, DescribedMember, DescribedTopic};
pub(crate) use embedded::check_embedded;
pub(crate) use migration::{ClassicState, Downgrade};
pub(crate) use offset_rules::CommitKind;
pub(crate) use replay::Replay;
pub use request::{Heartbeat, HeartbeatResponse};
pub(crate) use settings::Settings;
pub(crate) use state::ConsumerGroup;

type Context<'a> = super::machine::Context<'a, Settings>;
