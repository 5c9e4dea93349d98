//! A flag for state that must be read from ZooKeeper again.

use std::cell::Cell;

use thalweg_engine_core::reactor::sync::Notify;

/// Set on a change and awaited by the reader. Several marks between two reads count as one.
#[derive(Default)]
pub(crate) struct Stale {
    marked: Cell<bool>,
    notify: Notify,
}

impl Stale {
    pub(crate) fn mark(&self) {
        self.marked.set(true);
        self.notify.notify_all();
    }

    /// Resolves once the flag has been marked since the previous call.
    pub(crate) async fn marked(&self) {
        loop {
            let notified = self.notify.notified();
            if self.marked.replace(false) {
                return;
            }
            notified.await;
        }
    }
}
