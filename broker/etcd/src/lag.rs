//! Finds out whether the watch owes changes. Behind a load balancer it may be on a member that hangs, while the keep-alives reach
//! a healthy one.
//!
//! A keep-alive reports etcd's revision, which other applications raise too. When that has risen, one read of the write counter and
//! the session keys shows whether the change was below the prefix. An idle etcd costs no request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crate::message::Range;

#[derive(Default)]
pub(crate) struct Lag {
    /// etcd's revision according to the last keep-alive.
    reported: Cell<i64>,
    /// The revision of the last check, and the session keys at that time.
    checked: RefCell<(i64, BTreeSet<Vec<u8>>)>,
    /// The watch has to deliver a change at this revision or a later one.
    owed: Cell<i64>,
}

impl Lag {
    pub(crate) fn note_revision(&self, revision: i64) {
        self.reported.set(revision);
    }

    pub(crate) fn is_check_due(&self) -> bool {
        self.reported.get() > self.checked.borrow().0
    }

    pub(crate) fn owed(&self) -> i64 {
        self.owed.get()
    }

    /// A lease that expires raises no counter, so it shows only in its key's absence.
    pub(crate) fn note_keys(&self, counter: Range, sessions: Range) {
        let revision = sessions.header.revision;
        let written = counter.kvs.iter().chain(&sessions.kvs).map(|key| key.mod_revision).max();
        let keys = BTreeSet::from_iter(sessions.kvs.into_iter().map(|key| key.key));
        let (before, earlier) = self.checked.take();
        let deleted = (!earlier.is_subset(&keys)).then_some(before + 1);
        self.owed.set(self.owed.get().max(written.max(deleted).unwrap_or(0)));
        self.checked.replace((revision, keys));
        self.reported.set(0);
    }
}
