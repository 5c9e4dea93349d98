//! Work that the store makes as large as a whole topic, or as the list of all topics. It is deferred in proportion to that size, so
//! that many changes share it. Nothing is deferred in a small topic or cluster. Pure.
//!
//! Only the delay is kept here. The work itself follows from the store, so a failover loses none of it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_core::io::Monotonic;

use super::super::state::{ReassignmentStep, State};
use crate::bounds::{DEFERRAL_MAX, DEFERRAL_STEP, PARTITIONS_PER_DEFERRAL_STEP, TOPICS_PER_DEFERRAL_STEP};

#[derive(Default)]
pub(super) struct Deferrals {
    /// The topics are not listed again before this time.
    next_listing: Cell<Option<Monotonic>>,
    /// Until when each topic's completed reassignments wait for its other ones.
    completions: RefCell<BTreeMap<Rc<str>, Monotonic>>,
    /// When the first work that this round has deferred is due.
    first_due: Cell<Option<Monotonic>>,
}

impl Deferrals {
    /// When the next round has to begin, if it would otherwise begin at `latest`.
    pub(super) fn next_round(&self, latest: Monotonic) -> Monotonic {
        self.first_due.take().map_or(latest, |due| due.min(latest))
    }

    /// Whether the topics may be listed now. A watch does not tell which one is new, but the controller knows those that it has
    /// created, so only a topic from another writer waits.
    pub(super) fn may_list(&self, now: Monotonic) -> bool {
        self.next_listing.get().is_none_or(|due| self.is_due(due, now))
    }

    pub(super) fn note_listing(&self, topics: usize, now: Monotonic) {
        self.next_listing.set(Some(after_steps(now, topics / TOPICS_PER_DEFERRAL_STEP)));
    }

    /// The final reassignment steps to write now. Each write replaces the topic's whole node, and etcd keeps every version, so a step
    /// waits a little for the other reassignments of its topic.
    pub(super) fn completions(&self, state: &State, now: Monotonic) -> Vec<ReassignmentStep> {
        let (waiting, mut ready) = (self.completions.take(), Vec::new());
        for steps in state.completed_reassignments().chunk_by(|one, next| one.name.0 == next.name.0) {
            let name = &steps[0].name.0;
            let Some(partitions) = state.topic(name).map(|topic| &topic.partitions) else { continue };
            let moving = partitions.values().filter(|partition| partition.assigned.is_reassigning()).count();
            let due = waiting.get(name).copied();
            let due =
                due.unwrap_or_else(|| after_steps(now, partitions.len() / PARTITIONS_PER_DEFERRAL_STEP));
            if steps.len() >= moving || self.is_due(due, now) {
                ready.extend_from_slice(steps);
            } else {
                self.completions.borrow_mut().insert(Rc::clone(name), due);
            }
        }
        ready
    }

    /// If `due` is still ahead, a round begins then.
    fn is_due(&self, due: Monotonic, now: Monotonic) -> bool {
        if now < due {
            self.first_due.set(Some(self.next_round(due)));
        }
        due <= now
    }
}

fn after_steps(now: Monotonic, steps: usize) -> Monotonic {
    now.after(DEFERRAL_STEP.saturating_mul(u32::try_from(steps).unwrap_or(u32::MAX)).min(DEFERRAL_MAX))
}
