//! Lends a sleeping shard to the thread that would have woken it.
//!
//! A keyed request brings a few microseconds of work to most shards, and waking a core costs ten times that. So a shard that has time to
//! spare, the **host**, does not wake the shards to which it has given work. At the end of its turn it **visits** them: it runs their
//! ready tasks on its own thread, and makes their small sends. It wakes a guest only for what needs the guest's thread: other I/O, an
//! earlier timer, or more work than a visit may take. A busy host wakes all, so a busy broker uses every core.
//!
//! Invariants:
//!
//! - One thread at a time runs a shard. Its own thread lends it only while that sleeps in the kernel and holds no borrow of it, and
//!   takes it back under the lock that a visitor holds. The lock orders all their accesses, so the shard's `Rc` and `RefCell` need no more.
//! - So the tasks of a lent shard must keep nothing across an `await` that belongs to a thread, such as an `Rc` from a `thread_local!`.
//!   The compiler does not check that, which is why only the broker's own shards are lent.
//! - No wake-up is lost: each one that was held back ends in a visit or rings the doorbell, before the host sleeps or leaves its turn.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use super::queue::Gate;
use super::stall::StallDetector;
use crate::bounds::{HOST_BUSY_SHARE, HOST_LOAD_INTERVAL};
use crate::io::{Doorbell, Driver, Monotonic};

thread_local! {
    /// The doors at which this thread has knocked in its current turn. None outside the turn of a host with time to spare.
    static KNOCKED: RefCell<Option<VecDeque<Arc<Door>>>> = const { RefCell::new(None) };
}

/// The thread that runs a shard's tasks. A stall is that thread's, whichever shard the task belongs to.
#[derive(Clone, Copy)]
pub(super) struct Runner<'a> {
    pub driver: &'a dyn Driver,
    pub stalls: &'a StallDetector,
}

/// A shard that another thread can run.
pub(super) trait Guest {
    /// Runs the ready tasks, and returns whether the shard now needs its own thread.
    fn be_visited(&self, host: Runner<'_>, until: Monotonic) -> bool;
}

/// The doorbell of a shard that may be lent.
pub(super) struct Door {
    gate: Arc<Gate>,
    doorbell: Arc<dyn Doorbell>,
    /// Set while the shard's thread sleeps.
    loan: Mutex<Option<Loan>>,
    /// The shard's thread has woken up. The lock is not fair, so hosts could otherwise keep it out.
    is_reclaimed: AtomicBool,
}

struct Loan(*const dyn Guest);

// SAFETY: the guest is used only under the lock of its door, while its own thread does not use it. See the module's invariants.
unsafe impl Send for Loan {}

impl Door {
    /// A door in front of the driver's `doorbell`. Wakers reach it through its [gate](Self::gate).
    pub fn new(doorbell: Arc<dyn Doorbell>) -> Arc<Door> {
        Arc::new_cyclic(|this| {
            let gate = Arc::new(Gate::new(Arc::new(Knocker(this.clone()))));
            Door { gate, doorbell, loan: Mutex::new(None), is_reclaimed: AtomicBool::new(false) }
        })
    }

    pub fn gate(&self) -> Arc<Gate> {
        Arc::clone(&self.gate)
    }

    /// Lends `guest` during `sleep`, and then waits for a visit in progress.
    ///
    /// # Safety
    /// `sleep` uses nothing that the guest's tasks can reach, and the caller has no borrow of any of its cells.
    pub unsafe fn lend(&self, guest: &(dyn Guest + 'static), sleep: &mut dyn FnMut()) {
        struct Reclaim<'a>(&'a Door);
        impl Drop for Reclaim<'_> {
            fn drop(&mut self) {
                self.0.is_reclaimed.store(true, Ordering::Relaxed);
                self.0.set_loan(None);
            }
        }
        self.is_reclaimed.store(false, Ordering::Relaxed);
        self.set_loan(Some(Loan(guest)));
        let _reclaim = Reclaim(self);
        sleep();
    }

    fn set_loan(&self, loan: Option<Loan>) {
        // A panic on a visit aborts the process.
        *self.loan.lock().unwrap_or_else(PoisonError::into_inner) = loan;
    }

