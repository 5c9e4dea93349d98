//! Primitives for shutdown: a latch that is set once, and a wait group.

use std::cell::Cell;
use std::rc::Rc;

use super::notify::Notify;

/// A flag that tasks can wait for, and that stays set. Clones share the state.
#[derive(Clone, Default)]
pub struct Latch {
    set: Rc<Cell<bool>>,
    changed: Notify,
}

impl Latch {
    pub fn new() -> Latch {
        Latch::default()
    }

    pub fn set(&self) {
        if !self.set.replace(true) {
            self.changed.notify_all();
        }
    }

    pub fn is_set(&self) -> bool {
        self.set.get()
    }

    /// Waits until the latch is set.
    pub async fn wait(&self) {
        let changed = self.changed.notified();
        if !self.is_set() {
            changed.await;
        }
    }
}

/// Counts members that have not finished. Clones share the state.
#[derive(Clone, Default)]
pub struct WaitGroup {
    members: Rc<Cell<usize>>,
    left: Notify,
}

/// Counts as a member of a [`WaitGroup`] until it is dropped.
pub struct WaitGuard {
    group: WaitGroup,
}

impl WaitGroup {
    pub fn new() -> WaitGroup {
        WaitGroup::default()
    }

    /// Adds a member, which stays in the group until the guard is dropped.
    pub fn enter(&self) -> WaitGuard {
        self.members.set(self.members.get() + 1);
        WaitGuard { group: self.clone() }
    }

    /// The current number of members.
    pub fn members(&self) -> usize {
        self.members.get()
    }

    /// Waits until the group is empty.
    pub async fn wait(&self) {
        while self.members() > 0 {
            self.left.notified().await;
        }
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let members = self.group.members.get() - 1;
        self.group.members.set(members);
        if members == 0 {
            self.group.left.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_set_latch_releases_current_and_later_waiters() {
        let latch = Latch::new();
        let mut cx = Context::from_waker(Waker::noop());
        let mut early = pin!(latch.wait());
        assert!(early.as_mut().poll(&mut cx).is_pending());
        latch.set();
        latch.set();
        assert!(early.poll(&mut cx).is_ready());
        assert!(pin!(latch.wait()).poll(&mut cx).is_ready());
    }

    #[test]
    fn a_wait_group_is_ready_once_its_last_member_has_left() {
        let group = WaitGroup::new();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(pin!(group.wait()).poll(&mut cx).is_ready());
        let (one, two) = (group.enter(), group.enter());
        let mut wait = pin!(group.wait());
        assert!(wait.as_mut().poll(&mut cx).is_pending());
        drop(one);
        assert!(wait.as_mut().poll(&mut cx).is_pending());
        drop(two);
        assert!(wait.poll(&mut cx).is_ready());
    }
}
