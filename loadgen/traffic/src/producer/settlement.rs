//! Accounts for the records that were still in flight when a run timed out.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use super::flight::InFlight;
use super::latency::record_latency;
use crate::plan::Plan;
use crate::stats::Stats;

/// A handle that outlives its producer's future, which is cancelled when the run times out.
pub struct Settlement {
    pub(super) plan: Arc<Plan>,
    pub(super) stats: Rc<RefCell<Stats>>,
    pub(super) flight: Rc<InFlight>,
}

impl Settlement {
    /// Adds records without a response to the histograms with their current age. That is a lower bound of
    /// their latency, and keeps a stall at the end visible. Also counts the records that were due but never
    /// sent.
    pub fn settle(self) {
        let Some(window) = self.plan.window.get() else { return };
        let now = self.plan.clock.now();
        let schedule = self.flight.schedule.get();
        let mut stats = self.stats.borrow_mut();
        let again = self.flight.resend.take();
        for sent in self.flight.queue.take().into_iter().chain(again) {
            let inside = record_latency(window, &mut stats, &sent.timing(schedule), now);
            stats.censored_records += inside;
            stats.unknown_records += u64::from(sent.batch.count);
        }
        let Some(schedule) = schedule else { return };
        let first = schedule.due(window.start_ns.saturating_sub(1)).max(self.flight.next_record.get());
        for record in first..schedule.due(window.end_ns().saturating_sub(1)) {
            stats.latency.record(now.saturating_sub(schedule.at(record)), 1);
            stats.unsent_records += 1;
        }
    }
}
