//! A log's idempotent producers and their transactions.
//!
//! Invariant: the state reflects every batch up to the log end offset, committed or not. It changes in the same step as that offset,
//! so it needs no lock.

pub(super) mod budget;
pub(super) mod rebuild;
pub(super) mod rescan;
pub(super) mod snapshot;
pub(super) mod transaction_index;
pub(super) mod verification;

use std::ops::Range;

use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::state::produced::BatchOffsets;
use thalweg_engine_format::state::producer::ProducerSequence;
use thalweg_engine_format::state::{
    Produced, ProducerEntry, ProducerState, Producers, Transactions, producer_snapshot,
};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::Rejection;

use self::budget::ProducerCharge;
use self::verification::VerificationGuard;
use super::Log;

#[derive(Default)]
pub(crate) struct LogProducers {
    pub table: Producers,
    pub transactions: Transactions,
    /// None if their memory is not limited.
    charge: Option<ProducerCharge>,
}

impl LogProducers {
    pub fn is_empty(&self) -> bool {
        self.table.is_empty() && self.transactions.is_empty()
    }

    pub fn note(&mut self, produced: Produced, place: BatchOffsets, now_ms: i64) {
        produced.note(&mut self.table, &mut self.transactions, place, now_ms);
        self.recharge();
    }

    /// Forgets the producers that have been idle for `idle_ms` and have no open transaction.
    pub fn expire(&mut self, now_ms: i64, idle_ms: u64) {
        self.table.expire(now_ms, idle_ms, |id| self.transactions.of_producer(id).is_some());
        self.recharge();
    }

    pub fn replace(&mut self, state: ProducerState) {
        (self.table, self.transactions) = (state.producers, state.transactions);
        self.recharge();
    }

    /// A copy that does not count against the budget.
    pub fn uncharged_copy(&self) -> LogProducers {
        LogProducers { table: self.table.clone(), transactions: self.transactions.clone(), charge: None }
    }

    pub fn into_state(self) -> ProducerState {
        ProducerState { producers: self.table, transactions: self.transactions }
    }

    /// Encodes the state as the snapshot at `offset`.
    pub fn snapshot(&self, offset: Offset) -> Vec<u8> {
        producer_snapshot::encode(&self.table, &self.transactions, offset)
    }
}

impl Log {
    /// The aborted transactions that have records in a range of offsets.
    pub fn aborted_in(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        self.state().producers().transactions.aborted_in(Offset::bare(offsets))
    }

    /// The first offset of a producer's open transaction.
    pub fn open_transaction_offset(&self, producer_id: i64) -> Option<Offset> {
        self.state().producers().transactions.of_producer(producer_id).map(Offset::new)
    }

    /// The producers whose state is kept, in order of their ids.
    pub fn active_producers(&self) -> Vec<ProducerEntry> {
        self.state().producers().table.entries().into_iter().cloned().collect()
    }

    /// Returns the verification guard with which the batch may start a transaction once the coordinator has agreed, or None if
    /// the transaction is open in the batch's epoch. `bumps_epoch` selects transaction version 2.
    ///
    /// The log remembers the batch's sequence even if the verification fails, so that the producer's next batch cannot overtake it.
    ///
    /// # Errors
    /// If the log has seen a newer epoch of the producer.
    pub fn begin_verification(
        &self,
        claim: &ProducerSequence,
        bumps_epoch: bool,
    ) -> Result<Option<VerificationGuard>, Rejection> {
        self.state.borrow_mut().begin_verification(claim, bumps_epoch, self.io.wall_clock_ms())
    }

    /// Issues a verification guard. Call it before verifying with the coordinator that the partition is in
    /// the producer's transaction. None if that transaction is already open in this log, so that no
    /// verification is needed.
    pub fn verification_guard(&self, producer_id: i64) -> Option<VerificationGuard> {
        self.state().producers().verification_guard(producer_id)
    }
}
