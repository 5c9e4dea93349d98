//! The queues in which logs wait for a flush or for the eviction of their chunks.
//!
//! A volume only keeps their order. It never calls a log, and does not know its type.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::Notify;

/// A queued log. It is held weakly, because each log holds its volume.
#[derive(Clone)]
pub(crate) struct QueuedLog(Weak<dyn Any>);

impl QueuedLog {
    pub fn new<L: Any>(log: &Rc<L>) -> QueuedLog {
        QueuedLog(Rc::<L>::downgrade(log))
    }

    /// None if the log has been dropped.
    pub fn upgrade<L: Any>(&self) -> Option<Rc<L>> {
        let Ok(log) = self.0.upgrade()?.downcast() else { panic!("all logs have the same type") };
        Some(log)
    }
}

/// Logs with full chunks to write, oldest first.
#[derive(Default)]
pub struct FlushQueue {
    logs: RefCell<VecDeque<QueuedLog>>,
    added: Notify,
}

impl FlushQueue {
    pub fn push<L: Any>(&self, log: &Rc<L>) {
        self.logs.borrow_mut().push_back(QueuedLog::new(log));
        self.added.notify_one();
    }

    /// Waits until the queue has a log.
    pub async fn wait(&self) {
        while self.logs.borrow().is_empty() {
            self.added.notified().await;
        }
    }

    /// Removes and returns the oldest log; waits for one.
    pub async fn pop<L: Any>(&self) -> Rc<L> {
        loop {
            self.wait().await;
            if let Some(log) = self.logs.borrow_mut().pop_front().and_then(|log| log.upgrade()) {
                return log;
            }
        }
    }

    /// Removes and returns the oldest of `parts` equal parts of the queue.
    pub fn take_part<L: Any>(&self, parts: usize) -> Vec<Rc<L>> {
        let mut logs = self.logs.borrow_mut();
        let count = logs.len().div_ceil(parts);
        logs.drain(..count).filter_map(|log| log.upgrade()).collect()
    }
}

/// The tail memory that the logs of one log directory use.
#[derive(Default)]
pub struct TailShare {
    pub bytes: Cell<usize>,
    /// The eviction queue: each sealed chunk's log and first offset, oldest first.
    pub(crate) sealed: RefCell<VecDeque<(QueuedLog, Offset)>>,
    /// The logs that were seen with a large last chunk while the cache was over budget.
    pub(crate) large: RefCell<BTreeMap<PartitionId, QueuedLog>>,
}