    /// Returns whether the shard needs its own thread. So it does if that is not asleep, or another host is there.
    fn visit(&self, host: Runner<'_>, until: Monotonic) -> bool {
        let loan = (!self.is_reclaimed.load(Ordering::Relaxed)).then(|| self.loan.try_lock());
        let Some(Ok(loan)) = loan else { return true };
        // SAFETY: `lend` keeps the guest alive and unused for as long as the loan is set, and cannot end it while the lock is held.
        loan.as_ref().is_none_or(|Loan(guest)| unsafe { &**guest }.be_visited(host, until))
    }
}

/// What the gate rings.
struct Knocker(Weak<Door>);

impl Doorbell for Knocker {
    fn ring(&self) {
        let Some(door) = self.0.upgrade() else { return };
        let knock = |knocked: &RefCell<Option<VecDeque<Arc<Door>>>>| {
            let mut knocked = knocked.borrow_mut();
            let Some(knocked) = knocked.as_mut() else { return false };
            if !knocked.iter().any(|other| Arc::ptr_eq(other, &door)) {
                knocked.push_back(Arc::clone(&door));
            }
            true
        };
        if KNOCKED.try_with(knock).unwrap_or(false) {
            // The shard sleeps on. Other threads must still wake it, or their work would wait for the end of this turn.
            door.gate.announce_park();
        } else {
            door.doorbell.ring();
        }
    }
}

/// What a shard knows as a host.
#[derive(Default)]
pub(super) struct Host {
    /// When the load was last measured, and the thread's CPU time until then, without busy polling.
    sample: Cell<(Monotonic, Duration)>,
    is_busy: Cell<bool>,
    /// Keeps the allocation of `KNOCKED` between turns.
    spare: Cell<VecDeque<Arc<Door>>>,
}

/// The part of a host's turn in which it wakes no sleeping shard. Dropping it wakes those that still need that.
pub(super) struct Round<'a>(&'a Host);

impl Host {
    /// None if the thread is too busy to do the work of others.
    pub fn begin_round(&self, now: Monotonic, driver: &dyn Driver) -> Option<Round<'_>> {
        let (sampled_at, used_before) = self.sample.get();
        if now.since(sampled_at) >= HOST_LOAD_INTERVAL {
            let used = driver.thread_cpu().saturating_sub(driver.busy_polled());
            self.is_busy
                .set(used.saturating_sub(used_before) > now.since(sampled_at).mul_f64(HOST_BUSY_SHARE));
            self.sample.set((now, used));
        }
        (!self.is_busy.get()).then(|| {
            KNOCKED.set(Some(self.spare.take()));
            Round(self)
        })
    }

    /// A test cannot make its thread busy on a machine that may give it no CPU.
    #[cfg(test)]
    pub fn pretend_to_be_busy(&self) {
        self.is_busy.set(true);
        self.sample.set((Monotonic(u64::MAX), Duration::ZERO));
    }
}

impl Round<'_> {
    /// Visits the shards that have got work, also from these visits, for at most `limit`. Those that need their own thread are woken
    /// only afterwards: a journal's committer then finds the entries of all.
    pub fn visit_all(self, host: Runner<'_>, limit: Duration) {
        let next = || KNOCKED.with_borrow_mut(|knocked| knocked.as_mut()?.pop_front());
        let (mut began, mut unfinished) = (None, Vec::new());
        while let Some(door) = next() {
            let now = host.driver.now();
            let until = began.get_or_insert(now).after(limit);
            let is_given_up = unfinished.iter().any(|other| Arc::ptr_eq(other, &door));
            if !is_given_up && (now >= until || door.visit(host, until)) {
                unfinished.push(door);
            }
        }
        unfinished.iter().for_each(|door| door.doorbell.ring());
        if let Some(began) = began {
            host.stalls.add_visits(host.driver.now().since(began));
        }
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        let mut knocked = KNOCKED.take().unwrap_or_default();
        knocked.drain(..).for_each(|door| door.doorbell.ring());
        self.0.spare.set(knocked);
    }
}
