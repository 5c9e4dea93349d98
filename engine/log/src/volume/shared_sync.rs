//! Logs that write to their segments together, and sync them once all have written.
//!
//! A sync commits the file system's journal, with the metadata changes of all files, and waits for that. So
//! the syncs of several files cost little more than one, if all files were written before the first sync
//! begins, and nothing changes meanwhile.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use thalweg_engine_io::reactor::sync::Notify;

/// The logs of one round.
#[derive(Default)]
struct Round {
    members: Cell<usize>,
    writing: Cell<usize>,
    written: Notify,
}

/// Coordinates the rounds in which logs write and then sync together.
#[derive(Default)]
pub(crate) struct SharedSync {
    /// The round that can be joined.
    open: RefCell<Rc<Round>>,
    /// Members of the previous round that have not finished their sync.
    syncing: Cell<usize>,
    synced: Notify,
}

/// A log's membership in a round. It ends when this is dropped.
pub(crate) struct Member<'a> {
    shared: &'a SharedSync,
    round: Rc<Round>,
    is_writing: bool,
}

impl SharedSync {
    /// Joins the next round once the previous one has ended. A member must not wait for another log in any other way.
    pub async fn join(&self) -> Member<'_> {
        loop {
            let synced = self.synced.notified();
            if self.syncing.get() == 0 {
                break;
            }
            synced.await;
        }
        let round = Rc::clone(&self.open.borrow());
        round.members.set(round.members.get() + 1);
        round.writing.set(round.writing.get() + 1);
        Member { shared: self, round, is_writing: true }
    }
}

impl Member<'_> {
    /// Waits until all members have written. The caller then syncs its log.
    pub async fn wait_written(&mut self) {
        let written = self.round.written.notified();
        self.end_write();
        if self.round.writing.get() > 0 {
            written.await;
        }
    }

    fn end_write(&mut self) {
        if !std::mem::take(&mut self.is_writing) {
            return;
        }
        self.round.writing.set(self.round.writing.get() - 1);
        if self.round.writing.get() == 0 {
            self.shared.open.take();
            self.shared.syncing.set(self.round.members.get());
            self.round.written.notify_all();
        }
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.end_write();
        if self.round.writing.get() > 0 {
            // This member failed before the others had written.
            self.round.members.set(self.round.members.get() - 1);
            return;
        }
        self.shared.syncing.set(self.shared.syncing.get() - 1);
        if self.shared.syncing.get() == 0 {
            self.shared.synced.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn syncs_wait_for_all_writes_and_the_next_round_waits_for_all_syncs() {
        let shared = SharedSync::default();
        let (mut one, mut two) = (poll(pin!(shared.join())).unwrap(), poll(pin!(shared.join())).unwrap());
        {
            let mut written = pin!(one.wait_written());
            assert!(poll(written.as_mut()).is_none());
            assert!(poll(pin!(two.wait_written())).is_some());
            assert!(poll(written).is_some());
        }
        let mut next = pin!(shared.join());
        assert!(poll(next.as_mut()).is_none());
        drop(one);
        assert!(poll(next.as_mut()).is_none());
        drop(two);
        assert!(poll(next).is_some());
    }

    #[test]
    fn a_failed_member_does_not_block_its_round() {
        let shared = SharedSync::default();
        let (mut one, two) = (poll(pin!(shared.join())).unwrap(), poll(pin!(shared.join())).unwrap());
        drop(two);
        assert!(poll(pin!(one.wait_written())).is_some());
        drop(one);
        let (mut one, mut two) = (poll(pin!(shared.join())).unwrap(), poll(pin!(shared.join())).unwrap());
        // The first member is cancelled while it waits for the second.
        assert!(poll(pin!(one.wait_written())).is_none());
        drop(one);
        assert!(poll(pin!(two.wait_written())).is_some());
        drop(two);
        assert!(poll(pin!(shared.join())).is_some());
    }
}
