//! The tickets of the detached calls that a shard is waiting for.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use thalweg_engine_core::reactor::sync::Latch;

/// The detached calls that a shard is waiting for.
#[derive(Default)]
pub(crate) struct DetachedCalls {
    tickets: RefCell<HashMap<u64, Latch>>,
    next: Cell<u64>,
}

/// Released when the call completes or its caller is dropped.
pub(crate) struct Ticket<'a> {
    calls: &'a DetachedCalls,
    pub number: u64,
    pub completed: Latch,
}

impl DetachedCalls {
    /// Wakes the caller that holds ticket `number`, if it still waits.
    pub(crate) fn complete(&self, number: u64) {
        if let Some(completed) = self.tickets.borrow().get(&number) {
            completed.set();
        }
    }

    pub(crate) fn ticket(&self) -> Ticket<'_> {
        let (number, completed) = (self.next.get(), Latch::new());
        self.next.set(number + 1);
        self.tickets.borrow_mut().insert(number, completed.clone());
        Ticket { calls: self, number, completed }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.calls.tickets.borrow_mut().remove(&self.number);
    }
}
