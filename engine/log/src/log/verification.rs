//! The first step of a transactional append (KIP-890): decides whether the coordinator must verify the
//! partition before the batch may start a transaction in it.

use super::{Log, VerificationGuard};
use crate::error::Rejection;
use crate::state::producer::ProducerSequence;

impl Log {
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
        let ProducerSequence { producer_id, epoch, .. } = *claim;
        let mut state = self.state.borrow_mut();
        state.producers.check_epochs(producer_id, epoch, None)?;
        let is_open = state.transactions.of_producer(producer_id).is_some();
        let known_epoch = state.producers.epoch(producer_id);
        if is_open && known_epoch == Some(epoch) {
            return Ok(None);
        }
        // A producer that was evicted during its transaction continues at any sequence.
        if !is_open || known_epoch.is_some() {
            state.producers.note_verification(claim, bumps_epoch, self.io.wall_clock_ms());
        }
        let last_marker = (!bumps_epoch).then(|| state.producers.last_marker(producer_id));
        Ok(Some(VerificationGuard { last_marker }))
    }
}
