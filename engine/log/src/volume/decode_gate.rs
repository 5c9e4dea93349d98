//! Shares a shard between the validation of produced batches and its other work.
//!
//! Invariants: the validations of a log directory together do about `DECODE_TURN_WORK` before the shard's other tasks run,
//! however many batches a request has. A small batch never waits for a large one. The number of decoders is bounded.

use std::cell::Cell;

use thalweg_engine_format::bounds::DECODE_TURN_WORK;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::Semaphore;

pub(crate) struct DecodeGate {
    /// Held while a batch is scanned up to `SMALL_BODY_BYTES_MAX`. A larger compressed one holds one of the volume's `decompressions`.
    pub small: Semaphore,
    /// The work since a validation last yielded.
    work: Cell<usize>,
}

impl DecodeGate {
    pub fn new() -> DecodeGate {
        DecodeGate { small: Semaphore::new(1), work: Cell::new(0) }
    }

    /// Counts `work` if it fits into this turn.
    pub(crate) fn try_spend(&self, work: usize) -> bool {
        let total = self.work.get() + work;
        if total <= DECODE_TURN_WORK {
            self.work.set(total);
        }
        total <= DECODE_TURN_WORK
    }

    /// Counts `work` that is done already.
    pub(crate) fn add(&self, work: usize) {
        self.work.set(self.work.get() + work);
    }

    /// Counts `work`, and yields if it ends the turn. Those who wait for the caller's permit wait for that too.
    pub(crate) async fn spend(&self, io: &Io, work: usize) {
        if !self.try_spend(work) {
            self.work.set(DECODE_TURN_WORK);
            io.yield_now().await;
            self.work.set(0);
        }
    }
}
