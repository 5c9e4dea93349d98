//! Appending: admits batches, validates them and assigns their offsets. [`Appender`](super::state::Appender) owns the lock that orders them.
//!
//! Invariant: a batch gets its offsets, its place in the tail and its commit without a yield.

mod admission;

pub(super) mod atomic;
mod intake;
mod lane;
pub(super) mod pending;
pub(super) mod produce;
pub(super) mod replay;
pub(super) mod traffic;

pub(crate) use admission::{Admission, delayed};
