//! The queue of logs whose small full chunks wait, so that one write takes several.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use crate::log::Log;
use crate::reactor::sync::Notify;

/// The logs with a deferred flush, oldest first. They are held weakly, because each log holds its volume.
#[derive(Default)]
pub(crate) struct DeferredFlushes {
    logs: RefCell<VecDeque<Weak<Log>>>,
    added: Notify,
}

impl DeferredFlushes {
    pub fn push(&self, log: &Rc<Log>) {
        self.logs.borrow_mut().push_back(Rc::downgrade(log));
        self.added.notify_all();
    }

    /// Waits until the queue has a log.
    pub async fn wait(&self) {
        while self.logs.borrow().is_empty() {
            self.added.notified().await;
        }
    }

    /// Removes and returns the oldest of `parts` equal parts of the queue.
    pub fn take_part(&self, parts: usize) -> Vec<Rc<Log>> {
        let mut logs = self.logs.borrow_mut();
        let count = logs.len().div_ceil(parts);
        logs.drain(..count).filter_map(|log| log.upgrade()).collect()
    }
}
