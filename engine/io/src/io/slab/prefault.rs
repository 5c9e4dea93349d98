//! The prefault thread: backs a shard's next slabs with memory before they are needed, when its core is idle.
//!
//! It can be descheduled for seconds at any point, so nothing may wait for it: it takes no lock that a shard
//! takes, and slabs are handed over by single atomic operations. Where its page faults would take a lock of
//! the whole process, it is [not used](can_prefault).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{Thread, park};

use nix::libc;

use super::SLAB_BYTES;
use super::arena::Mapping;
use crate::bounds::SLABS_AHEAD;
use crate::io::may_change_scheduling;

/// A flag in a slot's address: the shard has requested that this slab be prefaulted.
const REQUESTED: usize = 1;
/// A flag in a slot's address: the prefault thread is touching this slab, so it must not be taken.
const IN_PROGRESS: usize = 2;

const _: () = assert!(SLAB_BYTES & (REQUESTED | IN_PROGRESS) == 0);

/// Whether a thread with the lowest priority can be started, and can delay no shard.
pub(in crate::io) fn can_prefault() -> bool {
    let system = nix::sys::utsname::uname();
    may_change_scheduling()
        && system.is_ok_and(|system| has_mapping_locks(&system.release().to_string_lossy()))
}

/// Since Linux 6.4, a page fault locks only its own mapping. Before, it holds the process's mmap lock. If the
/// thread is descheduled then, the next mmap(2) waits for it, and all page faults wait behind that call.
fn has_mapping_locks(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(6), Some(4))
}

/// The slabs of one shard that are ready, or about to be.
#[derive(Default)]
pub(super) struct Ahead {
    /// Each slot is empty (0), or has the address of a slab with its flags.
    slots: [AtomicUsize; SLABS_AHEAD],
    closed: AtomicBool,
}

/// A shard's handle to its prefault thread. The thread exits when this is dropped.
pub(super) struct PrefaultThread {
    ahead: Arc<Ahead>,
    thread: Thread,
}

impl PrefaultThread {
    /// Starts the thread. None if the process cannot start another thread.
    pub(super) fn start() -> Option<PrefaultThread> {
        let ahead = Arc::<Ahead>::default();
        let theirs = Arc::clone(&ahead);
        let builder = std::thread::Builder::new().name("memory".into());
        let handle = builder.spawn(move || {
            run_when_idle();
            while !theirs.closed.load(Ordering::Acquire) {
                theirs.touch_all();
                park();
            }
        });
        Some(PrefaultThread { ahead, thread: handle.ok()?.thread().clone() })
    }

    /// Requests slabs until `wanted` are prefaulted or pending.
    pub(super) fn request(&self, wanted: usize) {
        if self.ahead.request(wanted) {
            self.thread.unpark();
        }
    }

    /// A slab with its pages touched, if one is ready.
    pub(super) fn take(&self) -> Option<Mapping> {
        self.ahead.take(0)
    }

    /// Takes back every slab but the one that is being touched.
    pub(super) fn withdraw(&self) -> Vec<Mapping> {
        std::iter::from_fn(|| self.ahead.take(0).or_else(|| self.ahead.take(REQUESTED))).collect()
    }
}

