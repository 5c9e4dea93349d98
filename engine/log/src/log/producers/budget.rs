//! The memory limit for the producer state of a broker's logs, which all shards share.
//!
//! Invariant: the limit only refuses a producer's first batch to a partition. State that is recovered or
//! replicated is always kept, and counted, because a forgotten producer's retry would be stored twice.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use thalweg_engine_format::state::producer::ProducerSequence;
use thalweg_engine_io::io::Monotonic;

use super::LogProducers;
use crate::bounds::{PRODUCER_STATE_BYTES, REFUSED_PRODUCER_WINDOW};

/// The memory that producer state takes, and its limit.
#[derive(Debug)]
pub struct ProducerBudget {
    bytes_max: usize,
    /// Each producer counts once for each of its partitions.
    entries: AtomicUsize,
}

impl ProducerBudget {
    /// A budget of `bytes_max` (`producer.state.bytes`), for
    /// `Storage::set_producer_budget`.
    pub fn new(bytes_max: usize) -> Arc<ProducerBudget> {
        Arc::new(ProducerBudget { bytes_max, entries: AtomicUsize::new(0) })
    }

    /// The estimated memory of all producer state, bytes.
    pub fn used_bytes(&self) -> usize {
        self.entries.load(Ordering::Relaxed) * PRODUCER_STATE_BYTES
    }

    /// The limit, bytes.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }
}

/// One log's share of a budget, which is released on drop.
pub(super) struct ProducerCharge {
    budget: Arc<ProducerBudget>,
    entries: usize,
    /// When the log last refused a producer because the budget was used up.
    refused_at: Option<Monotonic>,
}

impl ProducerCharge {
    fn set(&mut self, entries: usize) {
        let before = std::mem::replace(&mut self.entries, entries);
        if entries > before {
            self.budget.entries.fetch_add(entries - before, Ordering::Relaxed);
        } else if entries < before {
            self.budget.entries.fetch_sub(before - entries, Ordering::Relaxed);
        }
    }
}

impl Drop for ProducerCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl LogProducers {
    /// Checks that the producer is known, or that there is memory for it.
    pub(crate) fn admit(&mut self, claim: &ProducerSequence, now: Monotonic) -> io::Result<()> {
        let Some(ProducerCharge { budget, refused_at, .. }) = &mut self.charge else { return Ok(()) };
        let used_bytes = budget.used_bytes();
        let has_room = used_bytes + PRODUCER_STATE_BYTES <= budget.bytes_max;
        // A later batch of a refused producer would overtake the retry of its first.
        let may_overtake =
            claim.base_sequence > 0 && refused_at.is_some_and(|at| now.since(at) < REFUSED_PRODUCER_WINDOW);
        if has_room && !may_overtake || self.table.epoch(claim.producer_id).is_some() {
            return Ok(());
        }
        if !has_room {
            *refused_at = Some(now);
        }
        let what = format!(
            "producer state takes {used_bytes} of {} bytes. Raise producer.state.bytes, or lower producer.id.expiration.ms",
            budget.bytes_max
        );
        Err(io::Error::new(io::ErrorKind::OutOfMemory, what))
    }

    /// Updates the budget after producers were added or removed.
    pub(super) fn recharge(&mut self) {
        if let Some(charge) = &mut self.charge {
            charge.set(self.table.count());
        }
    }

    pub fn release_charge(&mut self) {
        self.charge = None;
    }

    pub fn charge_to(&mut self, budget: &Arc<ProducerBudget>) {
        self.charge = Some(ProducerCharge { budget: Arc::clone(budget), entries: 0, refused_at: None });
        self.recharge();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(base_sequence: i32) -> ProducerSequence {
        ProducerSequence { producer_id: 7, epoch: 0, base_sequence, last_sequence: base_sequence }
    }

    #[test]
    fn a_later_batch_does_not_overtake_the_refused_first_one_when_memory_is_back() {
        let (budget, start) = (ProducerBudget::new(PRODUCER_STATE_BYTES), Monotonic::default());
        let charge = || ProducerCharge { budget: Arc::clone(&budget), entries: 0, refused_at: None };
        let (mut other, mut producers) =
            (charge(), LogProducers { charge: Some(charge()), ..LogProducers::default() });
        other.set(1);
        assert!(producers.admit(&claim(0), start).is_err());
        drop(other);
        assert!(producers.admit(&claim(1), start).is_err());
        assert!(producers.admit(&claim(0), start).is_ok());
        assert!(producers.admit(&claim(1), start.after(REFUSED_PRODUCER_WINDOW)).is_ok());
    }
}
