//! The first step of a transactional append (KIP-890): decides whether the coordinator must verify the
//! partition before the batch may start a transaction in it.

use thalweg_engine_format::state::producer::{ProducerSequence, Verdict};
use thalweg_engine_format::state::{Produced, TransactionMarker};
use thalweg_engine_io::error::Rejection;

use super::LogProducers;
use crate::log::Origin;

impl LogProducers {
    /// None if the transaction is open in the batch's epoch. Otherwise it remembers the batch's sequence.
    pub(crate) fn begin_verification(
        &mut self,
        claim: &ProducerSequence,
        bumps_epoch: bool,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, Rejection> {
        let ProducerSequence { producer_id, epoch, .. } = *claim;
        self.table.check_epochs(producer_id, epoch, None)?;
        let is_open = self.transactions.of_producer(producer_id).is_some();
        let known_epoch = self.table.epoch(producer_id);
        if is_open && known_epoch == Some(epoch) {
            return Ok(None);
        }
        // A producer that was evicted during its transaction continues at any sequence.
        if !is_open || known_epoch.is_some() {
            self.table.note_verification(claim, bumps_epoch, now_ms);
        }
        let last_marker = (!bumps_epoch).then(|| self.table.last_marker(producer_id));
        Ok(Some(VerificationGuard { last_marker }))
    }

    /// None if the producer's transaction is open.
    pub(super) fn verification_guard(&self, producer_id: i64) -> Option<VerificationGuard> {
        let is_open = self.transactions.of_producer(producer_id).is_some();
        let last_marker = self.table.last_marker(producer_id);
        (!is_open).then_some(VerificationGuard { last_marker: Some(last_marker) })
    }

    /// Checks that a marker bumps the producer epoch. A duplicate is harmless while no transaction is open,
    /// and the maximum epoch cannot be bumped.
    pub(crate) fn check_raises_epoch(&self, marker: &TransactionMarker) -> Result<(), Rejection> {
        let TransactionMarker { producer_id, epoch, .. } = *marker;
        let is_open = self.transactions.of_producer(producer_id).is_some();
        if is_open && epoch < i16::MAX && self.table.epoch(producer_id) == Some(epoch) {
            return Err(Rejection::InvalidProducerEpoch { producer_id, current: epoch, got: epoch });
        }
        Ok(())
    }

    /// Validates a batch against its producer's epoch, sequence numbers and transaction state.
    pub(crate) fn validate(&self, produced: &Produced, origin: Origin) -> Result<Verdict, Rejection> {
        let (claim, is_transactional) = match produced {
            Produced::Marker(marker) => {
                let TransactionMarker { producer_id, epoch, coordinator_epoch, .. } = *marker;
                self.table.check_epochs(producer_id, epoch, Some(coordinator_epoch))?;
                return Ok(Verdict::New);
            }
            Produced::Records { claim, is_transactional } => (claim, *is_transactional),
        };
        let producer_id = claim.producer_id;
        let guard = match origin {
            Origin::Producer(guard) => {
                if let duplicate @ Verdict::Duplicate(_) = self.table.check(claim)? {
                    return Ok(duplicate);
                }
                guard
            }
            Origin::Group(guard) => {
                self.table.check_epochs(producer_id, claim.epoch, None)?;
                guard
            }
            Origin::Transaction => None,
        };
        let last_marker = || self.table.last_marker(producer_id);
        match (self.transactions.of_producer(producer_id), is_transactional) {
            (Some(_), false) => Err(Rejection::NotInTransaction { producer_id }),
            (None, true) if !guard.is_some_and(|guard| guard.is_good(last_marker())) => {
                Err(Rejection::NoTransaction { producer_id })
            }
            _ => Ok(Verdict::New),
        }
    }
}

/// The verification guard of KIP-890: lets a producer's next batch begin a transaction, unless one of its
/// transactions has ended since the guard was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    /// The offset of the producer's last marker when the guard was issued. None if the producer epoch fences
    /// late batches instead.
    last_marker: Option<i64>,
}

impl VerificationGuard {
    /// The guard for producers whose epoch is bumped with each transaction (KIP-890). They need no guard from the log.
    pub const BY_EPOCH: VerificationGuard = VerificationGuard { last_marker: None };

    fn is_good(self, last_marker: i64) -> bool {
        self.last_marker.is_none_or(|known| known == last_marker)
    }
}
