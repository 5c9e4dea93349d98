//! Appending: admits batches, validates them and assigns their offsets.
//!
//! Invariant: outside recovery, only the holder of the append lock moves the log end offset. That lock precedes all others of the
//! log. A batch gets its offsets, its place in the tail and its commit without a yield.

pub(super) mod atomic;
mod intake;
mod lane;
pub(super) mod pending;
pub(super) mod produce;
pub(super) mod replay;
pub(super) mod traffic;

use std::cell::Cell;

use thalweg_engine_io::reactor::sync::Semaphore;

use super::Traffic;

pub(crate) struct Appender {
    /// The append lock. An append holds it until its offsets are assigned, so that a later append cannot overtake it.
    pub(super) lock: Semaphore,
    /// Whether the options are only the broker's defaults, which the topic may override. Retention and
    /// compaction are off meanwhile.
    options_unknown: Cell<bool>,
    /// Whether the options require a more durable lane than the current one. The next append switches lanes first.
    pub(super) lane_stale: Cell<bool>,
    traffic: Cell<Traffic>,
}

impl Appender {
    pub fn new() -> Appender {
        let (options_unknown, lane_stale, traffic) = Default::default();
        Appender { lock: Semaphore::new(1), options_unknown, lane_stale, traffic }
    }
}
