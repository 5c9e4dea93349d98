//! Watches tell a reader of many logs which of them have changed, so that it need not look at the others.
//!
//! A reader has a [`WatchSet`], and a [`LogWatch`] for each log. It arms a watch on the log's shard, in the same step in which
//! it reads the log's offsets, so it misses no change. The log then reports to the set, which may be on any shard:
//!
//! | change | the watch's key is listed | the reader is woken, and the watch is disarmed |
//! |---|---|---|
//! | the high watermark or the log start offset | yes | no |
//! | the end of the records that the reader may see, the role, or the log closes | yes | yes |
//!
//! A log holds its watches weakly, so a reader cancels one by dropping it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::io::prefetch::{Depth, prefetch, prefetch_counted, prefetch_range};
use thalweg_engine_io::reactor::sync::{Notified, Notify};

use super::status::Status;
use super::{Isolation, LogRole, LogState};
use crate::bounds::PREFETCHED_WATCHES_MAX;

/// The changes that the watches of one reader have reported. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct WatchSet(Arc<Mutex<Reports>>);

#[derive(Debug, Default)]
struct Reports {
    keys: BTreeSet<u64>,
    is_woken: bool,
    reader: Option<Waker>,
}

/// A reader's interest in one log at one isolation level. Clones share the state.
#[derive(Clone, Debug)]
pub struct LogWatch(Arc<Watch>);

#[derive(Debug)]
struct Watch {
    set: WatchSet,
    key: u64,
    is_armed: AtomicBool,
}

impl WatchSet {
    /// A new watch that reports to this set under `key`. It is not armed yet.
    pub fn watch(&self, key: u64) -> LogWatch {
        LogWatch(Arc::new(Watch { set: self.clone(), key, is_armed: AtomicBool::new(false) }))
    }

    /// The keys of the watches that have reported a change since the last call.
    pub fn take_changed(&self) -> BTreeSet<u64> {
        let mut reports = self.reports();
        reports.is_woken = false;
        std::mem::take(&mut reports.keys)
    }

    /// Resolves when a watch has been disarmed since the last [`take_changed`](Self::take_changed). Only one task can wait.
    pub async fn woken(&self) {
        let _waiting = Waiting(self);
        std::future::poll_fn(|context| {
            let mut reports = self.reports();
            if reports.is_woken {
                return Poll::Ready(());
            }
            reports.reader = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Whether [`take_changed`](Self::take_changed) would return a key.
    pub fn has_changed(&self) -> bool {
        !self.reports().keys.is_empty()
    }

    fn report(&self, key: u64, wakes: bool) {
        let mut reports = self.reports();
        reports.keys.insert(key);
        reports.is_woken |= wakes;
        let reader = reports.reader.take_if(|_| wakes);
        drop(reports);
        reader.into_iter().for_each(Waker::wake);
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Withdraws the waker of a reader that has stopped waiting.
struct Waiting<'a>(&'a WatchSet);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.reports().reader = None;
    }
}

impl LogWatch {
    pub fn key(&self) -> u64 {
        self.0.key
    }
}

const ISOLATIONS: [Isolation; 3] = [Isolation::Uncommitted, Isolation::Committed, Isolation::Replica];

/// The owner of the tasks and the readers that wait for a log to change. Whoever changes what they can see tells it, in the same step.
#[derive(Default)]
pub(super) struct Progress {
    /// Notified after a commit and when the status changes.
    changed: Notify,
    /// None until the first reader watches the log.
    watches: RefCell<Option<Box<Watches>>>,
}

impl Progress {
    /// Resolves at the next commit or change of status. Call it before you look at the state.
    pub fn next_change(&self) -> Notified {
        self.changed.notified()
    }

    pub fn wake_tasks(&self) {
        self.changed.notify_all();
    }

    /// Tells the watches what has changed since the last call.
    pub fn inform_watches(&self, state: &LogState, role: LogRole) {
        self.report_changes(state, role, false);
    }

    /// Wakes all tasks and watches, because readers may no longer be served here.
    pub fn announce_role(&self, state: &LogState, role: LogRole) {
        self.wake_tasks();
        self.report_changes(state, role, true);
    }

    pub fn arm(&self, watch: &LogWatch, isolation: Isolation, state: &LogState, role: LogRole) {
        self.watches.borrow_mut().get_or_insert_default();
        // The new watch starts from the current state, so the others must have heard of it.
        self.inform_watches(state, role);
        if !watch.0.is_armed.swap(true, Ordering::AcqRel)
            && let Some(watches) = &mut *self.watches.borrow_mut()
        {
            let armed = &mut watches.armed[isolation as usize];
            if armed.len() == armed.capacity() {
                // An idle log would otherwise collect the dropped watches of all its past readers.
                armed.retain(|watch| watch.strong_count() > 0);
                armed.reserve(armed.len());
            }
            armed.push(Arc::downgrade(&watch.0));
        }
    }

    fn report_changes(&self, state: &LogState, role: LogRole, is_new_role: bool) {
        let Some(watches) = &mut *self.watches.borrow_mut() else { return };
        let now = Seen {
            visible_ends: ISOLATIONS.map(|isolation| state.visible_end(isolation)),
            high_watermark: state.high_watermark(),
            log_start: state.log_start(),
            role,
        };
        let seen = &watches.seen;
        let wakes_all = is_new_role || now.role != seen.role || !matches!(state.status(), Status::Open);
        let has_moved = (now.high_watermark, now.log_start) != (seen.high_watermark, seen.log_start);
        for (level, armed) in watches.armed.iter_mut().enumerate() {
            if wakes_all || now.visible_ends[level] != seen.visible_ends[level] {
                for watch in armed.drain(..).filter_map(|watch| watch.upgrade()) {
                    watch.is_armed.store(false, Ordering::Release);
                    watch.set.report(watch.key, true);
                }
            } else if has_moved {
                armed.iter().filter_map(Weak::upgrade).for_each(|watch| watch.set.report(watch.key, false));
            }
        }
        watches.seen = now;
    }

    pub fn prefetch_tasks(&self) {
        self.changed.prefetch();
    }

    pub fn prefetch_watches(&self, depth: Depth) {
        let Some(watches) = &*self.watches.borrow() else { return };
        match depth {
            Depth::Parts => prefetch(&**watches),
            Depth::Lists => watches.prefetch_lists(),
            _ => watches.prefetch_armed(),
        }
    }
}

/// The armed watches of a log, and its state when they were last informed. The arrays follow [`ISOLATIONS`].
#[derive(Default)]
struct Watches {
    armed: [Vec<Weak<Watch>>; 3],
    seen: Seen,
}

impl Watches {
    fn prefetch_lists(&self) {
        self.armed
            .iter()
            .filter(|armed| armed.capacity() > 0)
            .for_each(|armed| prefetch_range(armed.as_ptr().cast(), 1));
    }

    /// Only the first few: a fetch must not cost more because many others wait for the log.
    fn prefetch_armed(&self) {
        self.armed
            .iter()
            .flatten()
            .take(PREFETCHED_WATCHES_MAX)
            .for_each(|watch| prefetch_counted(watch.as_ptr()));
    }
}

#[derive(Default)]
struct Seen {
    visible_ends: [Offset; 3],
    high_watermark: Offset,
    log_start: Offset,
    role: LogRole,
}

const _: () =
    assert!(ISOLATIONS[0] as usize == 0 && ISOLATIONS[1] as usize == 1 && ISOLATIONS[2] as usize == 2);