impl Drop for PrefaultThread {
    fn drop(&mut self) {
        self.ahead.closed.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

impl Ahead {
    /// Fills empty slots until `wanted` are in use. Returns whether it has added a request.
    fn request(&self, wanted: usize) -> bool {
        let there = self.slots.iter().filter(|slot| slot.load(Ordering::Relaxed) != 0).count();
        let empty = self.slots.iter().filter(|slot| slot.load(Ordering::Relaxed) == 0);
        let mut requested = false;
        // Only the shard fills slots, so an empty one cannot be filled concurrently.
        for slot in empty.take(wanted.saturating_sub(there)) {
            let Some(mapping) = Mapping::new() else { break };
            slot.store(mapping.into_address() | REQUESTED, Ordering::Release);
            requested = true;
        }
        requested
    }

    /// Takes a slab whose flags are exactly `mark`.
    fn take(&self, mark: usize) -> Option<Mapping> {
        self.slots.iter().find_map(|slot| {
            let held = slot.load(Ordering::Relaxed);
            if held == 0 || held & (REQUESTED | IN_PROGRESS) != mark {
                return None;
            }
            slot.compare_exchange(held, 0, Ordering::Acquire, Ordering::Relaxed).ok()?;
            // SAFETY: `request` stored the address, and the exchange has just removed it from its slot.
            unsafe { Mapping::from_address(held & !(REQUESTED | IN_PROGRESS)) }
        })
    }

    /// Prefaults all requested slabs. It runs on the prefault thread.
    fn touch_all(&self) {
        for slot in &self.slots {
            let held = slot.load(Ordering::Relaxed);
            if held & REQUESTED == 0 {
                continue;
            }
            let address = held & !REQUESTED;
            let mine =
                slot.compare_exchange(held, address | IN_PROGRESS, Ordering::Acquire, Ordering::Relaxed);
            if mine.is_err() {
                continue;
            }
            // SAFETY: `request` stored the address, and the `IN_PROGRESS` flag keeps the shard from taking it.
            if let Some(mapping) = unsafe { Mapping::from_address(address) } {
                mapping.touch();
                slot.store(mapping.into_address(), Ordering::Release);
            }
        }
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        // Both the shard and the prefault thread have dropped their references.
        for mark in [0, REQUESTED] {
            while let Some(mapping) = self.take(mark) {
                drop(mapping);
            }
        }
    }
}

/// Gives the calling thread the lowest priority (SCHED_IDLE).
fn run_when_idle() {
    // This is the kernel's `struct sched_param`. A raw system call is used, since musl's sched_setscheduler
    // always fails.
    let lowest: libc::c_int = 0;
    // SAFETY: the parameter is valid; 0 is the calling thread. Lowering one's own
    // priority needs no privilege.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_IDLE, &raw const lowest) };
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn slabs_are_prefaulted_only_since_linux_6_4() {
        for release in ["5.15.0-91-generic", "6.1.0-18-amd64", "6.3.13", "unknown"] {
            assert!(!has_mapping_locks(release), "{release}");
        }
        for release in ["6.4.0", "6.12+deb13-amd64", "7.0-rc1"] {
            assert!(has_mapping_locks(release), "{release}");
        }
    }

    #[test]
    fn only_prefaulted_slabs_are_handed_out() {
        let ahead = Ahead::default();
        assert!(ahead.request(SLABS_AHEAD));
        assert!(!ahead.request(SLABS_AHEAD), "what was asked for counts");
        assert!(ahead.take(0).is_none());
        ahead.touch_all();
        let taken: Vec<_> = std::iter::from_fn(|| ahead.take(0)).collect();
        assert_eq!(taken.len(), SLABS_AHEAD);
        assert!(ahead.request(1) && !ahead.request(1));
    }

    #[test]
    fn a_slab_cannot_be_taken_while_it_is_being_prefaulted() {
        let ahead = Ahead::default();
        ahead.request(1);
        let held = ahead.slots[0].fetch_xor(REQUESTED | IN_PROGRESS, Ordering::Relaxed);
        assert!(ahead.take(0).is_none() && ahead.take(REQUESTED).is_none());
        ahead.slots[0].store(held, Ordering::Relaxed);
        assert!(ahead.take(REQUESTED).is_some());
    }

    #[test]
    fn the_thread_prefaults_a_requested_slab() {
        let prefault_thread = PrefaultThread::start().unwrap();
        prefault_thread.request(1);
        let deadline = Instant::now() + Duration::from_secs(30);
        while prefault_thread.take().is_none() {
            assert!(Instant::now() < deadline, "no slab within 30 s");
            std::thread::sleep(Duration::from_millis(1));
        }
        prefault_thread.request(SLABS_AHEAD);
        drop(prefault_thread.withdraw());
    }
}
