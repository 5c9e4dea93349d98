//! One lock per share group, for the operations that initialize or delete its state.
//!
//! An initialization discards the stored progress. Without the lock, a slow initialization could take effect
//! after its own retry, or after a deletion.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;

use thalweg_engine_core::reactor::sync::Notify;

/// The locks of one shard.
#[derive(Default)]
pub(crate) struct GroupLocks {
    held: RefCell<HashSet<String>>,
    released: Notify,
}

/// Releases its lock when it is dropped.
pub(crate) struct GroupLock {
    locks: Rc<GroupLocks>,
    group: String,
}

impl GroupLocks {
    pub(crate) fn try_lock(self: &Rc<Self>, group: &str) -> Option<GroupLock> {
        let is_free = self.held.borrow_mut().insert(group.to_owned());
        is_free.then(|| GroupLock { locks: Rc::clone(self), group: group.to_owned() })
    }

    pub(crate) async fn lock(self: &Rc<Self>, group: &str) -> GroupLock {
        loop {
            match self.try_lock(group) {
                Some(lock) => return lock,
                None => self.released.notified().await,
            }
        }
    }
}

impl Drop for GroupLock {
    fn drop(&mut self) {
        self.locks.held.borrow_mut().remove(&self.group);
        self.locks.released.notify_all();
    }
}
